//! Parses and validates raw manifests.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;

use muster_api::work::{Manifest, ManifestResourceMeta};
use muster_apimachinery::go_format::prefix;
use serde_json::Value;
use thiserror::Error;

/// Maximum length of a manifest quoted in an error. A condition's message holds 32 KiB.
const MAX_QUOTED_BYTES: usize = 1024;

/// Maximum nesting depth of a manifest, which is the JSON parser's limit.
pub const MAX_MANIFEST_DEPTH: usize = 127;

/// Group, version and kind of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Gvk<'a> {
    /// API group; empty for the core group.
    pub group: &'a str,
    /// API version.
    pub version: &'a str,
    /// Kind.
    pub kind: &'a str,
}

impl<'a> Gvk<'a> {
    /// Reads `apiVersion` and `kind` from an object. Missing fields are empty.
    pub fn of(object: &'a Value) -> Self {
        let text = |field| {
            object
                .get(field)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        Self::new(text("apiVersion"), text("kind"))
    }

    /// Splits an `apiVersion`. With more than one slash, both group and version are empty.
    pub fn new(api_version: &'a str, kind: &'a str) -> Self {
        // For so short a text, this is faster than `str::split_once`.
        let bytes = api_version.bytes().enumerate();
        let mut slashes = bytes.filter(|(_, byte)| *byte == b'/');
        let (group, version) = match (slashes.next(), slashes.next()) {
            (None, _) => ("", api_version),
            (Some((at, _)), None) => (&api_version[..at], &api_version[at + 1..]),
            (Some(_), Some(_)) => ("", ""),
        };
        Self {
            group,
            version,
            kind,
        }
    }
}

/// Uses Go's format, e.g. `apps/v1, Kind=Deployment`.
impl fmt::Display for Gvk<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}, Kind={}", self.group, self.version, self.kind)
    }
}

/// An invalid manifest. Messages that upstream also has use its wording.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ManifestError {
    /// The manifest is empty.
    #[error("unexpected end of JSON input")]
    Empty,
    /// The manifest is not valid JSON.
    #[error("manifest is not valid JSON: {0}")]
    Syntax(String),
    /// The manifest is nested too deeply to parse.
    #[error("manifest nests more than {MAX_MANIFEST_DEPTH} levels deep")]
    TooDeep,
    /// The manifest is not a JSON object.
    #[error("json: cannot unmarshal {0} into Go value of type map[string]interface {{}}")]
    NotAnObject(&'static str),
    /// `kind` is missing or not a string. Holds an excerpt of the manifest.
    #[error("Object 'Kind' is missing in '{0}'")]
    NoKind(String),
    /// `apiVersion` is missing or not a string. Holds an excerpt of the manifest.
    #[error("Object 'apiVersion' is missing in '{0}'")]
    NoApiVersion(String),
    /// `metadata.name` is missing, so the object cannot be tracked.
    #[error("name must be set in manifest")]
    NoName,
    /// The manifest is a list of this kind. The message starts with upstream's wording.
    #[error("name must be set in manifest: {0} is a list; make each of its items a manifest")]
    List(String),
    /// `metadata.generateName` is set.
    #[error("generateName must not be set in manifest")]
    GenerateName,
}

/// A manifest whose kind is known.
#[derive(Debug, Clone, PartialEq)]
pub struct ParsedManifest {
    /// Zero-based position in the work's spec.
    pub ordinal: usize,
    /// The object as it was written.
    pub object: Value,
}

impl ParsedManifest {
    /// Parses the manifest at `ordinal`. Use [`Self::check_name`] to check that it can be applied.
    pub fn parse(ordinal: usize, json: &str) -> Result<Self, ManifestError> {
        if json.trim().is_empty() {
            return Err(ManifestError::Empty);
        }
        let mut object: Value = serde_json::from_str(json).map_err(|error| {
            let text = error.to_string();
            // serde_json exposes this case only through its message.
            if text.starts_with("recursion limit exceeded") {
                ManifestError::TooDeep
            } else {
                ManifestError::Syntax(text)
            }
        })?;
        match object {
            // Go decodes null as an empty object.
            Value::Object(_) | Value::Null => {}
            Value::Array(_) => return Err(ManifestError::NotAnObject("array")),
            Value::String(_) => return Err(ManifestError::NotAnObject("string")),
            Value::Number(_) => return Err(ManifestError::NotAnObject("number")),
            Value::Bool(_) => return Err(ManifestError::NotAnObject("bool")),
        }
        crate::safeguard::unseal(&mut object);
        let manifest = Self { ordinal, object };
        if manifest.gvk().kind.is_empty() {
            return Err(ManifestError::NoKind(excerpt(json)));
        }
        if manifest.api_version().is_empty() {
            return Err(ManifestError::NoApiVersion(excerpt(json)));
        }
        Ok(manifest)
    }

