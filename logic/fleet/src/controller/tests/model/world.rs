//! A hub, its users and its agents, and the steps that each can take.

use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher};
use std::rc::Rc;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use muster_api::ClusterName;
use muster_api::constants::{self as names, CATCH_UP_LABEL};
use serde_json::{Value, json};

use super::oracle::{Agent, Oracle};
use super::step::{Budget, Cost, Fault, Image, Mishap, Reach, Step};
use crate::controller::tests::hub::{Fate, Hub, creates_revision};
use crate::controller::{Input, Request};
use crate::release::{RELEASE_ANNOTATION, Way};
use crate::replicaset::tests::basics::{in_groups, key};
use crate::replicaset::{Choices, DeclaredGroup, PlacementFacts};

/// The last one has yet to join.
pub(super) const CLUSTERS: [&str; 4] = ["a", "b", "c", "d"];
pub(super) const SOAK: i64 = 100;
pub(super) const DEADLINE: i64 = 600;
/// The option that [`Step::Refuse`] makes invalid.
const REFUSED: &str = "massRemoval";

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

impl Kind {
    fn strategy(self) -> Value {
        match self {
            Self::Manual | Self::Soak => json!({"type": "ProgressivePerGroup"}),
            Self::OneByOne | Self::Plain => json!({"type": "Progressive", "progressive":
                {"maxConcurrency": 1, "progressDeadline": "10m",
                    "mandatoryDecisionGroups": [{"groupName": "canary"}]}}),
            Self::Tolerant => {
                json!({"type": "ProgressivePerGroup", "progressivePerGroup": {"maxFailures": 1}})
            }
            Self::Stop => json!({"type": "All"}),
        }
    }

    fn options(self) -> Value {
        match self {
            Self::Manual => json!({"gates": [{"type": "Manual", "after": "canary"}]}),
            Self::Soak => {
                json!({"gates": [{"type": "Soak", "after": "canary", "duration": "100s"}]})
            }
            Self::Stop => json!({"onFailure": "Stop"}),
            _ => json!({}),
        }
    }

    pub(super) const fn rolls_back(self) -> bool {
        !matches!(self, Self::Stop | Self::Plain)
    }
}

#[derive(Debug, Clone)]
pub(super) struct World {
    pub(super) hub: Hub,
    oracle: Oracle,
    budget: Budget,
    fault: Option<Fault>,
    mishap: Option<Mishap>,
}

impl World {
    pub(super) fn new(kind: Kind, budget: Budget) -> Self {
        let canaries = if kind == Kind::OneByOne { 2 } else { 1 };
        let (first, rest) = CLUSTERS[..3].split_at(canaries);
        let choices = if kind == Kind::Plain {
            Choices::OCM
        } else {
            Choices::SAFE
        };
        let groups = [("canary", "0", first), ("", "1", rest)];
        let mut hub = Hub::with_old(choices, kind.strategy(), &kind.options(), &groups);
        hub.set_region(CLUSTERS[3], 1);
        let mut world = Self {
            oracle: Oracle::new(kind, canaries, &hub),
            hub,
            budget,
            fault: None,
            mishap: None,
        };
        world.place();
        world.reconcile(false).unwrap();
        world
    }

    /// Returns the step by which a rollout goes on, unless all is at rest.
    pub(super) fn next_free_step(&self) -> Option<Step> {
        let hub = &self.hub;
        let is_due = hub.controller.wake_at().is_some() && !hub.is_down;
        let is_disturbed = self.fault.is_some()
            || self.oracle.is_paused
            || hub.is_down
            || !hub.offline.is_empty()
            || !hub.windows.is_empty()
            || self
                .oracle
                .clusters
                .iter()
                .any(|it| it.is_paused || it.is_sick);
        let steps = [
            (Step::Deliver, !hub.pending.is_empty()),
            (
                Step::Report(None),
                (0..4).any(|at| self.next_report(at).is_some()),
            ),
            (Step::Approve, self.awaited_approval(true).is_some()),
            (Step::Wait(DEADLINE + 1), is_due),
            (Step::Heal, is_disturbed),
        ];
        steps.into_iter().find(|it| it.1).map(|it| it.0)
    }

    /// Returns the steps that a search tries now.
    pub(super) fn steps(&self) -> Vec<Step> {
        let (mut steps, next) = (self.possible(), self.next_free_step());
        let is_fine = self.budget.reach == Reach::Fine;
        steps.retain(|it| is_fine || it.cost() != Cost::Free || Some(*it) == next);
        steps
    }

