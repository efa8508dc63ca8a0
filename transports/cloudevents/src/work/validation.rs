//! Validates the manifests of a work.

use std::fmt;

use muster_api::work::Manifest;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// Maximum total size of a work's manifests.
pub const MAX_MANIFEST_BYTES: usize = 500 * 1024;

/// A defect in the manifests of a work. Messages match sdk-go's where it has one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ManifestsError {
    /// The work has no manifests.
    #[error("Workload manifests should not be empty")]
    Empty,
    /// The manifests exceed [`MAX_MANIFEST_BYTES`].
    #[error("the size of manifests is {bytes} bytes which exceeds the {MAX_MANIFEST_BYTES} limit")]
    TooLarge {
        /// Total size of the manifests.
        bytes: usize,
    },
    /// A manifest cannot be parsed as a Kubernetes object.
    #[error("manifest {ordinal} is not a Kubernetes object: {error}")]
    NotAnObject {
        /// Index of the manifest.
        ordinal: usize,
        /// The parser's message.
        error: String,
    },
    /// A manifest lacks `kind` or `apiVersion`.
    #[error("manifest {ordinal} is not a Kubernetes object: it has no kind or apiVersion")]
    MissingType {
        /// Index of the manifest.
        ordinal: usize,
    },
    /// A manifest has no name.
    #[error("name must be set in manifest")]
    MissingName,
    /// A manifest uses `generateName`.
    #[error("generateName must not be set in manifest")]
    GenerateName,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Head {
    #[serde(default)]
    api_version: String,
    #[serde(default)]
    kind: String,
    #[serde(default)]
    metadata: HeadMeta,
    items: Option<IgnoredAny>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct HeadMeta {
    #[serde(default)]
    name: String,
    #[serde(default)]
    generate_name: String,
}

/// Reads a manifest only until it has found a type and a fixed name, and then sets the flag.
struct Start<'a>(&'a mut bool);

impl<'de> Visitor<'de> for Start<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let (mut has_version, mut has_kind, mut has_name) = (false, false, false);
        while !(has_version && has_kind && has_name) {
            match fields.next_key::<&str>()? {
                Some("apiVersion") => has_version = !fields.next_value::<&str>()?.is_empty(),
                Some("kind") => has_kind = !fields.next_value::<&str>()?.is_empty(),
                Some("metadata") => {
                    let meta: HeadMeta = fields.next_value()?;
                    has_name = !meta.name.is_empty() && meta.generate_name.is_empty();
                }
                Some(_) => {
                    fields.next_value::<IgnoredAny>()?;
                }
                None => return Ok(()),
            }
        }
        *self.0 = true;
        Ok(())
    }
}

/// Spares the usual manifest a pass over its `spec`, which every cluster would repeat.
fn starts_as_named_object(manifest: &Manifest) -> bool {
    let mut is_named = false;
    let mut json = serde_json::Deserializer::from_str(manifest.as_json());
    // The parser takes the unread rest for an error.
    let _ = json.deserialize_map(Start(&mut is_named));
    is_named
}

/// Checks that a payload is a bundle at all. The agent reports other defects in the work's status.
///
/// # Errors
///
/// Fails if there are no manifests.
pub(super) fn check_received(manifests: &[Manifest]) -> Result<(), ManifestsError> {
    if manifests.is_empty() {
        return Err(ManifestsError::Empty);
    }
    Ok(())
}

/// Checks the total size of a work's manifests.
///
/// Differs from upstream: the codec decodes an oversized bundle, so that the agent can reject it
/// with this check and tell the source. sdk-go drops the event.
///
/// # Errors
///
/// Fails if the manifests exceed [`MAX_MANIFEST_BYTES`], unless that is for one object that
/// Kubernetes would take.
pub fn check_size(manifests: &[Manifest]) -> Result<(), ManifestsError> {
    let bytes = total_bytes(manifests);
    if bytes > muster_api::work::size_limit(manifests) {
        return Err(ManifestsError::TooLarge { bytes });
    }
    Ok(())
}

pub(super) fn total_bytes(manifests: &[Manifest]) -> usize {
    manifests.iter().map(|it| it.as_json().len()).sum()
}

/// Checks manifests before they are sent.
///
/// # Errors
///
/// Fails if the list is empty or too large, or a manifest is not a Kubernetes object with a fixed
/// name.
pub fn check_manifests(manifests: &[Manifest]) -> Result<(), ManifestsError> {
    check_received(manifests)?;
    check_size(manifests)?;
    for (ordinal, manifest) in manifests.iter().enumerate() {
        if starts_as_named_object(manifest) {
            continue;
        }
        let Head {
            api_version,
            kind,
            metadata,
            items,
        } = manifest
            .read()
            .map_err(|error| ManifestsError::NotAnObject {
                ordinal,
                error: error.to_string(),
            })?;
        if kind.is_empty() || api_version.is_empty() {
            return Err(ManifestsError::MissingType { ordinal });
        }
        if metadata.name.is_empty() && items.is_some() && kind.ends_with("List") {
            let error = "it is a list; make each of its items a manifest".to_owned();
            return Err(ManifestsError::NotAnObject { ordinal, error });
        }
        if metadata.name.is_empty() && metadata.generate_name.is_empty() {
            return Err(ManifestsError::MissingName);
        }
        if !metadata.generate_name.is_empty() {
            return Err(ManifestsError::GenerateName);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(manifests: &[Value]) -> Result<(), ManifestsError> {
        let manifests: Vec<_> = manifests
            .iter()
            .map(|manifest| Manifest::from_value(manifest).unwrap())
            .collect();
        check_manifests(&manifests)
    }

    fn object(metadata: &Value) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    }

    #[test]
    fn the_start_of_a_usual_manifest_suffices() {
        let mut usual = object(&json!({"name": "a"}));
        usual["data"] = json!({"kind": ""});
        usual["spec"] = json!({"replicas": 1});
        assert!(starts_as_named_object(
            &Manifest::from_value(&usual).unwrap()
        ));
    }

    #[test]
    fn manifests_must_be_named_objects() {
        assert_eq!(check(&[object(&json!({"name": "a"}))]), Ok(()));
        let error = |manifests: &[Value]| check(manifests).unwrap_err().to_string();
        assert_eq!(error(&[]), "Workload manifests should not be empty");
        assert_eq!(error(&[object(&json!({}))]), "name must be set in manifest");
        let list = json!({"apiVersion": "v1", "kind": "ConfigMapList", "items": []});
        let refusal = check_manifests(&[Manifest::from_value(&list).unwrap()]).unwrap_err();
        assert!(refusal.to_string().contains("it is a list"), "{refusal}");
        assert_eq!(
            error(&[object(&json!({"name": "a", "generateName": "a-"}))]),
            "generateName must not be set in manifest"
        );
        let good = object(&json!({"name": "a"}));
        assert!(
            error(&[good.clone(), json!(7)]).starts_with("manifest 1 is not a Kubernetes object")
        );
        assert!(error(&[json!({"metadata": {"name": "a"}})]).contains("no kind"));
        let mut big = good;
        big["data"] = json!({"a": "x".repeat(MAX_MANIFEST_BYTES)});
        let mut other = big.clone();
        other["metadata"]["name"] = "b".into();
        assert!(error(&[big, other]).ends_with("bytes which exceeds the 512000 limit"));
    }
}
