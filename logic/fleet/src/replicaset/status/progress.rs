//! Derives rollout progress from the ManifestWorkReplicaSet alone, for clients outside the hub.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::replicaset::ReplicaSetPhase;
use muster_api::{conditions, constants as names};

use super::phrases::availability;
use super::running::what_runs;
use super::verdict::Verdict;
use crate::release::{Failure, Releases, RevisionId, State, UndoOrder, is_shrinkage_approved};
use crate::replicaset::config::revision_hash;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_api::set::ManifestWorkReplicaSet;

/// The overall progress of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The hub has not processed the set's last change yet.
    Unseen,
    /// The rollout is in progress or paused.
    UnderWay,
    /// Every cluster is ready, except those that [will follow](deferred_clusters).
    Ready,
    /// Clusters failed, and no further progress is expected.
    Failed,
}

impl Progress {
    /// Returns its name in JSON and YAML output, which scripts rely on.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unseen => "Unseen",
            Self::UnderWay => "UnderWay",
            Self::Ready => "Ready",
            Self::Failed => "Failed",
        }
    }

    /// Derives the progress from a set's status.
    pub fn from_set(set: &ManifestWorkReplicaSet) -> Self {
        let empty = ManifestWorkReplicaSetStatus::default();
        let status = set.status.as_ref().unwrap_or(&empty);
        let find = |kind| {
            let found = conditions::find(&status.conditions, kind)?;
            (found.observed_generation == set.metadata.generation).then_some(found)
        };
        let (Some(_), Some(progressing), Some(verdict)) = (
            find(names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY),
            find(names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING),
            Verdict::read(status),
        ) else {
            return Self::Unseen;
        };
        let is_final = match find(names::MANIFEST_WORK_REPLICA_SET_CONDITION_SETTLED) {
            Some(_) => verdict.is_final_failure(),
            // OCM's hub writes no such condition.
            None => progressing.reason == names::REASON_NOT_AS_EXPECTED,
        };
        // An approval changes no generation.
        let is_released = Self::is_braked(set) && is_shrinkage_approved(&set.metadata);
        if is_released || !is_of_current_release(set, verdict) {
            Self::Unseen
        } else if verdict == Verdict::Ready
            && BlockerReason::NotBound.find_in(&blockers_of(set)).is_some()
        {
            Self::Failed
        } else if verdict == Verdict::Ready {
            Self::Ready
        } else if is_final || verdict == Verdict::Rolling && lacks_only_room(set) {
            Self::Failed
        } else {
            Self::UnderWay
        }
    }

    /// Returns whether the status says that the brake holds the template, which drops workloads or data.
    pub fn is_braked(set: &ManifestWorkReplicaSet) -> bool {
        let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_REMOVAL_PENDING;
        let pending = (set.status.as_ref()).and_then(|it| conditions::find(&it.conditions, kind));
        pending.is_some_and(|it| {
            it.reason == names::REASON_OBJECTS_DROPPED
                && it.observed_generation == set.metadata.generation
        })
    }

    /// Like [`Self::from_set`], for a caller that does not wait: a set has failed whenever its phase says
    /// so, even while clusters are still changing.
    pub fn right_now(set: &ManifestWorkReplicaSet) -> Self {
        let verdict = set.status.as_ref().and_then(Verdict::read);
        let has_failed = verdict.and_then(Verdict::phase) == Some(ReplicaSetPhase::Failed);
        match Self::from_set(set) {
            Self::UnderWay if has_failed => Self::Failed,
            progress => progress,
        }
    }

    /// Like [`Self::from_set`], but a set is not ready while a cluster has yet to follow.
    pub fn of_all_clusters(set: &ManifestWorkReplicaSet) -> Self {
        match Self::from_set(set) {
            Self::Ready if set.status.as_ref().and_then(deferred_clusters).is_some() => {
                Self::UnderWay
            }
            progress => progress,
        }
    }
}

/// Returns why and when the release of a set has failed, if its status says that it has.
pub fn failure_of(set: &ManifestWorkReplicaSet) -> Option<Failure> {
    let verdict = Verdict::read(set.status.as_ref()?)?;
    Failure::read(set.metadata.annotations.as_ref()).filter(|_| verdict.has_release_failed())
}

