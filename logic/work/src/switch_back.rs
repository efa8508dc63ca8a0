//! What must happen before a work is deleted that OCM's agent has taken from muster's.
//!
//! That agent deletes whatever the work owns. It follows an [orphaning rule](crate::stand_ins) only when
//! it applies the object with a strategy that writes, and not at the deletion.

use muster_api::conditions::{FALSE, find};
use muster_api::constants::{MANIFEST_AVAILABLE, WORK_APPLIED};
use muster_api::work::{ManifestWorkStatus, UpdateStrategy, UpdateStrategyType};
use muster_contract::entries::STAND_INS_MARKER;
use muster_contract::safeguard::Safeguard;
use serde_json::{Value, json};

use crate::keys::may_be_key;
use crate::stand_ins::{self, identifiers, must_stay};

/// What the deletion of a work needs first.
#[derive(Debug, PartialEq, Eq)]
pub enum Preparation {
    /// This merge patch of its spec, with which the agent lets go of the data and changes nothing else.
    Patch(Value),
    /// The agent's report on its newest generation.
    Report,
}

/// Returns the identifiers of the objects that must stay. One that is missing must not be created now.
fn data(spec: &Value, status: &ManifestWorkStatus) -> Vec<Value> {
    let all = spec["workload"]["manifests"].as_array();
    let all: Vec<_> = all.into_iter().flatten().collect();
    let staying = all.iter().filter(|it| must_stay(it) || may_be_key(it));
    let staying: Vec<_> = staying.flat_map(|it| identifiers(it, &all)).collect();
    (status.resource_status.manifests.iter())
        .filter(|it| find(&it.conditions, MANIFEST_AVAILABLE).is_none_or(|it| it.status != FALSE))
        .map(|it| {
            let meta = &it.resource_meta;
            json!({"group": meta.group, "resource": meta.resource,
                "namespace": meta.namespace, "name": meta.name})
        })
        .filter(|it| staying.contains(it))
        .collect()
}

/// Returns the position of the first stand-in among the `manifestConfigs`.
fn first_stand_in(spec: &Value) -> Option<usize> {
    let (group, resource) = STAND_INS_MARKER;
    let mut all = spec["manifestConfigs"].as_array()?.iter();
    let marker = all.position(|it| {
        let id = &it["resourceIdentifier"];
        id["group"] == group && id["resource"] == resource
    });
    marker.map(|it| it + 1)
}

/// Returns `None` if the agent would delete no data with the work.
pub fn preparation(
    safeguard: Safeguard,
    generation: i64,
    mut spec: Value,
    status: &ManifestWorkStatus,
) -> Option<Preparation> {
    let data = data(&spec, status);
    if data.is_empty() {
        return None;
    }
    if safeguard == Safeguard::Label && first_stand_in(&spec).is_none() {
        let reading = UpdateStrategy {
            type_: UpdateStrategyType::ReadOnly,
            server_side_apply: None,
        };
        stand_ins::add(&mut spec, &[], Some(&reading), true);
    }
    let reads = |at: &usize| spec["manifestConfigs"][*at]["updateStrategy"]["type"] == "ReadOnly";
    let first = first_stand_in(&spec).filter(reads);
    if let Some(at) = first.filter(|_| safeguard != Safeguard::DeleteOption) {
        let (own, rest) = spec["manifestConfigs"].as_array()?.split_at(at);
        let entry =
            |id| json!({"resourceIdentifier": id, "updateStrategy": {"type": "CreateOnly"}});
        let all = own.iter().cloned().chain(data.iter().map(entry));
        let all: Value = all.chain(rest.iter().cloned()).collect();
        let patch = json!({"manifestConfigs": all, "deleteOption": spec["deleteOption"]});
        return Some(Preparation::Patch(patch));
    }
    let applied = find(&status.conditions, WORK_APPLIED).and_then(|it| it.observed_generation);
    (applied != Some(generation)).then_some(Preparation::Report)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(generation: i64, is_available: &str) -> ManifestWorkStatus {
        let condition = |kind: &str, status: &str| {
            json!({"type": kind, "status": status, "reason": "Checked", "message": "",
                "observedGeneration": generation, "lastTransitionTime": "1970-01-01T00:00:00Z"})
        };
        let meta = json!({"ordinal": 0, "group": "", "version": "v1", "kind": "PersistentVolumeClaim",
            "resource": "persistentvolumeclaims", "namespace": "shop", "name": "data"});
        let claim =
            json!({"resourceMeta": meta, "conditions": [condition("Available", is_available)]});
        let status = json!({"conditions": [condition("Applied", "True")],
            "resourceStatus": {"manifests": [claim]}});
        serde_json::from_str(&status.to_string()).unwrap()
    }

    #[test]
    fn a_work_without_stand_ins_is_deleted_once_the_agent_has_let_go_of_its_claim() {
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"namespace": "shop", "name": "data"}});
        let mut spec = json!({"workload": {"manifests": [claim]}});
        let needs = |spec: &Value, generation, status: ManifestWorkStatus| {
            preparation(Safeguard::Label, generation, spec.clone(), &status)
        };
        assert_eq!(needs(&spec, 1, status(1, "False")), None);
        let Some(Preparation::Patch(patch)) = needs(&spec, 1, status(1, "True")) else {
            panic!("the claim would go with the work");
        };
        let configs = &patch["manifestConfigs"];
        assert_eq!(configs[1]["resourceIdentifier"]["name"], "data");
        assert_eq!(configs[1]["updateStrategy"]["type"], "CreateOnly");
        let rules = &patch["deleteOption"]["selectivelyOrphans"]["orphaningRules"];
        assert_eq!(rules[1]["name"], "data");
        spec["manifestConfigs"] = configs.clone();
        assert_eq!(
            needs(&spec, 2, status(1, "True")),
            Some(Preparation::Report)
        );
        assert_eq!(needs(&spec, 2, status(2, "True")), None);
    }
}
