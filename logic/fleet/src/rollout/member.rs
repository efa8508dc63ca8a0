//! One cluster of a rollout, and the phase that follows from its report and the time.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::cluster::ClusterState;
use super::phase::{Report, RolloutPhase};
use super::strategy::DEFAULT_DEADLINE;

pub(crate) fn saturating_add(time: Timestamp, by: Duration) -> Timestamp {
    let by = SignedDuration::try_from(by).unwrap_or(SignedDuration::MAX);
    time.checked_add(by).unwrap_or(Timestamp::MAX)
}

/// How long agents may take to report again once the hub is back.
pub(super) const RECONNECT_TIME: Duration = Duration::from_secs(120);

/// What a rollout does not expect of a cluster at present.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Absence {
    /// It does not get the template.
    pub defers_start: bool,
    /// If it has the template, the rollout does not wait for its result.
    pub defers_result: bool,
}

/// The soak times and the deadline of a rollout.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timing {
    pub(super) soak: Option<Duration>,
    /// Without that, the soak time of the clusters in which pods were replaced.
    pub(super) default_soak: Duration,
    pub(super) deadline: Option<Duration>,
    /// When the hub came back to the rollout after it was away.
    pub(super) resumed: Option<Timestamp>,
}

/// The phase of a cluster, and when time ends that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Judgement {
    /// The phase.
    pub phase: RolloutPhase,
    /// The end of its soak time or deadline.
    pub until: Option<Timestamp>,
}

impl Timing {
    /// Returns the time that a cluster has for a change outside the rollout, which always ends.
    pub fn deadline(self) -> Duration {
        self.deadline.unwrap_or(DEFAULT_DEADLINE)
    }

    /// Returns how long new pods must stay up.
    pub fn soak(self) -> Duration {
        self.soak.unwrap_or(self.default_soak)
    }

    /// Returns it for a hub that was not running before this time.
    #[must_use]
    pub fn since(self, started: Option<Timestamp>) -> Self {
        Self {
            resumed: self.resumed.max(started),
            ..self
        }
    }

    /// Returns whether a cluster has reported its state within the time that it had to succeed.
    pub fn is_early(self, report: Report, now: Timestamp) -> bool {
        let time = self.deadline().saturating_add(self.soak());
        let end = report.started.map(|it| saturating_add(it, time));
        let is_applied = report.state != ClusterState::ToApply;
        report.is_late || report.since.or(is_applied.then_some(now)) <= end
    }

    /// Judges a cluster outside the rollout, whichever revision its report is about. No deadline counts
    /// while it `is_absent`, or from before it has `returned`.
    pub fn judge(
        self,
        report: Report,
        is_absent: bool,
        returned: Option<Timestamp>,
        now: Timestamp,
    ) -> Judgement {
        let timing = Self {
            deadline: Some(self.deadline()),
            ..self
        };
        let member = Member {
            report: Some(report),
            held: is_absent,
            returned,
            ..Member::new(0)
        };
        let (phase, until) = member.judge(timing, report.since.max(report.started), now);
        Judgement { phase, until }
    }
}

/// Returns the end of a deadline. One that ends while the hub is away, or before agents can have
/// reconnected, starts again when the hub has `resumed`.
pub(crate) fn deadline_end(
    start: Timestamp,
    deadline: Duration,
    resumed: Option<Timestamp>,
) -> Timestamp {
    let end = saturating_add(start, deadline);
    let resumed = resumed.filter(|it| end < saturating_add(*it, RECONNECT_TIME));
    resumed.map_or(end, |it| end.max(saturating_add(it, deadline)))
}

#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) stage: usize,
    pub(super) phase: RolloutPhase,
    pub(super) held: bool,
    pub(super) blocked: bool,
    pub(super) absence: Absence,
    pub(super) report: Option<Report>,
    /// The agent failed to apply the template.
    pub(super) apply_failed: bool,
    /// When the cluster started, if known.
    pub(super) started: Option<Timestamp>,
    /// Start of the current phase. Soak time and deadline count from here.
    pub(super) since: Option<Timestamp>,
    /// When a report has last changed its state, if this hub has seen that. Only views use it.
    pub(super) changed: Option<Timestamp>,
    /// When its soak was first interrupted. Further interruptions do not move its deadline.
    pub(super) interrupted: Option<Timestamp>,
    /// When it came back online. No deadline counts from earlier.
    pub(super) returned: Option<Timestamp>,
    /// When the soak time or deadline expires.
    pub(super) wake: Option<Timestamp>,
}

