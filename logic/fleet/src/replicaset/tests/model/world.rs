//! A hub, its users and its agents, and the steps that each can take.

use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher};
use std::sync::Arc;

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::constants::CATCH_UP_LABEL;
use muster_api::set_options::OfflinePolicy;
use serde_json::json;

use super::oracle::{Agent, Oracle};
use crate::release::State;
use crate::replicaset::tests::basics::{OLD, in_groups, key};
use crate::replicaset::tests::hub::{Hash, Hub, Write, gates};
use crate::replicaset::{DeclaredGroup, PlacementFacts, Policy, Undo, undo};

/// The last one has yet to join.
pub(super) const CLUSTERS: [&str; 4] = ["a", "b", "c", "d"];
pub(super) const SOAK: i64 = 100;
pub(super) const DEADLINE: i64 = 600;

/// The options of a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A canary, and then a manual gate.
    Manual,
    /// A canary, and then a soak.
    Soak,
    /// Two canaries, and `maxConcurrency: 1`.
    OneByOne,
    /// A canary, and `maxFailures: 1`.
    Tolerant,
    /// All at once, and `onFailure: Stop`.
    Stop,
    /// Nothing but what OCM has.
    Plain,
}

/// What a release does in a cluster. It is the first byte of its hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Manifests {
    First = OLD[0] as isize,
    Good,
    Bad,
    /// It fails in cluster c alone.
    BadInOne,
    Hanging,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// An agent reports its result.
    Report(usize),
    /// Time passes, in seconds.
    Wait(i64),
    /// Opens the gate that the status names.
    Approve,
    /// Each of these ends a disturbance.
    Resume,
    Reconnect,
    OpenWindow,
    StartHub,

    Apply(Manifests),
    /// With the number of a revision, or without.
    Undo(Option<i64>),
    Abort,
    Retry,
    RetryClusters,
    /// A restart, or a rotated Secret.
    Restart,

    PauseSet,
    /// A freeze pauses in the same way.
    Pause(usize),
    Disconnect(usize),
    CloseWindow(usize),
    /// Moves a cluster into the canary group, or out of it.
    Relabel(usize),
    Join,
    FallSick(usize),
    /// A cluster has applied its revision and is not ready, as while it scales.
    GetBusy(usize),
    StopHub,
    /// The hub restarts now, and after each write that the next step causes.
    Crash,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cost {
    Free,
    Command,
    Disturbance,
}

impl Step {
    pub(super) const fn cost(self) -> Cost {
        use Step::*;
        match self {
            Report(_) | Wait(_) | Approve | Resume | Reconnect | OpenWindow | StartHub => {
                Cost::Free
            }
            Apply(_) | Undo(_) | Abort | Retry | RetryClusters | Restart => Cost::Command,
            _ => Cost::Disturbance,
        }
    }
}

/// How many steps of each cost are left.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Budget {
    pub(super) commands: u32,
    pub(super) disturbances: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Process {
    Up,
    Down,
    Crashing,
}

#[derive(Debug, Clone)]
pub(super) struct World {
    pub(super) hub: Hub,
    oracle: Oracle,
    budget: Budget,
    process: Process,
}

impl World {
    pub(super) fn new(kind: Kind, budget: Budget) -> Self {
        let canary = json!([{"groupName": "canary"}]);
        let strategy = match kind {
            Kind::Manual | Kind::Soak => json!({"type": "ProgressivePerGroup"}),
            Kind::OneByOne | Kind::Plain => json!({"type": "Progressive", "progressive":
                {"maxConcurrency": 1, "progressDeadline": "10m", "mandatoryDecisionGroups": canary}}),
            Kind::Tolerant => json!({"type": "ProgressivePerGroup", "progressivePerGroup":
                {"maxFailures": 1}}),
            Kind::Stop => json!({"type": "All"}),
        };
        let gate = match kind {
            Kind::Manual => json!([{"type": "Manual", "after": "canary"}]),
            Kind::Soak => json!([{"type": "Soak", "after": "canary", "duration": "100s"}]),
            _ => json!([]),
        };
        let policy = Policy {
            fails: kind != Kind::Plain,
            rolls_back: !matches!(kind, Kind::Plain | Kind::Stop),
            awaits_soak: kind != Kind::Plain,
            gates: gates(&gate),
            offline: match kind {
                Kind::Plain => OfflinePolicy::Wait,
                _ => OfflinePolicy::CatchUp,
            },
            ..Policy::default()
        };
        let hub = Hub::with_old(strategy, policy, &[("", "0", &CLUSTERS[..3])]);
        let mut world = Self {
            oracle: Oracle::new(kind, hub.now),
            hub,
            budget,
            process: Process::Up,
        };
        world.place();
        world.reconcile().unwrap();
        world
    }

