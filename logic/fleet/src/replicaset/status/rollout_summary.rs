//! Describes the progress of a rollout and what blocks it.

use jiff::Timestamp;
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::replicaset::{RolloutStatus, WaitsFor};
use muster_api::set_options::GateType;

use super::phrases::{
    DELETION_WAITS_FOR, NOT_RENDERED_IN, OFFLINE_SINCE, PAUSED_TO_WAIT, ROLLED_BACK_IN, STOPPED,
    TIMED_OUT_IN, WAITING_FOR,
};
use super::problems::one_line;
use super::wording::{clusters, format_time};
use crate::blueprint::template_id;
use crate::replicaset::ReplicaSet;
use crate::replicaset::delivery::gate_wait::{Wait, whole_seconds};
use crate::replicaset::state::Course;
use crate::rollout::{Closed, Losses, MAX_WAVES, Rollout, Stopped, Tally};

/// Rollout progress across all placements of a set.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct RolloutSummary<'a> {
    tally: Tally,
    /// The whole set is paused.
    paused: bool,
    /// The annotation that pauses it.
    paused_by: &'static str,
    /// The first cluster that is skipped because it is paused.
    held: Option<&'a str>,
    stopped: Option<Stopped<'a>>,
    /// The first cluster that timed out.
    timed_out: Option<&'a str>,
    /// The number of clusters for which the template cannot be rendered, and the first.
    unrendered: Option<(usize, &'a str)>,
    /// Describes the clusters that wait for another set.
    dependency: Option<String>,
    /// The first cluster that takes a slot for an earlier release, if others wait for that.
    occupant: Option<&'a str>,
    losses: Option<Losses<'a>>,
    /// Describes the first cluster that has gone back alone.
    rolled_back: Option<String>,
    /// The cluster that has been in flight longest, with the start of its phase.
    oldest: Option<(Timestamp, &'a str)>,
    /// End time and cluster of the next soak to finish.
    soak_end: Option<(Timestamp, &'a str)>,
    /// Whether the template is marked as failed, with a reason that has the count of failures.
    has_failed: bool,
    /// Whether the set is not ready while a cluster soaks.
    awaits_soak: bool,
    /// Number of started clusters that failed to apply the template.
    stuck: u32,
    /// A soak time or deadline is pending.
    has_timer: bool,
    gate: Option<&'a Closed>,
}

impl RolloutSummary<'_> {
    /// Returns whether no cluster is in flight. Some may still be soaking.
    const fn is_idle(&self) -> bool {
        self.tally.started + self.tally.progressing == 0
    }

    /// Returns whether every cluster has a result and no timer or pause is pending.
    pub(crate) const fn is_finished(&self) -> bool {
        let Tally {
            waiting,
            held,
            started,
            progressing,
            ..
        } = self.tally;
        waiting + held + started + progressing == self.stuck && !self.has_timer && !self.paused
    }

    /// Describes the clusters that the rollout has given up, as in `timed out in 2, first c1`.
    pub(crate) fn given_up(&self) -> impl Iterator<Item = String> {
        let unrendered = self.unrendered.map_or(0, |(number, _)| number);
        let number = (self.tally.timed_out as usize).saturating_sub(unrendered);
        let timed_out = self
            .timed_out
            .map(|first| format!("{TIMED_OUT_IN}{number}, first {first}"));
        let unrendered = self
            .unrendered
            .map(|(number, first)| format!("{NOT_RENDERED_IN}{number}, first {first}"));
        timed_out
            .into_iter()
            .chain(unrendered)
            .chain(self.rolled_back.clone())
    }

    /// Returns whether the rollout stopped, or ended with timeouts.
    pub(crate) const fn failed(&self) -> bool {
        let over = self.is_idle() && self.tally.waiting == 0;
        self.stopped.is_some()
            || over && self.tally.timed_out > 0
            || self.is_idle() && self.tally.rolled_back > 0
    }

    /// Returns whether some of so many clusters have succeeded, and all others are deferred.
    pub(crate) const fn is_done_but_for_deferred(&self, desired: u32) -> bool {
        let done = self.tally.succeeded + self.tally.soaking;
        done > 0
            && done + self.tally.deferred == desired
            && !self.is_unproven()
            && self.losses.is_none()
            && self.gate.is_none()
    }

    pub(crate) const fn has_deferred(&self) -> bool {
        self.tally.deferred > 0
    }

    /// Returns why the rollout is paused, or `None` if it is running or finished.
    pub(crate) fn pause_reason(&self) -> Option<String> {
        if self.paused {
            return Some(format!(
                "Rollout is paused by annotation {}",
                self.paused_by
            ));
        }
        if !self.is_idle() {
            return None;
        }
        if let Some(stopped) = self.stop_reason() {
            return Some(format!("{STOPPED}: {stopped}"));
        }
        if let Some(awaited) = self.awaited() {
            return Some(format!("{PAUSED_TO_WAIT} for {awaited}"));
        }
        if self.tally.waiting > 0 {
            return Some(format!("{PAUSED_TO_WAIT} for progressive rules"));
        }
        let held = self.held.filter(|_| self.tally.held > 0)?;
        Some(format!(
            "Rollout is paused in {}, first {held}",
            clusters(self.tally.held)
        ))
    }

    /// Returns the end time and cluster of the soak that blocks waiting clusters.
    fn soak(&self) -> Option<(Timestamp, &str)> {
        let waits = self.tally.waiting > 0 && self.is_idle() && !self.paused;
        self.soak_end.filter(|_| waits && self.stopped.is_none())
    }

    /// Returns whether a cluster is soaking, or has timed out without a word from its agent.
    pub(crate) const fn is_unproven(&self) -> bool {
        self.awaits_soak && self.tally.soaking + self.tally.timed_out > 0
    }

    /// Describes the clusters whose soak keeps the set from being ready.
    pub(crate) fn soaking(&self) -> Option<String> {
        let (until, cluster) = self.soak_end.filter(|_| self.awaits_soak)?;
        Some(format!(
            "{} must stay healthy for minSuccessTime, first {cluster} until {}",
            clusters(self.tally.soaking),
            format_time(until)
        ))
    }

    fn stop_reason(&self) -> Option<String> {
        let stopped = self.stopped.as_ref()?;
        Some(describe_stop(
            stopped,
            &format!(", first {}", stopped.first),
        ))
    }

    /// Completes "waiting for" if the rollout cannot go on without clusters that are deferred.
    fn awaited_clusters(&self) -> Option<String> {
        let Tally {
            succeeded,
            soaking,
            failed,
            timed_out,
            waiting,
            deferred,
            ..
        } = self.tally;
        if let Some(losses) = self.losses {
            return Some(format!(
                "{} that went offline or back after getting the template, first {}, because only {} succeeded",
                clusters(losses.clusters),
                losses.first,
                losses.succeeded
            ));
        }
        let is_untried = deferred > 0 && succeeded + soaking + failed + timed_out + waiting == 0;
        let untried = (is_untried && self.is_idle())
            .then(|| "a first cluster to try the template".to_owned());
        let occupant = self
            .occupant
            .map(|it| format!("{it} to finish an earlier change"));
        occupant.or(untried)
    }

    /// Completes "waiting for" if a gate is closed, or clusters wait for another set or each other.
    fn awaited(&self) -> Option<String> {
        let Some(gate) = self.gate else {
            return self.awaited_clusters().or_else(|| self.dependency.clone());
        };
        let until = gate
            .opens_at
            .map(|time| format!(", until {}", format_time(time)));
        Some(one_line(&gate.awaited) + &until.unwrap_or_default())
    }

    /// Returns what keeps further clusters from starting, unless that is a pause of the set or a failure.
    pub(super) fn waits_for(&self, has_offline_agents: bool) -> Option<WaitsFor> {
        let is_absence = self.occupant.is_none() && self.awaited_clusters().is_some();
        Some(match self.gate.map(|it| &it.type_) {
            Some(GateType::Manual) => WaitsFor::Approval,
            Some(GateType::Soak) => WaitsFor::Soak,
            Some(GateType::Window) => WaitsFor::Window,
            Some(_) => WaitsFor::Condition,
            None if !self.is_idle() || self.stopped.is_some() => return None,
            None if is_absence && has_offline_agents => WaitsFor::Agents,
            None if is_absence && self.losses.is_none() => {
                self.held.map_or(WaitsFor::Window, |_| WaitsFor::Pause)
            }
            None if self.dependency.is_some() => WaitsFor::Dependency,
            None if self.soak_end.is_some() => WaitsFor::Soak,
            None if self.tally.held > 0 => WaitsFor::Pause,
            None => return None,
        })
    }

    pub(crate) fn wait_blocker(&self) -> Option<Blocker> {
        let message = format!("{WAITING_FOR}{}", self.awaited()?);
        Some(Blocker::new(BlockerReason::RolloutWaiting, message))
    }

    /// Returns whether the rollout is idle, and goes on after a gate, a soak time or a deadline.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.paused
            && self.is_idle()
            && self.stopped.is_none()
            && (self.tally.waiting > 0 || self.awaited().is_some())
    }

    /// Counts the clusters that are [given up](Self::given_up). A stopped rollout tolerates no timeout.
    pub(crate) fn given_up_count(&self) -> i64 {
        let unrendered = self.unrendered.map_or(0, |(number, _)| number);
        let lost = i64::from(self.tally.timed_out).max(unrendered.try_into().unwrap_or_default());
        i64::from(self.tally.rolled_back) + if self.stopped.is_none() { lost } else { 0 }
    }

    /// Returns whether too many failures have stopped the rollout, and nothing is in flight.
    pub(crate) const fn is_stopped(&self) -> bool {
        self.stopped.is_some() && self.is_idle() && !self.paused
    }

    /// Lists what blocks the rollout, for the status message. Uses timestamps rather than durations
    /// so that the message stays stable.
    pub(crate) fn blockers(&self) -> Vec<String> {
        let mut all = Vec::new();
        if self.paused {
            all.push(format!("paused by annotation {}", self.paused_by));
        }
        if let Some(held) = self.held.filter(|_| self.tally.held > 0) {
            all.push(format!(
                "paused in {}, first {held}",
                clusters(self.tally.held)
            ));
        }
        if let Some(stopped) = self.stop_reason() {
            all.extend((!self.has_failed).then(|| format!("stopped: {stopped}")));
            all.extend(self.rolled_back.clone());
        } else {
            all.extend(self.given_up());
        }
        if let (Some((since, cluster)), true) = (self.oldest, self.tally.waiting > 0) {
            let since = format_time(since);
            all.push(format!(
                "{} waiting, {cluster} has been in progress since {since}",
                clusters(self.tally.waiting)
            ));
        }
        all.extend(self.wait_blocker().map(|it| it.message));
        if let Some((until, cluster)) = self.soak() {
            all.push(format!(
                "paused until {}, when {cluster} has been healthy for minSuccessTime",
                format_time(until)
            ));
        } else {
            all.extend(self.soaking());
        }
        all
    }
}