/// Returns the blockers of a set. OCM's CRD prunes the field, and leaves only the condition of an
/// invalid placement.
pub fn blockers_of(set: &ManifestWorkReplicaSet) -> Vec<Blocker> {
    let Some(status) = &set.status else {
        return Vec::new();
    };
    let invalid_placement = || {
        let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_VERIFIED;
        let message = &conditions::find(&status.conditions, kind)?.message;
        let (name, error) = message.strip_prefix("placement ")?.split_once(": ")?;
        Some(Blocker::new(BlockerReason::InvalidPlacement, error).with_name(name))
    };
    (status.blockers.clone()).unwrap_or_else(|| Vec::from_iter(invalid_placement()))
}

/// Returns whether the release is complete, and the hub has no room for the clusters that lack it.
fn lacks_only_room(set: &ManifestWorkReplicaSet) -> bool {
    BlockerReason::NoRoom.find_in(&blockers_of(set)).is_some()
        && Releases::read(set.metadata.annotations.as_ref())
            .is_some_and(|it| it.current.state == State::Complete)
}

/// Returns whether a verdict is on the release that a set asks for. An abort, a retry and a restart
/// change only annotations, so the generation does not show that.
fn is_of_current_release(set: &ManifestWorkReplicaSet, verdict: Verdict) -> bool {
    let annotations = set.metadata.annotations.as_ref();
    let is_about_release = !matches!(verdict, Verdict::Invalid | Verdict::Deleting);
    let Some(stored) = Releases::read(annotations).filter(|_| is_about_release) else {
        return true;
    };
    let (release, spec) = (&stored.current, revision_hash(set).ok());
    let spec = spec.as_ref().map(RevisionId::of);
    let marked = Failure::read(annotations).and_then(|it| it.template.parse().ok());
    let is_barred = stored.marked.is_some() && stored.marked == spec;
    let has_failed = release.state == State::Failed || is_barred;
    UndoOrder::read(annotations).is_none_or(|it| it.from != release.number)
        && marked == spec.filter(|_| has_failed)
        && verdict.has_release_failed() == has_failed
        && (verdict != Verdict::Ready || release.state == State::Complete)
        && (is_barred || spec == Some(release.revision))
}

/// Returns whether a status shows a rollout that goes on, and no cluster that has failed. A deadline
/// that has passed since then did so without a hub.
pub fn is_under_way(status: &ManifestWorkReplicaSetStatus) -> bool {
    let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING;
    let is_at_gate = status.rollout.as_ref().is_some_and(|it| it.gate.is_some());
    (is_at_gate || conditions::is_true(&status.conditions, kind))
        && status.phase != Some(ReplicaSetPhase::Failed)
}

/// Returns whether too many failed clusters have stopped a rollout that has further clusters.
pub fn is_stopped(status: &ManifestWorkReplicaSetStatus) -> bool {
    let reason = |kind| conditions::find(&status.conditions, kind).map(|it| &*it.reason);
    reason(names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING) == Some(names::REASON_PAUSED)
        && reason(names::MANIFEST_WORK_REPLICA_SET_CONDITION_STALLED)
            == Some(names::REASON_CLUSTERS_FAILED)
}

/// Returns the condition that announces a mass removal, if one is waiting.
pub fn pending_removal(status: &ManifestWorkReplicaSetStatus) -> Option<&Condition> {
    let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_REMOVAL_PENDING;
    conditions::find(&status.conditions, kind).filter(|it| it.status == conditions::TRUE)
}

/// Returns the condition that names the clusters which will follow later, if there are any.
pub fn deferred_clusters(status: &ManifestWorkReplicaSetStatus) -> Option<&Condition> {
    let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_CLUSTERS_DEFERRED;
    conditions::find(&status.conditions, kind).filter(|it| it.status == conditions::TRUE)
}

/// Returns a one-line summary of a set's rollout.
pub fn progress_line(set: &ManifestWorkReplicaSet) -> String {
    let meta = &set.metadata;
    format!(
        "mwrs {}/{}: {}",
        meta.namespace.as_deref().unwrap_or_default(),
        meta.name.as_deref().unwrap_or_default(),
        progress_text(set)
    )
}

