//! The decision groups of a set's own placement, from `--canary` and `--stage`.

use muster_api::LabelSelector;
use muster_api::placement::Placement;
use serde_json::{Value, json};

use super::changes::{Changes, Edit, Stage};
use super::error::ApplicationError;
use crate::rollout::CANARY;

/// The most stages of a set.
const MAX_STAGES: usize = 16;

/// Returns the names of the groups of a placement, in order.
pub fn group_names(placement: &Placement) -> Vec<String> {
    let strategies = (placement.spec.decision_strategy.iter()).flat_map(|it| &it.group_strategy);
    let groups = strategies.flat_map(|it| &it.decision_groups);
    groups.map(|it| it.group_name.clone()).collect()
}

/// Changes the groups in the spec of a placement. One that selects just the clusters of its stages
/// goes on doing so.
pub(super) fn change(spec: &mut Value, changes: &Changes) -> Result<(), ApplicationError> {
    if changes.canary == Edit::Keep && changes.stages == Edit::Keep {
        return Ok(());
    }
    let stored = &spec["decisionStrategy"]["groupStrategy"]["decisionGroups"];
    let mut groups = stored.as_array().cloned().unwrap_or_default();
    let follows = spec["predicates"].is_null() || spec["predicates"] == predicates(&groups);
    if changes.canary != Edit::Keep {
        groups.retain(|it| it["groupName"] != CANARY);
    }
    if let Edit::Set(selector) = &changes.canary {
        groups.insert(0, group(CANARY, selector));
    }
    match &changes.stages {
        Edit::Keep => {}
        Edit::Clear => groups.clear(),
        Edit::Set(stages) => {
            check(stages)?;
            groups = (stages.iter().map(|it| group(&it.name, &it.selector))).collect();
            if follows && changes.clusters.is_none() {
                spec["predicates"] = predicates(&groups);
            }
        }
    }
    spec["decisionStrategy"]["groupStrategy"]["decisionGroups"] = groups.into();
    Ok(())
}

fn check(stages: &[Stage]) -> Result<(), ApplicationError> {
    if stages.len() > MAX_STAGES {
        return Err(ApplicationError::Flags("a set can have 16 stages"));
    }
    let is_repeated = |(at, it): &(usize, &Stage)| stages[..*at].iter().any(|s| s.name == it.name);
    match stages.iter().enumerate().find(is_repeated) {
        Some((_, stage)) => Err(ApplicationError::RepeatedStage(stage.name.clone())),
        None => Ok(()),
    }
}

fn group(name: &str, selector: &LabelSelector) -> Value {
    json!({"groupName": name, "groupClusterSelector": {"labelSelector": selector}})
}

fn predicates(groups: &[Value]) -> Value {
    let predicate = |it: &Value| json!({"requiredClusterSelector": it["groupClusterSelector"]});
    groups.iter().map(predicate).collect()
}
