//! The rules of releases, checked against a full account of what each cluster has had.
//!
//! It takes the states of the releases from the stored record, once it has checked their change. It
//! calls nothing that decides.

use std::collections::BTreeSet;
use std::hash::{Hash as _, Hasher};
use std::rc::Rc;

use jiff::Timestamp;

use super::step::Step;
use super::world::{CLUSTERS, DEADLINE, Kind, SOAK};
use crate::controller::tests::hub::Hub;
use crate::controller::{Request, WorkRequest, WorkTemplate};
use crate::release::{Release, Releases, RevisionId, State, approved_groups};
use crate::replicaset::Verdict;
use crate::replicaset::tests::basics::key;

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
    Hanging,
    Healthy,
    Failing,
}

/// The time that a cluster has with one spec of its work.
#[derive(Debug, Clone, Copy)]
struct Stay {
    revision: RevisionId,
    generation: i64,
    is_return: bool,
    agent: Agent,
    written: Timestamp,
    /// Since when its agent has been silent on this spec and on those before.
    awaited: Timestamp,
    /// When the agent has said that.
    since: Timestamp,
}

#[derive(Debug, Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Cluster {
    pub(super) is_selected: bool,
    pub(super) is_canary: bool,
    pub(super) is_paused: bool,
    pub(super) is_sick: bool,
    pub(super) region: u8,
    stay: Option<Stay>,
    /// The revisions that its work has had.
    written: BTreeSet<RevisionId>,
    /// Those that its agent has begun, has succeeded with, and has left or kept without success.
    begun: BTreeSet<RevisionId>,
    succeeded: BTreeSet<RevisionId>,
    failed: BTreeSet<RevisionId>,
}

impl Cluster {
    pub(super) fn agent(&self) -> Option<Agent> {
        self.stay.map(|it| it.agent)
    }
}

#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Oracle {
    pub(super) kind: Kind,
    pub(super) clusters: [Cluster; 4],
    pub(super) record: Rc<Releases>,
    pub(super) is_paused: bool,
    /// Whether a cluster has changed its stage, and may have brought a release along.
    pub(super) is_regrouped: bool,
    /// When the last disturbance has ended that starts the deadlines again.
    pub(super) calm_since: Timestamp,
    /// The revisions that a user has approved, and aborted.
    approved: BTreeSet<RevisionId>,
    aborted: BTreeSet<RevisionId>,
    /// Whether a user has ordered an undo, and has asked for manifests, since the last release.
    has_undone: bool,
    has_asked: bool,
}

impl Oracle {
    pub(super) fn new(kind: Kind, canaries: usize, hub: &Hub) -> Self {
        let record = hub.releases();
        let mut oracle = Self {
            kind,
            clusters: std::array::from_fn(|at| Cluster {
                is_selected: at < 3,
                is_canary: at < canaries,
                region: 1,
                ..Cluster::default()
            }),
            is_paused: false,
            is_regrouped: false,
            calm_since: hub.now,
            approved: [record.current.revision].into(),
            aborted: BTreeSet::new(),
            has_undone: false,
            has_asked: false,
            record: record.into(),
        };
        oracle.observe(hub);
        for at in 0..3 {
            oracle.report(
                at,
                Agent::Healthy,
                hub.now - jiff::SignedDuration::from_hours(1),
            );
        }
        oracle
    }

    pub(super) fn command(&mut self, step: Step, hub: &Hub) {
        match step {
            Step::Abort => self
                .aborted
                .extend([self.record.current.revision, hub.steer(|it| it.revision)]),
            Step::Undo(_) | Step::Retry => (self.has_undone, self.has_asked) = (true, true),
            Step::Apply(_) => self.has_asked = true,
            _ => {}
        }
    }

    pub(super) fn approve(&mut self, hub: &Hub) {
        self.approved.extend(hub.steer(|it| it.approve(None)));
    }

