//! Derives the conditions, the phase and the message of a set from its counts.
//!
//! Reasons and meanings of the first three conditions are upstream's; `Progressing`, `Ready`, phase
//! and message follow the design "Progressing and Ready conditions for ManifestWorkReplicaSet".

use std::fmt::Write as _;

use muster_api::constants as names;

use super::counts::Counts;
use super::draft::{ConditionDraft, SummaryDraft};
use super::phrases::availability;
use super::problems::{ProblemIndex, ProblemKind, WorkProblem};
use super::rollout_summary::RolloutSummary;
use super::settled::{Activity, FailingRollout};
use super::unknown::Unknown;
use super::verdict::Verdict;

/// The inputs for the conditions, phase and message.
pub(crate) struct StatusBuilder<'a> {
    pub(crate) count: Counts,
    pub(crate) summary: SummaryDraft,
    /// Number of selected clusters according to the placements' own status.
    pub(crate) selected: u32,
    pub(crate) missing: Vec<&'a str>,
    /// The first invalid strategy or group index.
    pub(crate) plan_error: Option<String>,
    pub(crate) unknown: &'a Unknown,
    /// Whether the set is ready without the clusters that are offline.
    pub(crate) catches_up: bool,
    /// Whether its release is stored as rolling. Only a complete one is ready without some clusters.
    pub(crate) is_rolling: bool,
    pub(crate) rollout: RolloutSummary<'a>,
    pub(crate) problems: &'a ProblemIndex,
    pub(crate) hub_errors: Option<String>,
    /// The deletion message, if the set is being deleted.
    pub(crate) deletion: Option<String>,
}

