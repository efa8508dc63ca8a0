//! Decides whether the clusters of a stage may start.
//!
//! A gate is checked whenever a cluster behind it is about to start, so neither a restart nor a
//! cluster that changes its group can skip it. What a gate learns from the clusters before it, it
//! does not assume when those are missing, paused or silent. An approval opens any gate.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::set_options::GateType;
use muster_cel::{Evaluation, Value};

use super::engine::Rollout;
use super::gate_rule::{EACH, Gate, Rule};
use super::member::{RECONNECT_TIME, saturating_add};
use super::stages::Stage;

/// The cost limit of all conditions in one check, in cel-go units. It runs on the actors' thread.
const BUDGET: u64 = 20_000;
/// Follows the group in the approval that replaces evidence, if that group has a manual gate too.
const WAIVER_SUFFIX: &str = ".unproven";
/// Follows the group in the approval of a gate that is not manual, if another gate stands in its place.
const SUFFIXES: [&str; 3] = [".soak", ".condition", ".window"];
/// The hub misses a silent agent within this time. The end of a shorter soak needs the agent's word.
const MAX_CONFIRMED: Duration = Duration::from_secs(300);

/// What gates depend on besides their rollout.
#[derive(Clone, Copy)]
pub struct GateInputs<'a> {
    /// The current time.
    pub now: Timestamp,
    /// The groups that are approved for the current release.
    pub approved: &'a BTreeSet<String>,
    /// Whether the release is complete, which is all the evidence that a late cluster needs.
    pub is_complete: bool,
    /// The clusters whose agents are offline, and since when.
    pub offline: &'a BTreeMap<ClusterName, Timestamp>,
    /// By the group of a soak, the time before which it does not count.
    pub watched_since: &'a BTreeMap<String, Timestamp>,
    /// Returns `summary`, `conditions` and `feedback`. It is only called for a condition.
    pub variables: &'a dyn Fn() -> [serde_json::Value; 3],
}

impl std::fmt::Debug for GateInputs<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GateInputs")
            .field("now", &self.now)
            .finish_non_exhaustive()
    }
}

/// A gate that holds a rollout back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Closed {
    /// What opens it besides an approval. It is manual while it lacks evidence.
    pub type_: GateType,
    /// The group by which it is approved.
    pub group: String,
    /// Completes "waiting for".
    pub awaited: String,
    /// When it opens, if time alone decides.
    pub opens_at: Option<Timestamp>,
    /// How long the rollout may wait.
    pub deadline: Option<Duration>,
    /// Whether it sees no healthy cluster before it.
    pub lacks_evidence: bool,
    /// The canary stage in which nothing has succeeded, if that is the reason.
    pub canary: Option<usize>,
}

impl Closed {
    /// Returns the group of a gate, given the one by which it is approved.
    pub fn gate_group(group: &str) -> &str {
        let mut suffixes = SUFFIXES.into_iter().chain([WAIVER_SUFFIX]);
        suffixes
            .find_map(|it| group.strip_suffix(it))
            .unwrap_or(group)
    }

    fn without_evidence(stage: &Stage, group: String, deadline: Option<Duration>) -> Self {
        let awaited = if stage.clusters == 0 {
            "to exist"
        } else {
            "to be seen healthy with the template"
        };
        Self {
            type_: GateType::Manual,
            group,
            awaited: format!(
                "a cluster of group {} {awaited}, or for an approval",
                stage.label()
            ),
            opens_at: None,
            deadline,
            lacks_evidence: true,
            canary: None,
        }
    }
}

/// A gate with the stages behind it.
#[derive(Debug, Clone)]
pub(super) struct Placed {
    pub(super) gate: Arc<Gate>,
    pub(super) behind: RangeInclusive<usize>,
}

/// What a gate is called at one place. A gate for each group answers to the index of the group
/// there, and to its name.
struct Names {
    /// The one in the status and in messages.
    shown: String,
    index: String,
}

impl Names {
    fn only(group: String) -> Self {
        Self {
            shown: group.clone(),
            index: group,
        }
    }

    fn with_suffix(&self, suffix: &str) -> Self {
        let [shown, index] = [&self.shown, &self.index].map(|it| format!("{it}{suffix}"));
        Self { shown, index }
    }

    fn is_in(&self, approved: &BTreeSet<String>) -> bool {
        approved.contains(&self.shown) || approved.contains(&self.index)
    }
}

/// The gates of one rollout.
#[derive(Debug, Clone, Default)]
pub struct PlacedGates {
    pub(super) gates: Vec<Placed>,
    /// The stages in which something must succeed before any later one starts.
    pub(super) canaries: Vec<usize>,
    pub(super) is_guarded: bool,
}

