//! Computes the status of a replica set.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::constants as names;
use muster_api::set_options::OfflinePolicy;

use super::builder::StatusBuilder;
use super::counts::Counts;
use super::draft::{ConditionDraft, StatusDraft, SummaryDraft};
use super::phrases::NO_ROLLBACK_TARGET;
use super::problems::{ProblemKind, one_line};
use super::sums::truncate;
use super::verdict::Verdict;
use super::wording::clusters;
use crate::release::State;
use crate::replicaset::ReplicaSet;
use crate::replicaset::delivery::transit::Leg;
use crate::replicaset::state::Course;
use crate::rollout::{Strategy, Tally};

fn summary(count: Counts, desired: usize) -> SummaryDraft {
    SummaryDraft {
        total: count.total,
        applied: count.applied,
        available: count.available,
        progressing: count.progressing,
        degraded: count.degraded + count.failed,
        desired_total: u32::try_from(desired).unwrap_or(u32::MAX),
        updated: count.updated,
    }
}

impl ReplicaSet {
    /// Computes the status from scratch, by building a fresh set from the same facts.
    pub fn recount(&self) -> StatusDraft {
        let mut fresh = Self::new(self.namespace.clone(), self.name.clone());
        fresh.now = self.now;
        fresh.inputs = self.inputs.clone();
        fresh.history = self.history.clone();
        fresh.policy = self.policy.clone();
        if let Some(template) = &self.template {
            fresh.set_template(template.clone());
        }
        for (name, placement) in &self.placements {
            fresh.set_placement(name, placement.facts.clone());
        }
        fresh.set_parts(self.parts.count);
        for (key, work) in self.all_works() {
            let own = self.parts.firsts.get(&key).unwrap_or(work);
            fresh.set_work(key, own.clone());
        }
        fresh.removal = self.removal.clone();
        fresh.successors.clone_from(&self.successors);
        fresh.dependencies = self.dependencies.clone();
        fresh.unrendered = self.unrendered.clone();
        fresh.set_offline(Arc::clone(&self.offline));
        fresh.set_windows(Arc::clone(&self.windows));
        fresh.barred.clone_from(&self.barred);
        fresh.suspended.clone_from(&self.suspended);
        fresh.set_hub_state(self.hub_state.clone());
        fresh.set_pause(self.pause.clone());
        // Started clusters and success times cannot be derived from the works, so copy them.
        for (name, placement) in &self.placements {
            if let Some(copy) = fresh.placements.get_mut(name) {
                copy.wait.clone_from(&placement.wait);
                copy.interrupted.clone_from(&placement.interrupted);
                copy.stages.clone_from(&placement.stages);
                copy.standby.clone_from(&placement.standby);
                copy.rollout = match &placement.rollout {
                    Some(Ok(rollout)) => Some(Ok(rollout.recounted())),
                    other => other.clone(),
                };
            }
        }
        fresh.unplaced.clone_from(&self.unplaced);
        fresh.transit = self.transit.clone();
        fresh.old_values.clone_from(&self.old_values);
        for cluster in &self.old_values {
            fresh.count_outdated(cluster);
        }
        fresh.status()
    }

    /// Returns the status as of the last actions that were taken, plus later work updates.
    /// Costs O(placements + distinct feedback values).
    pub fn status(&self) -> StatusDraft {
        let (mut blockers, mut placements) = (self.blockers(), Vec::new());
        for (name, placement) in self.referenced() {
            let Some(facts) = &placement.facts else {
                continue;
            };
            if let Some(Err(error)) = &placement.rollout
                && BlockerReason::InvalidPlacement.find_in(&blockers).is_none()
            {
                let blocker = Blocker::new(BlockerReason::InvalidPlacement, error.to_string());
                blockers.push(blocker.with_name(name));
            }
            let text = format!(
                "{} ({} / {} clusters applied)",
                facts.decision_groups, placement.count.updated, facts.selected
            );
            let summary = summary(placement.count, facts.clusters.len());
            placements.push((name.clone(), text, summary));
        }
        let builder = self.builder(&blockers);
        blockers.extend(builder.rollout.wait_blocker());
        let verdict = self.verdict_by(&builder);
        let mut status = StatusDraft {
            generation: self.template.as_ref().map_or(0, |it| it.generation),
            summary: builder.summary,
            placements,
            conditions: builder.conditions(),
            verdict,
            phase: verdict.phase(),
            message: builder.message(),
            feedback: self.sums.sums(),
            rollout: self.rollout_status(),
            blockers,
            releases: self.running.by_release(self.policy.releases.as_deref()),
            unselected: self.running.unselected(),
            waits_for: self.waits_for(verdict, &builder.rollout),
        };
        self.limit_feedback(&mut status);
        self.report_failure(&mut status);
        status
            .conditions
            .extend(verdict.settled_reason().map(|reason| ConditionDraft {
                kind: names::MANIFEST_WORK_REPLICA_SET_CONDITION_SETTLED,
                status: verdict.is_final_failure(),
                reason,
                message: String::new(),
            }));
        self.report_transit(&mut status);
        self.report_deferred(&mut status);
        self.report_releases(&mut status);
        self.report_held(&mut status);
        self.report_removal(&mut status);
        status
    }

