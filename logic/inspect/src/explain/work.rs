//! Explains a work and the objects of its manifests.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use muster_api::conditions::{self, FALSE, TRUE};
use muster_api::constants as names;
use muster_api::work::{ManifestCondition, ManifestWorkStatus, RawManifestWork};
use muster_contract::annotations::PART_LABEL;
use muster_contract::conditions::notes::{
    CONTESTED, KEPT, NOT_JUDGED, NOT_RESTORED, PRUNING_DEFERRED, is_note,
};
use muster_contract::reasons::{
    CONDITION_RULES_REFUSED, HEALTH_EVALUATED, REASON_HELD_AFTER_RESTORE, STATUS_TRUNCATED,
};
use muster_fleet::blueprint::Stamp;
use muster_fleet::replicaset::{ProblemKind, WorkProblem};
use muster_work::apply::raw_spec_hash;
use muster_work::conditions::is_wait;

use super::clock::started;
use super::node::{Node, NodeState, State};
use super::reasons;

/// The fields of a work needed to explain it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct FetchedWork {
    /// The metadata, without the managed fields.
    pub metadata: ObjectMeta,
    /// Canonical hash of its spec, or that of the revision that it was rendered from. Zero if it was
    /// read without its spec, and is not rendered.
    pub spec_hash: [u8; 32],
    /// The status.
    pub status: ManifestWorkStatus,
    /// The parse error, if the status is invalid.
    pub unreadable: Option<String>,
}

impl FetchedWork {
    /// Parses a work and discards its manifests.
    pub fn read(mut work: RawManifestWork) -> Self {
        work.metadata.managed_fields = None;
        let status = work.status.as_deref();
        let status = status
            .map(|raw| serde_json::from_str(raw.get()))
            .transpose();
        let unreadable = status.as_ref().err().map(ToString::to_string);
        let annotations = work.metadata.annotations.as_ref();
        let spec_hash = match work.spec.as_deref() {
            None => Stamp::revision(annotations).unwrap_or_default(),
            spec => Stamp::origin(annotations, raw_spec_hash(spec)).0,
        };
        Self {
            spec_hash,
            metadata: work.metadata,
            status: status.ok().flatten().unwrap_or_default(),
            unreadable,
        }
    }