    pub(super) fn report(&mut self, at: usize, agent: Agent, now: Timestamp) {
        let cluster = &mut self.clusters[at];
        let stay = cluster.stay.as_mut().unwrap();
        (stay.agent, stay.since) = (agent, now);
        cluster.begun.insert(stay.revision);
        let results = if agent == Agent::Healthy {
            &mut cluster.succeeded
        } else {
            &mut cluster.failed
        };
        results.insert(stay.revision);
    }

    /// Takes the changes of the stored works.
    pub(super) fn observe(&mut self, hub: &Hub) {
        for (name, cluster) in CLUSTERS.into_iter().zip(&mut self.clusters) {
            let work = hub.api.works.get(&key(name)).map(|it| &it.facts);
            if work.map(|it| it.generation) == cluster.stay.map(|it| it.generation) {
                continue;
            }
            let is_lost = |it: &Stay| work.is_none() && it.agent != Agent::Healthy;
            let left = cluster.stay.filter(|it| is_overdue(hub, it) || is_lost(it));
            cluster.failed.extend(left.map(|it| it.revision));
            cluster.written.extend(work.map(|it| it.pin().revision));
            let silent = cluster.stay.filter(|it| it.agent == Agent::Silent);
            cluster.stay = work.map(|it| Stay {
                awaited: silent.map_or(hub.now, |it| it.awaited),
                revision: it.pin().revision,
                generation: it.generation,
                is_return: it.is_rollback,
                agent: Agent::Silent,
                written: hub.now,
                since: hub.now,
            });
        }
    }

    fn selected(&self) -> impl Iterator<Item = (&'static str, &Cluster)> {
        let all = CLUSTERS.into_iter().zip(&self.clusters);
        all.filter(|(_, it)| it.is_selected)
    }

    /// Returns the releases of a revision, newest first.
    fn releases_of(&self, revision: RevisionId) -> impl Iterator<Item = &Release> {
        self.record.all().filter(move |it| it.revision == revision)
    }

    /// Rule 2.
    fn stable(&self, cluster: &Cluster) -> Option<&Release> {
        let stage = if cluster.is_canary && self.kind != Kind::Stop {
            "canary"
        } else {
            "rest"
        };
        let mut sound = self.record.all().filter(|it| it.state != State::Failed);
        // Nobody has approved a release that was complete while the gated stage had no cluster.
        let is_gated = self.kind == Kind::Manual && !cluster.is_canary;
        sound.find(|it| {
            let is_proven = it.state == State::Complete || it.is_return();
            it.stages.contains(stage) || is_proven && (!is_gated || it.stages.is_empty())
        })
    }

    /// Returns whether a revision is that of a cluster's stable release, or of a newer one.
    fn is_stable_or_newer(&self, cluster: &Cluster, revision: RevisionId) -> bool {
        let newest = self.releases_of(revision).next().map(|it| it.number);
        newest >= self.stable(cluster).map(|it| it.number)
    }

    /// Returns whether a cluster has failed with its stable release or a newer one, and so may lack that.
    fn is_excused(&self, cluster: &Cluster) -> bool {
        cluster
            .failed
            .iter()
            .any(|it| self.is_stable_or_newer(cluster, *it))
    }

