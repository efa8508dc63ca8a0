//! Turns a seed into a sequence of steps. Nothing but the seed decides it.

use std::fmt;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use super::cloud;
use super::release::Piece;
use crate::support::Driver;
use crate::support::bed::{EDGE, HubKind};

/// The applications. Each begins as a set and a namespace of its name.
pub(super) const APPS: [&str; 2] = ["shop", "blog"];
/// The value of the label `env` that the sets mean to select.
pub(super) const PROD: &str = "prod";

/// The second cluster, which is often offline. It has its turn in a rollout first.
pub(super) const AWAY: &str = "away";
/// The set that takes an application over.
pub(super) const SUCCESSOR: &str = "renamed";

/// What the operator does next. An action becomes one step or a few.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Upgrade,
    PartialInput,
    RenamedDatabase,
    WrongName,
    WrongNamespace,
    WrongSelector,
    FailingRelease,
    OldDefinition,
    ErasingPolicy,
    Rename,
    Split,
    SharedKey,
    Undo,
    Delete,
    DeleteKept,
    Detach,
    Freeze,
    Restore,
    Uninstall,
    Relabel,
    DeleteWorks,
    HubOutage,
    Scene(Scene),
}

/// An incident with an application of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scene {
    GeneratedPassword,
    TakeoverFromHelm,
    OperatorsKey,
    HandWrittenSet,
    WorkWithoutSet,
    NamesakeOfHelm,
    NamesakeOfHook,
    VariableInName,
    MoveToTeam,
    MissedMark,
    WrongFolder,
    NarrowerSelection,
    CancelledRemoval,
    CancelledPruning,
    Suspension,
    OfflinePreview,
    BeforeBackup,
    AfterBackup,
    AfterRestore,
}

impl Scene {
    /// Returns the name of its set, which is also the stem of its namespace.
    pub(super) const fn set(self) -> &'static str {
        match self {
            Self::GeneratedPassword => "chart",
            Self::TakeoverFromHelm => "taken",
            Self::OperatorsKey => "operated",
            Self::HandWrittenSet => "written",
            Self::WorkWithoutSet => "bare",
            Self::NamesakeOfHelm => "namesake",
            Self::NamesakeOfHook => "hooked",
            Self::VariableInName => "rendered",
            Self::MoveToTeam => "crew",
            Self::MissedMark => "marked",
            Self::WrongFolder => "folder",
            Self::NarrowerSelection => "narrowed",
            Self::CancelledRemoval => "ring",
            Self::CancelledPruning => "pruned",
            Self::Suspension => "suspended",
            Self::OfflinePreview => "previewed",
            Self::BeforeBackup | Self::AfterBackup | Self::AfterRestore => "wiki",
        }
    }
}

/// An even seed and the next one shuffle this alike, and each takes a half.
const DECK: [Action; 38] = [
    Action::Upgrade,
    Action::PartialInput,
    Action::RenamedDatabase,
    Action::WrongName,
    Action::WrongNamespace,
    Action::WrongSelector,
    Action::FailingRelease,
    Action::OldDefinition,
    Action::ErasingPolicy,
    Action::Rename,
    Action::Split,
    Action::Undo,
    Action::SharedKey,
    Action::Delete,
    Action::DeleteKept,
    Action::Detach,
    Action::Freeze,
    Action::Restore,
    Action::Uninstall,
    Action::Relabel,
    Action::DeleteWorks,
    Action::HubOutage,
    Action::Scene(Scene::GeneratedPassword),
    Action::Scene(Scene::TakeoverFromHelm),
    Action::Scene(Scene::OperatorsKey),
    Action::Scene(Scene::HandWrittenSet),
    Action::Scene(Scene::WorkWithoutSet),
    Action::Scene(Scene::NamesakeOfHelm),
    Action::Scene(Scene::NamesakeOfHook),
    Action::Scene(Scene::VariableInName),
    Action::Scene(Scene::MoveToTeam),
    Action::Scene(Scene::MissedMark),
    Action::Scene(Scene::WrongFolder),
    Action::Scene(Scene::NarrowerSelection),
    Action::Scene(Scene::CancelledRemoval),
    Action::Scene(Scene::CancelledPruning),
    Action::Scene(Scene::Suspension),
    Action::Scene(Scene::OfflinePreview),
];

/// One `muster apply`.
#[derive(Debug, Clone)]
pub(super) struct Apply {
    pub(super) set: &'static str,
    pub(super) app: &'static str,
    pub(super) pieces: Vec<Piece>,
    /// The stem of the target namespace.
    pub(super) namespace: &'static str,
    /// The value of the label `env` that it selects.
    pub(super) env: &'static str,
    pub(super) yes: bool,
}