impl StatusBuilder<'_> {
    const fn is_empty(&self) -> bool {
        self.summary.desired_total == 0
    }

    const fn rolled_out(&self) -> bool {
        let desired = self.summary.desired_total;
        !self.is_empty()
            && self.count.updated == desired
            && self.count.succeeded == desired
            && self.count.succeeded == self.selected
            && !self.rollout.is_unproven()
    }

    fn ready(&self) -> bool {
        self.deletion.is_none()
            && self.missing.is_empty()
            && !self.is_failing()
            && (self.is_available_everywhere() || self.is_available_where_reachable())
    }

    fn is_available_everywhere(&self) -> bool {
        self.rolled_out()
            && self.summary.available == self.summary.desired_total
            && self.unknown.number() == 0
    }

    fn is_available_where_reachable(&self) -> bool {
        let (desired, unknown) = (self.summary.desired_total, self.unknown);
        (self.rollout.has_deferred() || self.catches_up && unknown.number() > 0)
            && !self.is_rolling
            && (self.catches_up || unknown.succeeded == 0)
            && self.selected == desired
            && self.count.succeeded > 0
            && self.rollout.is_done_but_for_deferred(desired)
            && self.summary.available + unknown.succeeded >= self.count.succeeded
    }

    /// Returns a reason and message if a placement is missing or no cluster is selected.
    fn selection_error(&self) -> Option<(&'static str, String)> {
        if !self.missing.is_empty() {
            let text = format!("placement {} does not exist", self.missing.join(", "));
            return Some((names::REASON_PLACEMENT_DECISION_NOT_FOUND, text));
        }
        self.is_empty().then(|| {
            (
                names::REASON_PLACEMENT_DECISION_EMPTY,
                "no cluster is selected".to_owned(),
            )
        })
    }

    /// Returns a suffix such as `, 2 failed, 1 degraded`, or an empty string.
    fn failure_counts(&self) -> String {
        let Counts {
            failed, degraded, ..
        } = self.count;
        let kinds = [
            (failed, ProblemKind::Failed),
            (degraded, ProblemKind::Degraded),
        ];
        let some = kinds.into_iter().filter(|(number, _)| *number > 0);
        some.fold(String::new(), |mut text, (number, kind)| {
            let _ = write!(text, ", {number} {kind}"); // writing to a String cannot fail
            text
        })
    }

    /// Leaves out the failed applies of deferred clusters, unless others have failed too.
    fn first_problem(&self, kind: ProblemKind) -> Option<(&str, &WorkProblem)> {
        let is_deferred =
            kind == ProblemKind::Failed && self.count.failed == 0 && self.unknown.retrying > 0;
        self.problems.first(kind).filter(|_| !is_deferred)
    }

    /// Describes the first cluster with each kind of problem but one.
    fn first_problems(&self, but: Option<ProblemKind>) -> String {
        use ProblemKind::{Degraded, Failed, NotAvailable, Unsupported, Waiting};
        [Failed, Degraded, NotAvailable, Waiting, Unsupported]
            .into_iter()
            .filter(|kind| Some(*kind) != but)
            .filter_map(|kind| Some((kind, self.first_problem(kind)?)))
            .fold(String::new(), |mut text, (kind, (cluster, problem))| {
                let _ = write!(text, "; first {kind} {cluster}: {}", problem.text);
                text
            })
    }

    /// Describes the offline agents, if any, starting with `unknown in N:`.
    fn offline_message(&self) -> Option<String> {
        self.unknown.blocker().map(|it| it.message)
    }

    fn availability_message(&self) -> String {
        let SummaryDraft {
            available,
            desired_total,
            ..
        } = self.summary;
        // The cause of a failure comes first, because lists cut a message off.
        let mut kinds = [ProblemKind::Failed, ProblemKind::Degraded].into_iter();
        let kind = kinds.find(|kind| self.first_problem(*kind).is_some());
        let cause = kind.and_then(|kind| self.first_problem(kind));
        let cause = cause.map(|(cluster, it)| format!("{}, on cluster {cluster}; ", it.text));
        let mut text = cause.unwrap_or_default();
        text.push_str(&availability(available.into(), desired_total.into()));
        text.push_str(&self.failure_counts());
        if let Some(offline) = self.offline_message() {
            let _ = write!(text, ", {offline}");
        }
        text.push_str(&self.first_problems(kind));
        // It explains no wait, so it is said once, at the end.
        let unjudged = self.first_problem(ProblemKind::NotJudged);
        if let Some((_, problem)) = unjudged.filter(|_| available == desired_total) {
            let _ = write!(text, "; {}: {}", problem.kind, problem.text);
        }
        text
    }

    pub(crate) fn message(&self) -> String {
        if let Some(message) = &self.deletion {
            return message.clone();
        }
        if let Some((_, text)) = self.selection_error() {
            return self.with_failures(&text);
        }
        let blockers = self
            .plan_error
            .iter()
            .cloned()
            .chain(self.rollout.blockers());
        let text = blockers.fold(self.availability_message(), |text, blocker| {
            text + "; " + &blocker
        });
        self.with_hub_errors(text)
    }

    /// Appends offline agents, the first cluster with each kind of problem, and hub errors.
    fn with_causes(&self, mut text: String) -> String {
        if let Some(offline) = self.offline_message() {
            let _ = write!(text, "; {offline}");
        }
        self.with_hub_errors(text + &self.first_problems(None))
    }

    /// Appends cluster failures, which a missing placement must not hide.
    fn with_failures(&self, text: &str) -> String {
        self.with_causes(format!("{text}{}", self.failure_counts()))
    }

    fn with_hub_errors(&self, mut text: String) -> String {
        if let Some(more) = &self.hub_errors {
            let _ = write!(text, "; {more}");
        }
        text
    }

    /// Returns the verdict on a set whose release has not failed.
    pub(crate) fn verdict(&self, is_final: impl FnOnce() -> bool) -> Verdict {
        if self.deletion.is_some() {
            Verdict::Deleting
        } else if self.selection_error().is_some() {
            Verdict::Unplaced
        } else if self.is_failing() {
            let is_final = is_final();
            Verdict::Failing { is_final }
        } else if self.ready() {
            Verdict::Ready
        } else {
            Verdict::Rolling
        }
    }

    const fn is_failing(&self) -> bool {
        self.summary.degraded > 0 || self.rollout.failed()
    }

    pub(crate) fn conditions(&self) -> Vec<ConditionDraft> {
        let condition =
            |kind, (status, reason, message): (bool, &'static str, String)| ConditionDraft {
                kind,
                status,
                reason,
                message,
            };
        let mut all = vec![
            condition(
                names::MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_VERIFIED,
                self.placement_verified(),
            ),
            condition(
                names::MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_ROLLED_OUT,
                self.placement_rolled_out(),
            ),
            condition(
                names::MANIFEST_WORK_REPLICA_SET_CONDITION_MANIFESTWORK_APPLIED,
                self.works_applied(),
            ),
            condition(
                names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING,
                self.progressing(),
            ),
            condition(
                names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY,
                self.readiness(),
            ),
        ];
        let stalled = self.stalled().map(|reason| (true, reason, self.message()));
        all.extend(
            stalled.map(|it| condition(names::MANIFEST_WORK_REPLICA_SET_CONDITION_STALLED, it)),
        );
        all
    }

    /// Returns a reason if waiting is not expected to make the set ready.
    fn stalled(&self) -> Option<&'static str> {
        if self.deletion.is_some() || self.ready() {
            None
        } else if self.plan_error.is_some() {
            Some(names::REASON_NOT_AS_EXPECTED)
        } else {
            // An apply is retried, and often succeeds once a CRD or a namespace is there.
            let has_failed = self.count.degraded > 0 || self.rollout.failed();
            let is_over = self.rollout.is_finished() || self.rollout.is_stopped();
            (has_failed && is_over).then_some(names::REASON_CLUSTERS_FAILED)
        }
    }

    /// Returns whether a rollout with failed clusters is expected to make no further progress.
    pub(crate) fn is_settled(&self, has_deadline: bool) -> bool {
        // The counts do not say how many clusters are deferred.
        if self.rollout.has_deferred() {
            return self.stalled().is_some();
        }
        let activity = match &self.rollout {
            rollout if rollout.is_finished() => Activity::Finished,
            _ if self.plan_error.is_some() => Activity::Paused,
            rollout if rollout.is_stopped() => Activity::Stopped,
            rollout if rollout.is_waiting() => Activity::Waiting,
            rollout if rollout.pause_reason().is_some() => Activity::Paused,
            _ => Activity::Running,
        };
        let rollout = FailingRollout {
            activity,
            has_deadline,
            given_up: self.rollout.given_up_count(),
            counts: self.summary.into(),
        };
        rollout.is_settled()
    }

    fn placement_verified(&self) -> (bool, &'static str, String) {
        match (self.selection_error(), &self.plan_error) {
            (Some((reason, text)), _) => (false, reason, text),
            (None, Some(plan_error)) => (false, names::REASON_NOT_AS_EXPECTED, plan_error.clone()),
            (None, None) => (true, names::REASON_AS_EXPECTED, String::new()),
        }
    }

    fn placement_rolled_out(&self) -> (bool, &'static str, String) {
        let (status, reason) = if self.rolled_out() {
            (true, names::REASON_COMPLETE)
        } else if self.is_empty() && self.missing.is_empty() {
            // Differs from upstream, which shows True for zero clusters.
            (false, names::REASON_PLACEMENT_DECISION_EMPTY)
        } else {
            (false, names::REASON_PROGRESSING)
        };
        (status, reason, String::new())
    }

    fn works_applied(&self) -> (bool, &'static str, String) {
        let SummaryDraft {
            total,
            applied,
            progressing,
            degraded,
            updated,
            ..
        } = self.summary;
        let available = self.count.available; // includes offline clusters
        let settled = total > 0 && available == total && applied == total;
        let in_flight = progressing > 0 || self.count.succeeded < total || updated < total;
        let (status, reason) = if settled && progressing == 0 && degraded == 0 {
            (true, names::REASON_AS_EXPECTED)
        } else if total == 0 && self.is_empty() && self.missing.is_empty() {
            (false, names::REASON_PLACEMENT_DECISION_EMPTY)
        } else if total > 0 && in_flight && degraded == 0 {
            (false, names::REASON_PROCESSING)
        } else {
            (false, names::REASON_NOT_AS_EXPECTED)
        };
        (status, reason, String::new())
    }

    fn progressing(&self) -> (bool, &'static str, String) {
        let desired = self.summary.desired_total;
        let Counts {
            updated,
            succeeded,
            succeeded_degraded,
            failed,
            degraded,
            ..
        } = self.count;
        let failure_counts = self.failure_counts();
        if let Some(message) = &self.deletion {
            return (true, names::REASON_DELETING, message.clone());
        }
        if let Some((reason, text)) = self.selection_error() {
            return (false, reason, self.with_failures(&text));
        }
        if self.ready() {
            let text = format!("{succeeded} of {desired} clusters reporting Completed state");
            return (false, names::REASON_ALL_CLUSTERS_READY, text);
        }
        if self.is_failing() && self.rollout.is_finished() {
            let completed = succeeded - succeeded_degraded;
            let text = format!(
                "{completed} of {desired} clusters reporting Completed state{failure_counts}"
            );
            let text = self
                .rollout
                .given_up()
                .fold(text, |text, more| text + ", " + &more);
            return (false, names::REASON_CLUSTERS_FAILED, self.with_causes(text));
        }
        if let Some(reason) = self
            .plan_error
            .clone()
            .or_else(|| self.rollout.pause_reason())
        {
            return (true, names::REASON_PAUSED, self.with_causes(reason));
        }
        if self.rolled_out() && degraded == 0 {
            // The rollout is complete, so something else keeps the set from being ready.
            if let Some(offline) = self.offline_message() {
                return (true, names::REASON_AGENT_AWAY, offline);
            }
            return (
                true,
                names::REASON_NOT_ALL_CLUSTERS_AVAILABLE,
                self.availability_message(),
            );
        }
        if let Some(soaking) = self.rollout.soaking().filter(|_| succeeded == desired) {
            return (
                true,
                names::REASON_ROLLING_OUT_TO_CLUSTERS,
                self.with_causes(soaking),
            );
        }
        let number = updated.saturating_sub(failed + degraded);
        let text =
            format!("{number} of {desired} clusters reporting progressing state{failure_counts}");
        (
            true,
            names::REASON_ROLLING_OUT_TO_CLUSTERS,
            self.with_causes(text),
        )
    }

    fn readiness(&self) -> (bool, &'static str, String) {
        if let Some(message) = &self.deletion {
            return (false, names::REASON_DELETING, message.clone());
        }
        let text = match &self.hub_errors {
            Some(_) => self.message(),
            None => self.availability_message(),
        };
        match self.selection_error() {
            Some((reason, text)) => (false, reason, self.with_failures(&text)),
            None if self.ready() && self.is_available_everywhere() => {
                (true, names::REASON_ALL_CLUSTERS_AVAILABLE, text)
            }
            None if self.ready() => (true, names::REASON_REACHABLE_CLUSTERS_AVAILABLE, text),
            None => (false, names::REASON_NOT_ALL_CLUSTERS_AVAILABLE, text),
        }
    }
}