impl Member {
    pub(super) fn new(stage: usize) -> Self {
        Self {
            stage,
            phase: RolloutPhase::Waiting,
            held: false,
            blocked: false,
            absence: Absence::default(),
            report: None,
            apply_failed: false,
            started: None,
            since: None,
            changed: None,
            interrupted: None,
            returned: None,
            wake: None,
        }
    }

    pub(super) const fn is_stuck(&self) -> bool {
        self.apply_failed && matches!(self.phase, RolloutPhase::Started)
    }

    pub(super) fn state(&self) -> ClusterState {
        self.report.map_or(ClusterState::ToApply, |it| it.state)
    }

    pub(super) fn is_late(&self) -> bool {
        self.report.is_some_and(|it| it.is_late)
    }

    /// Returns whether it has applied the template and then gone offline, or has gone back alone.
    /// A pause is the user's word that it does not count.
    pub(super) fn is_lost(&self) -> bool {
        let is_silent =
            self.phase == RolloutPhase::Deferred && self.state() != ClusterState::ToApply;
        !self.held && (is_silent || self.phase == RolloutPhase::RolledBack)
    }

    /// Returns its phase while its work does not have the template.
    pub(super) const fn phase_without_template(&self) -> RolloutPhase {
        match self.phase {
            _ if self.held => RolloutPhase::Held,
            _ if self.absence.defers_start => RolloutPhase::Deferred,
            // Its work is about to be written.
            RolloutPhase::Started => RolloutPhase::Started,
            _ => RolloutPhase::Waiting,
        }
    }

    pub(super) fn soak(&self, timing: Timing) -> Duration {
        let has_replaced_pods = self.report.is_some_and(|it| it.has_replaced_pods);
        let default = has_replaced_pods.then_some(timing.default_soak);
        timing.soak.or(default).unwrap_or_default()
    }

    /// Returns the end of a deadline that counts from `start`.
    pub(super) fn deadline(&self, timing: Timing, start: Timestamp) -> Option<Timestamp> {
        if self.report.is_some_and(|it| it.is_held) {
            return None;
        }
        let start = start.max(self.returned.unwrap_or(start));
        Some(deadline_end(start, timing.deadline?, timing.resumed))
    }

    /// Returns the phase of a started cluster whose state began at `since`, and when time ends it.
    pub(super) fn judge(
        &self,
        timing: Timing,
        since: Option<Timestamp>,
        now: Timestamp,
    ) -> (RolloutPhase, Option<Timestamp>) {
        let start = since.map(|it| it.min(self.interrupted.unwrap_or(it)));
        let deadline = start.and_then(|it| self.deadline(timing, it));
        let state = self.state();
        let (phase, wake) = match state {
            ClusterState::Succeeded => self.judge_soak(timing, since, now),
            _ if deadline.is_some_and(|it| it <= now) => (RolloutPhase::TimedOut, None),
            ClusterState::ToApply => (RolloutPhase::Started, deadline),
            ClusterState::Progressing => (RolloutPhase::Progressing, deadline),
            ClusterState::Failed => (RolloutPhase::Failed, deadline),
        };
        // A result from before the agent went offline stands. An apply that it retries is none.
        let has_result = phase == RolloutPhase::Succeeded || state == ClusterState::Failed;
        if self.absence.defers_result && !has_result {
            (RolloutPhase::Deferred, None)
        } else if self.held && !has_result && phase != RolloutPhase::Soaking {
            (RolloutPhase::Held, None)
        } else {
            (phase, wake)
        }
    }

    fn judge_soak(
        &self,
        timing: Timing,
        since: Option<Timestamp>,
        now: Timestamp,
    ) -> (RolloutPhase, Option<Timestamp>) {
        let soak = self.soak(timing);
        // The time may have been lowered since it was sent to the agent.
        let observed = self.report.and_then(|it| it.observed_seconds);
        let is_observed = observed.is_some_and(|it| u64::from(it) <= soak.as_secs());
        // Without a soak time there is nothing to wait for, even if a clock was ahead.
        let soak_start = since.filter(|_| !soak.is_zero());
        match soak_start.map(|since| saturating_add(since, soak)) {
            Some(end) if end > now => (RolloutPhase::Soaking, Some(end)),
            // Silence is no success.
            Some(end) if is_observed => {
                // An agent that has restarted begins its observation again.
                let again = self.returned.map(|it| saturating_add(it, soak));
                let limit = self.deadline(timing, end.max(again.unwrap_or(end)));
                match limit.unwrap_or(Timestamp::MAX) {
                    limit if limit > now => (RolloutPhase::Soaking, Some(limit)),
                    _ => (RolloutPhase::TimedOut, None),
                }
            }
            _ => (RolloutPhase::Succeeded, None),
        }
    }
}
