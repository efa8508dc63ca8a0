//! Removes the fields that the API server and controllers set.
//!
//! Only known fields are removed. An allowlist would lose the content of kinds that keep it outside
//! `spec`, such as StorageClass, RuntimeClass and custom resources.
//!
//! | Removed | From |
//! |---|---|
//! | `status` | every kind |
//! | uid, versions, times, managed fields, owners, finalizers in `metadata` | every kind |
//! | annotations and labels of kubectl, controllers, Flux, Argo CD, kro, kcp | every kind |
//! | assigned addresses, nodes and volumes, and server defaults | specific kinds |
//!
//! `metadata.generateName` is kept, because only authors set it. Finalizers are removed even though
//! an author may have set them: an object restored with a finalizer but without its controller
//! could never be deleted.
//!
//! A defaulted field is removed only if it has the default value. A headless Service keeps
//! `clusterIP: None`, and a dual-stack one keeps its IP families. A manually chosen address looks
//! like an assigned one and is removed.

use muster_contract::hash::sha256;
use muster_contract::manifest::{Gvk, strip_null_timestamps};
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};
use serde_json::{Map, Value};

/// Fields of `metadata` that the server or controllers set.
const METADATA: [&str; 10] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// Annotations of tools and controllers. An entry that ends in a slash is a prefix.
const ANNOTATIONS: [&str; 9] = [
    "applyset.kubernetes.io/",
    "argocd.argoproj.io/installation-id",
    "argocd.argoproj.io/tracking-id",
    "autoscaling.alpha.kubernetes.io/",
    "control-plane.alpha.kubernetes.io/",
    "deployment.kubernetes.io/",
    "kcp.io/cluster",
    "kubectl.kubernetes.io/",
    "kustomize.toolkit.fluxcd.io/",
];

/// Labels of tools and controllers.
const LABELS: [&str; 3] = [
    "applyset.kubernetes.io/",
    "kro.run/",
    "kustomize.toolkit.fluxcd.io/",
];

/// The IP family policies of a dual-stack Service.
const DUAL_STACK: [&str; 2] = ["PreferDualStack", "RequireDualStack"];

/// The condition for removing a field.
#[derive(Debug, Clone, Copy)]
enum When {
    /// Regardless of its value.
    Always,
    /// If it has this default value.
    Is(&'static str),
    /// Unless it has this value.
    IsNot(&'static str),
    /// Unless this sibling field has one of these values.
    Beside(&'static str, [&'static str; 2]),
}

/// Fields that the server and controllers set in objects of one kind in one group.
fn server_set(gvk: Gvk<'_>) -> &'static [(&'static [&'static str], When)] {
    use When::{Always, Beside, Is, IsNot};
    match (gvk.group, gvk.kind) {
        ("", "Namespace") => &[
            (
                &["metadata", "labels", "kubernetes.io/metadata.name"],
                Always,
            ),
            (&["spec", "finalizers"], Always),
        ],
        ("", "PersistentVolume") => &[
            (&["spec", "claimRef", "resourceVersion"], Always),
            (&["spec", "claimRef", "uid"], Always),
        ],
        ("", "PersistentVolumeClaim") => &[
            (
                &["metadata", "annotations", "pv.kubernetes.io/bind-completed"],
                Always,
            ),
            (
                &[
                    "metadata",
                    "annotations",
                    "pv.kubernetes.io/bound-by-controller",
                ],
                Always,
            ),
            (
                &[
                    "metadata",
                    "annotations",
                    "volume.beta.kubernetes.io/storage-provisioner",
                ],
                Always,
            ),
            (
                &[
                    "metadata",
                    "annotations",
                    "volume.kubernetes.io/selected-node",
                ],
                Always,
            ),
            (
                &[
                    "metadata",
                    "annotations",
                    "volume.kubernetes.io/storage-provisioner",
                ],
                Always,
            ),
            (&["spec", "volumeMode"], Is("Filesystem")),
            (&["spec", "volumeName"], Always),
        ],
        ("", "Pod") => &[(&["spec", "nodeName"], Always)],
        ("", "Service") => &[
            (&["spec", "clusterIP"], IsNot("None")),
            (&["spec", "clusterIPs"], Always),
            (&["spec", "healthCheckNodePort"], Always),
            (&["spec", "internalTrafficPolicy"], Is("Cluster")),
            (
                &["spec", "ipFamilies"],
                Beside("ipFamilyPolicy", DUAL_STACK),
            ),
            (&["spec", "ipFamilyPolicy"], Is("SingleStack")),
        ],
        _ => &[],
    }
}

/// Returns the object without server-set fields. `apiVersion` and `kind` come from `gvk`, because
/// list items omit them.
///
/// A value that is not an object is returned unchanged.
pub fn sanitize(object: Value, gvk: Gvk<'_>) -> Value {
    let Value::Object(mut clean) = object else {
        return object;
    };
    clean.remove("status");
    if let Some(Value::Object(metadata)) = clean.get_mut("metadata") {
        clean_metadata(metadata);
    }
    for (path, when) in server_set(gvk) {
        remove(&mut clean, path, *when);
    }
    let api_version = if gvk.group.is_empty() {
        gvk.version.to_owned()
    } else {
        format!("{}/{}", gvk.group, gvk.version)
    };
    clean.insert("apiVersion".to_owned(), api_version.into());
    clean.insert("kind".to_owned(), gvk.kind.into());
    let mut clean = Value::Object(clean);
    // Go writes them into templates of pods and claims.
    strip_null_timestamps(&mut clean);
    clean
}

fn clean_metadata(metadata: &mut Map<String, Value>) {
    metadata.retain(|field, value| {
        match field.as_str() {
            "annotations" => remove_listed(value, &ANNOTATIONS),
            "labels" => remove_listed(value, &LABELS),
            field => return !METADATA.contains(&field),
        }
        !is_empty_value(value)
    });
}

/// Removes the listed keys and prefixes from a map.
fn remove_listed(map: &mut Value, list: &[&str]) {
    let Value::Object(entries) = map else {
        return;
    };
    let is_listed = |key: &str| {
        list.iter().any(|one| match one.strip_suffix('/') {
            Some(prefix) => key
                .split_once('/')
                .is_some_and(|(before, _)| before == prefix),
            None => key == *one,
        })
    };
    entries.retain(|key, _| !is_listed(key));
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(entries) => entries.is_empty(),
        _ => false,
    }
}