    /// Returns the group, version and kind.
    pub fn gvk(&self) -> Gvk<'_> {
        Gvk::of(&self.object)
    }

    /// Returns the `apiVersion`.
    pub fn api_version(&self) -> &str {
        self.object
            .get("apiVersion")
            .and_then(Value::as_str)
            .unwrap_or_default()
    }

    /// Returns the name, or an empty string.
    pub fn name(&self) -> &str {
        self.metadata("name")
    }

    /// Returns the namespace as written, or an empty string. It is meaningless for a cluster-scoped
    /// kind.
    pub fn namespace(&self) -> &str {
        self.metadata("namespace")
    }

    /// Rejects missing and generated names, because such objects cannot be tracked.
    pub fn check_name(&self) -> Result<(), ManifestError> {
        if self.name().is_empty() {
            return Err(match self.gvk().kind {
                kind if kind.ends_with("List") && self.object.get("items").is_some() => {
                    ManifestError::List(prefix(kind, MAX_QUOTED_BYTES).to_owned())
                }
                _ => ManifestError::NoName,
            });
        }
        if !self.metadata("generateName").is_empty() {
            return Err(ManifestError::GenerateName);
        }
        Ok(())
    }

    /// Returns the manifest's identity for the work's status. `resource` is empty if the server
    /// does not know the kind. The namespace of a cluster-scoped object is dropped.
    pub fn resource_meta(&self, resource: &str, namespaced: bool) -> ManifestResourceMeta {
        let Gvk {
            group,
            version,
            kind,
        } = self.gvk();
        ManifestResourceMeta {
            group: group.into(),
            version: version.into(),
            kind: kind.into(),
            resource: resource.into(),
            name: self.name().into(),
            namespace: if namespaced {
                self.namespace().into()
            } else {
                String::new()
            },
            ..unparsed_resource_meta(self.ordinal)
        }
    }

    fn metadata(&self, field: &str) -> &str {
        let metadata = self.object.get("metadata");
        metadata
            .and_then(|metadata| metadata.get(field)?.as_str())
            .unwrap_or_default()
    }
}

/// Returns the identity of a manifest that failed to parse, which is only its ordinal.
pub fn unparsed_resource_meta(ordinal: usize) -> ManifestResourceMeta {
    ManifestResourceMeta {
        // No hub admits a work with two billion manifests.
        ordinal: i32::try_from(ordinal).unwrap_or(i32::MAX),
        ..ManifestResourceMeta::default()
    }
}

fn excerpt(json: &str) -> String {
    let excerpt = prefix(json, MAX_QUOTED_BYTES);
    if excerpt.len() == json.len() {
        json.into()
    } else {
        format!("{excerpt}…")
    }
}

/// The reason a hub rejects a list of manifests, with upstream's messages (`ocm`:
/// `pkg/work/webhook/common/validator.go`). All are bad requests (HTTP 400).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AdmissionError {
    /// The list is empty.
    #[error("manifests should not be empty")]
    NoManifests,
    /// The manifests exceed the size limit.
    #[error("the size of manifests is {bytes} bytes which exceeds the {limit} limit")]
    TooLarge {
        /// Total size, as computed by [`size_bytes`].
        bytes: usize,
        /// Maximum allowed size.
        limit: usize,
    },
    /// A manifest that cannot be applied.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// Two manifests for one object.
    #[error(transparent)]
    Duplicate(#[from] DuplicateManifest),
}

/// Two manifests of a work describe the same object. The message starts with upstream's wording.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "duplicate manifest for resource {namespace}/{name} with resource type {api_version}.{kind}: \
     manifests {first} and {second} are for the same object"
)]
pub struct DuplicateManifest {
    /// Position of the first.
    pub first: usize,
    /// Position of the second.
    pub second: usize,
    /// `apiVersion` of the second.
    pub api_version: String,
    /// The object's kind.
    pub kind: String,
    /// The object's namespace; empty if it has none.
    pub namespace: String,
    /// The object's name.
    pub name: String,
}

/// The identity of a manifest's object: group, kind, namespace and name. The version is excluded,
/// since all versions serve the same objects. The namespace is empty for cluster-scoped kinds.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ObjectIdentity {
    group: String,
    kind: String,
    namespace: String,
    name: String,
}