    /// Rules 1, 2, 4 and 6, after the hub has stored a change.
    pub(super) fn check_record(&mut self, hub: &Hub) -> Result<(), String> {
        let before = std::mem::replace(&mut self.record, hub.releases().into());
        let current = &self.record.current;
        let is_new = current.number != before.current.number;
        require!(
            !is_new || current.number == before.current.number + 1,
            "1: a number was skipped"
        );
        if is_new && current.revision == before.current.revision {
            let annotations = hub.api.metadata.annotations.as_ref();
            require!(
                approved_groups(annotations, &current.revision.to_string()).is_empty(),
                "7: an approval outlives its release"
            );
        }
        for it in self.record.all() {
            let (old, number) = (before.get(it.number), it.number);
            require!(
                old.is_none_or(|old| old.revision == it.revision),
                "1: {number} has changed"
            );
            let has_passed = |stage: &str| {
                it.stages.contains(stage)
                    && !it.is_return()
                    && old.is_none_or(|it| !it.stages.contains(stage))
            };
            let is_approved = self.approved.contains(&it.revision);
            let is_proven = self
                .clusters
                .iter()
                .any(|own| own.succeeded.contains(&it.revision));
            if has_passed("canary") || has_passed("rest") {
                require!(
                    is_proven || is_approved,
                    "6: {number} passes a stage without evidence"
                );
            }
            if has_passed("rest") && self.kind == Kind::Manual && !self.is_regrouped {
                let mut behind = self.selected().filter(|(_, own)| !own.is_canary);
                let have_it = behind.all(|(_, own)| own.written.contains(&it.revision));
                require!(
                    is_approved || have_it,
                    "7: {number} is stable behind a closed gate"
                );
            }
            if it.state == State::Failed && old.is_none_or(|it| it.state != State::Failed) {
                let is_undone = is_new && self.has_undone;
                require!(
                    is_undone || old.is_none_or(Release::is_open),
                    "1: complete {number} fails"
                );
                require!(
                    is_undone || self.has_cause(hub, it),
                    "4: {number} fails without a cause"
                );
                require!(
                    it.goes_back || !self.kind.rolls_back(),
                    "4: {number} has no rollback"
                );
            }
        }
        if is_new {
            let last = before.all().find(|it| it.manifests == current.manifests);
            let complete = before.last_complete().map(|it| it.manifests);
            let is_condemned =
                last.is_some_and(|it| it.state == State::Failed && Some(it.manifests) != complete);
            require!(
                self.has_asked || !is_condemned,
                "5: failed manifests return unasked"
            );
            (self.has_asked, self.has_undone) = (false, false);
        }
        Ok(())
    }

    fn has_cause(&self, hub: &Hub, release: &Release) -> bool {
        let mut same = self
            .record
            .all()
            .filter(|it| it.manifests == release.manifests);
        same.any(|it| {
            let has_failed = |own: &Cluster| {
                own.failed.contains(&it.revision)
                    || own.stay.is_some_and(|own| {
                        // A newer release stops no deadline.
                        let written = own.awaited;
                        own.revision == it.revision && is_overdue(hub, &Stay { written, ..own })
                    })
            };
            self.aborted.contains(&it.revision) || self.clusters.iter().any(has_failed)
        })
    }

    /// Rules 3 and 5 to 7, when the hub asks for a write.
    pub(super) fn check_request(&self, hub: &Hub, request: &Request) -> Result<(), String> {
        let Request::Work(write) = request else {
            return Ok(());
        };
        let name = write.key.cluster.as_str();
        let template = match &write.request {
            WorkRequest::Create { template, .. } => Some(template),
            WorkRequest::Patch(patch) => patch.template.as_ref(),
            WorkRequest::EndConsent => None,
            WorkRequest::Delete => return Err(format!("{name} loses its work")),
        };
        let cluster = &self.clusters[CLUSTERS.iter().position(|it| *it == name).unwrap()];
        template.map_or(Ok(()), |it| self.check_write(hub, name, cluster, it))
    }

