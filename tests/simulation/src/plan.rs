//! What happens in one run: the settings of a fleet, and a list of actions and faults.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use crate::disk::DiskOutage;
use crate::link::Outage;

pub(crate) const CLUSTERS: usize = 3;
const WORKS: usize = 3;
const STEPS: u64 = 60;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// Decides scheduling, latencies and jitter.
    pub(crate) seed: u64,
    pub(crate) settings: Settings,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) transport: Transport,
    pub(crate) max_watches: usize,
    /// The events that a server keeps for watches that resume.
    pub(crate) watch_history: usize,
    /// The set's `maxConcurrency`, if its rollout is progressive.
    pub(crate) max_concurrency: Option<usize>,
    /// Whether servers and agents keep their objects on a disk, instead of in memory.
    #[serde(default)]
    pub(crate) has_disks: bool,
    /// Whether the deadline of the set is so short that its releases fail and roll back.
    #[serde(default)]
    pub(crate) has_deadline: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Transport {
    Kube,
    SdkGoEvents,
    EnhancementEvents,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Step {
    /// Milliseconds since the start. It is unique, and is also the version of what is written.
    pub(crate) at: u64,
    #[serde(flatten)]
    pub(crate) event: Event,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Event {
    Action(Action),
    Fault(Fault),
    Mishap(Mishap),
}

/// What a user does. Numbers are indexes of clusters and works.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Action {
    PutWork(usize, usize, Contents),
    DeleteWork(usize, usize),
    /// Changes a label that the work reports as feedback.
    Touch(usize, usize),
    /// Overwrites an object of the work.
    Drift(usize, usize),
    DeleteObject(usize, usize),
    /// Gives the set a new template, which may be one that never becomes healthy.
    PutSet {
        healthy: bool,
    },
    /// Goes back to the template before.
    Undo,
    Pause(bool),
    DeleteSet,
    /// Moves a cluster into the placement, or out of it.
    Select(usize, bool),
    /// Removes the label that the placements select from all clusters.
    UnlabelAll,
    /// Deletes the placements, or applies them again.
    Placements(bool),
    /// Gives the placements a selector that matches nothing.
    MistypeSelector,
    /// Points the set at a placement.
    Refer(Reference),
    Rule(usize, bool),
    Crd(usize, bool),
}

/// The placement that a set names.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) enum Reference {
    #[default]
    Original,
    /// Another one with the same clusters.
    Renamed,
    /// One that does not exist.
    Mistyped,
}

/// What happens to the stores. Durations are in milliseconds.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Mishap {
    BackUpHub,
    /// Stops the hub, and restores the last backup.
    RestoreHub(u64),
    /// Runs the hub on an empty store for a while.
    EmptyHub(u64),
    CopyAgentDisk(usize),
    /// Restarts an agent on the last copy of its disk.
    OldAgentDisk(usize),
}

impl Action {
    /// Returns the process in whose cluster it happens.
    pub(crate) const fn place(&self) -> Role {
        match *self {
            Self::Touch(cluster, _)
            | Self::Drift(cluster, _)
            | Self::DeleteObject(cluster, _)
            | Self::Rule(cluster, _)
            | Self::Crd(cluster, _) => Role::Agent(cluster),
            _ => Role::Hub,
        }
    }
}

/// What a work has besides its first ConfigMap, and how it is applied.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Contents(pub(crate) Vec<Extra>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Extra {
    SecondObject,
    /// A ConfigMap that other works may have too.
    SharedObject,
    Secret,
    /// An object whose CRD comes and goes.
    Widget,
    /// A Secret that the cluster refuses.
    InvalidObject,
    Watch,
    ServerSideApply,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Role {
    Hub,
    Agent(usize),
}

impl Role {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        std::iter::once(Self::Hub).chain((0..CLUSTERS).map(Self::Agent))
    }

    /// Returns its position in [`Self::all`].
    pub(crate) const fn index(self) -> usize {
        match self {
            Self::Hub => 0,
            Self::Agent(cluster) => cluster + 1,
        }
    }
}

/// The two links of a process.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Side {
    /// To the API server of its own cluster.
    Local,
    /// To the broker, or from an agent to the hub's API.
    Remote,
}