impl Apply {
    /// Returns the apply of a whole application, without a slip.
    pub(super) fn whole(app: &'static str, is_large: bool) -> Self {
        let mut pieces = vec![
            Piece::Claim("files"),
            Piece::Database("db"),
            Piece::Definition,
            Piece::Volume("Retain"),
            Piece::Password,
        ];
        pieces.extend(cloud::KINDS.map(Piece::Custom));
        pieces.extend(is_large.then_some(Piece::Filler));
        Self {
            set: app,
            app,
            pieces,
            namespace: app,
            env: PROD,
            yes: false,
        }
    }
}

/// A command, or what happens to a process.
#[derive(Debug, Clone)]
pub(super) enum Step {
    Apply(Apply),
    /// A scene, and the seed of its choices. It begins and ends with all agents running.
    Scene(Scene, u64),
    /// Applies the same as the last apply as [`SUCCESSOR`], in one cluster at a time.
    BeginHandover(Apply),
    /// From here on, the objects of that set may go again.
    EndHandover,
    /// A command about a set, with `SET` for its name.
    OnSet(&'static str, &'static str),
    /// Detaches the cluster with these flags, and registers it again without its label.
    Detach(&'static str),
    /// Sets the cluster's label `env`.
    Label(&'static str),
    /// Deletes all works with kubectl.
    DeleteWorks,
    Backup,
    Restore,
    StopAgent(&'static str),
    StartAgent(&'static str),
    /// Stops the hub for longer than the eviction grace.
    HubOutage,
    UninstallAgent,
    /// Uninstalls the hub, and starts a new one.
    UninstallHub,
    /// Waits until nothing changes. Without this step, the next one races the controllers.
    Settle,
    /// Like [`Self::Settle`], but also outlasts the grace periods.
    OutlastGrace,
}

/// A fleet, and what happens to it once [`APPS`] run.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) driver: Driver,
    pub(super) hub: HubKind,
    /// Whether the first application begins with several parts.
    pub(super) is_large: bool,
    /// Whether someone has set a grace period for eviction.
    pub(super) evicts: bool,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    pub(super) fn new(seed: u64) -> Self {
        let mut deck = DECK;
        deck.shuffle(&mut StdRng::seed_from_u64(seed / 2));
        let (first, second) = deck.split_at(DECK.len() / 2);
        Self::of(
            seed,
            if seed.is_multiple_of(2) {
                first
            } else {
                second
            },
        )
    }

    /// Returns a short plan, whose actions make releases and end them.
    pub(super) fn of_releases(seed: u64) -> Self {
        let actions = [Action::Undo, Action::FailingRelease, Action::PartialInput];
        let mut plan = Self::of(seed, &actions);
        let delete = Step::OnSet("delete SET --timeout 1m --yes", APPS[0]);
        plan.steps.push(delete);
        plan
    }

    fn of(seed: u64, actions: &[Action]) -> Self {
        let mut writer = Writer {
            rng: StdRng::seed_from_u64(seed),
            // Each twenty seeds in a row have every combination of size, driver and hub.
            is_large: matches!(seed % 4, 1 | 2),
            hub: if seed % 5 == 4 {
                HubKind::Kubernetes
            } else {
                HubKind::Embedded
            },
            set: APPS[0],
            deleted: Vec::new(),
            stopped: Vec::new(),
            steps: Vec::new(),
        };
        let driver = if seed.is_multiple_of(2) {
            Driver::Kube
        } else {
            Driver::Grpc
        };
        writer.write(actions);
        Self {
            seed,
            driver,
            hub: writer.hub,
            is_large: writer.is_large,
            evicts: seed % 3 == 1,
            steps: writer.steps,
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = if self.is_large { "large" } else { "small" };
        let (seed, driver, hub) = (self.seed, self.driver.name(), self.hub);
        let eviction = if self.evicts { ", eviction" } else { "" };
        write!(f, "seed {seed} ({driver}, {size}, hub {hub:?}{eviction})")
    }
}

/// Writes steps. It tends to repair a slip afterwards, so that the next one has something to lose.
struct Writer {
    rng: StdRng,
    is_large: bool,
    hub: HubKind,
    /// The set of the last apply, which later commands prefer.
    set: &'static str,
    deleted: Vec<&'static str>,
    /// The clusters whose agents do not run.
    stopped: Vec<&'static str>,
    steps: Vec<Step>,
}

impl Writer {
    fn write(&mut self, actions: &[Action]) {
        let restore = actions.iter().position(|it| *it == Action::Restore);
        let backup = restore.map(|index| self.rng.random_range(0..=index / 2));
        for (index, action) in actions.iter().enumerate() {
            if backup == Some(index) {
                self.scene(Scene::BeforeBackup);
                self.steps.push(Step::Backup);
            }
            if let Action::Scene(scene) = action {
                self.scene(*scene);
                continue;
            }
            for (cluster, probability) in [(EDGE, 0.15), (AWAY, 0.25)] {
                if self.chance(probability) {
                    self.stop_agent(cluster);
                }
            }
            self.act(*action);
            for cluster in [EDGE, AWAY] {
                if self.chance(0.6) {
                    self.start_agent(cluster);
                }
            }
            if self.chance(0.8) {
                self.steps.push(Step::Settle);
            }
        }
        self.start_agents();
        self.steps.push(Step::OutlastGrace);
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    fn one_of(&mut self, options: &[&'static str]) -> &'static str {
        options.choose(&mut self.rng).copied().unwrap_or_default()
    }

    fn stop_agent(&mut self, cluster: &'static str) {
        if !self.stopped.contains(&cluster) {
            self.stopped.push(cluster);
            self.steps.push(Step::StopAgent(cluster));
        }
    }

    fn start_agent(&mut self, cluster: &'static str) {
        if self.stopped.contains(&cluster) {
            self.stopped.retain(|it| *it != cluster);
            (self.steps).extend([Step::StartAgent(cluster), Step::OutlastGrace]);
        }
    }

    fn start_agents(&mut self) {
        self.start_agent(EDGE);
        self.start_agent(AWAY);
    }

    fn scene(&mut self, scene: Scene) {
        self.start_agents();
        self.steps.push(Step::Scene(scene, self.rng.random()));
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Upgrade
            | Action::PartialInput
            | Action::RenamedDatabase
            | Action::WrongName
            | Action::WrongNamespace
            | Action::WrongSelector
            | Action::FailingRelease
            | Action::OldDefinition
            | Action::ErasingPolicy => self.slip(action),
            Action::Rename | Action::Split => self.hand_over(action),
            Action::SharedKey => self.share_key(),
            Action::Undo => {
                self.slip(Action::Upgrade);
                self.steps.push(Step::OnSet("rollout undo SET", self.set));
            }
            Action::Delete => {
                let command = self.one_of(&[
                    "delete SET --timeout 5s",
                    "delete SET --timeout 5s --yes",
                    "delete SET --timeout 5s --orphan",
                    "delete SET --wait=false",
                ]);
                self.delete(command);
            }
            Action::DeleteKept => {
                if self.chance(0.5) {
                    self.delete("delete SET --timeout 5s");
                }
                let command = self.one_of(&[
                    "kept delete SET --timeout 4s --yes",
                    "kept delete SET --timeout 4s --yes",
                    "kept delete SET --timeout 4s",
                ]);
                self.steps.push(Step::OnSet(command, self.set));
            }
            Action::Detach => {
                let flags = self.one_of(&["--timeout 6s --yes", "--timeout 6s --orphan"]);
                // A script first tries it without a yes.
                (self.steps).extend([Step::Detach("--timeout 6s"), Step::Label(PROD)]);
                self.steps.push(Step::Detach(flags));
                self.return_to_fleet();
            }
            Action::Relabel => {
                self.steps.extend([Step::Label("test"), Step::OutlastGrace]);
                self.approve(self.set);
                self.return_to_fleet();
            }
            Action::Freeze => {
                let set = self.set;
                self.steps
                    .push(Step::OnSet("rollout freeze SET --for 1h", set));
                let during = [Action::PartialInput, Action::Delete, Action::DeleteWorks];
                let during = during[self.rng.random_range(0..during.len())];
                self.act(during);
                self.steps.push(Step::OnSet("rollout unfreeze SET", set));
            }
            Action::Restore => self.restore(),
            Action::Scene(scene) => self.scene(scene),
            Action::Uninstall => self.uninstall(),
            Action::DeleteWorks => self.steps.extend([Step::DeleteWorks, Step::OutlastGrace]),
            Action::HubOutage => self.steps.push(Step::HubOutage),
        }
    }

    fn restore(&mut self) {
        // The backup lacks this claim.
        self.slip(Action::Upgrade);
        self.scene(Scene::AfterBackup);
        if self.chance(0.4) {
            self.stop_agent(AWAY);
        }
        self.steps.extend([Step::Restore, Step::OutlastGrace]);
        if self.chance(0.3) {
            self.steps.extend([Step::HubOutage, Step::OutlastGrace]);
        }
        self.scene(Scene::AfterRestore);
    }

    fn whole(&self, app: &'static str) -> Apply {
        Apply::whole(app, self.is_large && app == APPS[0])
    }

    fn slip(&mut self, action: Action) {
        let app = self.one_of(&[APPS[0], APPS[0], APPS[1]]);
        if self.deleted.contains(&app) {
            self.deleted.retain(|it| *it != app);
            self.steps.push(Step::Apply(self.whole(app)));
        }
        let mut apply = self.whole(app);
        apply.yes = self.chance(0.4);
        let other = if app == APPS[0] { APPS[1] } else { APPS[0] };
        match action {
            Action::PartialInput => apply.pieces.retain(|_| self.rng.random_bool(0.4)),
            Action::RenamedDatabase => apply.pieces[1] = Piece::Database("sql"),
            Action::WrongName => apply.set = self.one_of(&[other, "typo"]),
            Action::WrongNamespace => apply.namespace = self.one_of(&[other, "typo", "legacy"]),
            Action::WrongSelector => apply.env = "prdo",
            Action::OldDefinition => apply.pieces.push(Piece::OldDefinition),
            Action::ErasingPolicy => apply.pieces[3] = Piece::Volume("Delete"),
            Action::FailingRelease => {
                apply.pieces.retain(|_| self.rng.random_bool(0.8));
                let added = [Piece::Claim("cache"), Piece::Patches, Piece::Broken];
                apply.pieces.extend(added);
            }
            _ => {
                let name = self.one_of(&["logs", "index", "queue"]);
                apply.pieces.push(Piece::Claim(name));
                apply
                    .pieces
                    .extend(self.chance(0.3).then_some(Piece::Patches));
                // A change of size moves objects between parts.
                if self.is_large && self.chance(0.3) {
                    apply.pieces.retain(|it| *it != Piece::Filler);
                }
            }
        }
        self.set = apply.set;
        self.steps.push(Step::Apply(apply));
        if action == Action::WrongSelector {
            self.steps.push(Step::OutlastGrace);
            self.approve(self.set);
        } else if action != Action::Upgrade && self.chance(0.5) {
            self.steps.push(Step::Settle);
            self.approve(self.set);
        }
        match self.rng.random_range(0..5) {
            _ if action == Action::Upgrade => {}
            0 => self.steps.push(Step::OnSet("rollout undo SET", self.set)),
            1 | 2 => self.steps.push(Step::Apply(self.whole(app))),
            _ => {}
        }
    }

    /// Moves an application to another set, which an offline cluster keeps from reaching the other one.
    fn hand_over(&mut self, action: Action) {
        let app = self.one_of(&APPS);
        let whole = self.whole(app);
        self.deleted.retain(|it| *it != app);
        self.start_agents();
        (self.steps).extend([Step::Apply(whole.clone()), Step::Settle]);
        self.stop_agent(AWAY);
        let (mut successor, mut rest) = (whole.clone(), whole.clone());
        (successor.set, rest.pieces, rest.yes) = (SUCCESSOR, Vec::new(), self.chance(0.6));
        let leave = match action {
            Action::Split => Step::Apply(rest),
            _ if rest.yes => Step::OnSet("delete SET --wait=false --yes", app),
            _ => Step::OnSet("delete SET --wait=false", app),
        };
        (self.steps).extend([Step::BeginHandover(successor), leave, Step::OutlastGrace]);
        if action == Action::Split {
            self.approve(app);
        }
        self.start_agent(AWAY);
        self.steps.push(Step::EndHandover);
        self.set = SUCCESSOR;
        if self.chance(0.7) {
            self.steps
                .push(Step::OnSet("delete SET --timeout 5s", SUCCESSOR));
            self.steps.push(Step::Apply(whole));
            self.set = app;
        }
    }

    /// The set with the value of a kept object leaves, and one that only labels it stays.
    fn share_key(&mut self) {
        let apply = |set, piece| {
            Step::Apply(Apply {
                pieces: vec![piece],
                namespace: "vault",
                ..Apply::whole(set, false)
            })
        };
        let labels = apply("labels", Piece::LabelOfKey);
        let leave = self.one_of(&["delete SET --timeout 5s", "delete SET --timeout 5s --yes"]);
        self.start_agent(EDGE);
        (self.steps).extend([apply("keys", Piece::Key), Step::Settle, labels.clone()]);
        (self.steps).extend([Step::Settle, Step::OnSet(leave, "keys"), labels]);
    }

    fn delete(&mut self, command: &'static str) {
        if self.deleted.contains(&self.set) || self.chance(0.3) {
            self.set = self.one_of(&APPS);
        }
        self.deleted.push(self.set);
        self.steps.push(Step::OnSet(command, self.set));
    }

    /// An approval of the brake is no consent to delete data.
    fn approve(&mut self, set: &'static str) {
        let approval = Step::OnSet("rollout approve SET --removal", set);
        self.steps.extend([approval, Step::Settle]);
    }

    fn return_to_fleet(&mut self) {
        if self.chance(0.7) {
            self.start_agent(EDGE);
        }
        self.steps.extend([Step::Settle, Step::Label(PROD)]);
    }

    fn uninstall(&mut self) {
        if self.hub == HubKind::Kubernetes {
            self.steps.extend([Step::UninstallHub, Step::OutlastGrace]);
            self.deleted = APPS.into();
        } else {
            self.stop_agent(EDGE);
            self.steps.push(Step::UninstallAgent);
        }
    }
}