    pub(super) fn possible(&self) -> Vec<Step> {
        use Image::*;
        let (hub, mut steps) = (&self.hub, Vec::new());
        let mut add = |step, is_possible: &dyn Fn() -> bool| {
            steps.extend((self.budget.allows(step) && is_possible()).then_some(step));
        };
        add(Step::Deliver, &|| !hub.pending.is_empty());
        add(Step::Report(None), &|| {
            (0..4).any(|at| self.next_report(at).is_some())
        });
        add(Step::Approve, &|| self.awaited_approval(false).is_some());
        add(Step::Wait(DEADLINE + 1), &|| hub.pending.is_empty());
        add(Step::Wait(SOAK), &|| hub.pending.is_empty());
        add(Step::Heal, &|| true);
        let is_refused = hub.api.spec.options.get(REFUSED).is_some();
        for it in [First, Good, Bad, BadInOne, HangsInProd, WrongFolder] {
            let has_brake = it != WrongFolder || self.oracle.kind != Kind::Plain;
            add(Step::Apply(it), &|| {
                has_brake && (hub.api.spec.image != it as u8 || is_refused)
            });
        }
        add(Step::Refuse, &|| !is_refused);
        add(Step::Rotate, &|| true);
        add(Step::Restart, &|| true);
        for to in self
            .oracle
            .record
            .all()
            .map(|it| Some(it.number))
            .chain([None])
        {
            add(Step::Undo(to), &|| {
                self.can(hub.steer(|it| it.undo(to)).ok())
            });
        }
        add(Step::Abort, &|| hub.steer(|it| it.abort()).is_ok());
        add(Step::Retry, &|| self.can(hub.steer(|it| it.retry()).ok()));
        add(Step::PauseSet, &|| !self.oracle.is_paused);
        add(Step::Join, &|| !self.oracle.clusters[3].is_selected);
        add(Step::StopHub, &|| !hub.is_down);
        let (lost, unanswered) = (Fault::Fail(Fate::Lost), Fault::Fail(Fate::Unanswered));
        for it in [Fault::Delay, lost, unanswered, Fault::Repeat, Fault::Crash] {
            add(Step::Network(it), &|| self.fault.is_none());
        }
        for (at, name) in CLUSTERS.into_iter().enumerate() {
            let cluster = &self.oracle.clusters[at];
            if cluster.is_selected {
                add(Step::Report(Some(at)), &|| self.next_report(at).is_some());
                add(Step::Pause(at), &|| !cluster.is_paused);
                add(Step::Disconnect(at), &|| !hub.offline.contains_key(name));
                add(Step::CloseWindow(at), &|| hub.windows.is_empty());
                add(Step::Relabel(at), &|| true);
                add(Step::Move(at), &|| true);
                add(Step::LoseWork(at), &|| hub.content(name).is_some());
                add(Step::FallSick(at), &|| !cluster.is_sick);
            }
        }
        steps
    }

    /// The commands refuse a paused set, and a release whose revision is not stored.
    fn can(&self, way: Option<Way>) -> bool {
        match way {
            Some(Way::Restore(to, _)) => {
                !self.oracle.is_paused && self.hub.shipped(to.revision).is_some()
            }
            other => other == Some(Way::Unmark),
        }
    }

    /// Takes a step, lets the hub react, and returns the rule that it has broken.
    pub(super) fn take(&mut self, step: Step) -> Result<(), String> {
        self.budget.spend(step);
        self.hub.wait(1);
        match step {
            Step::Wait(seconds) => self.wait(seconds)?,
            _ if step.cost() == Cost::Command => self.command(step),
            _ => self.perform(step),
        }
        self.reconcile(step == Step::Deliver)?;
        if self.hub.is_down || !self.hub.pending.is_empty() {
            return Ok(());
        }
        self.oracle.check_rest(&mut self.hub)?;
        match self.next_free_step() {
            None => self.oracle.check_end(&self.hub),
            Some(_) => Ok(()),
        }
    }

    /// The hub wakes for each of its timers.
    fn wait(&mut self, seconds: i64) -> Result<(), String> {
        let end = self.hub.now + SignedDuration::from_secs(seconds);
        while let Some(due) = self.hub.controller.wake_at().filter(|it| *it < end)
            && !self.hub.is_down
        {
            self.hub.now = due.max(self.hub.now + SignedDuration::from_secs(1));
            self.reconcile(true)?;
            if self.hub.now >= end {
                break;
            }
        }
        self.hub.now = end;
        Ok(())
    }

    fn command(&mut self, step: Step) {
        let hub = &mut self.hub;
        match step {
            Step::Apply(image) => hub.change(|it| {
                it.image = image as u8;
                Rc::make_mut(&mut it.options)
                    .as_object_mut()
                    .unwrap()
                    .remove(REFUSED);
            }),
            Step::Refuse => hub.set_option(REFUSED, json!({"delay": "soon"})),
            Step::Rotate => hub.rotate(),
            Step::Restart => hub.restart_pods(),
            Step::Undo(to) => hub.undo(to),
            Step::Abort => hub.abort(true),
            _ => hub.retry(),
        }
        self.oracle.command(step, &self.hub);
    }