    /// Returns the steps that can be taken now.
    pub(super) fn steps(&self) -> Vec<Step> {
        let (hub, mut steps) = (&self.hub, Vec::new());
        let mut add = |step, is_possible: bool| steps.extend(is_possible.then_some(step));
        let (is_up, state) = (self.process != Process::Down, self.oracle.state());
        let is_marked = hub.set.failure().is_some();
        add(Step::Wait(DEADLINE), true);
        add(Step::Wait(SOAK), self.oracle.kind == Kind::Soak);
        add(Step::Approve, self.awaited_approval().is_some());
        add(
            Step::Resume,
            hub.pause.all || !hub.pause.clusters.is_empty(),
        );
        add(Step::Reconnect, !hub.offline.is_empty());
        add(Step::OpenWindow, !hub.windows.is_empty());
        add(Step::StartHub, !is_up);
        for it in [
            Manifests::First,
            Manifests::Good,
            Manifests::Bad,
            Manifests::BadInOne,
            Manifests::Hanging,
        ] {
            add(Step::Apply(it), hub.hash[0] != it as u8);
        }
        for to in hub.revisions.iter().map(|it| Some(it.number)).chain([None]) {
            add(Step::Undo(to), self.undo_target(to).is_some());
        }
        // The command may read the set just before its release is complete.
        add(
            Step::Abort,
            state != State::Complete || self.hub.hash != OLD,
        );
        add(Step::Retry, is_marked);
        add(Step::RetryClusters, hub.set.tally().rolled_back > 0);
        add(Step::Restart, true);
        add(Step::PauseSet, !hub.pause.all);
        add(Step::Join, !self.oracle.clusters[3].is_selected);
        add(Step::StopHub, is_up);
        add(Step::Crash, self.process == Process::Up);
        for (at, name) in CLUSTERS.into_iter().enumerate() {
            let cluster = &self.oracle.clusters[at];
            let is_online = !hub.offline.contains_key(name);
            let agent = cluster.agent().filter(|_| is_online);
            add(
                Step::Report(at),
                matches!(agent, Some(Agent::Silent | Agent::Busy)),
            );
            add(Step::FallSick(at), agent == Some(Agent::Healthy));
            add(
                Step::GetBusy(at),
                matches!(agent, Some(Agent::Silent | Agent::Healthy)),
            );
            add(
                Step::Pause(at),
                cluster.is_selected && !hub.pause.clusters.contains(name),
            );
            add(Step::Disconnect(at), cluster.is_selected && is_online);
            add(
                Step::CloseWindow(at),
                cluster.is_selected && hub.windows.is_empty(),
            );
            add(Step::Relabel(at), cluster.is_selected);
        }
        steps.retain(|it| match it.cost() {
            Cost::Free => true,
            Cost::Command => self.budget.commands > 0,
            Cost::Disturbance => self.budget.disturbances > 0,
        });
        steps
    }

    /// Takes a step, lets the hub react, and returns the rule that it has broken.
    pub(super) fn take(&mut self, step: Step) -> Result<(), String> {
        match step.cost() {
            Cost::Free => {}
            Cost::Command => self.budget.commands -= 1,
            Cost::Disturbance => self.budget.disturbances -= 1,
        }
        self.hub.wait(1);
        if matches!(step, Step::Relabel(_)) && self.process != Process::Down {
            self.rename_first_decision()?;
        }
        self.perform(step);
        match (self.process, step) {
            (Process::Down, _) => Ok(()),
            (_, Step::Crash) => self.reconcile(),
            _ => {
                let result = self.reconcile();
                self.process = Process::Up;
                result
            }
        }
    }