/// Durations are in milliseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Fault {
    Kill(Role, u64),
    /// Kills a process as it sends a write to its own cluster, after this many others. A kill at a
    /// random time rarely falls between two steps of a reconcile.
    KillAtWrite(Role, u64, u64),
    Freeze(Role, u64),
    Link(Role, Side, Outage, u64),
    /// The disk of the API server in the cluster of a process.
    ServerDisk(Role, DiskOutage, u64),
    AgentDisk(usize, DiskOutage, u64),
    RestartBroker(u64),
    FailSink(usize, u64),
    /// Sets how far the wall clock of a process is off.
    Skew(Role, i64),
}

impl Fault {
    /// Returns how long it lasts.
    pub(crate) const fn millis(&self) -> u64 {
        match *self {
            Self::Kill(_, millis)
            | Self::KillAtWrite(.., millis)
            | Self::Freeze(_, millis)
            | Self::Link(.., millis)
            | Self::ServerDisk(.., millis)
            | Self::AgentDisk(.., millis)
            | Self::RestartBroker(millis)
            | Self::FailSink(_, millis) => millis,
            Self::Skew(..) => 0,
        }
    }
}

impl Plan {
    pub(crate) fn generate(seed: u64) -> Self {
        use Transport::{EnhancementEvents, Kube, SdkGoEvents};

        let mut dice = Dice(StdRng::seed_from_u64(seed));
        let settings = Settings {
            transport: dice.pick(&[Kube, SdkGoEvents, SdkGoEvents, EnhancementEvents]),
            max_watches: dice.pick(&[0, 1, 2, 4, 50]),
            watch_history: dice.pick(&[2, 1_000]),
            max_concurrency: dice.pick(&[None, Some(1), Some(1), Some(2)]),
            has_disks: seed % 2 == 1,
            has_deadline: seed % 3 == 2,
        };
        // Runs that dwell on one work, or on the set, find more than evenly mixed ones.
        let (clusters, set_share) = (dice.pick(&[1, 1, CLUSTERS]), dice.pick(&[0.0, 0.2, 0.7]));
        let (fault_share, mut at) = (dice.pick(&[0.1, 0.3, 0.5]), 0);
        let works = dice.pick(&[1, 1, WORKS]);
        // That dialect carries no annotation, so no user could send a held cluster back.
        let may_restore = !matches!(settings.transport, EnhancementEvents);
        let (makes_mistakes, has_mishaps) = (dice.0.random(), seed % 4 == 1 && may_restore);
        let steps = (0..STEPS).map(|_| {
            at += 1 + dice.duration(&[50, 150, 150, 500, 3_000, 10_000]);
            let cluster = dice.0.random_range(0..clusters);
            let event = if has_mishaps && dice.0.random_bool(0.15) {
                Event::Mishap(dice.mishap(cluster))
            } else if dice.0.random_bool(fault_share) {
                match dice.fault(cluster, settings.has_disks) {
                    // A clock that jumps ahead ends a grace period early.
                    Fault::Skew(role, _) if has_mishaps => Event::Fault(Fault::Skew(role, 0)),
                    fault => Event::Fault(fault),
                }
            } else if makes_mistakes && dice.0.random_bool(set_share / 3.0) {
                Event::Action(dice.mistake())
            } else if dice.0.random_bool(set_share) {
                Event::Action(dice.set_action())
            } else {
                Event::Action(dice.work_action(cluster, works))
            };
            Step { at, event }
        });
        let mut steps: Vec<_> = steps.collect();
        // By chance alone, a failing release rarely follows a complete one.
        if settings.has_deadline {
            for (position, healthy) in [(0, true), (2 * steps.len() / 3, false)] {
                steps[position].event = Event::Action(Action::PutSet { healthy });
            }
        }
        Self {
            seed,
            settings,
            steps,
        }
    }

    /// Formats it as JSON, with one step per line.
    pub(crate) fn to_json(&self) -> serde_json::Result<String> {
        let steps: Result<Vec<_>, _> = self.steps.iter().map(serde_json::to_string).collect();
        Ok(format!(
            "{{\"seed\": {}, \"settings\": {}, \"steps\": [\n{}\n]}}\n",
            self.seed,
            serde_json::to_string(&self.settings)?,
            steps?.join(",\n")
        ))
    }
}

struct Dice(StdRng);