pub(crate) fn describe_stop(stopped: &Stopped<'_>, example: &str) -> String {
    let group = match stopped.group {
        Some(group) if group.name.is_empty() => format!(" in group {}", group.index),
        Some(group) => format!(" in group {}", group.name),
        None => String::new(),
    };
    format!(
        "{} failed{group}{example}, and maxFailures allows {}",
        clusters(stopped.failures),
        stopped.allowed
    )
}

impl ReplicaSet {
    /// Describes the failures that stopped the rollout, if it is stopped.
    pub fn stop_reason(&self) -> Option<String> {
        self.rollout_summary().stop_reason()
    }

    /// Describes the works that block deletion of the set: their number, and the first one with its
    /// reason. Returns `None` once all are gone. Costs O(works).
    pub fn deletion_waits_for(&self) -> Option<String> {
        let (first, work) = self.all_works().min_by_key(|(key, work)| {
            let has_reason = work.waits_for.is_some();
            // Prefer a work that reports a reason, then one whose agent is offline.
            (
                !has_reason,
                !self.offline.contains_key(&key.cluster),
                key.clone(),
            )
        })?;
        let works = self.all_works().count();
        let s = if works == 1 { "" } else { "s" };
        let mut text = format!(
            "{DELETION_WAITS_FOR}{works} ManifestWork{s}, first {}/{}",
            first.cluster, first.name
        );
        if let Some(reason) = &work.waits_for {
            text = format!("{text}: {}", one_line(reason));
        }
        // The hub may already have added this to the work's condition.
        if let Some(since) = self.offline.get(&first.cluster)
            && !text.contains(OFFLINE_SINCE)
        {
            let (cluster, since) = (&first.cluster, format_time(*since));
            text = format!("{text}, the agent of {cluster} {OFFLINE_SINCE} {since}");
        }
        Some(text)
    }