    fn perform(&mut self, step: Step) {
        match step {
            Step::Report(at) => self.report(at, self.result_of(at)),
            Step::FallSick(at) => self.report(at, Agent::Failing),
            Step::GetBusy(at) => self.report(at, Agent::Busy),
            Step::Wait(seconds) => self.hub.wait(seconds),
            Step::Approve => {
                self.hub.approve(&self.awaited_approval().unwrap());
                self.oracle.approve(self.hub.hash);
            }
            Step::Resume => self.hub.pause = <_>::default(),
            Step::PauseSet => self.hub.pause.all = true,
            Step::Pause(at) => self.hub.pause.clusters.extend([CLUSTERS[at].into()]),
            Step::Reconnect => self.hub.set_offline(""),
            Step::Disconnect(at) => {
                let all = self
                    .hub
                    .offline
                    .keys()
                    .map(ClusterName::as_str)
                    .chain([CLUSTERS[at]]);
                self.hub.set_offline(&all.collect::<Vec<_>>().join(" "));
            }
            Step::OpenWindow => self.hub.close(""),
            Step::CloseWindow(at) => self.hub.close(CLUSTERS[at]),
            Step::Apply(manifests) => self.ask_for([manifests as u8; 32], false),
            Step::Undo(to) => self.ask_for(self.undo_target(to).unwrap(), true),
            Step::Restart => {
                let mut hash = self.hub.hash;
                hash[1] = 100 + u8::try_from(self.budget.commands).unwrap();
                self.hub.policy.is_undo = false;
                self.hub.roll_out(hash);
            }
            Step::Abort => {
                self.hub.abort(true);
                self.oracle.abort(self.hub.hash);
            }
            Step::Retry | Step::RetryClusters => {
                if step == Step::RetryClusters {
                    self.hub.policy.retried = Some(self.hub.now);
                }
                self.hub.retry();
                self.oracle.ask_for(self.hub.hash);
            }
            Step::Relabel(at) => {
                self.oracle.clusters[at].is_canary ^= true;
                self.place();
            }
            Step::Join => {
                self.oracle.clusters[3].is_selected = true;
                self.place();
            }
            Step::StopHub => self.process = Process::Down,
            Step::StartHub => {
                self.process = Process::Up;
                self.hub.policy.resumed = Some(self.hub.now);
                self.hub.restart();
            }
            Step::Crash => {
                self.process = Process::Crashing;
                self.hub.restart();
            }
        }
        if matches!(step, Step::Resume | Step::PauseSet | Step::Pause(_)) {
            self.hub.annotate();
        }
    }

    fn reconcile(&mut self) -> Result<(), String> {
        for _ in 0..100 {
            match self.hub.step() {
                None => return self.oracle.check_verdict(&self.hub),
                Some(Write::Record) => self.oracle.check_record(&self.hub)?,
                Some(Write::Spec { cluster }) => self.oracle.check_write(&self.hub, &cluster)?,
                Some(Write::Label | Write::Revision) => {}
            }
            if self.process == Process::Crashing {
                self.hub.restart();
            }
        }
        Err("the writes do not end".to_owned())
    }

    /// Checks a state in which only a user can make anything happen.
    pub(super) fn check_end(&self) -> Result<(), String> {
        let is_due = |it: &Step| matches!(it, Step::Report(_) | Step::StartHub);
        if self.hub.set.wake_at().is_some() || self.steps().iter().any(is_due) {
            return Ok(());
        }
        self.oracle.check_end(&self.hub)
    }

    fn ask_for(&mut self, hash: Hash, is_undo: bool) {
        self.hub.policy.is_undo = is_undo;
        self.hub.roll_out(hash);
        self.oracle.ask_for(hash);
    }

    fn undo_target(&self, to: Option<i64>) -> Option<Hash> {
        match undo(&self.hub.revisions, &self.hub.hash, self.hub.releases(), to) {
            Ok(Undo::To(revision)) => revision.template,
            _ => None,
        }
    }

    fn awaited_approval(&self) -> Option<String> {
        let wait = self
            .hub
            .set
            .wait()
            .filter(|_| self.process != Process::Down)?;
        (wait.gate.type_.as_str() == "Manual").then(|| wait.gate.group.clone())
    }

    fn result_of(&self, at: usize) -> Agent {
        match self.hub.work(CLUSTERS[at]).spec_hash[0] {
            it if it == Manifests::Bad as u8 => Agent::Failing,
            it if it == Manifests::BadInOne as u8 && at == 2 => Agent::Failing,
            it if it == Manifests::Hanging as u8 => Agent::Hanging,
            _ => Agent::Healthy,
        }
    }

