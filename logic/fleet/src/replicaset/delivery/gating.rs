//! Starts the clusters whose turn it is, unless a gate holds them back.

use jiff::SignedDuration;
use muster_api::ClusterName;
use muster_api::replicaset::RolloutStatus;
use muster_api::set_options::GateType;
use serde_json::{Map, Value, json};

use super::gate_wait::Wait;
use crate::blueprint::template_id;
use crate::release::State;
use crate::replicaset::state::{Placement, ReplicaSet};
use crate::rollout::{Closed, GateInputs, PlacedGates, Rollout};

/// How often a condition that is false is evaluated again while the set keeps changing.
const CONDITION_INTERVAL: SignedDuration = SignedDuration::from_millis(250);

impl ReplicaSet {
    /// Starts as many clusters as the strategies allow. Those that go back come first.
    pub(crate) fn advance(&mut self) {
        let changes = self.rollouts_mut().flat_map(Rollout::take_late_changes);
        for cluster in changes.collect::<Vec<_>>() {
            self.observe_transit(&cluster);
            if self.first_work(&cluster).is_some() {
                self.dirty.insert(cluster);
            }
        }
        self.notice_stops();
        if !self.pause.all {
            self.admit_queued();
        }
        // An undo has the order of a rollback, so the rollout only takes the clusters that are left.
        if self.is_halted() || self.policy.is_return() && self.transit.is_busy() {
            return;
        }
        let (mut started, mut gated) = (Vec::new(), Vec::new());
        for (name, placement) in &mut self.placements {
            if !placement.gates.is_empty() {
                gated.push(name.clone());
            } else if let Some(rollout) = placement.rollout_mut().filter(|_| !self.pause.all) {
                started.extend(std::iter::from_fn(|| rollout.next(self.now)));
            }
        }
        for name in gated {
            self.advance_through_gates(&name, &mut started);
        }
        self.resumed = None;
        for cluster in started {
            if !self.transit.is_empty() {
                self.observe_transit(&cluster);
            }
            self.dirty.insert(cluster);
        }
    }

    /// Lets the waiting clusters have a stable release while failing ones keep them from their turn.
    fn notice_stops(&mut self) {
        let mut waiting = Vec::new();
        for placement in self.placements.values_mut() {
            let is_stopped = (placement.rollout()).is_some_and(|it| it.stopped().is_some());
            if std::mem::replace(&mut placement.is_stopped, is_stopped) != is_stopped {
                waiting.extend(
                    placement
                        .rollout()
                        .into_iter()
                        .flat_map(Rollout::waiting)
                        .cloned(),
                );
            }
        }
        for cluster in &waiting {
            self.observe_transit(cluster);
        }
    }

    fn advance_through_gates(&mut self, name: &str, started: &mut Vec<ClusterName>) {
        let rollout = |set: &Self| {
            set.placements
                .get(name)
                .and_then(|it| it.rollout()?.next_stage())
        };
        // An earlier hub has left it at that gate, which a repair may keep it from.
        let earlier = self.resumed_rollout();
        let earlier = earlier.and_then(|it| it.gate.clone().or(it.interrupted_gate.clone()));
        if let Some(placement) = self.placements.get_mut(name).filter(|_| earlier.is_some()) {
            placement.interrupted = earlier;
        }
        let mut passed = None;
        while let Some(stage) = rollout(self) {
            if self.pause.all {
                // No cluster starts, but nobody should be asked for the same approval again.
                let wait = self.placements.get(name).and_then(|it| it.wait.as_ref());
                if wait.is_some_and(|it| self.policy.approved.contains(&it.gate.group)) {
                    self.passes_gates(name, stage);
                }
                return;
            }
            if passed != Some(stage) && !self.passes_gates(name, stage) {
                return;
            }
            passed = Some(stage);
            let rollout = self
                .placements
                .get_mut(name)
                .and_then(Placement::rollout_mut);
            started.extend(rollout.and_then(|it| it.next(self.now)));
        }
        // A gate holds the release, even if every cluster behind it is paused or deferred.
        let rollout = self.placements.get(name).and_then(Placement::rollout);
        let idle = rollout.filter(|it| {
            let tally = it.tally();
            tally.waiting + tally.started + tally.progressing + tally.soaking == 0
                && it.too_many_failures(None).is_none()
                && !self.policy.is(State::Complete)
                && !self.policy.is_return()
        });
        let skipped: Vec<_> = idle.into_iter().flat_map(Rollout::skipped_stages).collect();
        if skipped.into_iter().all(|it| self.passes_gates(name, it))
            && let Some(placement) = self.placements.get_mut(name)
            && let Some(wait) = placement.wait.take()
        {
            placement.interrupted = Some(wait.status());
        }
    }