/// Removes the field at a path, and any parents that become empty.
fn remove(fields: &mut Map<String, Value>, path: &[&str], when: When) {
    match path {
        [] => {}
        [field] => {
            let Some(value) = fields.get(*field) else {
                return;
            };
            let servers = match when {
                When::Always => true,
                When::Is(theirs) => value == theirs,
                When::IsNot(theirs) => value != theirs,
                When::Beside(other, theirs) => {
                    let other = fields.get(other).and_then(Value::as_str);
                    !other.is_some_and(|other| theirs.contains(&other))
                }
            };
            if servers {
                fields.remove(*field);
            }
        }
        [field, rest @ ..] => {
            if let Some(Value::Object(inner)) = fields.get_mut(*field) {
                let before = inner.len();
                remove(inner, rest, when);
                if inner.is_empty() && before > 0 {
                    fields.remove(*field);
                }
            }
        }
    }
}

/// Hashes a sanitized object, ignoring key order. An update with the same hash changed nothing that
/// an author wrote.
pub fn content_hash(object: &Value) -> [u8; 32] {
    /// Writes `1.0` as `1`, which is what a YAML file or Kubernetes makes of it.
    struct WholeFloats;
    impl serde_json::ser::Formatter for WholeFloats {
        fn write_f64<W: ?Sized + std::io::Write>(
            &mut self,
            to: &mut W,
            value: f64,
        ) -> std::io::Result<()> {
            write!(to, "{value}")
        }
    }
    let mut json = serde_json::Serializer::with_formatter(Vec::with_capacity(1024), WholeFloats);
    // Encoding a `Value` cannot fail, and its keys are sorted.
    let _ = object.serialize(&mut json);
    sha256(&json.into_inner())
}

/// Serializes an object in conventional order: `apiVersion`, `kind`, `metadata` (name and namespace
/// first), then all other fields sorted by name.
#[derive(Debug, Clone, Copy)]
pub struct Ordered<'a>(pub &'a Value);

impl Serialize for Ordered<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Value::Object(fields) = self.0 else {
            return self.0.serialize(serializer);
        };
        let mut map = serializer.serialize_map(Some(fields.len()))?;
        for (field, value) in first(fields, &["apiVersion", "kind", "metadata"]) {
            if field == "metadata" {
                map.serialize_entry(field, &Metadata(value))?;
            } else {
                map.serialize_entry(field, value)?;
            }
        }
        map.end()
    }
}

struct Metadata<'a>(&'a Value);

impl Serialize for Metadata<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Value::Object(fields) = self.0 else {
            return self.0.serialize(serializer);
        };
        let order = ["name", "generateName", "namespace", "labels", "annotations"];
        serializer.collect_map(first(fields, &order))
    }
}

/// Returns the entries of a map with the given keys first and the rest sorted.
fn first<'a>(
    fields: &'a Map<String, Value>,
    order: &'a [&'a str],
) -> impl Iterator<Item = (&'a String, &'a Value)> {
    let known = order
        .iter()
        .filter_map(|field| fields.get_key_value(*field));
    let others = fields
        .iter()
        .filter(|(field, _)| !order.contains(&field.as_str()));
    known.chain(others)
}