    fn perform(&mut self, step: Step) {
        let (hub, clusters) = (&mut self.hub, &mut self.oracle.clusters);
        match step {
            Step::Report(only) => {
                for at in (0..4).filter(|at| only.is_none_or(|it| it == *at)) {
                    self.report(at);
                }
            }
            Step::Approve => {
                self.hub.approve(&self.awaited_approval(false).unwrap());
                self.oracle.approve(&self.hub);
            }
            Step::Heal => self.heal(),
            Step::PauseSet => {
                self.oracle.is_paused = true;
                hub.annotate(names::PAUSED_ANNOTATION, Some("true".to_owned()));
            }
            Step::Pause(at) => {
                clusters[at].is_paused = true;
                let paused = (0..4).filter(|it| clusters[*it].is_paused);
                hub.pause(&paused.map(|it| CLUSTERS[it]).collect::<Vec<_>>().join(" "));
            }
            Step::Disconnect(at) => {
                let all = hub
                    .offline
                    .keys()
                    .map(ClusterName::as_str)
                    .chain([CLUSTERS[at]]);
                hub.set_offline(&all.collect::<Vec<_>>().join(" "));
            }
            Step::CloseWindow(at) => hub.close(CLUSTERS[at]),
            Step::Relabel(at) => {
                clusters[at].is_canary ^= true;
                self.oracle.is_regrouped = true;
                self.place();
            }
            Step::Move(at) => {
                clusters[at].region += 1;
                hub.set_region(CLUSTERS[at], clusters[at].region);
            }
            Step::Join => {
                clusters[3].is_selected = true;
                self.place();
            }
            Step::LoseWork(at) => {
                hub.api.works.remove(&key(CLUSTERS[at]));
                hub.send(Input::Work(key(CLUSTERS[at]), None));
                self.oracle.observe(&self.hub);
            }
            Step::LoseRecord => {
                hub.api.annotations().remove(names::FAILED_ANNOTATION);
                hub.annotate(RELEASE_ANNOTATION, None);
            }
            Step::FallSick(at) => clusters[at].is_sick = true,
            Step::StopHub => {
                hub.is_down = true;
                hub.pending.clear();
            }
            Step::Network(fault) => self.fault = Some(fault),
            Step::Store(mishap) => self.mishap = Some(mishap),
            _ => {}
        }
    }

    fn heal(&mut self) {
        let hub = &mut self.hub;
        if std::mem::take(&mut self.oracle.is_paused) {
            hub.annotate(names::PAUSED_ANNOTATION, None);
        }
        if self.oracle.clusters.iter().any(|it| it.is_paused) {
            hub.annotate(names::PAUSED_CLUSTERS_ANNOTATION, None);
        }
        for it in &mut self.oracle.clusters {
            (it.is_paused, it.is_sick) = (false, false);
        }
        hub.set_offline("");
        hub.close("");
        if hub.is_down {
            hub.restart();
        }
        (self.fault, self.oracle.calm_since) = (None, hub.now);
    }

    /// Serves the requests of the hub, as the fault allows.
    fn reconcile(&mut self, delivers: bool) -> Result<(), String> {
        let mut events = Vec::new();
        for round in 0..if self.hub.is_down { 0 } else { 300 } {
            let new = self.hub.ask();
            for request in self.hub.pending.iter().rev().take(new) {
                self.oracle.check_request(&self.hub, request)?;
            }
            let is_delayed = self.fault == Some(Fault::Delay);
            let mut pending = self.hub.pending.iter();
            let position = if is_delayed {
                pending.rposition(|it| delivers || !matches!(it, Request::Work(_)))
            } else {
                pending.next().map(|_| 0)
            };
            let Some(position) = position else {
                if let Some(event) = events.pop() {
                    self.hub.send(event);
                } else if !self.hub.retry_requests() {
                    return Ok(());
                }
                continue;
            };
            let is_record = matches!(self.hub.pending[position], Request::Record(..));
            let is_revision = creates_revision(&self.hub.pending[position]);
            let mishap = self.mishap.take_if(|_| is_revision);
            if mishap == Some(Mishap::Crash) {
                self.perform(Step::StopHub);
                return Ok(());
            }
            let fate = match self.fault {
                _ if mishap.is_some() => Fate::Lost,
                Some(Fault::Fail(fate)) if round % 3 == 0 && round < 60 => fate,
                _ => Fate::Served,
            };
            let event = self.hub.end(position, fate);
            self.oracle.observe(&self.hub);
            if is_record {
                self.oracle.check_record(&self.hub)?;
            }
            match (self.fault, event) {
                (Some(Fault::Repeat), Some(event @ Input::Work(_, Some(_)))) => events.push(event),
                (Some(Fault::Crash), Some(_)) => {
                    self.hub.restart();
                    self.oracle.calm_since = self.hub.now;
                }
                _ => {}
            }
        }
        self.hub
            .is_down
            .then_some(())
            .ok_or_else(|| "the requests do not end".to_owned())
    }

