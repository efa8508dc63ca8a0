//! The pods and claims of a StatefulSet: those that it deletes with `whenScaled: Delete`, and whether a
//! successor can adopt them.

use std::ops::Range;

use muster_apimachinery::labels::selector_text;
use serde_json::Value;

use crate::protection::{is_of_a_work, writers};

/// The most pods whose claims one update looks at.
const MAX_PODS: usize = 10_000;
const POLICY: &str = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";

/// The claims that an update takes out of use, and those that it puts into use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scaling {
    /// The claims that go out of use, which Kubernetes would delete.
    pub leaving: Vec<String>,
    /// The claims that come into use. An earlier scale-down may have kept them.
    pub returning: Vec<String>,
}

/// Returns the name prefixes of a StatefulSet's claims. A pod's ordinal completes each name.
fn stems(set: &Value) -> impl Iterator<Item = String> {
    let name = |it: &Value| it["metadata"]["name"].as_str().unwrap_or("").to_owned();
    let templates = set["spec"]["volumeClaimTemplates"].as_array();
    (templates.into_iter().flatten()).map(move |it| format!("{}-{}-", name(it), name(set)))
}

fn ordinals(object: &Value, replicas: u64) -> Range<u64> {
    let start = object["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
    start..start.saturating_add(replicas)
}

/// Returns whether a StatefulSet deletes the claims of the pods that it scales away.
pub fn deletes_surplus_claims(set: &Value) -> bool {
    set.pointer(POLICY).is_some_and(|it| it == "Delete")
}

/// Returns why a StatefulSet that replaces `old` could not go on with its pods.
pub fn misfit(old: &Value, new: &Value) -> Option<String> {
    let claims = |set: &Value| {
        let templates = set["spec"]["volumeClaimTemplates"].as_array();
        let names = (templates.into_iter().flatten()).map(|it| it["metadata"]["name"].as_str());
        names.flatten().map(str::to_owned).collect::<Vec<_>>()
    };
    let selector = |set: &Value| selector_text(&set["spec"]["selector"]);
    if old["kind"] != "StatefulSet" {
        None
    } else if selector(old) != selector(new) {
        Some("its pods have another selector".to_owned())
    } else if new["spec"]["replicas"].is_null() && old["spec"]["replicas"] != 1 {
        Some("it would start with one replica".to_owned())
    } else {
        let added = claims(new).into_iter().find(|it| !claims(old).contains(it));
        added.map(|it| format!("its pods lack the claim {it}"))
    }
}

impl Scaling {
    /// Classifies the claims that exist before a StatefulSet is created. A new StatefulSet adopts the
    /// pods of an earlier one, and scales the surplus away.
    pub fn of_creation<'a>(set: &Value, claims: impl Iterator<Item = &'a str>) -> Self {
        let wanted = ordinals(set, set["spec"]["replicas"].as_u64().unwrap_or(1));
        let mut scaling = Self::default();
        for claim in claims {
            let ordinal = |stem: String| claim.strip_prefix(&stem)?.parse::<u64>().ok();
            match stems(set).find_map(ordinal) {
                Some(ordinal) if wanted.contains(&ordinal) => scaling.returning.push(claim.into()),
                Some(_) => scaling.leaving.push(claim.into()),
                None => {}
            }
        }
        scaling
    }

    /// Like [`Self::between`], for a write that resets each field that it lacks.
    pub fn of_replacement(old: &Value, new: &Value) -> Self {
        Self::of(old, new, true)
    }

    /// Compares an object, or its earlier manifest, with what is about to be written.
    pub fn between(old: &Value, new: &Value) -> Self {
        // A field that its only writer drops goes back to the default.
        let has_replicas = |it: &&Value| it["fieldsV1"]["f:spec"]["f:replicas"].is_object();
        let is_ours = writers(old).filter(has_replicas).any(is_of_a_work);
        Self::of(old, new, is_ours)
    }

    fn of(old: &Value, new: &Value, resets_replicas: bool) -> Self {
        let policy = new.pointer(POLICY).or(old.pointer(POLICY));
        if old["kind"] != "StatefulSet" || policy.is_none_or(|it| it != "Delete") {
            return Self::default();
        }
        let mut before = old["spec"]["replicas"].as_u64().unwrap_or(1);
        let after = new["spec"]["replicas"].as_u64();
        let after = after.unwrap_or(if resets_replicas { 1 } else { before });
        if !deletes_surplus_claims(old) {
            // The new policy also reaches the pods that an earlier update has yet to remove.
            before = before.max(old["status"]["replicas"].as_u64().unwrap_or(0));
        }
        let (before, after) = (ordinals(old, before), ordinals(new, after));
        let claims = |of: &Range<u64>, without: &Range<u64>| {
            let pods = of.clone().filter(|it| !without.contains(it)).take(MAX_PODS);
            let claims = pods.flat_map(|pod| stems(old).map(move |it| format!("{it}{pod}")));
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
    fn every_write_that_leaves_surplus_pods_names_their_claims() {
        let new = set(0, None, "Delete");
        let claims = ["d-db-0", "d-db-2", "d-db-x-1", "e-db-1"].into_iter();
        let created = Scaling::of_creation(&new, claims);
        assert_eq!(created.leaving, ["d-db-2"]);
        assert_eq!(created.returning, ["d-db-0"]);
        let replaced = Scaling::of_replacement(&set(0, Some(2), "Delete"), &new);
        assert_eq!(replaced.leaving, ["d-db-1"]);
        let mut shrinking = set(0, Some(1), "Retain");
        shrinking["status"] = json!({"replicas": 2});
        assert_eq!(Scaling::between(&shrinking, &new).leaving, ["d-db-1"]);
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
