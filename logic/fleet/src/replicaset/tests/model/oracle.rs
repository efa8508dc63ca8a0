//! The rules of releases, checked against a full account of what each cluster has had.
//!
//! It reads the number and the state of the current release from the hub's record. It reads no mark
//! of a work, and calls nothing that decides.

use std::hash::{Hash as _, Hasher};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use super::world::{CLUSTERS, DEADLINE, Kind, SOAK};
use crate::release::{RevisionId, State};
use crate::replicaset::tests::basics::OLD;
use crate::replicaset::tests::hub::{Hash, Hub};
use crate::replicaset::{ConditionDraft, Verdict};
use muster_api::replicaset::ManifestWorkReplicaSetStatus;

macro_rules! require {
    ($condition:expr, $($rule:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($rule)+));
        }
    };
}

/// What an agent has last said about the revision in its work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Agent {
    Silent,
    /// Its result is yet to come.
    Busy,
    Hanging,
    Healthy,
    Failing,
}

/// The time that a cluster has had with one revision.
#[derive(Debug, Clone, Copy)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
struct Stay {
    hash: Hash,
    /// The state of the release that has brought it.
    release: State,
    /// Whether that release has failed and should be rolled back.
    goes_back: bool,
    is_return: bool,
    /// False for a return that does not wait for a slot.
    is_orderly: bool,
    has_succeeded: bool,
    /// Whether its deadline had passed, or its release had failed, when the cluster left it.
    is_doubtful: bool,
    agent: Agent,
    since: Timestamp,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Cluster {
    pub(super) is_selected: bool,
    pub(super) is_canary: bool,
    /// Oldest first.
    stays: Vec<Stay>,
}

impl Cluster {
    pub(super) fn agent(&self) -> Option<Agent> {
        self.stays.last().map(|it| it.agent)
    }

    /// Returns its present stay, if that is with this revision.
    fn with(&self, hash: Hash) -> Option<&Stay> {
        self.stays.last().filter(|it| it.hash == hash)
    }
}

#[derive(Debug, Clone, Copy, Hash)]
struct Release {
    number: u32,
    hash: Hash,
    state: State,
    /// Whether every cluster ran its revision when it started.
    changes_nothing: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Oracle {
    pub(super) kind: Kind,
    pub(super) clusters: [Cluster; 4],
    release: Release,
    last_complete: Hash,
    /// The revisions that a user has asked for, approved or aborted since the hub last looked.
    asked: Option<Hash>,
    approved: Option<Hash>,
    aborted: Vec<Hash>,
    /// The manifests that have failed, and that nobody has asked for since.
    condemned: Option<u8>,
}

impl Oracle {
    pub(super) fn new(kind: Kind, now: Timestamp) -> Self {
        let first = Stay {
            hash: OLD,
            release: State::Complete,
            goes_back: false,
            is_return: false,
            is_orderly: true,
            has_succeeded: true,
            is_doubtful: false,
            agent: Agent::Healthy,
            since: now - jiff::SignedDuration::from_hours(1),
        };
        let canaries = if kind == Kind::OneByOne { 2 } else { 1 };
        Self {
            kind,
            clusters: std::array::from_fn(|at| Cluster {
                is_selected: at < 3,
                is_canary: at < canaries,
                stays: Vec::from_iter((at < 3).then_some(first)),
            }),
            release: Release {
                number: 0,
                hash: OLD,
                state: State::Complete,
                changes_nothing: false,
            },
            last_complete: OLD,
            asked: None,
            approved: None,
            aborted: Vec::new(),
            condemned: None,
        }
    }

    pub(super) const fn state(&self) -> State {
        self.release.state
    }

    pub(super) fn ask_for(&mut self, hash: Hash) {
        self.asked = Some(hash);
    }

    pub(super) fn approve(&mut self, hash: Hash) {
        self.approved = Some(hash);
    }

    pub(super) fn abort(&mut self, hash: Hash) {
        self.aborted.push(hash);
    }

