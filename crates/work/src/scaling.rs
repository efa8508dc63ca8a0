//! The one update that deletes data: that of a StatefulSet with `whenScaled: Delete` to fewer pods.

use std::ops::Range;

use serde_json::Value;

use crate::protection::{is_of_a_work, writers};

/// The most pods whose claims one update looks at.
const MAX_PODS: usize = 10_000;

/// The claims that an update takes out of use, and those that it puts into use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scaling {
    /// Kubernetes would delete these.
    pub leaving: Vec<String>,
    /// These may be left from an earlier update.
    pub returning: Vec<String>,
}

fn ordinals(object: &Value, replicas: u64) -> Range<u64> {
    let start = object["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
    start..start.saturating_add(replicas)
}

impl Scaling {
    /// Compares an object, or its earlier manifest, with what is about to be written.
    pub fn between(old: &Value, new: &Value) -> Self {
        let policy = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";
        let policy = new.pointer(policy).or(old.pointer(policy));
        if old["kind"] != "StatefulSet" || policy.is_none_or(|it| it != "Delete") {
            return Self::default();
        }
        let before = old["spec"]["replicas"].as_u64().unwrap_or(1);
        // A field that its only writer drops goes back to the default.
        let has_replicas = |it: &&Value| it["fieldsV1"]["f:spec"]["f:replicas"].is_object();
        let is_ours = writers(old).filter(has_replicas).any(is_of_a_work);
        let after = new["spec"]["replicas"].as_u64();
        let after = after.unwrap_or(if is_ours { 1 } else { before });
        let (before, after) = (ordinals(old, before), ordinals(new, after));
        let claims = |of: &Range<u64>, without: &Range<u64>| {
            let name = |it: &Value| it["metadata"]["name"].as_str().unwrap_or("").to_owned();
            let templates = old["spec"]["volumeClaimTemplates"].as_array();
            let pods = of.clone().filter(|it| !without.contains(it)).take(MAX_PODS);
            let claims = pods.flat_map(|pod| {
                let templates = templates.into_iter().flatten();
                templates.map(move |it| format!("{}-{}-{pod}", name(it), name(old)))
            });
            claims.collect()
        };
        Self {
            leaving: claims(&before, &after),
            returning: claims(&after, &before),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(start: u64, replicas: Option<u64>, policy: &str) -> Value {
        json!({"kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
            "replicas": replicas, "ordinals": {"start": start},
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": policy},
            "volumeClaimTemplates": [{"metadata": {"name": "d"}}]}})
    }

    #[test]
    fn the_claims_of_the_pods_that_go_are_named() {
        let mut old = set(0, Some(3), "Retain");
        let leaving = |old: &Value, new| Scaling::between(old, &new).leaving;
        assert_eq!(leaving(&old, set(0, Some(2), "Delete")), ["d-db-2"]);
        assert!(leaving(&old, set(0, Some(2), "Retain")).is_empty());
        assert!(leaving(&old, set(0, None, "Delete")).is_empty());
        let shifted = Scaling::between(&old, &set(1, Some(3), "Delete"));
        assert_eq!(shifted.leaving, ["d-db-0"]);
        assert_eq!(shifted.returning, ["d-db-3"]);
        old["metadata"]["managedFields"] =
            json!([{"manager": "work-agent", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]);
        assert_eq!(leaving(&old, set(0, None, "Delete")), ["d-db-1", "d-db-2"]);
    }
}
