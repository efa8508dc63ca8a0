//! Computes and applies the writes that bring a placement's decisions and status up to date.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, OwnerReference, Time};
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::core::Resource;
use kube::{Api, Client};
use muster_api::conditions::{self, FALSE, TRUE};
use muster_api::constants as names;
use muster_api::placement::{
    ClusterDecision, DecisionGroupStatus, Placement, PlacementDecision, PlacementDecisionStatus,
    PlacementStatus,
};
use muster_core::placement::{ClusterFacts, PlacementError, decision_chunks, select};
use serde_json::json;

/// Writes that a placement needs.
#[derive(Debug, Default)]
pub(super) struct DecisionPlan {
    pub(super) creates: Vec<PlacementDecision>,
    /// Status patches by decision name, including those of new decisions.
    pub(super) decisions: Vec<(String, PlacementDecisionStatus)>,
    pub(super) deletes: Vec<String>,
    pub(super) status: Option<(String, PlacementStatus)>,
}

impl DecisionPlan {
    pub(super) fn is_empty(&self) -> bool {
        self.creates.is_empty()
            && self.decisions.is_empty()
            && self.deletes.is_empty()
            && self.status.is_none()
    }

    /// Writes the decisions, then the placement's status, so that its count is never ahead.
    pub(super) async fn apply(self, client: Client, namespace: String) -> kube::Result<()> {
        let decisions: Api<PlacementDecision> = Api::namespaced(client.clone(), &namespace);
        let placements: Api<Placement> = Api::namespaced(client, &namespace);
        for decision in &self.creates {
            match decisions.create(&PostParams::default(), decision).await {
                Err(kube::Error::Api(status)) if status.is_already_exists() => {}
                result => drop(result?),
            }
        }
        for (name, status) in &self.decisions {
            let patch = Patch::Merge(json!({ "status": status }));
            decisions
                .patch_status(name, &PatchParams::default(), &patch)
                .await?;
        }
        for name in &self.deletes {
            match decisions.delete(name, &DeleteParams::default()).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => {}
                result => drop(result?),
            }
        }
        if let Some((name, status)) = &self.status {
            let patch = Patch::Merge(json!({ "status": status }));
            placements
                .patch_status(name, &PatchParams::default(), &patch)
                .await?;
        }
        Ok(())
    }
}

/// Selects clusters for a placement and compares the result with its existing decisions.
pub(super) fn decide(
    placement: &Placement,
    clusters: &BTreeMap<String, ClusterFacts>,
    existing: &BTreeMap<String, PlacementDecision>,
    now: Timestamp,
) -> DecisionPlan {
    let name = placement.metadata.name.clone().unwrap_or_default();
    let decided =
        |decision: &PlacementDecision| decision.status.clone().unwrap_or_default().decisions;
    let previous: BTreeSet<String> = existing
        .values()
        .flat_map(decided)
        .map(|decision| decision.cluster_name)
        .collect();
    let selected = select(&placement.spec, clusters, &previous);
    let before = placement.status.clone().unwrap_or_default();

    let mut plan = DecisionPlan::default();
    let mut decision_names = Vec::new();
    // An invalid placement keeps its clusters: a typo must not remove their workloads.
    let (chosen, error) = match selected {
        Ok(chosen) => (chosen, None),
        Err(error) => (previous.into_iter().collect(), Some(error)),
    };
    for (index, chunk) in decision_chunks(&chosen).into_iter().enumerate() {
        let decision_name = format!("{name}-decision-{}", index + 1);
        let desired = PlacementDecisionStatus {
            decisions: chunk
                .iter()
                .map(|cluster| ClusterDecision {
                    cluster_name: cluster.clone(),
                    ..ClusterDecision::default()
                })
                .collect(),
        };
        match existing.get(&decision_name) {
            Some(decision) if decision.status.as_ref() == Some(&desired) => {}
            Some(_) => plan.decisions.push((decision_name.clone(), desired)),
            None => {
                plan.creates
                    .push(decision_object(placement, &decision_name));
                plan.decisions.push((decision_name.clone(), desired));
            }
        }
        decision_names.push(decision_name);
    }
    plan.deletes = existing
        .keys()
        .filter(|name| !decision_names.contains(name))
        .cloned()
        .collect();

    let count = i32::try_from(chosen.len()).unwrap_or(i32::MAX);
    let groups = if chosen.is_empty() {
        Vec::new()
    } else {
        vec![DecisionGroupStatus {
            decision_group_index: 0,
            decision_group_name: String::new(),
            decisions: decision_names,
            clusters_count: count,
        }]
    };
    let status = PlacementStatus {
        number_of_selected_clusters: count,
        decision_groups: groups,
        conditions: placement_conditions(placement, &before, count, error.as_ref(), now),
        last_score_update_time: before.last_score_update_time.clone(),
    };
    if placement.status.as_ref() != Some(&status) {
        plan.status = Some((name, status));
    }
    plan
}

fn placement_conditions(
    placement: &Placement,
    before: &PlacementStatus,
    count: i32,
    error: Option<&PlacementError>,
    now: Timestamp,
) -> Vec<Condition> {
    let desired = placement.spec.number_of_clusters;
    let satisfied = match (error, desired) {
        (Some(_), _) => (
            FALSE,
            "Misconfigured",
            "The placement is misconfigured".to_owned(),
        ),
        (None, _) if count == 0 => (
            FALSE,
            "NoManagedClusterMatched",
            "No ManagedCluster matches".to_owned(),
        ),
        (None, Some(desired)) if count < desired => (
            FALSE,
            "NotAllDecisionsScheduled",
            format!("{count} of {desired} requested clusters match"),
        ),
        (None, _) => (
            TRUE,
            "AllDecisionsScheduled",
            "All cluster decisions scheduled".to_owned(),
        ),
    };
    let misconfigured = match error {
        Some(error) => (TRUE, "Misconfigured", error.to_string()),
        None => (
            FALSE,
            "Succeedconfigured",
            "Placement configurations check pass".to_owned(),
        ),
    };
    let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
    let condition = |kind: &str, (status, reason, message): (&str, &str, String)| Condition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: placement.metadata.generation,
        last_transition_time: conditions::find(&before.conditions, kind)
            .filter(|old| old.status == status)
            .map_or(Time(now), |old| old.last_transition_time.clone()),
    };
    vec![
        condition(names::PLACEMENT_CONDITION_SATISFIED, satisfied),
        condition(names::PLACEMENT_CONDITION_MISCONFIGURED, misconfigured),
    ]
}

fn decision_object(placement: &Placement, name: &str) -> PlacementDecision {
    let metadata = &placement.metadata;
    let labels = [
        (
            names::PLACEMENT_LABEL,
            metadata.name.clone().unwrap_or_default(),
        ),
        (names::DECISION_GROUP_INDEX_LABEL, "0".to_owned()),
        (names::DECISION_GROUP_NAME_LABEL, String::new()),
    ];
    PlacementDecision {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: metadata.namespace.clone(),
            labels: Some(labels.map(|(key, value)| (key.to_owned(), value)).into()),
            owner_references: Some(vec![OwnerReference {
                api_version: Placement::api_version(&()).into_owned(),
                kind: Placement::kind(&()).into_owned(),
                name: metadata.name.clone().unwrap_or_default(),
                uid: metadata.uid.clone().unwrap_or_default(),
                controller: Some(true),
                block_owner_deletion: Some(true),
            }]),
            ..ObjectMeta::default()
        },
        ..PlacementDecision::default()
    }
}
