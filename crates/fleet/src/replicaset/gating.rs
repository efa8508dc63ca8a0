//! Starts the clusters whose turn it is, unless a gate holds them back.

use jiff::SignedDuration;
use muster_api::ClusterName;
use muster_api::replicaset::RolloutStatus;
use muster_api::set_options::GateType;
use serde_json::{Map, Value, json};

use super::gate_wait::Wait;
use super::state::{Placement, ReplicaSet};
use crate::blueprint::template_id;
use crate::rollout::GateInputs;

/// How often a condition that is false is evaluated again while the set keeps changing.
const CONDITION_INTERVAL: SignedDuration = SignedDuration::from_millis(250);

impl ReplicaSet {
    /// Starts as many clusters as the strategies allow.
    pub(super) fn advance(&mut self) {
        if self.pause.all || self.is_halted() {
            return;
        }
        let (mut started, mut gated) = (Vec::new(), Vec::new());
        for (name, placement) in &mut self.placements {
            let has_gates = !placement.gates.is_empty();
            let Some(rollout) = placement.rollout_mut() else {
                continue;
            };
            if !has_gates {
                started.extend(std::iter::from_fn(|| rollout.next(self.now)));
            } else if rollout.next_stage().is_some() {
                gated.push(name.clone());
            } else {
                placement.wait = None;
            }
        }
        for name in gated {
            self.advance_through_gates(&name, &mut started);
        }
        self.resumed = None;
        self.dirty.extend(started);
    }

    fn advance_through_gates(&mut self, name: &str, started: &mut Vec<ClusterName>) {
        let mut passed = None;
        while let Some(stage) = self
            .placements
            .get(name)
            .and_then(|it| it.rollout()?.next_stage())
            && (passed == Some(stage) || self.passes_gates(name, stage))
        {
            passed = Some(stage);
            let rollout = self
                .placements
                .get_mut(name)
                .and_then(Placement::rollout_mut);
            started.extend(rollout.and_then(|it| it.next(self.now)));
        }
    }

    /// Takes the time at which a gate was reached from the status that an earlier hub has written.
    pub fn resume(&mut self, status: Option<RolloutStatus>) {
        self.resumed = status;
    }

    /// Returns whether the clusters of a stage may start, and records the gate if not.
    fn passes_gates(&mut self, name: &str, stage: usize) -> bool {
        let now = self.now;
        let waiting = self
            .placements
            .get_mut(name)
            .and_then(|it| it.wait.as_mut());
        if let Some(wait) = waiting.filter(|wait| wait.stage == stage) {
            if wait.gate.type_ == GateType::Condition {
                wait.recheck = wait
                    .recheck
                    .or(wait.checked.checked_add(CONDITION_INTERVAL).ok());
            }
            if wait.recheck.is_none_or(|at| at > now) {
                return false;
            }
        }
        let wait = self
            .placements
            .get(name)
            .and_then(|placement| self.check_gates(placement, stage));
        let passes = wait.is_none();
        if let Some(placement) = self.placements.get_mut(name) {
            placement.wait = wait;
        }
        passes
    }

    fn check_gates(&self, placement: &Placement, stage: usize) -> Option<Wait> {
        let inputs = GateInputs {
            now: self.now,
            approved: &self.policy.approved,
            variables: &|| self.gate_variables(),
        };
        let gate = placement.gates.check(placement.rollout()?, stage, inputs)?;
        let template = self.template_hash().map(|hash| template_id(&hash));
        let resumed = self
            .resumed
            .as_ref()
            .filter(|it| Some(&it.template) == template.as_ref());
        let known = placement
            .wait
            .as_ref()
            .map(|wait| (&wait.gate.type_, &wait.gate.group, wait.since));
        let known = known.or_else(|| {
            resumed?
                .gate
                .as_ref()
                .map(|it| (&it.type_, &it.group, it.since.0))
        });
        let same = known.filter(|(type_, group, _)| **type_ == gate.type_ && **group == gate.group);
        Some(Wait {
            stage,
            since: same.map_or(self.now, |(.., since)| since),
            checked: self.now,
            recheck: gate.opens_at,
            gate,
        })
    }

    /// Returns `summary`, `conditions` and `feedback`.
    fn gate_variables(&self) -> [Value; 3] {
        let status = self.status();
        let counts = status.summary;
        let summary = json!({"total": counts.total, "desiredTotal": counts.desired_total,
            "updated": counts.updated, "applied": counts.applied, "available": counts.available,
            "progressing": counts.progressing, "degraded": counts.degraded});
        let conditions: Map<_, _> = status
            .conditions
            .iter()
            .map(|it| (it.kind.to_owned(), it.status.into()))
            .collect();
        let mut feedback = json!({});
        for sums in status.feedback {
            let object =
                &mut feedback[format!("{}/{}", sums.resource.resource, sums.resource.name)];
            for sum in sums.values {
                let counts: Map<_, _> = sum
                    .counts
                    .into_iter()
                    .map(|(value, count)| (value, count.into()))
                    .collect();
                let mut value = json!({"clusters": sum.clusters, "counts": counts});
                if let Some((sum, min, max)) = sum.integers {
                    (value["sum"], value["min"], value["max"]) =
                        (sum.into(), min.into(), max.into());
                }
                object[sum.name] = value;
            }
        }
        [summary, conditions.into(), feedback]
    }
}
