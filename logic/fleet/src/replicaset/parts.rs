//! The works of a large set in one cluster, seen as one.
//!
//! The first work holds the template's own manifests, and is the one that rollouts schedule. The
//! further works follow it: all at once if the agent assembles them, and otherwise each once the one
//! before it is applied.

use std::collections::{BTreeMap, HashMap};

use jiff::Timestamp;
use muster_api::{ClusterName, WorkName};
use muster_contract::annotations::{HANDOVER_LABEL, PART_LABEL};
use muster_contract::parts::{INFIX, split_name};

use super::inputs::WorkFacts;
use super::status::feedback_report::Report;
use super::work_key::WorkKey;
use crate::rollout::{
    ClusterState, ConditionFacts, Truth, WorkConditions, cluster_state, has_apply_failed,
};

/// Returns the key of a part's work. Part 0 is the first work itself.
pub(super) fn part_key(first: &WorkKey, part: usize) -> WorkKey {
    WorkKey {
        cluster: first.cluster.clone(),
        name: match part {
            0 => first.name.clone(),
            _ => format!("{}{INFIX}{part}", first.name).into(),
        },
    }
}

/// Returns the key of the first work and the position, if the name has the form of a part's.
fn split_key(key: &WorkKey) -> Option<(WorkKey, usize)> {
    let (name, part) = split_name(&key.name)?;
    let first = WorkKey {
        cluster: key.cluster.clone(),
        name: name.into(),
    };
    Some((first, part))
}

/// Returns whether a work still holds objects that have left its part.
pub(super) fn is_handing_over(work: &WorkFacts) -> bool {
    work.labels.contains_key(HANDOVER_LABEL)
}

/// Returns whether the agent of a first work applies all parts as one, and so needs no stubs.
pub(super) fn is_assembled(first: &WorkFacts) -> bool {
    first.conditions.assembled == Some(first.generation)
}

/// Returns whether a further work has the same revision as the first.
pub(super) fn follows(work: &WorkFacts, first: &WorkFacts) -> bool {
    !work.deleting && (work.spec_hash, work.inputs) == (first.spec_hash, first.inputs)
}

fn state(work: &WorkFacts) -> ClusterState {
    cluster_state(work.generation, &work.conditions).0
}

pub(super) fn is_applied(work: &WorkFacts) -> bool {
    state(work) != ClusterState::ToApply
        && work
            .conditions
            .applied
            .is_some_and(|it| it.status == Truth::True)
}

pub(super) fn has_succeeded(work: &WorkFacts) -> bool {
    state(work) == ClusterState::Succeeded
}

/// The further works of a set.
#[derive(Debug, Clone, Default)]
pub(super) struct Parts {
    /// How many the template has.
    pub(super) count: usize,
    /// The first works as they are, while the set's indexes have them combined with the others.
    pub(super) firsts: HashMap<WorkKey, WorkFacts>,
    /// By their first work, which need not exist, and by position.
    further: BTreeMap<WorkKey, BTreeMap<usize, WorkFacts>>,
}

impl Parts {
    pub(super) fn get(&self, key: &WorkKey) -> Option<&WorkFacts> {
        if self.further.is_empty() {
            return None;
        }
        let (first, part) = split_key(key)?;
        self.further.get(&first)?.get(&part)
    }

    /// Returns the key of the first work and the position, if this is a further work.
    pub(super) fn position(key: &WorkKey, work: &WorkFacts) -> Option<(WorkKey, usize)> {
        work.labels.get(PART_LABEL)?;
        split_key(key)
    }

    pub(super) fn insert(&mut self, first: WorkKey, part: usize, work: WorkFacts) {
        self.further.entry(first).or_default().insert(part, work);
    }

    /// Removes a further work, and returns the key of its first.
    pub(super) fn remove(&mut self, key: &WorkKey) -> Option<WorkKey> {
        let (first, part) = split_key(key)?;
        let works = self.further.get_mut(&first)?;
        works.remove(&part)?;
        if works.is_empty() {
            self.further.remove(&first);
        }
        Some(first)
    }

