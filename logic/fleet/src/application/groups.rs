//! The decision groups of a set's own placement, from `--canary` and `--stage`.

use muster_api::LabelSelector;
use muster_api::placement::Placement;
use muster_api::set::SetOptions;
use muster_api::set_options::SizedStage;
use serde_json::{Value, json};

use super::changes::{Changes, Edit, Members, Stage};
use super::error::ApplicationError;
use crate::rollout::{CANARY, MAX_STAGES};

/// Returns the names of the groups of a placement, in order.
pub fn group_names(placement: &Placement) -> Vec<String> {
    let strategies = (placement.spec.decision_strategy.iter()).flat_map(|it| &it.group_strategy);
    let groups = strategies.flat_map(|it| &it.decision_groups);
    groups.map(|it| it.group_name.clone()).collect()
}

/// Returns the names of those groups and of the sized stages among them, in order.
pub(super) fn stage_names(placement: &Placement, options: &SetOptions) -> Vec<String> {
    let mut names = Vec::new();
    for group in group_names(placement).into_iter().map(Some).chain([None]) {
        let sized = options.sized_stages.iter().flatten();
        names.extend(
            sized
                .filter(|it| it.group == group)
                .map(|it| it.name.clone()),
        );
        names.extend(group);
    }
    names
}

/// Changes the sized stages of a set.
pub(super) fn change_sized(options: &mut SetOptions, changes: &Changes) {
    let mut sized = options.sized_stages.take().unwrap_or_default();
    sized.retain(|it| {
        let is_canary = it.name == CANARY || it.group.as_deref() == Some(CANARY);
        changes.stages == Edit::Keep && (changes.canary == Edit::Keep || !is_canary)
    });
    if let Edit::Set(stages) = &changes.stages {
        for (at, Stage { name, members }) in stages.iter().enumerate() {
            let mut later = stages[at..].iter();
            let source = later.find(|it| matches!(it.members, Members::Selector(_)));
            if let Members::Size(clusters) = members {
                sized.push(SizedStage {
                    name: name.clone(),
                    clusters: clusters.clone(),
                    group: source.map(|it| it.name.clone()),
                });
            }
        }
    }
    options.sized_stages = Some(sized).filter(|it| !it.is_empty());
}

/// Takes the selection and the groups out of the spec of a placement.
pub(super) fn reset(spec: &mut Value) {
    spec["predicates"] = json!([]);
    if let Some(groups) = spec.pointer_mut("/decisionStrategy/groupStrategy/decisionGroups") {
        *groups = json!([]);
    }
}

/// Changes the groups in the spec of a placement. One that selects just the clusters of its stages
/// goes on doing so.
pub(super) fn change(spec: &mut Value, changes: &Changes) -> Result<(), ApplicationError> {
    if changes.canary == Edit::Keep && changes.stages == Edit::Keep {
        return Ok(());
    }
    let stored = &spec["decisionStrategy"]["groupStrategy"]["decisionGroups"];
    let mut groups = stored.as_array().cloned().unwrap_or_default();
    let follows = spec["predicates"].as_array().is_none_or(Vec::is_empty)
        || spec["predicates"] == predicates(&groups);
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
            let selected = stages.iter().filter_map(|it| match &it.members {
                Members::Selector(selector) => Some(group(&it.name, selector)),
                Members::Size(_) => None,
            });
            groups = selected.collect();
            // A sized stage at the end divides the other clusters, so those stay selected.
            if follows && changes.clusters.is_none() && changes.has_own_selection() {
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
