//! Reads the gates of a set, and finds their places between the stages of a rollout.

use std::sync::Arc;

use muster_api::replicaset::Wave;
use muster_api::set_options::{self, GateType};
use muster_apimachinery::go_duration;
use muster_cel::{Environment, Failure, Program};

use super::engine::Rollout;
use super::gate_checks::{Placed, PlacedGates};
use super::gate_rule::{EACH, Gate, Rule};
use super::waves::MAX_WAVES;
use super::window::{Window, WindowError};

/// The most gates of a set.
pub const MAX_GATES: usize = 16;
const ENVIRONMENT: Environment = Environment {
    variables: &["summary", "conditions", "feedback"],
    functions: &[],
    max_characters: 1024,
};

/// An invalid gate. The message starts with the field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("gates[{index}]{problem}")]
pub struct GateError {
    index: usize,
    problem: Problem,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error(": a set can have {MAX_GATES} gates")]
    TooMany,
    #[error(": expected either before or after")]
    Position,
    #[error(".placement: it is not in placementRefs")]
    Placement,
    #[error(".type: expected Manual, Condition, Soak or Window")]
    Type,
    #[error(".{0}: it is required for this type, and allowed for no other")]
    Field(&'static str),
    #[error(".{0}: {1}")]
    Duration(&'static str, go_duration::ParseError),
    #[error(".expression: {0}")]
    Expression(Failure),
    #[error(".window.{0}")]
    Window(WindowError),
}

/// A gate has no place in a rollout. Ignoring it would let the template through unchecked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MisplacedGate {
    /// The gate at this position names a group that is not a stage.
    #[error(
        "gates[{0}]: no wave is group {1:?}. A decision group is a wave if the strategy is ProgressivePerGroup or lists it in mandatoryDecisionGroups"
    )]
    UnknownGroup(usize, String),
    /// The gate at this position follows the only stage.
    #[error(
        "gates[{0}]: it can hold nothing back, because all clusters are in one wave. Give the placement a decision group, or remove the gate"
    )]
    OneWave(usize),
}

/// What the gates of one rollout depend on besides its stages.
#[derive(Debug, Clone, Copy)]
pub struct Surroundings<'a> {
    /// The name of its placement.
    pub placement: &'a str,
    /// Whether the set has no other placement.
    pub is_only_placement: bool,
    /// Whether the set has gates or `onFailure`. Otherwise only a deferred canary is waited for.
    pub is_guarded: bool,
    /// The groups without clusters for which the placement has not said that they are empty.
    pub unknown_groups: &'a [String],
}

/// The gates of a set. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Gates(Vec<Arc<Gate>>);

/// Compares by identity, so gates that were read again count as changed.
impl PartialEq for Gates {
    fn eq(&self, other: &Self) -> bool {
        self.0
            .iter()
            .map(Arc::as_ptr)
            .eq(other.0.iter().map(Arc::as_ptr))
    }
}