/// Returns the [`progress_line`] without the set's name.
pub fn progress_text(set: &ManifestWorkReplicaSet) -> String {
    let progress = Progress::from_set(set);
    if progress == Progress::Unseen {
        let generation = set.metadata.generation.unwrap_or_default();
        return format!("waiting for the hub to see generation {generation}");
    }
    let empty = ManifestWorkReplicaSetStatus::default();
    let status = set.status.as_ref().unwrap_or(&empty);
    let counts = &status.summary;
    let available = counts.available;
    let desired = counts.desired_total;
    let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING;
    let progressing = conditions::find(&status.conditions, kind);
    // With this reason, the message says by itself that the rollout has failed.
    let says_failed = progressing.is_some_and(|it| it.reason == names::REASON_ROLLOUT_FAILED);
    let verdict = match progress {
        Progress::Ready => "rolled out; ",
        Progress::Failed if !says_failed => "failed; ",
        Progress::Failed | Progress::UnderWay | Progress::Unseen => "",
    };
    let numbers = format!(
        "{} of {} clusters updated, {available} available",
        counts.updated,
        // The works of a missing placement count, although no cluster is selected.
        desired.max(counts.total)
    );
    // OCM's CRD prunes the message.
    let ready = conditions::find(
        &status.conditions,
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY,
    );
    let ready = ready.filter(|_| status.message.is_empty());
    let message = ready.map_or(&status.message, |it| &it.message);
    if what_runs(status).is_some() {
        return format!("{verdict}{message}");
    }
    // The numbers take the place of those in the message, after the cause of a failure.
    match message.split_once(&availability(available, desired)) {
        Some((cause, rest)) => format!("{verdict}{cause}{numbers}{rest}"),
        None if message.is_empty() => format!("{verdict}{numbers}"),
        None if status.phase == Some(ReplicaSetPhase::Failed) => {
            format!("{verdict}{message}; {numbers}")
        }
        None => format!("{verdict}{numbers}; {message}"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use jiff::{SignedDuration, Timestamp};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{Value, json};

    use super::super::phrases::NO_ROLLBACK_TARGET;
    use super::*;
    use crate::replicaset::tests::basics::{key, selects, stopped, work};
    use crate::replicaset::{Pause, PlacementRef, Policy, ReplicaSet, Template};
    use crate::rollout::Strategy;

    const HASH: [u8; 32] = [1; 32];

    /// The hub's state for one set, with a manual clock.
    struct Hub {
        set: ReplicaSet,
        strategy: Value,
        now: Timestamp,
    }

    impl Hub {
        fn new(clusters: &[&str], strategy: Value) -> Self {
            let mut set = ReplicaSet::new("default", "web");
            let read = serde_json::from_value(strategy.clone()).unwrap();
            let now = Timestamp::from_second(1_000_000).unwrap();
            set.tick(now);
            set.set_template(Template {
                generation: 1,
                spec_hash: HASH,
                labels: BTreeMap::new(),
                placements: vec![PlacementRef {
                    name: "p".to_owned(),
                    strategy: Strategy::read(&read),
                    salvaged: None,
                }],
            });
            set.set_placement("p", Some(selects(clusters)));
            set.take_actions(100);
            Self { set, strategy, now }
        }

        /// Reports conditions for a cluster, using the letters of [`work`].
        fn report(&mut self, cluster: &str, letters: &str) {
            let mut facts = work(HASH, letters);
            let conditions = &mut facts.conditions;
            let rules = [&mut conditions.progressing, &mut conditions.degraded];
            for condition in rules.into_iter().flatten() {
                condition.transition = self.now;
            }
            self.set.set_work(key(cluster), facts);
            self.set.take_actions(100);
        }

        fn advance(&mut self, seconds: i64) {
            self.now += SignedDuration::from_secs(seconds);
            self.set.tick(self.now);
            self.set.take_actions(100);
        }

        /// Returns the object that users see.
        fn object(&self) -> ManifestWorkReplicaSet {
            let draft = self.set.status();
            let mut set: ManifestWorkReplicaSet = serde_json::from_value(json!({
                "apiVersion": "work.open-cluster-management.io/v1alpha1",
                "kind": "ManifestWorkReplicaSet",
                "metadata": {"namespace": "default", "name": "web", "generation": 1},
                "spec": {"placementRefs": [{"name": "p", "rolloutStrategy": self.strategy}]}}))
            .unwrap();
            let conditions = draft.conditions.into_iter().map(|condition| Condition {
                type_: condition.kind.to_owned(),
                status: if condition.status { "True" } else { "False" }.to_owned(),
                reason: condition.reason.to_owned(),
                message: condition.message,
                observed_generation: Some(draft.generation),
                last_transition_time: Time(self.now),
            });
            set.status = Some(ManifestWorkReplicaSetStatus {
                conditions: conditions.collect(),
                summary: draft.summary.into(),
                phase: draft.phase,
                message: draft.message,
                ..Default::default()
            });
            set
        }

        #[track_caller]
        fn assert_progress(&self, progress: Progress, line: &str) {
            let object = self.object();
            assert_eq!(progress_line(&object), format!("mwrs default/web: {line}"));
            assert_eq!(self.progress(), progress);
        }

        /// Returns the progress, which must follow from the conditions and from the messages alike.
        #[track_caller]
        fn progress(&self) -> Progress {
            let object = self.object();
            let progress = Progress::from_set(&object);

            let mut wordless = object;
            let status = wordless.status.as_mut().unwrap();
            status.message.clear();
            status
                .conditions
                .iter_mut()
                .for_each(|it| it.message.clear());
            assert_eq!(Progress::from_set(&wordless), progress, "without messages");
            progress
        }
    }

    fn all() -> Value {
        json!({"type": "All"})
    }

    #[test]
    fn progress_tracks_a_rollout_to_completion() {
        let mut hub = Hub::new(&["c1", "c2"], all());
        let mut unseen = hub.object();
        unseen.metadata.generation = Some(2);
        assert_eq!(Progress::from_set(&unseen), Progress::Unseen);
        assert_eq!(
            progress_line(&unseen),
            "mwrs default/web: waiting for the hub to see generation 2"
        );
        unseen.status = None;
        assert_eq!(Progress::from_set(&unseen), Progress::Unseen);

        hub.assert_progress(Progress::UnderWay, "0 of 2 clusters updated, 0 available");
        hub.report("c1", "AV");
        hub.report("c2", "A");
        hub.assert_progress(Progress::UnderWay, "2 of 2 clusters updated, 1 available");
        hub.report("c2", "AV");
        hub.assert_progress(
            Progress::Ready,
            "rolled out; 2 of 2 clusters updated, 2 available",
        );
    }

    #[test]
    fn a_set_without_clusters_waits_for_them() {
        let mut hub = Hub::new(&[], all());
        hub.assert_progress(
            Progress::UnderWay,
            "0 of 0 clusters updated, 0 available; no cluster is selected",
        );
        hub.set.set_placement("p", None);
        hub.assert_progress(
            Progress::UnderWay,
            "0 of 0 clusters updated, 0 available; placement p does not exist",
        );
    }

    #[test]
    fn failure_without_a_deadline_is_final_once_other_clusters_finish() {
        let mut hub = Hub::new(&["c1", "c2"], all());
        hub.report("c1", "APD");
        hub.assert_progress(
            Progress::UnderWay,
            "1 of 2 clusters updated, 0 available, 1 degraded",
        );
        hub.report("c2", "AP");
        hub.assert_progress(
            Progress::UnderWay,
            "2 of 2 clusters updated, 0 available, 1 degraded",
        );
        hub.report("c2", "AVp");
        hub.assert_progress(
            Progress::Failed,
            "failed; 2 of 2 clusters updated, 1 available, 1 degraded",
        );
        hub.report("c1", "AVp");
        hub.assert_progress(
            Progress::Ready,
            "rolled out; 2 of 2 clusters updated, 2 available",
        );
    }

    #[test]
    fn failure_is_not_final_before_the_deadline() {
        let strategy = json!({"type": "All", "all": {"progressDeadline": "30s"}});
        let mut hub = Hub::new(&["c1", "c2", "c3"], strategy);
        hub.report("c1", "APD");
        hub.report("c2", "AP");
        hub.report("c3", "AVp");
        hub.assert_progress(
            Progress::UnderWay,
            "3 of 3 clusters updated, 1 available, 1 degraded",
        );
        hub.advance(10);
        hub.report("c2", "APD");
        hub.advance(20);
        hub.assert_progress(
            Progress::UnderWay,
            "3 of 3 clusters updated, 1 available, 2 degraded; timed out in 1, first c1",
        );
        hub.advance(10);
        hub.assert_progress(
            Progress::Failed,
            "failed; 3 of 3 clusters updated, 1 available, 2 degraded; timed out in 2, first c1",
        );
    }

    #[test]
    fn a_stopped_rollout_fails_once_idle() {
        let progressive = json!({"maxConcurrency": 2});
        let strategy = json!({"type": "Progressive", "progressive": progressive});
        let mut hub = Hub::new(&["c1", "c2", "c3"], strategy);
        hub.report("c1", "APD");
        let reason = "stopped: 1 cluster failed, first c1, and maxFailures allows 0";
        hub.assert_progress(
            Progress::UnderWay,
            &format!(
                "1 of 3 clusters updated, 0 available, 1 degraded; {reason}; 1 cluster waiting, c2 \
                 has been in progress since 1970-01-12T13:46:40Z"
            ),
        );
        hub.report("c2", "AVp");
        hub.assert_progress(
            Progress::Failed,
            &format!("failed; 2 of 3 clusters updated, 1 available, 1 degraded; {reason}"),
        );
    }

    #[test]
    fn a_cluster_that_never_applies_fails_at_its_deadline() {
        // Rejected, rejected with the old objects still available, no answer, no work.
        for letters in [Some("a"), Some("aV"), Some(""), None] {
            let strategy = json!({"type": "All", "all": {"progressDeadline": "30s"}});
            let mut hub = Hub::new(&["c1", "c2"], strategy);
            if let Some(letters) = letters {
                hub.report("c1", letters);
            }
            hub.report("c2", "AVp");
            hub.advance(29);
            assert_eq!(
                Progress::from_set(&hub.object()),
                Progress::UnderWay,
                "{letters:?}"
            );
            hub.advance(1);
            assert_eq!(
                Progress::from_set(&hub.object()),
                Progress::Failed,
                "{letters:?}"
            );
        }
    }

    #[test]
    fn a_soaking_rollout_is_still_in_progress() {
        let progressive = json!({"maxConcurrency": 1, "maxFailures": 1, "minSuccessTime": "1m"});
        let strategy = json!({"type": "Progressive", "progressive": progressive});
        let mut hub = Hub::new(&["c1", "c2"], strategy);
        hub.report("c1", "AVp");
        hub.assert_progress(
            Progress::UnderWay,
            "1 of 2 clusters updated, 1 available; paused until 1970-01-12T13:47:40Z, when c1 has \
             been healthy for minSuccessTime",
        );
    }

    #[test]
    fn an_apply_failure_is_not_final() {
        let mut hub = Hub::new(&["c1"], all());
        hub.report("c1", "a");
        hub.assert_progress(
            Progress::UnderWay,
            "no such type, on cluster c1; 1 of 1 clusters updated, 0 available, 1 failed",
        );
        hub.report("c1", "AVp");
        hub.assert_progress(
            Progress::Ready,
            "rolled out; 1 of 1 clusters updated, 1 available",
        );
    }

    #[test]
    fn a_paused_rollout_is_in_progress_unless_clusters_failed() {
        let mut hub = Hub::new(&["c1", "c2"], all());
        hub.report("c1", "AVp");
        hub.report("c2", "AP");
        hub.set.set_pause(Pause {
            all: true,
            ..Pause::default()
        });
        hub.assert_progress(
            Progress::UnderWay,
            "2 of 2 clusters updated, 1 available; paused by annotation muster.dev/paused",
        );
        hub.report("c2", "APD");
        hub.assert_progress(
            Progress::Failed,
            "failed; 2 of 2 clusters updated, 1 available, 1 degraded; paused by annotation \
             muster.dev/paused",
        );
    }

    #[test]
    fn a_finished_cluster_that_goes_offline_does_not_delay_failure() {
        for letters in ["AP", "APD", "a"] {
            let strategy = json!({"type": "All", "all": {"progressDeadline": "30s"}});
            let mut hub = Hub::new(&["c1", "c2"], strategy);
            hub.report("c1", letters);
            hub.report("c2", "AVp");
            let offline = BTreeMap::from([("c2".into(), hub.now)]);
            hub.set.set_offline(Arc::new(offline));
            hub.advance(29);
            assert_eq!(
                Progress::from_set(&hub.object()),
                Progress::UnderWay,
                "{letters}"
            );
            hub.advance(1);
            assert_eq!(
                Progress::from_set(&hub.object()),
                Progress::Failed,
                "{letters}"
            );
        }
    }

    #[test]
    fn the_reason_is_shown_where_the_crd_prunes_the_message() {
        let condition = |type_| {
            json!({"type": type_, "status": "False", "reason": "RolledBack", "observedGeneration": 1,
                "message": "rolled back", "lastTransitionTime": "2026-01-01T00:00:00Z"})
        };
        let mut set = ManifestWorkReplicaSet::default();
        set.metadata.generation = Some(1);
        let status = json!({"conditions": [condition("Ready"), condition("Progressing")]});
        set.status = serde_json::from_value(status).unwrap();
        assert!(progress_line(&set).ends_with("0 available; rolled back"));
    }

    #[test]
    fn the_names_for_scripts_are_those_of_the_releases() {
        let all = [
            Progress::Unseen,
            Progress::UnderWay,
            Progress::Ready,
            Progress::Failed,
        ];
        assert_eq!(
            all.map(Progress::as_str),
            ["Unseen", "UnderWay", "Ready", "Failed"]
        );
    }

    #[test]
    fn a_stop_follows_from_the_conditions() {
        let stopped = |message: &str, stalled: Option<&str>| {
            let condition = |type_: &str, reason: &str| {
                json!({"type": type_, "status": "True", "reason": reason, "message": message,
                    "lastTransitionTime": "2026-01-01T00:00:00Z"})
            };
            let mut all = vec![condition("Progressing", "Paused")];
            all.extend(stalled.map(|reason| condition("Stalled", reason)));
            is_stopped(&serde_json::from_value(json!({"conditions": all})).unwrap())
        };
        assert!(stopped("in any words", Some("ClustersFailed")));
        assert!(!stopped("placement p: invalid", Some("NotAsExpected")));
        assert!(!stopped("Rollout is paused by annotation", None));
    }

    #[test]
    fn a_cause_that_quotes_the_hub_does_not_end_the_wait_for_a_rollback() {
        let mut hub = Hub::new(&["c1"], all());
        let cause = format!("the migration failed{NO_ROLLBACK_TARGET}");
        hub.set.set_policy(Policy {
            rolls_back: true,
            ..stopped(&cause)
        });
        assert_eq!(Progress::from_set(&hub.object()), Progress::UnderWay);
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config {
            rng_seed: proptest::test_runner::RngSeed::Fixed(0),
            cases: 1000,
            ..Default::default()
        })]

        #[test]
        fn no_verdict_depends_on_a_message(
            concurrency in 1..4,
            failures in 0..3,
            deadline in "30s|None",
            soak in "0s|20s",
            steps in proptest::collection::vec((0..5_usize, "a|AP|APD|AVp"), 1..12),
        ) {
            let clusters = ["c1", "c2", "c3"];
            let progressive = json!({"maxConcurrency": concurrency, "maxFailures": failures,
                "progressDeadline": deadline, "minSuccessTime": soak});
            let strategy = json!({"type": "Progressive", "progressive": progressive});
            let mut hub = Hub::new(&clusters, strategy);
            for (step, letters) in steps {
                match step {
                    3 => hub.advance(20),
                    4 => {
                        let all = !hub.set.is_paused();
                        hub.set.set_pause(Pause { all, ..Pause::default() });
                        hub.advance(0);
                    }
                    _ => hub.report(clusters[step], &letters),
                }
                proptest::prop_assert_ne!(hub.progress(), Progress::Unseen);
            }
        }
    }

    #[test]
    fn a_failure_is_stated_once() {
        let mut hub = Hub::new(&["c1"], all());
        hub.report("c1", "AV");
        hub.set.set_policy(stopped("too slow"));
        hub.assert_progress(
            Progress::Failed,
            "rollout failed: too slow; 1 of 1 clusters updated, 1 available",
        );
    }
}