    /// Returns where the set stands.
    pub fn verdict(&self) -> Verdict {
        self.verdict_by(&self.builder(&[]))
    }

    fn verdict_by(&self, builder: &StatusBuilder<'_>) -> Verdict {
        match self.course() {
            _ if self.hub_state.deleting => Verdict::Deleting,
            Course::Forward => builder.verdict(|| self.is_settled(builder)),
            Course::Invalid => Verdict::Invalid,
            Course::Back { .. } if self.policy.invalid.is_some() => Verdict::Invalid,
            Course::Unread => Verdict::Stopped { is_final: false },
            Course::Stopped | Course::Stranded => Verdict::Stopped {
                is_final: self.awaits_undoing_until().is_none(),
            },
            Course::Back { .. } if self.transit.pending_returns() > 0 => Verdict::RollingBack,
            Course::Back { .. } if self.transit.at(Leg::Stuck).len() > 0 => {
                Verdict::RollbackIncomplete
            }
            Course::Back { .. } => Verdict::RolledBack,
        }
    }

    /// Returns whether a set with failing clusters is expected to make no further progress.
    fn is_settled(&self, builder: &StatusBuilder<'_>) -> bool {
        let may_end = self.policy.fails
            && self.policy.is(State::Rolling)
            && !self.policy.is_return()
            && !self.pause.all
            && (self.rollout_wake_at().is_some()
                || self.wait().is_some()
                || self.cause_of_failure().is_some());
        let references = self.template.iter().flat_map(|it| &it.placements);
        let mut strategies = references.flat_map(|it| &it.strategy);
        let is_stuck = self.policy.is(State::Complete) && self.transit.at(Leg::Stuck).len() > 0;
        let has_no_result = |it: Tally| it.started + it.progressing > 0;
        if self.policy.is_return() && !has_no_result(self.tally()) {
            return self.transit.pending_returns() == 0 || self.undo_failures().is_some();
        }
        !may_end
            && self.transit.pending_returns() == 0
            && (is_stuck || builder.is_settled(strategies.any(Strategy::has_deadline)))
    }