    /// Summarizes all rollouts. Costs O(placements).
    pub(crate) fn rollout_summary(&self) -> RolloutSummary<'_> {
        let rollouts = || self.placements.values().filter_map(|p| p.rollout());
        if matches!(self.course(), Course::Back { .. }) {
            return RolloutSummary {
                paused: self.pause.all,
                paused_by: self.pause.annotation(),
                gate: (self.wait().map(|it| &it.gate)).filter(|_| self.has_stand_in()),
                ..RolloutSummary::default()
            };
        }
        let mut tally = self.tally();
        if self.passes_paused_clusters() {
            tally.deferred += std::mem::take(&mut tally.held);
        }
        let blocked = rollouts().filter_map(Rollout::blocked);
        let blocked = blocked.reduce(|(number, first), (more, _)| (number + more, first));
        let unrendered = self.unrendered.keys().next();
        RolloutSummary {
            unrendered: unrendered.map(|first| (self.unrendered.len(), &**first)),
            dependency: blocked.and_then(|(number, first)| {
                let awaited = self.dependencies.awaited(first)?;
                Some(format!("{awaited}, in {}, first {first}", clusters(number)))
            }),
            occupant: rollouts().find_map(Rollout::awaited_slot).map(|it| &**it),
            losses: rollouts().find_map(Rollout::too_many_losses),
            rolled_back: self.transit.returned.first().and_then(|first| {
                let work = self.first_work(first)?;
                let own = self.policy.releases.as_ref()?.release_of(work.pin());
                let to = own.map(|it| format!(" to revision {}", it.number));
                Some(format!(
                    "{ROLLED_BACK_IN}{}, first {first}{}: {}",
                    self.transit.returned.len(),
                    to.unwrap_or_default(),
                    one_line(&work.failure.as_ref()?.reason)
                ))
            }),
            tally,
            paused: self.pause.all,
            paused_by: self.pause.annotation(),
            held: rollouts()
                .filter_map(|it| it.held().first())
                .min()
                .map(|it| &**it),
            stopped: rollouts().find_map(Rollout::stopped),
            timed_out: rollouts()
                .flat_map(Rollout::timed_out)
                .find(|it| !self.unrendered.contains_key(*it)),
            oldest: rollouts().filter_map(Rollout::oldest_in_flight).min(),
            soak_end: rollouts().filter_map(Rollout::next_soak_end).min(),
            has_failed: self.failure().is_some(),
            awaits_soak: self.policy.awaits_soak,
            stuck: self.stuck(),
            has_timer: self.rollout_wake_at().is_some(),
            gate: self.wait().map(|wait| &wait.gate),
        }
    }

    /// Returns the position of the rollout, unless all clusters have started in one wave.
    pub(crate) fn rollout_status(&self) -> Option<RolloutStatus> {
        let rollouts = || {
            self.placements
                .iter()
                .filter_map(|(name, it)| Some((name, it.rollout()?)))
        };
        let next = rollouts().find_map(|(_, rollout)| Some((rollout, rollout.first_waiting()?)));
        if next.is_none() && !rollouts().any(|(_, rollout)| rollout.has_waves()) {
            return None;
        }
        let next = next.filter(|_| !self.is_halted());
        let soak_end = |(rollout, _): (&Rollout, _)| rollout.next_soak_end().map(|(end, _)| end);
        let next_time = self
            .wait()
            .map_or_else(|| next.and_then(soak_end), |wait| wait.gate.opens_at);
        Some(RolloutStatus {
            template: template_id(&self.template_hash()?),
            waves: rollouts()
                .flat_map(|(name, rollout)| rollout.waves(name))
                .take(MAX_WAVES)
                .collect(),
            next_cluster: next.map(|(_, cluster)| cluster.to_owned()),
            next_time: next_time.map(whole_seconds),
            gate: self.wait().map(Wait::status),
            interrupted_gate: self
                .placements
                .values()
                .find_map(|it| it.interrupted.clone()),
        })
    }
}