    /// Returns the work's cluster.
    pub fn cluster(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// Returns the position of its part in a large set. The first work has 0.
    pub fn part(&self) -> usize {
        self.label(PART_LABEL).parse().unwrap_or_default()
    }

    /// Returns a label's value, or an empty string if it is missing.
    pub fn label(&self, name: &str) -> &str {
        let labels = self.metadata.labels.as_ref();
        let value = labels.and_then(|labels| labels.get(name));
        value.map(String::as_str).unwrap_or_default()
    }
}

/// Returns the condition that reports the worst problem at this generation.
fn problem_condition(all: &[Condition], generation: i64) -> Option<(ProblemKind, &Condition)> {
    let find_current = |type_: &str, status: &str| {
        let found = conditions::find(all, type_)?;
        let is_current = found.observed_generation == Some(generation);
        (is_current && found.status == status).then_some(found)
    };
    let degraded = find_current(names::WORK_DEGRADED, TRUE);
    if let Some(applied) = find_current(names::WORK_APPLIED, FALSE) {
        // The health of a failed hook also has what its pod said.
        let health = degraded.filter(|it| it.reason == HEALTH_EVALUATED);
        return Some((ProblemKind::Failed, health.unwrap_or(applied)));
    }
    let is_applied = find_current(names::WORK_APPLIED, TRUE).is_some();
    // Health also counts while other manifests wait for a hook.
    let degraded = degraded.filter(|it| is_applied || it.reason == HEALTH_EVALUATED);
    degraded
        .or_else(|| NOT_RESTORED.find(all).filter(|_| is_applied))
        .or_else(|| CONTESTED.find(all).filter(|_| is_applied))
        .map(|found| (ProblemKind::Degraded, found))
        .or_else(|| {
            find_current(names::WORK_APPLIED, TRUE)?;
            let available = find_current(names::WORK_AVAILABLE, FALSE)?;
            Some((ProblemKind::NotAvailable, available))
        })
}

/// Returns a work's problem at this generation, if any, worded as in [`work_verdict`].
pub fn work_problem(all: &[Condition], generation: i64) -> Option<WorkProblem> {
    let (kind, condition) = problem_condition(all, generation)?;
    let verdict = NodeState::from_condition(State::Failed, condition);
    Some(WorkProblem::new(kind, &verdict.reason, &verdict.message))
}

/// Returns the problem of a work whose agent has ignored these annotations.
pub fn work_unsupported(annotations: &str) -> WorkProblem {
    let message = format!("its agent ignores {annotations}, so upgrade the agent");
    WorkProblem::new(ProblemKind::Unsupported, "AgentTooOld", &message)
}

/// Returns the first object that passes the health check at this generation without being judged.
pub fn work_unjudged(all: &[Condition], generation: i64) -> Option<WorkProblem> {
    let note = NOT_JUDGED
        .find(all)
        .filter(|it| it.observed_generation == Some(generation))?;
    Some(WorkProblem::new(
        ProblemKind::NotJudged,
        &note.reason,
        &note.message,
    ))
}

/// Returns the object or hook that a work waits for at this generation, if its agent has named one.
pub fn work_wait(all: &[Condition], generation: i64) -> Option<WorkProblem> {
    let waits = all.iter().find(|it| {
        let is_wait = match &*it.type_ {
            names::WORK_APPLIED => is_wait(it),
            names::WORK_PROGRESSING => it.reason == HEALTH_EVALUATED && it.status == TRUE,
            _ => false,
        };
        is_wait && it.observed_generation == Some(generation)
    })?;
    let kind = match &*waits.reason {
        REASON_HELD_AFTER_RESTORE => ProblemKind::Held,
        _ => ProblemKind::Waiting,
    };
    Some(WorkProblem::new(kind, &waits.reason, &waits.message))
}

/// Returns the verdict on a work. Like [`cluster_state`](muster_fleet::rollout::cluster_state), it ignores
/// conditions from other generations. [`WorkStart`](super::WorkStart) converts its time to the hub's clock.
pub fn work_verdict(metadata: &ObjectMeta, all: &[Condition]) -> NodeState {
    let generation = metadata.generation.unwrap_or_default();
    let created = metadata.creation_timestamp.as_ref().map(|time| time.0);
    if let Some(since) = &metadata.deletion_timestamp {
        let message = match conditions::find(all, names::WORK_DELETING) {
            Some(condition) => condition.message.clone(),
            None => "it is being deleted, and its agent has not started cleaning up".to_owned(),
        };
        return NodeState::new(State::Waiting, reasons::DELETING, message).since(since.0);
    }
    let find = |type_: &str| {
        let found = conditions::find(all, type_);
        found.filter(|found| found.observed_generation == Some(generation))
    };
    let Some(applied) = find(names::WORK_APPLIED) else {
        let observed = conditions::find(all, names::WORK_APPLIED);
        let message = match observed
            .map(|observed| observed.observed_generation.unwrap_or_default())
        {
            None => "no agent has processed it".to_owned(),
            Some(observed) => {
                format!("its agent has processed generation {observed}; {generation} is pending")
            }
        };
        let since = started(metadata).or(created.filter(|_| observed.is_none()));
        return NodeState::new(State::Waiting, reasons::NOT_SEEN, message).since(since);
    };
    if let Some((_, condition)) = problem_condition(all, generation) {
        return NodeState::from_condition(State::Failed, condition);
    }
    if is_wait(applied) {
        return NodeState::from_condition(State::Waiting, applied);
    }
    if applied.status != TRUE {
        return NodeState::from_condition(State::Unknown, applied);
    }
    let Some(available) = find(names::WORK_AVAILABLE) else {
        let message = "it is applied, but its agent has not checked the objects yet";
        return NodeState::new(State::Waiting, reasons::NOT_SEEN, message)
            .since(started(metadata).or(created.filter(|_| generation == 1)));
    };
    if available.status != TRUE {
        return NodeState::from_condition(State::Unknown, available);
    }
    match find(names::WORK_PROGRESSING) {
        Some(progressing) if progressing.status != FALSE => {
            NodeState::from_condition(State::Waiting, progressing)
        }
        _ => NodeState::default(),
    }
}

/// Returns the verdict on a manifest's object.
fn manifest_verdict(all: &[Condition]) -> NodeState {
    let find = |type_: &str| conditions::find(all, type_);
    let find_status =
        |type_: &str, status: &str| find(type_).filter(|found| found.status == status);
    let degraded = find_status(names::MANIFEST_DEGRADED, TRUE);
    if let Some(failed) = (degraded.filter(|it| it.reason == HEALTH_EVALUATED))
        .or_else(|| find_status(names::MANIFEST_APPLIED, FALSE))
        .or(degraded)
        .or_else(|| find_status(names::MANIFEST_AVAILABLE, FALSE))
        .or_else(|| CONTESTED.find(all))
    {
        return NodeState::from_condition(State::Failed, failed);
    }
    if let Some(applied) = find(names::MANIFEST_APPLIED)
        && is_wait(applied)
    {
        return NodeState::from_condition(State::Waiting, applied);
    }
    // A truncated status may keep only `Complete`.
    if find(names::MANIFEST_APPLIED).is_none()
        && find_status(names::MANIFEST_COMPLETE, TRUE).is_none()
    {
        let message = "its agent has not tried to apply it";
        return NodeState::new(State::Waiting, reasons::NOT_SEEN, message);
    }
    match (
        find(names::MANIFEST_AVAILABLE),
        find(names::MANIFEST_PROGRESSING),
    ) {
        (Some(available), _) if available.status != TRUE => {
            NodeState::from_condition(State::Unknown, available)
        }
        (_, Some(progressing)) if progressing.status != FALSE => {
            NodeState::from_condition(State::Waiting, progressing)
        }
        _ => NodeState::default(),
    }
}

fn warning(condition: &Condition) -> String {
    format!("{}: {}", condition.type_, condition.message)
}

/// Builds the node for a manifest's object.
fn manifest_node(manifest: &ManifestCondition) -> Node {
    let meta = &manifest.resource_meta;
    // A manifest that failed to parse has no kind or name.
    let node = if meta.kind.is_empty() || meta.name.is_empty() {
        Node::new("Manifest", "", meta.ordinal.to_string())
    } else {
        Node::new(&meta.kind, &meta.namespace, &meta.name)
    };
    let mut node = node.with_verdict(manifest_verdict(&manifest.conditions));
    let warns = |condition: &&Condition| {
        let unsynced =
            condition.type_ == names::STATUS_FEEDBACK_SYNCED && condition.status == FALSE;
        unsynced
            || is_note(condition) && condition.type_ != CONTESTED.type_
            || condition.type_ == CONDITION_RULES_REFUSED
            || [
                names::CONDITION_RULE_INVALID,
                names::CONDITION_RULE_EXPRESSION_ERROR,
                names::CONDITION_RULE_INTERNAL_ERROR,
            ]
            .contains(&condition.reason.as_str())
    };
    let warnings = manifest.conditions.iter().filter(warns);
    node.warnings = warnings.map(warning).collect();
    node
}

/// Explains a work and its objects.
pub(super) fn explain_work(work: &FetchedWork) -> Node {
    let name = work.metadata.name.clone().unwrap_or_default();
    let mut node = Node::new("ManifestWork", work.cluster(), name);
    if let Some(error) = &work.unreadable {
        let message = format!("failed to parse its status: {error}");
        return node.with_verdict(NodeState::new(State::Unknown, reasons::NOT_READ, message));
    }
    let verdict = work_verdict(&work.metadata, &work.status.conditions);
    let manifests = &work.status.resource_status.manifests;
    let mut children: Vec<Node> = manifests.iter().map(manifest_node).collect();
    // Manifest status is irrelevant if it is stale or the work is being deleted.
    if [reasons::NOT_SEEN, reasons::DELETING].contains(&verdict.reason.as_str()) {
        children.clear();
    } else if let Some(truncated) = conditions::find(&work.status.conditions, STATUS_TRUNCATED)
        && truncated.status == TRUE
    {
        node.warnings.push(warning(truncated));
    }
    let notes = [KEPT, PRUNING_DEFERRED].map(|note| note.find(&work.status.conditions));
    node.warnings
        .extend(notes.into_iter().flatten().map(warning));
    node.with_verdict(verdict).with_children(children)
}