    fn check_write(
        &self,
        hub: &Hub,
        name: &str,
        cluster: &Cluster,
        to: &WorkTemplate,
    ) -> Result<(), String> {
        require!(!self.is_paused && !cluster.is_paused, "{name} is paused");
        let revision = RevisionId::of(&to.blueprint.hash());
        if cluster.stay.is_some_and(|it| it.revision == revision) {
            return Ok(());
        }
        let Some(release) = self
            .releases_of(revision)
            .find(|it| it.state != State::Failed)
        else {
            require!(
                cluster.begun.contains(&revision) && to.goes_back,
                "3: {name} gets a failed release"
            );
            return Ok(());
        };
        // For an agent that has not begun its work, nothing changes if it gets what it ran.
        let is_at_rest = cluster.stay.is_none_or(|it| it.agent == Agent::Healthy);
        let has_missed =
            cluster.agent() == Some(Agent::Silent) && cluster.begun.contains(&revision);
        let has_timed_out = cluster.stay.is_some_and(|it| is_overdue(hub, &it));
        require!(
            self.is_stable_or_newer(cluster, revision)
                || self.is_excused(cluster)
                || has_missed
                || has_timed_out,
            "3: {name} goes below its stable release"
        );
        require!(
            !hub.windows.contains_key(name) || !is_at_rest,
            "5: the window of {name} is closed"
        );
        let mut same = self
            .record
            .all()
            .filter(|it| it.manifests == release.manifests);
        require!(
            !to.goes_back
                || to.hook_event.is_some()
                || same.any(|it| cluster.begun.contains(&it.revision)),
            "3: {name} runs the rollback hooks of a release that it never had"
        );
        let is_stable = self
            .stable(cluster)
            .is_some_and(|it| it.revision == revision);
        if !cluster.is_canary && !is_stable && !cluster.written.contains(&revision) {
            self.check_gates(hub, revision)
                .map_err(|it| format!("{it}, and {name} gets the release"))?;
        }
        if self.kind == Kind::OneByOne && cluster.agent() == Some(Agent::Healthy) {
            let is_changing =
                |it: Stay| it.agent == Agent::Silent && age(hub, it.written) < DEADLINE - 20;
            let mut others = self
                .selected()
                .filter(|it| it.0 != name && !is_absent(hub, *it));
            let other =
                others.find(|it| it.1.stay.is_some_and(|it| is_changing(it) && !it.is_return));
            require!(
                other.is_none(),
                "maxConcurrency: {name} starts beside {}",
                other.unwrap().0
            );
        }
        Ok(())
    }

    /// Rules 6 and 7, for the clusters behind the canaries.
    fn check_gates(&self, hub: &Hub, revision: RevisionId) -> Result<(), String> {
        if self.approved.contains(&revision) || matches!(self.kind, Kind::Stop | Kind::Plain) {
            return Ok(());
        }
        require!(self.kind != Kind::Manual, "7: nobody has approved");
        let is_evidence = |(name, cluster): (&str, &Cluster)| {
            let stay = cluster
                .stay
                .filter(|it| it.revision == revision && cluster.is_canary);
            stay.is_some_and(|it| {
                let until = hub.offline.get(name).copied().unwrap_or(hub.now);
                let has_soaked = until.duration_since(it.since).as_secs() >= SOAK;
                it.agent == Agent::Healthy && (self.kind != Kind::Soak || has_soaked)
            })
        };
        require!(self.selected().any(is_evidence), "6: no canary is evidence");
        Ok(())
    }

    /// Checks a hub that has nothing more to write.
    pub(super) fn check_rest(&self, hub: &mut Hub) -> Result<(), String> {
        let (verdict, current) = (hub.store_status().verdict, &self.record.current);
        require!(
            hub.set().status() == hub.set().recount(),
            "view: the status differs from a recount"
        );
        let read = Verdict::read(&hub.api.status);
        require!(read == Some(verdict), "view: the conditions say {read:?}");
        require!(
            verdict != Verdict::Ready || current.state == State::Complete,
            "view: ready, and not complete"
        );
        let password = |it: &Release| {
            let stored = hub.api.blueprint(it.revision)?;
            stored.variations().secret_snapshots.values().next()
        };
        for it in self.record.all() {
            let undone = it.undo.and_then(|undo| self.record.get(undo.from));
            let both = password(it).zip(undone.and_then(password));
            require!(
                both.is_none_or(|(own, undone)| own >= undone),
                "5: the undo {} restores an old password",
                it.number
            );
        }
        let view = hub.controller.view().unwrap();
        for count in hub.set().status().releases {
            let listed = view
                .clusters
                .iter()
                .filter(|it| it.runs == Some(count.release) && !it.is_unconfirmed);
            require!(
                listed.count() == count.clusters as usize,
                "view: the status has {count:?}"
            );
        }
        for (name, cluster) in self.selected() {
            let shown = view
                .clusters
                .iter()
                .find(|it| it.name == name)
                .and_then(|it| it.runs);
            let shown = shown
                .and_then(|it| self.record.get(it))
                .map(|it| it.revision);
            require!(
                shown == cluster.stay.map(|it| it.revision),
                "view: {name} runs something else"
            );
            let Some(stay) = cluster
                .stay
                .filter(|_| self.kind.rolls_back() && !self.is_paused)
            else {
                continue;
            };
            // An agent that begins late gets the whole deadline for its objects.
            let start = if stay.agent == Agent::Hanging {
                stay.since
            } else {
                stay.written
            };
            let is_broken = stay.agent != Agent::Healthy
                && !stay.is_return
                && !cluster.succeeded.contains(&stay.revision)
                && age(hub, start.max(self.calm_since)) > DEADLINE;
            let stable = self.stable(cluster).map_or(0, |it| it.number);
            let is_unfinished = (self.releases_of(stay.revision)).all(|it| it.number > stable);
            require!(
                !is_broken || !is_unfinished || is_absent(hub, (name, cluster)),
                "4: {name} stays broken past its deadline"
            );
        }
        Ok(())
    }

