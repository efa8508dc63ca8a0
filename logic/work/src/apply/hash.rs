//! Hashes for comparing specs and manifests semantically.

use std::cell::RefCell;

use muster_api::work::ManifestWorkSpec;
pub use muster_contract::hash::Digest;
use muster_contract::hash::sha256;
pub(crate) use muster_contract::hash::value_hash;
use muster_contract::manifest::strip_null_timestamps;
use muster_contract::outline::Digests;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::recent::Recent;

/// Specs up to this size are remembered by their text, which is much faster to compare than to hash.
/// That takes at most 512 KiB per thread.
const MAX_REMEMBERED_BYTES: usize = 16 << 10;

/// Hashes a work's spec, to check whether the work matches a template.
///
/// Equivalent specs have the same hash. Defaults are filled in and key order is ignored. So are
/// creation timestamps in manifests, since clients write null ones (`ocm`: `pkg/work/helper`, spec
/// comparison in the work applier).
///
/// # Errors
///
/// Fails if a manifest is not valid JSON.
pub fn spec_hash(spec: &ManifestWorkSpec) -> serde_json::Result<[u8; 32]> {
    Ok(value_hash(&comparable_spec(spec)?))
}

/// Returns what [`spec_hash`] hashes. No manifest has an effect on the form of another.
///
/// # Errors
///
/// Fails if a manifest is not valid JSON.
pub fn comparable_spec(spec: &ManifestWorkSpec) -> serde_json::Result<Value> {
    serde_json::to_value(spec).map(without_timestamps)
}

/// Returns the [`spec_hash`] of a parsed spec whose manifests were taken out, without parsing those again.
///
/// # Errors
///
/// Fails if `rest` is not a valid work spec.
pub fn hash_of_pieces(rest: &Value, manifests: Vec<Value>) -> serde_json::Result<[u8; 32]> {
    let mut spec = serde_json::to_value(ManifestWorkSpec::deserialize(rest)?)?;
    if !manifests.is_empty() {
        spec["workload"]["manifests"] = manifests.into();
    }
    Ok(value_hash(&without_timestamps(spec)))
}

fn without_timestamps(mut spec: Value) -> Value {
    let manifests = spec
        .pointer_mut("/workload/manifests")
        .and_then(Value::as_array_mut);
    for manifest in manifests.into_iter().flatten() {
        strip_creation_timestamps(manifest);
    }
    spec
}

/// Returns the [`spec_hash`] of a spec, from its JSON or its [outline](muster_contract::outline). An
/// absent or malformed spec matches no template.
///
/// All works of a replica set have the same text, so each thread remembers its latest results.
pub fn raw_spec_hash(spec: Option<&RawValue>) -> [u8; 32] {
    thread_local! {
        static RECENT: RefCell<Recent<[u8; 32]>> = const { RefCell::new(Recent::new()) };
    }
    let Some(text) = spec.map(RawValue::get) else {
        return [0; 32];
    };
    if let Some(digests) = Digests::read(text) {
        return digests.hash;
    }
    let digest = (text.len() > MAX_REMEMBERED_BYTES).then(|| sha256(text.as_bytes()));
    let key = digest.as_ref().map_or(text.as_bytes(), |digest| digest);
    RECENT.with_borrow_mut(|recent| {
        if let Some(hash) = recent.get(key) {
            return *hash;
        }
        let hash = serde_json::from_str(text).and_then(|spec| spec_hash(&spec));
        let hash = hash.unwrap_or_default();
        recent.insert(key, hash);
        hash
    })
}

/// Returns the [`spec_hash`] of an untyped spec.
///
/// # Errors
///
/// Fails if the value is not a valid work spec.
pub fn canonical_spec_hash(spec: &Value) -> serde_json::Result<[u8; 32]> {
    spec_hash(&serde_json::from_value(spec.clone())?)
}

/// Removes the creation timestamps of a manifest and its pod template, and null ones at any depth.
/// The API server would count those as a change (Kubernetes issue 67610).
pub fn strip_creation_timestamps(manifest: &mut Value) {
    for metadata in ["/metadata", "/spec/template/metadata"] {
        if let Some(Value::Object(metadata)) = manifest.pointer_mut(metadata) {
            metadata.remove("creationTimestamp");
        }
    }
    strip_null_timestamps(manifest);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn hash(spec: &Value) -> [u8; 32] {
        canonical_spec_hash(spec).unwrap()
    }

    /// State files and revisions store these hashes.
    #[test]
    fn a_value_hash_is_the_sha256_of_sorted_json() {
        assert_eq!(
            hex::encode(value_hash(&json!({"b": "<", "a": 1}))),
            "1916728734c09642dee73328c82747204808c14ecd3aeb977d9f62cf2436fe4c"
        );
    }

    #[test]
    fn equivalent_specs_have_the_same_hash() {
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "a"},
            "spec": {"template": {"metadata": {"labels": {}}}, "list": [{"metadata": {}}]},
        });
        let spec = json!({"workload": {"manifests": [deployment]}});
        let text = r#"{"manifestConfigs": null, "workload": {"manifests": [{
            "spec": {
                "list": [{"metadata": {"creationTimestamp": null}}],
                "template": {"metadata": {"creationTimestamp": null, "labels": {}}}
            },
            "metadata": {"creationTimestamp": "2026-01-01T00:00:00Z", "name": "a"},
            "kind": "Deployment", "apiVersion": "apps/v1"
        }]}}"#;
        let same: Value = serde_json::from_str(text).unwrap();
        assert_eq!(hash(&spec), hash(&same));

        let mut other = spec.clone();
        other["workload"]["manifests"][0]["metadata"]["name"] = "b".into();
        assert_ne!(hash(&spec), hash(&other));
    }

    #[test]
    fn defaults_make_no_difference() {
        let short = json!({"deleteOption": {}, "manifestConfigs": [
            {"resourceIdentifier": {"resource": "r", "name": "n"}, "updateStrategy": {}},
        ]});
        let long = json!({
            "workload": {},
            "deleteOption": {"propagationPolicy": "Foreground"},
            "manifestConfigs": [{
                "resourceIdentifier": {"group": "", "resource": "r", "namespace": "", "name": "n"},
                "updateStrategy": {"type": "Update"},
                "feedbackScrapeType": "Poll",
            }],
        });
        assert_eq!(hash(&short), hash(&long));
        let orphan = json!({"deleteOption": {"propagationPolicy": "Orphan"}});
        assert_ne!(hash(&json!({"deleteOption": {}})), hash(&orphan));
    }

    #[test]
    fn a_malformed_spec_is_an_error() {
        assert!(canonical_spec_hash(&json!({"workload": {"manifests": 5}})).is_err());
    }

    #[test]
    fn remembered_hashes_equal_computed_ones() {
        for size in [1, MAX_REMEMBERED_BYTES] {
            for letter in ["a", "b", "a", "b"] {
                let spec = json!({"workload": {"manifests": [{"data": letter.repeat(size)}]}});
                let raw = serde_json::value::to_raw_value(&spec).unwrap();
                assert_eq!(raw_spec_hash(Some(&raw)), hash(&spec));
            }
        }
    }
}