    fn awaited_approval(&self, only_manual: bool) -> Option<String> {
        let set = self.hub.set();
        let wait = set
            .wait()
            .filter(|_| !self.hub.is_down && !set.is_halted())?;
        let counts = !only_manual || wait.gate.type_.as_str() == "Manual";
        let is_new = !set.policy().approved.contains(&wait.gate.group) && !self.oracle.is_paused;
        (counts && is_new && set.policy().invalid.is_none()).then(|| wait.gate.group.clone())
    }

    /// Returns what an agent has yet to report.
    fn next_report(&self, at: usize) -> Option<Agent> {
        let (name, cluster) = (CLUSTERS[at], &self.oracle.clusters[at]);
        let image = self
            .hub
            .content(name)
            .filter(|_| !self.hub.offline.contains_key(name))?
            .image;
        let is = |it: Image| image == it as u8;
        let result = if cluster.is_sick || is(Image::Bad) || is(Image::BadInOne) && at == 2 {
            Agent::Failing
        } else if is(Image::HangsInProd) && at > 0 {
            Agent::Hanging
        } else {
            Agent::Healthy
        };
        (cluster.agent() != Some(result)).then_some(result)
    }

    fn report(&mut self, at: usize) {
        if let Some(agent) = self.next_report(at) {
            let letters = match agent {
                Agent::Healthy => "AVp",
                Agent::Failing => "APD",
                _ => "AP",
            };
            self.hub.report(CLUSTERS[at], letters);
            self.oracle.report(at, agent, self.hub.now);
        }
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
        self.hub.place(Arc::new(PlacementFacts {
            declared: vec![DeclaredGroup {
                name: "canary".to_owned(),
                may_be_empty: canaries.is_empty(),
            }],
            sizes: Some([("canary".to_owned(), canaries.len())].into()),
            ..Arc::unwrap_or_clone(in_groups(&groups))
        }));
    }

    /// Hashes the state. Times count only by the soak and the deadline that lie between them and now.
    pub(super) fn fingerprint(&self) -> u64 {
        let (hub, mut hasher) = (&self.hub, DefaultHasher::new());
        let age = |time: Timestamp| {
            let seconds = hub.now.duration_since(time).as_secs().abs();
            (seconds >= SOAK, seconds >= DEADLINE)
        };
        let (api, set) = (&hub.api, hub.set());
        (self.budget, self.fault, hub.is_down, hub.pending.len()).hash(&mut hasher);
        self.mishap.hash(&mut hasher);
        (
            api.spec.image,
            api.spec.options.get(REFUSED).is_some(),
            api.password,
        )
            .hash(&mut hasher);
        let keys = api.metadata.annotations.iter().flatten().map(|it| it.0);
        (keys.collect::<Vec<_>>(), hub.controller.wake_at().map(age)).hash(&mut hasher);
        for name in CLUSTERS {
            let work = api.works.get(&key(name)).map(|it| (it.content, &it.facts));
            let stored = work.map(|(content, it)| {
                (
                    content,
                    it.mark,
                    it.is_rollback,
                    it.labels.get(CATCH_UP_LABEL),
                )
            });
            let phase = set.phase_of(name).map(|it| it as u8);
            let leg = set.transit.get(name).map(|it| it.leg as u8);
            let is_away = (
                hub.offline.contains_key(name),
                hub.windows.contains_key(name),
            );
            (stored, phase, leg, is_away).hash(&mut hasher);
        }
        self.oracle.hash_into(&mut hasher, age);
        hasher.finish()
    }
}

/// One line: the releases, and what each cluster has.
impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for it in self.oracle.record.all().rev() {
            let stages: String = it
                .stages
                .iter()
                .filter_map(|it| it.chars().next())
                .collect();
            write!(
                f,
                "#{}:{:.4}/{stages} ",
                it.number,
                format!("{:?}", it.state)
            )?;
        }
        for (name, known) in CLUSTERS.into_iter().zip(&self.oracle.clusters) {
            if let (Some(it), Some(agent)) = (self.hub.content(name), known.agent()) {
                let group = if known.is_canary { "*" } else { "" };
                let release = self.hub.work(name).mark.release;
                write!(
                    f,
                    "| {name}{group} #{release} {}.{} {agent:?} ",
                    it.image, it.password
                )?;
            }
        }
        write!(f, "| {:?}", self.hub.set().verdict())
    }
}