    pub(super) fn report(&mut self, at: usize, agent: Agent, now: Timestamp) {
        let stay = self.clusters[at].stays.last_mut().unwrap();
        (stay.agent, stay.since) = (agent, now);
        stay.has_succeeded |= agent == Agent::Healthy;
    }

    fn selected(&self) -> impl Iterator<Item = (&'static str, &Cluster)> {
        let all = CLUSTERS.into_iter().zip(&self.clusters);
        all.filter(|(_, it)| it.is_selected)
    }

    /// Gives a state to the stays that belong to the current release.
    fn set_state(&mut self, state: State, goes_back: bool) {
        self.release.state = state;
        let stays = self.clusters.iter_mut().flat_map(|it| &mut it.stays);
        for it in stays.filter(|it| it.hash == self.release.hash && it.release != State::Complete) {
            (it.release, it.goes_back) = (state, goes_back);
        }
    }

    /// Rule 1, after the hub has stored a change.
    pub(super) fn check_record(&mut self, hub: &Hub) -> Result<(), String> {
        let (stored, before) = (&hub.releases().unwrap().current, self.release);
        if stored.number != before.number {
            require!(
                stored.number == before.number + 1,
                "1: a number was skipped"
            );
            require!(
                stored.revision == RevisionId::of(&hub.hash),
                "1: not the spec's revision"
            );
            let is_retry = before.hash == hub.hash;
            require!(
                !is_retry || self.asked == Some(hub.hash),
                "1: a retry that nobody asked for"
            );
            if before.state == State::Rolling {
                self.set_state(State::Replaced, false);
            }
            let is_sound = |it: &Stay| it.release != State::Failed;
            let changes_nothing = self
                .selected()
                .all(|(_, it)| it.with(hub.hash).is_some_and(is_sound));
            self.release = Release {
                number: stored.number,
                hash: hub.hash,
                state: State::Rolling,
                changes_nothing,
            };
            self.approved.take_if(|it| is_retry || *it != hub.hash);
            let is_asked = self.asked.take() == Some(hub.hash);
            self.condemned.take_if(|it| is_asked || *it != hub.hash[0]);
            self.set_state(State::Rolling, false);
            if changes_nothing {
                self.set_state(State::Complete, false);
                self.release.state = State::Rolling;
            }
        }
        let (release, is_aborted) = (self.release, self.aborted.contains(&self.release.hash));
        require!(
            stored.state == release.state || release.state == State::Rolling,
            "1: a release that was {:?} is now {:?}",
            release.state,
            stored.state
        );
        match stored.state {
            State::Complete if release.state == State::Rolling => {
                self.check_completion(hub)?;
                self.last_complete = release.hash;
                self.set_state(State::Complete, false);
            }
            State::Failed => {
                let has_cause = is_aborted
                    || self.condemned == Some(release.hash[0])
                    || !release.changes_nothing && self.has_failing_cluster(hub);
                require!(
                    has_cause || release.state == State::Failed,
                    "1: it has failed without a cause"
                );
                require!(!hub.policy.rolls_back || stored.goes_back, "2: no rollback");
                require!(
                    hub.policy.rolls_back
                        || is_aborted
                        || self.condemned.is_some()
                        || !stored.goes_back,
                    "2: a rollback that nobody asked for"
                );
                self.set_state(State::Failed, stored.goes_back);
                if release.hash[0] != self.last_complete[0] {
                    self.condemned = Some(release.hash[0]);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn has_failing_cluster(&self, hub: &Hub) -> bool {
        let mut stays = self
            .clusters
            .iter()
            .filter_map(|it| it.with(self.release.hash));
        stays.any(|it| {
            it.agent == Agent::Failing
                || it.agent != Agent::Healthy && age(hub, it) >= DEADLINE - 20
        })
    }

    /// A release is complete when its gates are open, and only absent clusters have no result.
    fn check_completion(&self, hub: &Hub) -> Result<(), String> {
        let hash = self.release.hash;
        let mut stays = self.clusters.iter().filter_map(|it| it.with(hash));
        require!(
            stays.any(|it| it.agent == Agent::Healthy || it.release == State::Complete),
            "4: complete, and nothing has succeeded"
        );
        for (name, cluster) in self.selected().filter(|(name, _)| !is_absent(hub, name)) {
            let has_result = |it: &Stay| {
                it.agent == Agent::Healthy
                    || it.release == State::Complete
                    || self.kind == Kind::Tolerant
            };
            require!(
                cluster.with(hash).is_some_and(has_result),
                "1: complete without {name}"
            );
        }
        let is_behind = |it: &Cluster| !it.is_canary && it.with(hash).is_none();
        if self.selected().any(|(_, it)| is_behind(it))
            && matches!(self.kind, Kind::Manual | Kind::Soak)
        {
            self.check_gates(hub)
                .map_err(|it| format!("1: complete behind a closed gate: {it}"))?;
        }
        Ok(())
    }

    /// Rules 2 to 4 and the concurrency limit, after the hub has given a cluster a new spec.
    pub(super) fn check_write(&mut self, hub: &Hub, name: &str) -> Result<(), String> {
        let at = CLUSTERS.iter().position(|it| *it == name).unwrap();
        let (work, cluster) = (hub.work(name), &self.clusters[at]);
        let (hash, left) = (work.spec_hash, cluster.stays.last().copied());
        require!(
            !hub.pause.all && !hub.pause.clusters.contains(name),
            "{name} is paused"
        );
        require!(
            left.is_none_or(|it| it.hash != hash),
            "{name} is written for nothing"
        );
        let joins = left.is_none() && self.release.state == State::Failed;
        let is_forward = hash == self.release.hash && !work.is_rollback && !joins;
        let release = match left {
            _ if is_forward => {
                self.check_turn(hub, name, cluster)?;
                self.release.state
            }
            Some(left) => self.check_return(hub, cluster, &left, hash)?,
            None => {
                require!(
                    self.release.state == State::Failed,
                    "3: {name} joins with another revision"
                );
                require!(
                    hash == self.last_complete,
                    "3: {name} joins without the last complete revision"
                );
                State::Complete
            }
        };
        let is_orderly = is_forward || left.is_none_or(|it| it.agent == Agent::Healthy);
        if is_orderly && self.kind == Kind::OneByOne {
            // A cluster that is changing already takes no further slot, but the release has only one.
            let is_new = left.is_none_or(|it| {
                it.agent == Agent::Healthy || it.agent == Agent::Failing && !it.goes_back
            });
            let counts = |it: &Stay| {
                is_changing(hub, it)
                    && (it.is_orderly || age(hub, it) > 0)
                    && (is_new || it.hash == hash && !it.is_return)
            };
            let other = self.selected().find(|(other, cluster)| {
                *other != name && !is_absent(hub, other) && cluster.stays.last().is_some_and(counts)
            });
            require!(
                other.is_none(),
                "maxConcurrency: {name} starts beside {}",
                other.unwrap().0
            );
        }
        if let Some(left) = self.clusters[at].stays.last_mut() {
            left.is_doubtful = left.release == State::Failed
                || left.agent != Agent::Healthy && age(hub, left) >= DEADLINE;
        }
        self.clusters[at].stays.push(Stay {
            hash,
            release,
            goes_back: false,
            is_return: !is_forward,
            is_orderly,
            has_succeeded: false,
            is_doubtful: false,
            agent: Agent::Silent,
            since: hub.now,
        });
        Ok(())
    }

    fn check_turn(&self, hub: &Hub, name: &str, cluster: &Cluster) -> Result<(), String> {
        require!(
            self.release.state != State::Failed,
            "3: {name} gets a failed release"
        );
        require!(
            self.condemned != Some(self.release.hash[0]),
            "3: failed manifests return unasked"
        );
        require!(
            !hub.windows.contains_key(name),
            "the window of {name} is closed"
        );
        require!(
            self.kind == Kind::Plain || !hub.offline.contains_key(name),
            "{name} is offline"
        );
        if cluster.is_canary {
            return Ok(());
        }
        self.check_gates(hub)
            .map_err(|it| format!("{it}, and {name} gets the release"))
    }

    /// Rules 3 and 4, for the clusters behind the canaries.
    fn check_gates(&self, hub: &Hub) -> Result<(), String> {
        let hash = self.release.hash;
        if self.approved == Some(hash) || matches!(self.kind, Kind::Stop | Kind::Plain) {
            return Ok(());
        }
        require!(self.kind != Kind::Manual, "3: nobody has approved");
        let canaries = || self.selected().filter(|(_, it)| it.is_canary);
        let is_skipped = self.kind != Kind::Soak && canaries().next().is_none();
        let is_evidence = |(name, cluster): (&str, &Cluster)| {
            cluster.with(hash).is_some_and(|it| {
                let until = hub.offline.get(name).copied().unwrap_or(hub.now);
                let has_soaked = until.duration_since(it.since).as_secs() >= SOAK;
                it.release == State::Complete
                    || it.agent == Agent::Healthy && (self.kind != Kind::Soak || has_soaked)
            })
        };
        let is_proven = self.release.state == State::Complete || canaries().any(is_evidence);
        require!(is_skipped || is_proven, "4: no canary is evidence");
        Ok(())
    }

    /// Rule 2. Returns the state of the release to which the cluster returns.
    fn check_return(
        &self,
        hub: &Hub,
        cluster: &Cluster,
        left: &Stay,
        hash: Hash,
    ) -> Result<State, String> {
        let has_missed = left.agent == Agent::Silent && left.release != State::Complete;
        let is_late_failure = hub.policy.rolls_back
            && self.release.state == State::Complete
            && left.hash == self.release.hash
            && left.agent != Agent::Healthy;
        require!(
            left.goes_back || is_late_failure || has_missed && left.release != State::Rolling,
            "2: a cluster goes back from a release that is {:?}",
            left.release
        );
        let earlier = || {
            let all = cluster.stays.iter().rev();
            all.skip(1).filter(|it| it.release != State::Failed)
        };
        // A cluster that was busy when it left may count as failing, or not. So may one that went
        // back to a revision and has not reported on it.
        let was_left_failing = |it: &Stay| {
            let last = earlier().find(|other| {
                other.hash == it.hash && (other.agent != Agent::Silent || other.is_doubtful)
            });
            last.is_some_and(|it| {
                it.agent != Agent::Healthy || it.is_doubtful && it.release != State::Failed
            })
        };
        let is_good = |it: &&Stay| it.agent == Agent::Healthy && !was_left_failing(it);
        let may_be_good = |it: &&Stay| {
            (it.has_succeeded || it.is_return || it.release == State::Complete)
                && it.agent != Agent::Failing
        };
        let mut allowed: Vec<_> = earlier()
            .take_while(|it| !is_good(it))
            .filter(may_be_good)
            .collect();
        let good = earlier().find(is_good);
        allowed.extend(good);
        if good.is_none() || left.agent == Agent::Silent {
            allowed.extend(earlier().find(|it| it.agent != Agent::Silent));
            allowed.extend(earlier().next());
        }
        // An undo takes a revision away at once from a cluster that has not started it.
        allowed.extend(
            earlier().find(|it| left.agent == Agent::Silent && it.hash == self.release.hash),
        );
        if let Some(stay) = allowed.iter().find(|it| it.hash == hash) {
            return Ok(stay.release);
        }
        require!(
            good.is_none() && hash == self.last_complete,
            "2: not the cluster's last good revision"
        );
        Ok(State::Complete)
    }

    /// Rule 5, once the hub has nothing more to write.
    pub(super) fn check_verdict(&self, hub: &Hub) -> Result<(), String> {
        let draft = hub.set.status();
        require!(
            draft == hub.set.recount(),
            "5: the status differs from a recount"
        );
        let condition = |it: &ConditionDraft| Condition {
            type_: it.kind.to_owned(),
            status: if it.status { "True" } else { "False" }.to_owned(),
            reason: it.reason.to_owned(),
            message: String::new(),
            observed_generation: None,
            last_transition_time: Time(hub.now),
        };
        let status = ManifestWorkReplicaSetStatus {
            conditions: draft.conditions.iter().map(condition).collect(),
            ..ManifestWorkReplicaSetStatus::default()
        };
        let (verdict, read, state) = (draft.verdict, Verdict::read(&status), self.release.state);
        require!(read == Some(verdict), "5: the conditions say {read:?}");
        require!(
            verdict.has_release_failed() == (state == State::Failed),
            "5: the release is {state:?}"
        );
        require!(
            verdict != Verdict::Ready || state == State::Complete,
            "5: ready, and not complete"
        );
        Ok(())
    }

    /// Each release ends or names what it waits for, and then its clusters are where they belong.
    pub(super) fn check_end(&self, hub: &Hub) -> Result<(), String> {
        let (status, hash) = (hub.set.status(), self.release.hash);
        if hub.pause.all {
            return Ok(());
        }
        let has_gate = status.rollout.is_some_and(|it| it.gate.is_some());
        let mut present = self.selected().filter(|(name, _)| !is_absent(hub, name));
        let is_named = |(name, _): (&str, &Cluster)| {
            let paused = status.conditions.iter().any(|it| it.reason == "Paused");
            is_absent(hub, name) && (paused || self.kind == Kind::Plain)
        };
        let may_wait = has_gate
            || self.selected().any(is_named)
            || self.kind == Kind::Plain && status.verdict.is_final_failure();
        require!(
            self.release.state != State::Rolling || may_wait,
            "the release waits for nothing"
        );
        present.try_for_each(|(name, cluster)| {
            let stay = cluster.stays.last();
            let has_had_it = stay.is_some_and(|own| {
                let is_earlier = |it: &Stay| it.hash == own.hash && it.release != State::Failed;
                own.hash == self.last_complete || cluster.stays.iter().any(is_earlier)
            });
            let is_left = stay.is_some_and(|it| it.goes_back) && !has_had_it;
            require!(!is_left, "2: {name} keeps a failed release");
            let is_behind = stay.is_none_or(|it| it.hash != hash && !it.is_return);
            let is_stopped =
                status.verdict.phase() != Verdict::Ready.phase() && self.has_sick_cluster();
            require!(
                !is_behind || self.release.state != State::Complete || may_wait || is_stopped,
                "{name} never gets a complete release"
            );
            Ok(())
        })
    }

    fn has_sick_cluster(&self) -> bool {
        let mut stays = self.clusters.iter().filter_map(|it| it.stays.last());
        stays.any(|it| it.agent != Agent::Healthy || it.is_return)
    }

    pub(super) fn hash_into(
        &self,
        hasher: &mut impl Hasher,
        age: impl Fn(Timestamp) -> (bool, bool),
    ) {
        (self.release, self.last_complete, self.condemned).hash(hasher);
        (self.asked, self.approved, &self.aborted).hash(hasher);
        for cluster in &self.clusters {
            (cluster.is_selected, cluster.is_canary, cluster.stays.len()).hash(hasher);
            for it in &cluster.stays {
                (
                    it.hash,
                    it.release,
                    it.goes_back,
                    it.has_succeeded,
                    it.is_doubtful,
                    it.agent,
                )
                    .hash(hasher);
            }
            let counts = |it: &&Stay| it.agent != Agent::Healthy || self.kind == Kind::Soak;
            cluster
                .stays
                .last()
                .filter(counts)
                .map(|it| age(it.since))
                .hash(hasher);
        }
    }
}

fn age(hub: &Hub, stay: &Stay) -> i64 {
    hub.now.duration_since(stay.since).as_secs()
}

/// Returns whether a cluster has no result for its revision, and still has time.
fn is_changing(hub: &Hub, stay: &Stay) -> bool {
    !stay.has_succeeded && stay.agent != Agent::Failing && age(hub, stay) < DEADLINE - 20
}

fn is_absent(hub: &Hub, name: &str) -> bool {
    hub.offline.contains_key(name)
        || hub.windows.contains_key(name)
        || hub.pause.clusters.contains(name)
}
