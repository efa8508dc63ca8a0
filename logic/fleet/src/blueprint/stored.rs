//! What an API server makes of a manifest in a work.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde_json::{Value, json};

/// Drops the empty and unknown fields of `metadata`, as kube-apiserver does in an embedded object.
///
/// A template has been through that, but a part has not. Its work would not match its stamp.
pub(super) fn normalize_metadata(manifest: &mut Value) {
    let Some(metadata) = manifest.get_mut("metadata") else {
        return;
    };
    for field in ["labels", "annotations"] {
        if let Some(Value::Object(all)) = metadata.get_mut(field) {
            let nulls = all.values_mut().filter(|it| it.is_null());
            nulls.for_each(|it| *it = "".into());
        }
    }
    if let Ok(Value::Object(mut known)) = ObjectMeta::deserialize(&*metadata).map(|it| json!(it)) {
        let empty = [json!(""), json!(0), json!([]), json!({})];
        known.retain(|_, value| !empty.contains(value));
        *metadata = known.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_and_unknown_metadata_is_dropped() {
        let mut manifest = json!({"data": null, "metadata": {"name": "a", "namespace": "",
            "annotations": null, "finalizers": [], "labels": {"b": null}, "other": 1}});
        normalize_metadata(&mut manifest);
        let expected = json!({"data": null, "metadata": {"name": "a", "labels": {"b": ""}}});
        assert_eq!(manifest, expected);
    }
}