impl PlacedGates {
    /// Returns whether nothing can hold a stage back.
    pub const fn is_empty(&self) -> bool {
        self.gates.is_empty() && self.canaries.is_empty()
    }

    /// Returns the manual ones.
    #[must_use]
    pub fn only_manual(&self) -> Self {
        let mut gates = self.gates.clone();
        gates.retain(|it| matches!(it.gate.rule, Rule::Manual));
        Self {
            gates,
            ..Self::default()
        }
    }

    /// Returns whether a stage needs an approval.
    pub fn has_manual(&self, stage: usize) -> bool {
        let mut all = self.gates.iter();
        all.any(|it| matches!(it.gate.rule, Rule::Manual) && it.behind.contains(&stage))
    }

    /// Returns for how long the agents of a stage must confirm their health, for a soak that follows it.
    pub fn confirmed_soak(&self, stage: usize) -> Duration {
        let soaks = self.gates.iter().filter_map(|it| match it.gate.rule {
            Rule::Soak(duration) if it.behind.contains(&(stage + 1)) => {
                (it.gate.group == EACH || *it.behind.start() == stage + 1).then_some(duration)
            }
            _ => None,
        });
        soaks.max().unwrap_or_default().min(MAX_CONFIRMED)
    }

    /// Returns the first gate that keeps the clusters of a stage from starting.
    pub fn check(&self, rollout: &Rollout, stage: usize, inputs: GateInputs<'_>) -> Option<Closed> {
        let mut check = Check {
            all: self,
            rollout,
            inputs,
            variables: None,
            budget: BUDGET,
        };
        let mut canaries = self.canaries.iter().filter(|it| **it < stage);
        canaries.find_map(|it| check.canary(*it)).or_else(|| {
            let mut gates = self.gates.iter().filter(|it| it.behind.contains(&stage));
            gates.find_map(|placed| {
                let first = *placed.behind.start();
                // A group that is passed over does not save its approval.
                let mut places = match (&*placed.gate.group, &placed.gate.rule) {
                    (EACH, Rule::Manual) => first..=stage,
                    (EACH, _) => stage..=stage,
                    _ => first..=first,
                };
                places.find_map(|it| check.gate(placed, it))
            })
        })
    }
}

/// One check of all gates.
struct Check<'a> {
    all: &'a PlacedGates,
    rollout: &'a Rollout,
    inputs: GateInputs<'a>,
    variables: Option<[Value; 3]>,
    budget: u64,
}