    fn builder(&self, blockers: &[Blocker]) -> StatusBuilder<'_> {
        let (mut all, mut selected, mut in_placements) = (Counts::default(), 0_u32, 0);
        let (mut missing, mut plan_error) = (Vec::new(), None);
        for (name, placement) in self.referenced() {
            all.add(placement.count);
            let Some(facts) = &placement.facts else {
                missing.push(name.as_str());
                continue;
            };
            selected = selected.saturating_add(facts.selected);
            in_placements += facts.clusters.len();
            if let (None, Some(Err(error))) = (&plan_error, &placement.rollout) {
                plan_error = Some(format!("placement {name}: {error}"));
            }
        }
        // Count each cluster once, even if several placements select it.
        all.subtract(self.overlap.total);
        if self.policy.offline == OfflinePolicy::CatchUp {
            all.failed -= self.unknown.retrying; // they are deferred
        }
        let duplicates = u32::try_from(in_placements - self.desired).unwrap_or(u32::MAX);
        let mut summary = summary(all, self.desired);
        summary.available -= self.unknown.available;
        let deletion = self.hub_state.deleting.then(|| {
            let message = BlockerReason::DeletionWaiting.find_in(blockers);
            let message = message.map_or("it is being deleted", |it| &it.message);
            match self.hub_state.refusals() {
                Some(refusals) => format!("{message}; {refusals}"),
                None => message.to_owned(),
            }
        });
        StatusBuilder {
            count: all,
            summary,
            selected: selected.saturating_sub(duplicates),
            missing,
            plan_error,
            unknown: &self.unknown,
            catches_up: self.policy.offline != OfflinePolicy::Wait,
            is_rolling: self.policy.is(State::Rolling),
            rollout: self.rollout_summary(),
            problems: &self.problems,
            hub_errors: (self.hub_state).text(
                self.barred_blockers()
                    .into_iter()
                    .flatten()
                    .map(|it| it.message),
            ),
            deletion,
        }
    }

    /// Cuts the feedback down to its limit, and says what is missing from it.
    fn limit_feedback(&self, status: &mut StatusDraft) {
        let omitted = truncate(&mut status.feedback);
        if omitted > 0 {
            let _ = write!(
                status.message,
                "; feedback is too large, values omitted: {omitted}"
            );
        }
        if let Some(first) = self.truncated.first() {
            let _ = write!(
                status.message,
                "; feedback may be incomplete, clusters with StatusTruncated: {}, first {}",
                self.truncated.len(),
                first.cluster
            );
        }
    }

    /// Lists the blockers that lie outside the rollouts.
    fn blockers(&self) -> Vec<Blocker> {
        let hub = &self.hub_state;
        let unwritten = hub.first_refused.as_ref().map(|(cluster, error)| {
            let reason = if self.unrendered.contains_key(cluster.as_str()) {
                BlockerReason::NotRendered
            } else {
                BlockerReason::WriteRefused
            };
            let blocker = Blocker::new(reason, one_line(error));
            blocker.with_name(cluster).with_count(hub.refused)
        });
        let deletion = hub.deleting.then(|| self.deletion_waits_for()).flatten();
        let [unbound, suspended] = self.barred_blockers();
        let all = [
            deletion.map(|it| Blocker::new(BlockerReason::DeletionWaiting, it)),
            (unwritten.or_else(|| self.unrendered_blocker())).map(|it| self.with_unwritten(it)),
            hub.no_room.clone(),
            unbound,
            suspended,
            self.unknown.blocker(),
            self.undecided_blocker(),
            hub.revision_blocker(),
            self.extension_blocker(),
            self.outdated_blocker(),
        ];
        all.into_iter().flatten().collect()
    }

    /// Names the other clusters whose works are not written, for either reason.
    fn with_unwritten(&self, blocker: Blocker) -> Blocker {
        let refused = self.hub_state.refused_clusters.iter();
        let mut all: BTreeSet<&str> = refused.map(String::as_str).collect();
        if !matches!(self.course(), Course::Back { .. }) {
            all.extend(self.unrendered.keys().map(|it| &**it));
        }
        let named = u32::try_from(all.len() + usize::from(!all.contains(&*blocker.name))).ok();
        let mut blocker = blocker.with_others(all.into_iter().map(|it| (it, None)));
        blocker.count = blocker.count.max(named);
        blocker
    }

    /// Returns whether a cluster has the template's revision, while that cannot be rendered for some
    /// cluster. New values may then never get their turn.
    pub(crate) fn is_behind_unrendered(&self, cluster: &ClusterName) -> bool {
        !self.unrendered.is_empty()
            && !matches!(self.course(), Course::Back { .. })
            && !self.offline.contains_key(cluster)
            && self.is_selected(cluster)
            && (self.first_work(cluster))
                .is_some_and(|it| Some(it.spec_hash) == self.template_hash())
    }

    /// After a release has failed, the hub no longer tries to write the works that it could not render.
    fn unrendered_blocker(&self) -> Option<Blocker> {
        let (cluster, error) = self.unrendered.first_key_value()?;
        let blocker = Blocker::new(BlockerReason::NotRendered, one_line(error));
        (!matches!(self.course(), Course::Back { .. }))
            .then(|| blocker.with_name(cluster).with_count(self.unrendered.len()))
    }

    /// Without this, a client would take a deadline for missed that the hub has started again.
    fn extension_blocker(&self) -> Option<Blocker> {
        let (resumed, tally) = (self.policy.resumed?, self.tally());
        let began = self.policy.releases.as_ref().and_then(|it| it.current.time);
        if began > Some(resumed) || tally.started + tally.progressing + tally.failed == 0 {
            return None;
        }
        let message = "deadlines that ended while the hub was away have started again";
        let mut blocker = Blocker::new(BlockerReason::DeadlinesExtended, message);
        // The API keeps whole seconds.
        blocker.since = Timestamp::from_second(resumed.as_second()).ok().map(Time);
        Some(blocker)
    }

    /// Names the clusters that are not where the rest of the status suggests.
    fn report_transit(&self, status: &mut StatusDraft) {
        let transit = &self.transit;
        if let Some((first, number)) = transit.exceptions.first_key_value() {
            let count = clusters(transit.exceptions.len());
            let _ = write!(
                status.message,
                "; another revision in {count}, first {first} with revision {number}"
            );
        }
        let current = self.policy.releases.as_ref().map(|it| &it.current);
        if let Some(current) = current.filter(|it| self.has_stand_in() && it.is_open()) {
            let _ = write!(status.message, "; release {} is under way", current.number);
        }
        if let Some(failures) = self.undo_failures() {
            let count = clusters(failures);
            let _ = write!(
                status.message,
                "; the undo waits, because it fails in {count}"
            );
        }
        let mut leaving = [Leg::Stuck, Leg::Moving, Leg::Queued]
            .into_iter()
            .flat_map(|it| transit.at(it));
        let is_other = self.course() == Course::Forward || self.policy.invalid.is_some();
        if let Some(first) = leaving
            .find(|it| transit.get(it).is_some_and(|it| it.is_return))
            .filter(|_| is_other && transit.returned.is_empty())
        {
            let count = clusters(transit.pending_returns() + transit.at(Leg::Stuck).len());
            let state = match transit.pending_returns() {
                0 => "the rollback of an earlier release is incomplete",
                _ => "an earlier release is being rolled back",
            };
            let _ = write!(status.message, "; {state} in {count}, first {first}");
        }
    }

    /// Names the clusters that will follow.
    fn report_deferred(&self, status: &mut StatusDraft) {
        let Some((reason, message)) = self.deferred_clusters() else {
            return;
        };
        // Where the CRD prunes the status message, clients show that of `Ready`.
        let ready = status.conditions.iter_mut();
        let ready = ready.filter(|it| it.kind == names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY);
        for text in ready.map(|it| &mut it.message).chain([&mut status.message]) {
            let _ = write!(text, "; {message}");
        }
        status.conditions.push(ConditionDraft {
            kind: names::MANIFEST_WORK_REPLICA_SET_CONDITION_CLUSTERS_DEFERRED,
            status: true,
            reason,
            message,
        });
    }

    /// Names the clusters that a restore holds. That comes first, because lists cut a message off.
    fn report_held(&self, status: &mut StatusDraft) {
        let Some(held) = self.problems.held().filter(|_| !self.hub_state.deleting) else {
            return;
        };
        let ready = status.conditions.iter_mut();
        let ready = ready.filter(|it| it.kind == names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY);
        for text in ready.map(|it| &mut it.message).chain([&mut status.message]) {
            *text = format!("{held}; {text}");
        }
    }

    /// Adds what keeps works in clusters that the set is leaving.
    fn report_removal(&self, status: &mut StatusDraft) {
        let pending = self.pending_removal();
        if let Some((_, message)) = &pending {
            let _ = write!(status.message, "; {message}");
        }
        let brake = (self.policy.invalid.clone()).filter(|_| self.policy.is_braked);
        let brake = brake.map(|it| (names::REASON_OBJECTS_DROPPED, it));
        if let Some((reason, message)) = pending.or(brake) {
            status.conditions.push(ConditionDraft {
                kind: names::MANIFEST_WORK_REPLICA_SET_CONDITION_REMOVAL_PENDING,
                status: true,
                reason,
                message,
            });
        }
        if let Some(blocker) = self.removal_blocker() {
            let _ = write!(status.message, "; {blocker}");
        }
    }

    /// Makes a status say why no further cluster gets the template, if that is so.
    fn report_failure(&self, status: &mut StatusDraft) {
        let cause = self.failure().map_or("", |it| &it.reason);
        let (reason, text) = match (status.verdict, self.course()) {
            (Verdict::Invalid, _) => {
                let error = one_line(self.policy.invalid.as_deref().unwrap_or_default());
                let failed = self.failure().zip(self.release_number());
                let failed = failed.map(|it| format!("; release {} has failed: {cause}", it.1));
                (
                    names::REASON_NOT_AS_EXPECTED,
                    format!("nothing is written: {error}{}", failed.unwrap_or_default()),
                )
            }
            (Verdict::Stopped { .. }, course) => {
                let end = if course == Course::Stranded {
                    (self.describe_undoing()).unwrap_or_else(|| NO_ROLLBACK_TARGET.to_owned())
                } else {
                    String::new()
                };
                (
                    names::REASON_ROLLOUT_FAILED,
                    format!("rollout failed: {cause}{end}"),
                )
            }
            (Verdict::RollingBack, Course::Back { revision }) if self.pause.all => (
                names::REASON_ROLLING_BACK,
                format!(
                    "rolling back to revision {revision} once the set is resumed or unfrozen: {cause}"
                ),
            ),
            (Verdict::RollingBack, Course::Back { revision }) => (
                names::REASON_ROLLING_BACK,
                format!("rolling back to revision {revision}: {cause}"),
            ),
            (Verdict::RolledBack, Course::Back { revision }) => (
                names::REASON_ROLLED_BACK,
                format!("{}: {cause}", self.rollback_result(status, revision)),
            ),
            (Verdict::RollbackIncomplete, Course::Back { revision }) => {
                let mut kinds = [
                    ProblemKind::Failed,
                    ProblemKind::Degraded,
                    ProblemKind::Waiting,
                ]
                .into_iter();
                let first = kinds.find_map(|kind| self.problems.first(kind));
                let first = first.map(|(name, it)| format!(": {}, on cluster {name}", it.text));
                let mut stuck = self.transit.at(Leg::Stuck);
                let count = clusters(stuck.len());
                let first = first.or_else(|| stuck.next().map(|it| format!(", first {it}")));
                let remedy = match self.problems.first(ProblemKind::Held) {
                    Some(_) => format!(
                        "a held cluster keeps what it runs, so apply manifests that work, or send \
                         it back to the backup with muster rollout approve {} --restore",
                        self.name
                    ),
                    None => "repair that in the cluster, or apply a fix".to_owned(),
                };
                let text = format!(
                    "the rollback to revision {revision} is incomplete in {count}{}; {remedy}; the \
                     release had failed: {cause}",
                    first.unwrap_or_default()
                );
                // Earlier clients would wait forever on a new reason, so `Settled` has that.
                (names::REASON_ROLLED_BACK, text)
            }
            _ => return,
        };
        if matches!(self.course(), Course::Back { .. }) {
            let summaries = status.placements.iter_mut().map(|(.., summary)| summary);
            for summary in summaries.chain([&mut status.summary]) {
                summary.updated = summary.total - summary.updated;
            }
        }
        // The cause stands once. Most parts of the message have the form `subject: cause`.
        let is_new = |part: &&str| !text.contains(part.split_once(": ").map_or(*part, |it| it.1));
        let others = status.message.split("; ").filter(is_new);
        status.message = others.fold(text.clone(), |all, part| all + "; " + part);
        let draft = |kind, status| ConditionDraft {
            kind,
            status,
            reason,
            message: text.clone(),
        };
        status
            .conditions
            .retain(|it| it.kind != names::MANIFEST_WORK_REPLICA_SET_CONDITION_STALLED);
        for condition in &mut status.conditions {
            match condition.kind {
                kind @ names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING => {
                    *condition = draft(kind, reason == names::REASON_ROLLING_BACK);
                }
                kind @ (names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY
                | names::MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_ROLLED_OUT) => {
                    *condition = draft(kind, false);
                }
                _ => {}
            }
        }
        status.conditions.push(draft(
            names::MANIFEST_WORK_REPLICA_SET_CONDITION_STALLED,
            true,
        ));
    }
}