impl Gates {
    /// Returns whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Compiles the gates of a set with these placements.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid field.
    pub fn read(gates: &[set_options::Gate], placements: &[&str]) -> Result<Self, GateError> {
        let read = |(index, gate)| {
            let read = if index < MAX_GATES {
                Gate::read(gate, placements)
            } else {
                Err(Problem::TooMany)
            };
            read.map(Arc::new)
                .map_err(|problem| GateError { index, problem })
        };
        gates
            .iter()
            .enumerate()
            .map(read)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Returns whether a gate could ask for the approval of `group`. A gate for each group
    /// asks by index, or by the name of one of the `waves`. An index must fit those, if all are known.
    pub fn can_be_approved(&self, group: &str, waves: &[Wave]) -> bool {
        let are_known = (1..MAX_WAVES).contains(&waves.len());
        let is_listed = waves.iter().any(|it| it.group == group);
        let is_wave = match group.parse::<usize>() {
            Ok(index) if index.to_string() == group => {
                !are_known || is_listed || index < waves.len()
            }
            _ if are_known => waves.iter().filter(|it| it.group == group).count() == 1,
            _ => group == "rest",
        };
        let is_last = are_known && waves.last().is_some_and(|it| it.group == group);
        self.0.iter().any(|it| {
            if it.group == EACH {
                is_wave && !(is_last && it.is_after)
            } else {
                it.group == group
            }
        })
    }

    /// Finds the stages that each gate holds back in the rollout of one placement.
    ///
    /// # Errors
    ///
    /// Fails if a gate has no place in a rollout with clusters.
    pub fn place(
        &self,
        rollout: &Rollout,
        around: Surroundings<'_>,
    ) -> Result<PlacedGates, MisplacedGate> {
        let (stages, placement) = (&rollout.stages, around.placement);
        let mut placed = Vec::new();
        for (index, gate) in self.0.iter().enumerate() {
            if gate.placement.as_ref().is_some_and(|it| it != placement)
                || stages.iter().all(|it| it.clusters == 0)
            {
                continue;
            }
            let is_named = |number: &usize| {
                let stage = &stages[*number];
                stage.label() == gate.group || stage.index() == gate.group
            };
            let mut named = (0..stages.len()).filter(is_named);
            let behind = match named.next() {
                _ if gate.group == EACH => usize::from(gate.is_after)..=usize::MAX,
                None => return Err(MisplacedGate::UnknownGroup(index, gate.group.clone())),
                Some(first) if gate.is_after => named.next_back().unwrap_or(first) + 1..=usize::MAX,
                // The windows of two regions need not overlap.
                Some(first) if matches!(gate.rule, Rule::Window(_)) => {
                    first..=named.next_back().unwrap_or(first)
                }
                Some(first) => first..=usize::MAX,
            };
            // A named group may have all clusters today, and others behind it tomorrow.
            let is_one_wave = matches!(&stages[..], [only] if only.label() == only.index());
            let is_meant = around.is_only_placement || gate.placement.is_some();
            if gate.is_after && is_one_wave && is_meant {
                return Err(MisplacedGate::OneWave(index));
            }
            let gate = Arc::clone(gate);
            placed.push(Placed { gate, behind });
        }
        let is_canary = |number: &usize| {
            let stage = &stages[*number];
            stage.clusters > 0 || around.unknown_groups.contains(&stage.label())
        };
        let mut canaries: Vec<_> = (0..rollout.mandatory).filter(is_canary).collect();
        if canaries.is_empty() {
            canaries.extend((0..stages.len()).find(is_canary));
        }
        canaries.retain(|it| it + 1 < stages.len());
        Ok(PlacedGates {
            gates: placed,
            canaries,
            is_guarded: around.is_guarded,
        })
    }
}

impl Gate {
    fn read(gate: &set_options::Gate, placements: &[&str]) -> Result<Self, Problem> {
        let ((Some(group), None) | (None, Some(group))) = (&gate.before, &gate.after) else {
            return Err(Problem::Position);
        };
        if gate
            .placement
            .as_deref()
            .is_some_and(|it| !placements.contains(&it))
        {
            return Err(Problem::Placement);
        }
        for (field, is_set, type_) in [
            ("expression", gate.expression.is_some(), GateType::Condition),
            ("duration", gate.duration.is_some(), GateType::Soak),
            ("window", gate.window.is_some(), GateType::Window),
        ] {
            if is_set != (gate.type_ == type_) {
                return Err(Problem::Field(field));
            }
        }
        let duration = |field, text: &String| {
            go_duration::parse(text).map_err(|it| Problem::Duration(field, it))
        };
        let rule = match (&gate.expression, &gate.duration, &gate.window) {
            (Some(text), ..) => {
                let program = Program::compile(text, &ENVIRONMENT).map_err(Problem::Expression)?;
                Rule::Condition(Box::new(program), text.clone())
            }
            (_, Some(text), _) => Rule::Soak(duration("duration", text)?),
            (.., Some(window)) => Rule::Window(Window::read(window).map_err(Problem::Window)?),
            _ if gate.type_ == GateType::Manual => Rule::Manual,
            _ => return Err(Problem::Type),
        };
        Ok(Self {
            rule,
            group: group.clone(),
            is_after: gate.after.is_some(),
            placement: gate.placement.clone(),
            deadline: gate
                .deadline
                .as_ref()
                .map(|it| duration("deadline", it))
                .transpose()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_name_the_gate_and_its_field() {
        let window = |days, start, zone| {
            json!({"type": "Window", "after": "a",
            "window": {"days": [days], "start": start, "end": "04:00", "timeZone": zone}})
        };
        for (gate, expected) in [
            (
                json!({"type": "Manual"}),
                ": expected either before or after",
            ),
            (
                json!({"type": "Manual", "before": "a", "after": "a"}),
                ": expected either",
            ),
            (
                json!({"type": "Manual", "after": "a", "placement": "q"}),
                ".placement",
            ),
            (
                json!({"type": "Manual", "after": "a", "duration": "1m"}),
                ".duration: it is required",
            ),
            (
                json!({"type": "Manual", "after": "a", "deadline": "soon"}),
                ".deadline: time: invalid",
            ),
            (json!({"type": "Vote", "after": "a"}), ".type"),
            (json!({"type": "Soak", "after": "a"}), ".duration"),
            (
                json!({"type": "Condition", "after": "a", "expression": "object.a"}),
                ".expression: ",
            ),
            (window("Monday", "22:00", "UTC"), ".window.days"),
            (window("Mon", "25:00", "UTC"), ".window.start"),
            (window("Mon", "22:00", "Mars/Olympus"), ".window.timeZone"),
        ] {
            let error = Gates::read(&[serde_json::from_value(gate).unwrap()], &["p"])
                .unwrap_err()
                .to_string();
            assert!(error.starts_with(&format!("gates[0]{expected}")), "{error}");
        }
        let manual: set_options::Gate =
            serde_json::from_value(json!({"type": "Manual", "after": "a"})).unwrap();
        assert_eq!(
            Gates::read(&vec![manual; MAX_GATES + 1], &[])
                .unwrap_err()
                .problem,
            Problem::TooMany
        );
    }
}