/// The set of objects that a work's manifests describe.
#[derive(Debug, Default)]
pub struct ManifestObjects(HashMap<ObjectIdentity, usize>);

impl ManifestObjects {
    /// Adds a manifest. If `namespaced` is `None`, every kind except the built-in cluster-scoped
    /// ones counts as namespaced.
    ///
    /// # Errors
    ///
    /// Fails if an earlier manifest describes the same object.
    pub fn add(
        &mut self,
        manifest: &ParsedManifest,
        namespaced: Option<bool>,
    ) -> Result<(), DuplicateManifest> {
        let Gvk { group, kind, .. } = manifest.gvk();
        let namespaced = namespaced.unwrap_or_else(|| !is_cluster_scoped(group, kind));
        let namespace = if namespaced { manifest.namespace() } else { "" };
        let [group, kind, namespace, name] =
            [group, kind, namespace, manifest.name()].map(str::to_owned);
        let identity = ObjectIdentity {
            group,
            kind,
            namespace,
            name,
        };
        match self.0.entry(identity) {
            Entry::Vacant(vacant) => {
                vacant.insert(manifest.ordinal);
                Ok(())
            }
            Entry::Occupied(existing) if *existing.get() == manifest.ordinal => Ok(()),
            Entry::Occupied(existing) => {
                let identity = existing.key().clone();
                Err(DuplicateManifest {
                    first: *existing.get(),
                    second: manifest.ordinal,
                    api_version: manifest.api_version().to_owned(),
                    kind: identity.kind,
                    namespace: identity.namespace,
                    name: identity.name,
                })
            }
        }
    }
}

/// Returns whether this is a built-in cluster-scoped kind.
pub fn is_cluster_scoped(group: &str, kind: &str) -> bool {
    matches!(
        (group, kind),
        ("", "Namespace" | "Node" | "PersistentVolume")
            | (
                "admissionregistration.k8s.io",
                "MutatingAdmissionPolicy"
                    | "MutatingAdmissionPolicyBinding"
                    | "MutatingWebhookConfiguration"
                    | "ValidatingAdmissionPolicy"
                    | "ValidatingAdmissionPolicyBinding"
                    | "ValidatingWebhookConfiguration"
            )
            | ("apiextensions.k8s.io", "CustomResourceDefinition")
            | ("apiregistration.k8s.io", "APIService")
            | (
                "certificates.k8s.io",
                "CertificateSigningRequest" | "ClusterTrustBundle"
            )
            | (
                "flowcontrol.apiserver.k8s.io",
                "FlowSchema" | "PriorityLevelConfiguration"
            )
            | (
                "networking.k8s.io",
                "IngressClass" | "IPAddress" | "ServiceCIDR"
            )
            | ("node.k8s.io", "RuntimeClass")
            | ("policy", "PodSecurityPolicy")
            | (
                "rbac.authorization.k8s.io",
                "ClusterRole" | "ClusterRoleBinding"
            )
            | (
                "resource.k8s.io",
                "DeviceClass" | "DeviceTaintRule" | "ResourceSlice"
            )
            | ("scheduling.k8s.io", "PriorityClass")
            | (
                "storage.k8s.io",
                "CSIDriver"
                    | "CSINode"
                    | "StorageClass"
                    | "VolumeAttachment"
                    | "VolumeAttributesClass"
            )
            | ("storagemigration.k8s.io", "StorageVersionMigration")
    )
}

/// Returns the types that a manifest defines and serves, if it is a CRD.
pub fn defined_types(manifest: &Value) -> impl Iterator<Item = Gvk<'_>> {
    let (gvk, spec) = (Gvk::of(manifest), &manifest["spec"]);
    let is_crd = (gvk.group, gvk.kind) == ("apiextensions.k8s.io", "CustomResourceDefinition");
    let versions = spec["versions"].as_array().filter(|_| is_crd);
    let served = versions
        .into_iter()
        .flatten()
        .filter(|it| it["served"] == true);
    served.filter_map(|version| {
        Some(Gvk {
            group: spec["group"].as_str()?,
            version: version["name"].as_str()?,
            kind: spec["names"]["kind"].as_str()?,
        })
    })
}

/// Default limit on the total size of a work's manifests.
pub const DEFAULT_MANIFEST_LIMIT_BYTES: usize = 500 * 1024;