    /// Returns the works that follow `first`, in order.
    pub(super) fn after(
        &self,
        first: &WorkKey,
    ) -> impl DoubleEndedIterator<Item = (usize, &WorkFacts)> + use<'_> {
        let works = self.further.get(first).into_iter().flatten();
        works.map(|(part, work)| (*part, work))
    }

    /// Returns the keys of the first works that have live further ones in a cluster.
    pub(super) fn firsts_in(&self, cluster: &ClusterName) -> impl Iterator<Item = &WorkKey> {
        let lowest = WorkKey {
            cluster: cluster.clone(),
            name: WorkName::default(),
        };
        let groups = self.further.range(lowest..);
        groups
            .take_while(move |(first, _)| first.cluster == *cluster)
            .filter(|(_, works)| works.values().any(|work| !work.deleting))
            .map(|(first, _)| first)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (WorkKey, &WorkFacts)> {
        self.further.iter().flat_map(|(first, works)| {
            let keyed = |(part, work): (&usize, _)| (part_key(first, *part), work);
            works.iter().map(keyed)
        })
    }

    /// Counts the works that follow `first` with its revision.
    pub(super) fn followers(&self, key: &WorkKey, first: &WorkFacts) -> usize {
        self.after(key).filter(|(_, it)| follows(it, first)).count()
    }

    /// Returns the first work with the conditions, problem and feedback of all parts. It has only
    /// succeeded once all have, and none is handing objects over.
    pub(super) fn combine(&self, key: &WorkKey, first: &WorkFacts, count: usize) -> WorkFacts {
        if count == 0 {
            return first.clone();
        }
        let further = self.after(key);
        let further = further.filter(|(part, work)| *part <= count && follows(work, first));
        let works: Vec<_> = [first].into_iter().chain(further.map(|it| it.1)).collect();
        let problems = works.iter().filter_map(|work| work.problem.as_ref());
        WorkFacts {
            conditions: combine_conditions(&works, works.len() > count),
            problem: problems.min_by_key(|problem| problem.kind).cloned(),
            report: Report::concat(works.iter().map(|work| &work.report)),
            ..first.clone()
        }
    }
}

/// `works` starts with the first work.
fn combine_conditions(works: &[&WorkFacts], is_complete: bool) -> WorkConditions {
    type Pick = fn(&WorkConditions) -> Option<ConditionFacts>;
    let current = |pick: Pick| {
        works.iter().filter_map(move |work| {
            pick(&work.conditions).filter(|it| it.observed_generation == Some(work.generation))
        })
    };
    let any = |pick, status| current(pick).any(|it| it.status == status);
    let condition = |pick, status| ConditionFacts {
        status,
        observed_generation: works.first().map(|first| first.generation),
        transition: current(pick)
            .map(|it| it.transition)
            .max()
            .unwrap_or(Timestamp::UNIX_EPOCH),
    };
    let truth = |is_true| if is_true { Truth::True } else { Truth::False };
    let (applied, available): (Pick, Pick) = (|it| it.applied, |it| it.available);
    let (progressing, degraded): (Pick, Pick) = (|it| it.progressing, |it| it.degraded);
    let mut combined = WorkConditions {
        has_health: works.iter().any(|work| work.conditions.has_health),
        has_replaced_pods: works.iter().any(|work| work.conditions.has_replaced_pods),
        is_observed: works.iter().any(|work| work.conditions.is_observed),
        observed_seconds: works
            .first()
            .map_or(0, |work| work.conditions.observed_seconds),
        is_held: works.iter().any(|work| work.conditions.is_held),
        is_contested: works.iter().any(|work| work.conditions.is_contested),
        has_kept_objects: works.iter().any(|work| work.conditions.has_kept_objects),
        is_takeover_undone: works
            .first()
            .and_then(|it| it.conditions.is_takeover_undone),
        ..WorkConditions::default()
    };
    let has_failed = |work: &&WorkFacts| has_apply_failed(work.generation, &work.conditions);
    if works.iter().any(has_failed) {
        combined.applied = Some(condition(applied, Truth::False));
    } else if is_complete && works.iter().all(|work| is_applied(work)) {
        let is_done = |work: &&WorkFacts| has_succeeded(work) && !is_handing_over(work);
        let are_available = current(available).filter(|it| it.status == Truth::True);
        let availability = match are_available.count() {
            all if all == works.len() => Truth::True,
            _ if any(available, Truth::False) => Truth::False,
            _ => Truth::Unknown,
        };
        let mut progress = condition(progressing, truth(!works.iter().all(is_done)));
        let applied = condition(applied, Truth::True);
        progress.transition = progress.transition.max(applied.transition);
        combined.applied = Some(applied);
        combined.available = Some(condition(available, availability));
        combined.progressing = Some(progress);
    } else if works.iter().any(|work| state(work) == ClusterState::Failed) && combined.has_health {
        combined.applied = Some(condition(applied, Truth::Unknown));
    }
    let is_degraded = combined.applied.is_some() && any(degraded, Truth::True);
    combined.degraded = is_degraded.then(|| condition(degraded, Truth::True));
    combined
}