    fn report(&mut self, at: usize, agent: Agent) {
        let letters = match agent {
            Agent::Healthy => "AVp",
            Agent::Failing => "APD",
            _ => "AP",
        };
        self.hub.report(CLUSTERS[at], letters);
        self.oracle.report(at, agent, self.hub.now);
    }

    /// For a first canary, a scheduler renames the only decision before it changes its clusters.
    fn rename_first_decision(&mut self) -> Result<(), String> {
        if self.oracle.clusters.iter().any(|it| it.is_canary) {
            return Ok(());
        }
        let mut facts = (*self.hub.placement).clone();
        let all: Vec<_> = facts.clusters.iter().map(ClusterName::as_str).collect();
        facts.groups = in_groups(&[("canary", "0", &all)]).groups.clone();
        self.hub.placement = Arc::new(facts);
        (self.hub.set).set_placement("p", Some(Arc::clone(&self.hub.placement)));
        self.reconcile()
    }

    /// Does what a scheduler does, which leaves an empty group out.
    fn place(&mut self) {
        let members = |is_canary| -> Vec<&str> {
            let all = CLUSTERS.into_iter().zip(&self.oracle.clusters);
            let own = all.filter(|(_, it)| it.is_selected && it.is_canary == is_canary);
            own.map(|(name, _)| name).collect()
        };
        let (canaries, others) = (members(true), members(false));
        let index = if canaries.is_empty() { "0" } else { "1" };
        let mut groups = vec![("canary", "0", &canaries[..]), ("", index, &others[..])];
        groups.retain(|it| !it.2.is_empty());
        self.hub.placement = Arc::new(PlacementFacts {
            declared: vec![DeclaredGroup {
                name: "canary".to_owned(),
                may_be_empty: canaries.is_empty(),
            }],
            sizes: Some([("canary".to_owned(), canaries.len())].into()),
            ..Arc::unwrap_or_clone(in_groups(&groups))
        });
        (self.hub.set).set_placement("p", Some(Arc::clone(&self.hub.placement)));
    }

    /// Hashes the state. Times count only by the soak and the deadline that lie between them and now.
    pub(super) fn fingerprint(&self) -> u64 {
        let (hub, mut hasher) = (&self.hub, DefaultHasher::new());
        let age = |time: Timestamp| {
            let seconds = hub.now.duration_since(time).as_secs().abs();
            (seconds >= SOAK, seconds >= DEADLINE)
        };
        (self.budget, self.process, hub.hash, hub.releases()).hash(&mut hasher);
        (hub.pause.all, &hub.pause.clusters, hub.policy.is_undo).hash(&mut hasher);
        let (failure, policy) = (hub.set.failure().map(|it| it.rollback), hub.set.policy());
        (failure, &policy.approved, policy.retried.is_some()).hash(&mut hasher);
        (hub.set.wake_at().map(age), policy.resumed.map(age)).hash(&mut hasher);
        for it in &hub.revisions {
            (it.template, it.number, it.outcome.map(|it| it as u8)).hash(&mut hasher);
        }
        for name in CLUSTERS {
            let work = hub.works.get(&key(name));
            let stored = work.map(|it| (it.mark, it.is_rollback, it.labels.get(CATCH_UP_LABEL)));
            let phase = hub.set.phase_of(name).map(|it| it as u8);
            let step = hub.set.transit.get(name).map(|it| it.stage as u8);
            let offline = hub.offline.get(name).copied().map(age);
            (stored, phase, step, offline, hub.windows.contains_key(name)).hash(&mut hasher);
        }
        self.oracle.hash_into(&mut hasher, age);
        hasher.finish()
    }
}

/// One line: the release, and the revision and the state of each cluster.
impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |hash: Hash| format!("{}.{}", hash[0], hash[1]);
        let (number, state) = (self.hub.set.release_number(), self.oracle.state());
        write!(
            f,
            "#{} {} {state:?}",
            number.unwrap_or(0),
            name(self.hub.hash)
        )?;
        for (cluster, known) in CLUSTERS.into_iter().zip(&self.oracle.clusters) {
            if let (Some(work), Some(agent)) = (self.hub.works.get(&key(cluster)), known.agent()) {
                let group = if known.is_canary { "*" } else { "" };
                write!(f, " | {cluster}{group} {} {agent:?}", name(work.spec_hash))?;
            }
        }
        write!(f, " | {:?}", self.hub.set.verdict())
    }
}