impl Check<'_> {
    /// Returns the names of a gate, if it stands right before a stage.
    fn names(&self, placed: &Placed, stage: usize) -> Option<Names> {
        let (gate, stages) = (&*placed.gate, &self.rollout.stages);
        if gate.group != EACH {
            return (*placed.behind.start() == stage).then(|| Names::only(gate.group.clone()));
        }
        let own = (placed.behind.contains(&stage)).then(|| stage - usize::from(gate.is_after));
        let own = stages.get(own?)?;
        let (name, index) = (own.label(), own.index());
        // An approval by that name must open no gate at another place.
        let is_ambiguous = name.parse::<usize>().is_ok()
            || stages.iter().filter(|it| it.label() == name).count() > 1
            || (self.all.gates.iter())
                .any(|it| it.gate.group == name && it.gate.is_after != gate.is_after);
        let shown = if is_ambiguous { index.clone() } else { name };
        Some(Names { shown, index })
    }

    /// Returns the names that approve this gate, and no other in its place.
    fn own_names(&self, placed: &Placed, stage: usize, names: &Names) -> Names {
        let mut others = self
            .all
            .gates
            .iter()
            .filter(|it| !Arc::ptr_eq(&it.gate, &placed.gate));
        let is_shared = others.any(|it| {
            let mut near = [stage.saturating_sub(1), stage, stage + 1].into_iter();
            near.any(|at| self.names(it, at).is_some_and(|it| it.shown == names.shown))
        });
        names.with_suffix(match placed.gate.rule {
            Rule::Soak(_) if is_shared => SUFFIXES[0],
            Rule::Condition(..) if is_shared => SUFFIXES[1],
            Rule::Window(_) if is_shared => SUFFIXES[2],
            _ => "",
        })
    }

    /// Returns the manual gate right before a stage, and its names.
    fn manual_gate(&self, stage: usize) -> Option<(&Gate, Names)> {
        let all = self.all.gates.iter();
        all.filter(|it| matches!(it.gate.rule, Rule::Manual))
            .find_map(|it| Some((&*it.gate, self.names(it, stage)?)))
    }

    fn canary(&self, number: usize) -> Option<Closed> {
        let stage = &self.rollout.stages[number];
        let is_awaited = self.all.is_guarded || stage.deferred > 0 && stage.failing.is_empty();
        if !stage.succeeded.is_empty() || !is_awaited || self.inputs.is_complete {
            return None;
        }
        // One approval does for the canary and for the gate after it.
        let mut gates = self.all.gates.iter();
        let after = self
            .manual_gate(number + 1)
            .or_else(|| gates.find_map(|it| Some((&*it.gate, self.names(it, number + 1)?))));
        let deadline = after.as_ref().and_then(|(gate, _)| gate.deadline);
        let names = after.map_or_else(|| Names::only(stage.label()), |(_, names)| names);
        (!names.is_in(self.inputs.approved)).then(|| Closed {
            canary: Some(number),
            ..Closed::without_evidence(stage, names.shown, deadline)
        })
    }

    /// Checks a gate where it stands right before a stage.
    fn gate(&mut self, placed: &Placed, stage: usize) -> Option<Closed> {
        let (gate, inputs) = (&*placed.gate, self.inputs);
        let names = self.names(placed, stage)?;
        let before = stage.checked_sub(1).map(|it| &self.rollout.stages[it]);
        let soak_start = before.and_then(|it| {
            let watched = [&names.shown, &names.index].map(|it| inputs.watched_since.get(it));
            it.finished.max(watched[0].max(watched[1]).copied())
        });
        let own = self.own_names(placed, stage, &names);
        if own.is_in(inputs.approved) {
            return None;
        }
        let needed_until = match gate.rule {
            Rule::Soak(duration) => {
                Some(saturating_add(soak_start.unwrap_or(inputs.now), duration))
            }
            Rule::Condition(..) => Some(Timestamp::MIN),
            Rule::Manual | Rule::Window(_) => None,
        };
        if let (Some(before), Some(until), false) = (before, needed_until, inputs.is_complete)
            && !(before.succeeded.iter())
                .any(|it| inputs.offline.get(it).is_none_or(|since| *since >= until))
        {
            let waiver = match self.manual_gate(stage) {
                Some((_, manual)) if manual.shown == names.shown || manual.index == names.index => {
                    names.with_suffix(WAIVER_SUFFIX)
                }
                _ => names,
            };
            return (!waiver.is_in(inputs.approved))
                .then(|| Closed::without_evidence(before, waiver.shown, gate.deadline));
        }
        let side = if gate.is_after { "after" } else { "before" };
        let place = format!("{side} group {}", names.shown);
        let (type_, awaited, opens_at) = match &gate.rule {
            Rule::Manual => (GateType::Manual, format!("approval {place}"), None),
            Rule::Condition(program, text) => {
                let variables = self.variables.get_or_insert_with(|| {
                    (inputs.variables)().map(|it| muster_cel::from_json(&it))
                });
                let mut evaluation = Evaluation::new(&variables[..], self.budget);
                let result = match evaluation.truth(program) {
                    Ok(true) => None,
                    Ok(false) => Some("false".to_owned()),
                    Err(error) => Some(error.to_string()),
                };
                self.budget = self.budget.saturating_sub(evaluation.used());
                let awaited = format!("the condition {place} ({}): {text}", result?);
                (GateType::Condition, awaited, None)
            }
            Rule::Soak(duration) => {
                let start = soak_start?;
                // What the hub knows of those clusters is stale until they have reported again.
                let resumed = self.rollout.timing.resumed.unwrap_or(start);
                let reported = saturating_add(resumed, RECONNECT_TIME.min(*duration));
                let end = Some(saturating_add(start, *duration).max(reported))
                    .filter(|end| *end > inputs.now);
                let mut reports = before?
                    .succeeded
                    .iter()
                    .map(|it| self.rollout.members[it].report);
                // An agent that was asked for a longer time than the gate now has does not hold it.
                let is_reported =
                    |it: Option<u32>| it.is_none_or(|it| u64::from(it) > duration.as_secs());
                let is_confirmed = inputs.is_complete
                    || reports.any(|it| it.is_some_and(|it| is_reported(it.observed_seconds)));
                if end.is_none() && is_confirmed {
                    return None;
                }
                (GateType::Soak, format!("the soak {place}"), end)
            }
            Rule::Window(window) => (
                GateType::Window,
                format!("the window {place}"),
                Some(window.opens_at(inputs.now)?),
            ),
        };
        Some(Closed {
            type_,
            group: own.shown,
            awaited,
            opens_at,
            deadline: gate.deadline,
            lacks_evidence: false,
            canary: None,
        })
    }
}