    /// Checks a state in which only a command can make anything happen.
    pub(super) fn check_end(&self, hub: &Hub) -> Result<(), String> {
        if hub.set().policy().invalid.is_some() || self.kind == Kind::Plain {
            return Ok(());
        }
        let current = &self.record.current;
        let has_given_up = current.is_return() && hub.set().verdict().is_final_failure();
        require!(
            current.state != State::Rolling || has_given_up,
            "the release waits for nothing"
        );
        // Rule 6 holds for new values too.
        let lacks_canary = self.kind == Kind::Tolerant
            && (self.selected()).all(|(_, it)| !it.is_canary || self.is_excused(it));
        for (name, cluster) in self.selected().filter(|it| !self.is_excused(it.1)) {
            let Some((stay, content)) = cluster.stay.zip(hub.content(name)) else {
                return Err(format!("3: {name} has no work"));
            };
            require!(
                self.is_stable_or_newer(cluster, stay.revision),
                "3: {name} ends below its stable release"
            );
            require!(
                content.region == cluster.region || lacks_canary,
                "3: {name} has old values"
            );
            require!(
                current.state == State::Failed || content.password == hub.api.password,
                "4: {name} has an old password"
            );
        }
        for (name, cluster) in self.selected() {
            let is_withdrawn = |it: Stay| self.releases_of(it.revision).all(|it| it.goes_back);
            require!(
                !cluster.stay.is_some_and(is_withdrawn),
                "3: {name} keeps a failed release"
            );
        }
        Ok(())
    }

    pub(super) fn hash_into(
        &self,
        hasher: &mut impl Hasher,
        age: impl Fn(Timestamp) -> (bool, bool),
    ) {
        (
            self.is_paused,
            self.is_regrouped,
            self.has_asked,
            self.has_undone,
        )
            .hash(hasher);
        (&self.approved, &self.aborted, self.record.marked).hash(hasher);
        for it in self.record.all() {
            (it.revision, it.state, &it.stages, it.goes_back, it.undo).hash(hasher);
        }
        for it in &self.clusters {
            (
                it.is_selected,
                it.is_canary,
                it.is_paused,
                it.is_sick,
                it.region,
            )
                .hash(hasher);
            (
                &it.written,
                &it.begun,
                &it.succeeded,
                &it.failed,
                it.agent(),
            )
                .hash(hasher);
            let counts = |it: &Stay| it.agent != Agent::Healthy || self.kind == Kind::Soak;
            it.stay.filter(counts).map(|it| age(it.since)).hash(hasher);
        }
    }
}

fn age(hub: &Hub, time: Timestamp) -> i64 {
    hub.now.duration_since(time).as_secs()
}

fn is_overdue(hub: &Hub, stay: &Stay) -> bool {
    stay.agent != Agent::Healthy && age(hub, stay.written) >= DEADLINE - 20
}

fn is_absent(hub: &Hub, (name, cluster): (&str, &Cluster)) -> bool {
    hub.offline.contains_key(name) || hub.windows.contains_key(name) || cluster.is_paused
}