/// Decides whether a hub admits the manifests of a work.
pub fn validate_manifests(
    manifests: &[Manifest],
    limit_bytes: usize,
) -> Result<(), AdmissionError> {
    if manifests.is_empty() {
        return Err(AdmissionError::NoManifests);
    }
    let bytes = size_bytes(manifests);
    if bytes > limit_bytes {
        return Err(AdmissionError::TooLarge {
            bytes,
            limit: limit_bytes,
        });
    }
    let mut objects = ManifestObjects::default();
    for (ordinal, manifest) in manifests.iter().enumerate() {
        let manifest = ParsedManifest::parse(ordinal, manifest.as_json())?;
        manifest.check_name()?;
        objects.add(&manifest, None)?;
    }
    Ok(())
}

/// Returns the size of the manifests as upstream computes it. Each counts as a protobuf field: its
/// bytes, a varint length and a one-byte tag.
pub fn size_bytes(manifests: &[Manifest]) -> usize {
    let varint_bytes = |length: usize| length.checked_ilog2().map_or(1, |bits| bits / 7 + 1);
    manifests
        .iter()
        .map(|manifest| manifest.as_json().len())
        .map(|length| length + varint_bytes(length) as usize + 1)
        .sum()
}

/// Removes null creation timestamps at any depth.
pub fn strip_null_timestamps(value: &mut Value) {
    match value {
        Value::Object(entries) => {
            for (key, value) in entries {
                if key == "metadata"
                    && let Value::Object(metadata) = value
                    && metadata
                        .get("creationTimestamp")
                        .is_some_and(Value::is_null)
                {
                    metadata.remove("creationTimestamp");
                }
                strip_null_timestamps(value);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(strip_null_timestamps),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn manifests(objects: impl IntoIterator<Item = Value>) -> Vec<Manifest> {
        objects
            .into_iter()
            .map(|object| Manifest::try_from(object).unwrap())
            .collect()
    }

    fn admission_error(objects: impl IntoIterator<Item = Value>) -> String {
        let limit = DEFAULT_MANIFEST_LIMIT_BYTES;
        validate_manifests(&manifests(objects), limit)
            .unwrap_err()
            .to_string()
    }

    fn config_map(namespace: &str, name: &str, value: &str) -> Value {
        json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"namespace": namespace, "name": name}, "data": {"k": value},
        })
    }

    #[test]
    fn duplicate_manifests_are_rejected() {
        assert_eq!(
            admission_error([
                config_map("default", "a", "1"),
                config_map("default", "a", "2")
            ]),
            "duplicate manifest for resource default/a with resource type v1.ConfigMap: \
             manifests 0 and 1 are for the same object"
        );
        let mut secret = config_map("default", "a", "1");
        secret["kind"] = "Secret".into();
        let distinct = [
            config_map("default", "a", "1"),
            config_map("other", "a", "1"),
            config_map("default", "b", "1"),
            secret,
        ];
        assert_eq!(validate_manifests(&manifests(distinct), 9999), Ok(()));
    }

    #[test]
    fn identity_ignores_the_version_and_the_namespace_of_cluster_scoped_kinds() {
        let object = |api_version: &str, kind: &str, namespace: &str| {
            json!({"apiVersion": api_version, "kind": kind,
                "metadata": {"name": "a", "namespace": namespace}})
        };
        let other = config_map("d", "a", "1");
        assert_eq!(
            admission_error([
                object("batch/v1", "CronJob", "d"),
                other.clone(),
                object("batch/v1beta1", "CronJob", "d"),
            ]),
            "duplicate manifest for resource d/a with resource type batch/v1beta1.CronJob: \
             manifests 0 and 2 are for the same object"
        );
        let rbac = "rbac.authorization.k8s.io/v1";
        assert_eq!(
            admission_error([
                object(rbac, "ClusterRole", "d"),
                object(rbac, "ClusterRole", ""),
            ]),
            "duplicate manifest for resource /a with resource type \
             rbac.authorization.k8s.io/v1.ClusterRole: manifests 0 and 1 are for the same object"
        );
        for distinct in [
            [object(rbac, "Role", "d"), object(rbac, "Role", "e")],
            [
                object(rbac, "ClusterRole", ""),
                object("example.org/v1", "ClusterRole", ""),
            ],
            // Only the cluster knows whether this kind is namespaced.
            [
                object("example.org/v1", "Odd", ""),
                object("example.org/v1", "Odd", "d"),
            ],
        ] {
            assert_eq!(validate_manifests(&manifests(distinct), 9999), Ok(()));
        }
    }

    #[test]
    fn untrackable_manifests_are_rejected() {
        let pod =
            |metadata: Value| json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata});
        assert_eq!(admission_error([]), "manifests should not be empty");
        assert_eq!(
            admission_error([pod(json!({"generateName": "a-"}))]),
            "name must be set in manifest"
        );
        assert_eq!(
            admission_error([pod(json!({"name": 1}))]),
            "name must be set in manifest"
        );
        assert_eq!(
            admission_error([pod(json!({"name": "a", "generateName": "a-"}))]),
            "generateName must not be set in manifest"
        );
        assert_eq!(
            admission_error([json!({"apiVersion": "v1", "metadata": {"name": "a"}})]),
            r#"Object 'Kind' is missing in '{"apiVersion":"v1","metadata":{"name":"a"}}'"#
        );
        assert_eq!(
            admission_error([json!({"kind": "Pod"})]),
            r#"Object 'apiVersion' is missing in '{"kind":"Pod"}'"#
        );
        assert_eq!(
            admission_error([
                json!({"apiVersion": "v1", "kind": "ConfigMapList", "items": [config_map("a", "b", "")]})
            ]),
            "name must be set in manifest: ConfigMapList is a list; make each of its items a manifest"
        );
        assert_eq!(
            admission_error([json!(true)]),
            "json: cannot unmarshal bool into Go value of type map[string]interface {}"
        );
        assert_eq!(
            admission_error([json!(1.5)]),
            "json: cannot unmarshal number into Go value of type map[string]interface {}"
        );
    }

    #[test]
    fn the_size_limit_counts_the_framing() {
        // Lengths of 128 and above take two bytes: 1 + 2 + 200.
        let one = manifests([json!("x".repeat(198))]);
        assert_eq!(size_bytes(&one), 203);
        assert_eq!(size_bytes(&manifests([json!("x".repeat(125))])), 129);
        assert_eq!(size_bytes(&manifests([json!("x".repeat(126))])), 131);
        let text = "the size of manifests is 203 bytes which exceeds the 202 limit";
        assert_eq!(validate_manifests(&one, 202).unwrap_err().to_string(), text);
        let other = validate_manifests(&one, 203).unwrap_err();
        assert!(matches!(other, AdmissionError::Manifest(_)), "{other}");
    }

    #[test]
    fn bad_syntax_is_reported_and_long_manifests_are_cut() {
        let error = ParsedManifest::parse(0, "{\"a\":").unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("manifest is not valid JSON: EOF"),
            "{error}"
        );
        let long = json!({ "a": "é".repeat(2000) }).to_string();
        let error = ParsedManifest::parse(0, &long).unwrap_err().to_string();
        assert!(
            error.len() < MAX_QUOTED_BYTES + 50 && error.ends_with("…'"),
            "{error}"
        );
    }

    #[test]
    fn manifest_depth_is_limited() {
        // The root object counts as one level.
        let nested = |depth: usize| {
            let (open, close) = ("[".repeat(depth - 1), "]".repeat(depth - 1));
            let json = format!(r#"{{"apiVersion": "v1", "kind": "X", "spec": {open}{close}}}"#);
            ParsedManifest::parse(0, &json)
        };
        assert!(nested(MAX_MANIFEST_DEPTH).is_ok());
        for depth in [MAX_MANIFEST_DEPTH + 1, 100_000] {
            let error = nested(depth).unwrap_err();
            assert_eq!(
                error.to_string(),
                "manifest nests more than 127 levels deep"
            );
        }
    }

    #[test]
    fn a_cluster_scoped_object_is_recorded_without_namespace() {
        let role = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"name": "a", "namespace": "x"},
        });
        let manifest = ParsedManifest::parse(3, &role.to_string()).unwrap();
        let meta = manifest.resource_meta("clusterroles", false);
        let expected = ManifestResourceMeta {
            ordinal: 3,
            group: "rbac.authorization.k8s.io".into(),
            version: "v1".into(),
            kind: "ClusterRole".into(),
            resource: "clusterroles".into(),
            name: "a".into(),
            namespace: String::new(),
        };
        assert_eq!(meta, expected);
        assert_eq!(manifest.resource_meta("", true).namespace, "x");
        let unparsed = ManifestResourceMeta {
            ordinal: 3,
            ..Default::default()
        };
        assert_eq!(unparsed_resource_meta(3), unparsed);
    }

    #[test]
    fn group_version_kind_reads_any_api_version() {
        assert_eq!(Gvk::new("apps/v1", "D").to_string(), "apps/v1, Kind=D");
        assert_eq!(Gvk::new("v1", "D").to_string(), "/v1, Kind=D");
        assert_eq!(Gvk::new("a/b/c", "D").to_string(), "/, Kind=D");
        assert_eq!(Gvk::of(&json!({"kind": "D"})).to_string(), "/, Kind=D");
    }
}