impl Dice {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        *all.choose(&mut self.0).expect("there are choices")
    }

    fn duration(&mut self, scales: &[u64]) -> u64 {
        let scale = self.pick(scales);
        self.0.random_range(0..scale)
    }

    fn work_action(&mut self, cluster: usize, works: usize) -> Action {
        let work = self.0.random_range(0..works);
        match self.0.random_range(0..20) {
            0..8 => {
                let extras = [
                    (Extra::SecondObject, 0.5),
                    (Extra::SharedObject, 0.3),
                    (Extra::Secret, 0.1),
                    (Extra::Widget, 0.15),
                    (Extra::InvalidObject, 0.1),
                    (Extra::Watch, 0.5),
                    (Extra::ServerSideApply, 0.3),
                ];
                let chosen = extras.into_iter().filter(|it| self.0.random_bool(it.1));
                Action::PutWork(cluster, work, Contents(chosen.map(|it| it.0).collect()))
            }
            8..11 => Action::DeleteWork(cluster, work),
            11..15 => Action::Touch(cluster, work),
            15 => Action::Drift(cluster, work),
            16 => Action::DeleteObject(cluster, work),
            17..19 => Action::Rule(cluster, self.0.random_bool(0.7)),
            _ => Action::Crd(cluster, self.0.random_bool(0.7)),
        }
    }

    fn set_action(&mut self) -> Action {
        match self.0.random_range(0..12) {
            0..5 => Action::PutSet {
                healthy: self.0.random_bool(0.8),
            },
            5 => Action::Undo,
            6..8 => Action::Pause(self.0.random()),
            8 => Action::DeleteSet,
            _ => Action::Select(self.0.random_range(0..CLUSTERS), self.0.random_bool(0.6)),
        }
    }

    fn mistake(&mut self) -> Action {
        use Reference::{Mistyped, Original, Renamed};

        match self.0.random_range(0..12) {
            0..5 => Action::Placements(self.0.random()),
            5..10 => Action::Refer(self.pick(&[Original, Renamed, Renamed, Mistyped])),
            10 => Action::MistypeSelector,
            _ => Action::UnlabelAll,
        }
    }

    fn mishap(&mut self, cluster: usize) -> Mishap {
        let length = self.duration(&[500, 2_000, 10_000]);
        match self.0.random_range(0..9) {
            0..2 => Mishap::BackUpHub,
            2..4 => Mishap::RestoreHub(length),
            4 => Mishap::EmptyHub(length),
            5..7 => Mishap::CopyAgentDisk(cluster),
            _ => Mishap::OldAgentDisk(cluster),
        }
    }

    fn fault(&mut self, cluster: usize, has_disks: bool) -> Fault {
        use Outage::{DiskFull, Down, Flaky, HalfOpen, Stalled};

        let role = self.pick(&[Role::Hub, Role::Agent(cluster)]);
        let length = self.duration(&[100, 500, 2_000, 2_000, 10_000, 60_000]);
        match self.0.random_range(0..if has_disks { 28 } else { 20 }) {
            0..4 => Fault::Kill(role, length),
            4 => Fault::Freeze(role, length),
            5..13 => {
                let side = self.pick(&[Side::Local, Side::Remote]);
                let outage = self.pick(&[Down, Stalled, HalfOpen, Flaky, Flaky, DiskFull]);
                Fault::Link(role, side, outage, length)
            }
            13 => Fault::RestartBroker(length),
            14 => Fault::FailSink(cluster, length),
            15..19 => Fault::KillAtWrite(role, self.0.random_range(1..5), length),
            19 => Fault::Skew(role, self.pick(&[-3_600_000, -5_000, 0, 5_000, 3_600_000])),
            // The user cannot act on a server meanwhile, so these are short.
            20..24 => Fault::ServerDisk(role, self.disk_outage(), length / 4),
            _ => Fault::AgentDisk(cluster, self.disk_outage(), length),
        }
    }

    fn disk_outage(&mut self) -> DiskOutage {
        // A commit is a write and a sync, so an odd number tears one.
        let power_loss = DiskOutage::PowerLoss(self.pick(&[1, 1, 2, 3, 5, 9]));
        self.pick(&[
            DiskOutage::Full,
            DiskOutage::Stalled,
            power_loss,
            power_loss,
        ])
    }
}