    /// Takes the time at which a gate was reached from the status that an earlier hub has written.
    pub(crate) fn resume(&mut self, status: Option<RolloutStatus>) {
        self.resumed = status;
    }

    fn resumed_rollout(&self) -> Option<&RolloutStatus> {
        let resumed = self.resumed.as_ref()?;
        (resumed.template == template_id(&self.template.as_ref()?.spec_hash)).then_some(resumed)
    }

    /// Returns whether the clusters of a stage may start, and records the gate if not.
    fn passes_gates(&mut self, name: &str, stage: usize) -> bool {
        let (now, resumed) = (
            self.now,
            self.resumed_rollout().and_then(|it| it.gate.clone()),
        );
        let Some(placement) = self.placements.get_mut(name) else {
            return false;
        };
        if let Some(wait) = placement.wait.as_mut()
            && wait.stage == stage
            && wait.gate.type_ == GateType::Condition
        {
            let next = wait.checked.checked_add(CONDITION_INTERVAL).ok();
            wait.recheck = wait.recheck.or(next);
            if wait.recheck.is_none_or(|at| at > now) {
                return false;
            }
        }
        // A soak does not count the time in which no cluster was seen healthy.
        let watched = match (&placement.wait, resumed.as_ref()) {
            (Some(wait), _) => wait.gate.lacks_evidence.then_some((&wait.gate.group, now)),
            (None, Some(gate)) if gate.type_ == GateType::Soak => Some((&gate.group, gate.since.0)),
            (None, gate) => gate
                .filter(|it| it.type_ == GateType::Manual)
                .map(|it| (&it.group, now)),
        };
        if let Some((group, since)) = watched {
            let group = Closed::gate_group(group).to_owned();
            placement.watched_since.insert(group, since);
        }
        let known = placement.wait.as_ref().map(|it| {
            let times = (it.since, it.deadline_start);
            (it.gate.type_.clone(), it.gate.group.clone(), times)
        });
        let known = known.or_else(|| {
            let it = placement.interrupted.clone()?;
            // A soak starts again after an interruption, and must still fit into its deadline.
            let restarts = resumed.is_none() && it.type_ != GateType::Manual;
            let times = (it.since.0, if restarts { now } else { it.since.0 });
            Some((it.type_, it.group, times))
        });
        placement
            .interrupted
            .take_if(|it| it.wave as usize <= stage);
        let Some(gate) = self.check_gates(name, stage) else {
            if let Some(placement) = self.placements.get_mut(name) {
                placement.wait.take_if(|it| it.stage <= stage);
            }
            return true;
        };
        let same = known.filter(|(type_, group, _)| *type_ == gate.type_ && *group == gate.group);
        let (since, deadline_start) = same.map_or((now, now), |(.., times)| times);
        if let Some(placement) = self.placements.get_mut(name) {
            placement.wait = Some(Wait {
                stage,
                since,
                deadline_start,
                checked: now,
                recheck: gate.opens_at,
                gate,
            });
        }
        false
    }

    /// Returns whether no manual gate before a wave is closed.
    pub(crate) fn is_approved(&self, name: &str, wave: usize) -> bool {
        let placement = self.placements.get(name);
        let manual = placement.map(|it| it.gates.only_manual());
        (manual.and_then(|it| self.check(&it, name, wave))).is_none()
    }

    fn check_gates(&self, name: &str, stage: usize) -> Option<Closed> {
        self.check(&self.placements.get(name)?.gates, name, stage)
    }

    fn check(&self, gates: &PlacedGates, name: &str, stage: usize) -> Option<Closed> {
        let placement = self.placements.get(name)?;
        let inputs = GateInputs {
            now: self.now,
            approved: &self.policy.approved,
            is_complete: self.policy.is(State::Complete),
            offline: &self.offline,
            watched_since: &placement.watched_since,
            variables: &|| self.gate_variables(),
        };
        gates.check(placement.rollout()?, stage, inputs)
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
