//! The state of a replica set and its accessors.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use jiff::Timestamp;
use muster_api::replicaset::{GateStatus, RolloutStatus};
use muster_api::{ClusterName, WorkName};
use muster_apimachinery::interner::Interner;

use super::delivery::gate_wait::Wait;
use super::delivery::stages::Stages;
use super::delivery::transit::Transit;
use super::dependencies::{Dependencies, Successor};
use super::hub_state::HubState;
use super::inputs::{Inputs, Pause, PlacementFacts, PlanError, Template, WorkFacts};
use super::naming::placement_label;
use super::parts::Parts;
use super::policy::Policy;
use super::removal::consent::ConsentWatch;
use super::removal::rules::Removal;
use super::status::counts::{Counts, PackedCounts};
use super::status::feedback_report::Shape;
use super::status::overlap::Overlap;
use super::status::problems::{ProblemIndex, WorkProblem};
use super::status::running::{Running, Share};
use super::status::sums::FeedbackSums;
use super::status::unknown::Unknown;
use super::work_key::WorkKey;
use crate::release::{Failure, History, RevisionId, Seen, State};
use crate::rollout::{PlacedGates, Rollout, WindowState};

/// The reason rollouts must be rebuilt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replan {
    /// Placements or strategies have changed.
    Clusters,
    /// The template has changed, so every cluster starts over.
    Template,
}

/// The direction of a set, which follows from its stored record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Course {
    /// Clusters get the template.
    Forward,
    /// An option is invalid, so nothing is written but the rollbacks of earlier releases.
    Invalid,
    /// The release has failed, and nobody has asked for a rollback.
    Stopped,
    /// The hub has yet to read the revisions to go back to.
    Unread,
    /// There is none.
    Stranded,
    /// Its clusters go back, or stay with another release than that of the spec. An invalid option
    /// does not stop that.
    Back {
        /// The number of the release that most clusters run afterwards.
        revision: u32,
    },
}

#[derive(Debug, Clone)]
pub(super) struct Work {
    pub(super) facts: WorkFacts,
    pub(super) contribution: PackedCounts,
    /// Whether `facts.report` is part of the sums.
    pub(super) reported: bool,
    /// How it counts for its release, if it does.
    pub(super) share: Option<Share>,
}

impl Work {
    /// Returns whether the work is counted and has the current template, or in a rollback any other.
    pub(super) const fn is_current(&self) -> bool {
        self.contribution.is_current()
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Placement {
    /// `None` while the Placement does not exist.
    pub(super) facts: Option<Arc<PlacementFacts>>,
    /// The rollout to the clusters that no earlier placement selects.
    pub(super) rollout: Option<Result<Rollout, PlanError>>,
    /// If that cannot be planned and the set has `onFailure`: the waves, limits and deadlines by which
    /// its clusters are still judged and go back, as under a refused spec. It starts no cluster.
    pub(super) standby: Option<Rollout>,
    pub(super) gates: PlacedGates,
    pub(super) stages: Stages,
    /// Whether failing clusters keep others from their turn.
    pub(super) is_stopped: bool,
    /// The gate that holds the rollout back.
    pub(super) wait: Option<Wait>,
    /// The last wait that an earlier cluster has interrupted, as by a repair.
    pub(super) interrupted: Option<GateStatus>,
    /// By the group of a soak, when the hub last began to see a healthy cluster there.
    pub(super) watched_since: BTreeMap<String, Timestamp>,
    pub(super) count: Counts,
    /// Work names by cluster. The first one that is not being deleted represents the cluster.
    pub(super) works: BTreeMap<ClusterName, Vec<WorkName>>,
    /// The labels that its works must have.
    pub(super) labels: BTreeMap<String, String>,
}

/// The state of one replica set. See the module documentation.
#[derive(Debug, Clone)]
pub struct ReplicaSet {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) template: Option<Template>,
    pub(super) inputs: Inputs,
    pub(super) policy: Policy,
    pub(super) history: History,
    pub(super) seen: Seen,
    /// The position in the status of an earlier hub, until the rollouts have first advanced.
    pub(super) resumed: Option<RolloutStatus>,
    /// Label keys dropped from the template, which must be removed from the works.
    pub(super) retired_labels: BTreeSet<String>,
    pub(super) placements: BTreeMap<String, Placement>,
    /// Stands in for a placement in the clusters that none selects. It has only a standby, and no works.
    pub(super) unplaced: Option<Placement>,
    /// Boxed, because up to half of the table is empty.
    pub(super) works: HashMap<WorkKey, Box<Work>>,
    /// The works whose placement is not referenced.
    pub(super) orphans: BTreeSet<WorkKey>,
    pub(super) parts: Parts,
    pub(super) removal: Removal,
    pub(super) consent_watch: ConsentWatch,
    /// `None` while they are unknown.
    pub(super) successors: Option<Vec<Successor>>,
    /// The works whose consent to prune data has yet to be compared with that of the set.
    pub(super) unchecked_consents: BTreeSet<WorkKey>,
    pub(super) dependencies: Dependencies,
    /// The clusters for which the template cannot be rendered, and why.
    pub(super) unrendered: BTreeMap<ClusterName, String>,
    /// The selected clusters whose works were rendered with earlier inputs.
    pub(super) outdated: BTreeSet<ClusterName>,
    pub(super) running: Running,
    pub(super) sums: FeedbackSums,
    /// The works in `sums` whose status is truncated.
    pub(super) truncated: BTreeSet<WorkKey>,
    pub(super) shapes: Interner<Shape>,
    pub(super) overlap: Overlap,
    pub(super) problems: ProblemIndex,
    /// Clusters usually fail in only a few ways.
    pub(super) known_problems: Interner<WorkProblem>,
    /// Number of selected clusters.
    pub(super) desired: usize,
    pub(super) hub_state: HubState,
    /// Clusters with offline agents, and when each went offline.
    pub(super) offline: Arc<BTreeMap<ClusterName, Timestamp>>,
    pub(super) unknown: Unknown,
    /// The clusters that have maintenance windows.
    pub(super) windows: Arc<BTreeMap<ClusterName, WindowState>>,
    /// Those of them whose annotation is invalid.
    pub(super) invalid_windows: BTreeSet<ClusterName>,
    pub(crate) transit: Transit,
    /// Whether a replaced release may have a new result.
    pub(super) is_review_due: bool,
    /// The clusters that have an earlier revision, with values that they no longer have.
    pub(super) old_values: BTreeSet<ClusterName>,
    /// When clusters without a result have come back from an absence or a pause.
    pub(super) returned: HashMap<ClusterName, Timestamp>,
    pub(super) pause: Pause,
    /// The clusters that the set's namespace may not use, or that are suspended.
    pub(super) barred: BTreeSet<ClusterName>,
    /// Those of them that are only suspended.
    pub(super) suspended: BTreeSet<ClusterName>,
    /// Set when the rollouts must be rebuilt.
    pub(super) replan: Option<Replan>,
    /// Whether several changes are being made, so that the indexes are rebuilt after the last.
    pub(super) is_configuring: bool,
    pub(super) is_rebuild_due: bool,
    /// Time of the last tick.
    pub(super) now: Timestamp,
    /// The clusters to reconcile.
    pub(super) dirty: BTreeSet<ClusterName>,
    /// The clusters to reconcile even if only the status of a work changes.
    pub(super) awaits_status: BTreeSet<ClusterName>,
}

impl Placement {
    /// Adds a work, keeping the names of its cluster in order.
    pub(super) fn add_work(&mut self, key: &WorkKey) {
        // Nearly every cluster has one work.
        let names = self.works.entry(key.cluster.clone());
        let names = names.or_insert_with(|| Vec::with_capacity(1));
        if let Err(at) = names.binary_search(&key.name) {
            names.insert(at, key.name.clone());
        }
    }

    pub(super) fn rollout(&self) -> Option<&Rollout> {
        self.rollout.as_ref()?.as_ref().ok()
    }

    pub(super) fn rollout_mut(&mut self) -> Option<&mut Rollout> {
        self.rollout.as_mut()?.as_mut().ok()
    }

    /// Returns its rollout, or else its standby.
    pub(super) fn order(&self) -> Option<&Rollout> {
        self.standby.as_ref().or_else(|| self.rollout())
    }

    pub(super) fn order_mut(&mut self) -> Option<&mut Rollout> {
        let planned = self.rollout.as_mut().and_then(|it| it.as_mut().ok());
        planned.or(self.standby.as_mut())
    }

    /// Returns the keys of its works in a cluster, in order.
    pub(super) fn keys_in(&self, cluster: &ClusterName) -> impl Iterator<Item = WorkKey> {
        let names = self.works.get(cluster).into_iter().flatten();
        names.map(|name| WorkKey {
            cluster: cluster.clone(),
            name: name.clone(),
        })
    }

    pub(super) fn is_decided(&self) -> bool {
        self.facts.as_ref().is_some_and(|facts| facts.is_decided)
    }

    pub(super) fn selects(&self, cluster: &str) -> bool {
        let facts = self.facts.as_ref();
        facts.is_some_and(|facts| facts.clusters.contains(cluster))
    }
}

impl ReplicaSet {
    /// Creates an empty set.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
            template: None,
            inputs: Inputs::default(),
            policy: Policy::default(),
            history: History::default(),
            seen: Seen::default(),
            resumed: None,
            retired_labels: BTreeSet::new(),
            placements: BTreeMap::new(),
            unplaced: None,
            works: HashMap::new(),
            orphans: BTreeSet::new(),
            parts: Parts::default(),
            removal: Removal::new(),
            consent_watch: ConsentWatch::default(),
            successors: Some(Vec::new()),
            unchecked_consents: BTreeSet::new(),
            dependencies: Dependencies::default(),
            unrendered: BTreeMap::new(),
            outdated: BTreeSet::new(),
            running: Running::default(),
            sums: FeedbackSums::default(),
            truncated: BTreeSet::new(),
            shapes: Interner::default(),
            overlap: Overlap::default(),
            problems: ProblemIndex::default(),
            known_problems: Interner::default(),
            desired: 0,
            hub_state: HubState::default(),
            offline: Arc::default(),
            unknown: Unknown::default(),
            windows: Arc::default(),
            invalid_windows: BTreeSet::new(),
            transit: Transit::default(),
            is_review_due: false,
            old_values: BTreeSet::new(),
            returned: HashMap::new(),
            pause: Pause::default(),
            barred: BTreeSet::new(),
            suspended: BTreeSet::new(),
            replan: None,
            is_configuring: false,
            is_rebuild_due: false,
            now: Timestamp::UNIX_EPOCH,
            dirty: BTreeSet::new(),
            awaits_status: BTreeSet::new(),
        }
    }

    /// Records the set's deletion state and write errors.
    pub(crate) fn set_hub_state(&mut self, hub_state: HubState) {
        self.hub_state = hub_state;
    }

    /// Returns the keys of all known works.
    pub fn work_keys(&self) -> impl Iterator<Item = WorkKey> {
        self.all_works().map(|(key, _)| key)
    }

    pub(super) fn all_works(&self) -> impl Iterator<Item = (WorkKey, &WorkFacts)> {
        let firsts = self.works.iter().map(|(key, it)| (key.clone(), &it.facts));
        firsts.chain(self.parts.all())
    }

    /// Returns the live works of a cluster, without the further parts.
    pub(super) fn live_works_in(&self, cluster: &ClusterName) -> impl Iterator<Item = WorkKey> {
        let lowest = WorkKey {
            cluster: cluster.clone(),
            name: WorkName::default(),
        };
        let orphans = self.orphans.range(lowest..);
        let orphans = orphans.take_while(move |key| key.cluster == *cluster);
        let placed = self.placements.values().flat_map(|it| it.keys_in(cluster));
        let all = placed.chain(orphans.cloned());
        all.filter(|key| self.has_live_work(key))
    }

    /// Returns whether a work exists and is not being deleted.
    pub fn has_live_work(&self, key: &WorkKey) -> bool {
        self.work(key).is_some_and(|work| !work.deleting)
    }

    /// Looks up a work. The first work of a large set has the state of all its parts.
    pub fn work(&self, key: &WorkKey) -> Option<&WorkFacts> {
        let first = self.works.get(key).map(|work| &work.facts);
        first.or_else(|| self.parts.get(key))
    }

    /// Returns whether a placement of the set selects the cluster.
    pub fn is_selected(&self, cluster: &str) -> bool {
        self.placements.values().any(|it| it.selects(cluster))
    }

    /// Returns what the set knows of the sets on both sides of `dependsOn`.
    pub const fn dependencies(&self) -> &Dependencies {
        &self.dependencies
    }

    /// Returns whether the set is being removed from all clusters.
    pub const fn is_being_deleted(&self) -> bool {
        self.removal.deletion.is_some()
    }

    /// Returns the hash of the current template, if one is set.
    pub fn template_hash(&self) -> Option<[u8; 32]> {
        self.template.as_ref().map(|template| template.spec_hash)
    }

    /// Returns what steers the set's releases.
    pub const fn policy(&self) -> &Policy {
        &self.policy
    }

    pub(crate) fn template_id(&self) -> Option<RevisionId> {
        self.template
            .as_ref()
            .map(|it| RevisionId::of(&it.spec_hash))
    }

    /// Returns why the release of the template or that of the spec has failed, if it has.
    pub fn failure(&self) -> Option<&Failure> {
        let failure = self.policy.failure.as_deref()?;
        let is_own = failure.is_of(self.template_id()?) && !self.policy.is(State::Complete);
        (is_own || self.policy.is_barred).then_some(failure)
    }

    pub(super) fn course(&self) -> Course {
        match (self.failure()).map_or(Course::Forward, |it| self.course_after(it)) {
            back @ Course::Back { .. } => back,
            _ if self.policy.invalid.is_some() => Course::Invalid,
            other => other,
        }
    }

    fn course_after(&self, failure: &Failure) -> Course {
        let releases = self.policy.releases.as_ref();
        if let Some(other) = releases.filter(|_| self.has_stand_in()) {
            let revision = other.last_complete().unwrap_or(&other.current).number;
            return Course::Back { revision };
        }
        let Some(releases) = releases.filter(|it| it.current.goes_back) else {
            let is_wanted = failure.rollback || self.policy.rolls_back;
            return if is_wanted {
                Course::Unread
            } else {
                Course::Stopped
            };
        };
        let restored = releases.restored.and_then(|it| releases.get(it));
        match restored.filter(|it| !self.history.lacks(it.revision)) {
            None => Course::Stranded,
            Some(it) if self.history.get(it.revision).is_none() => Course::Unread,
            Some(it) => Course::Back {
                revision: it.number,
            },
        }
    }

    /// Returns whether the current release goes on instead of a spec that has failed or was undone.
    pub(crate) fn has_stand_in(&self) -> bool {
        self.policy.is_barred && !self.policy.is(State::Failed)
    }

    /// Returns whether the whole set is paused.
    pub const fn is_paused(&self) -> bool {
        self.pause.all
    }

    /// Returns the number of clusters selected by any placement.
    pub const fn desired_total(&self) -> usize {
        self.desired
    }

    /// Resolves a label value to the name of a referenced placement.
    pub(super) fn placement_of(&self, label: &str) -> Option<String> {
        if self.placements.contains_key(label) {
            return Some(label.to_owned());
        }
        self.placements
            .keys()
            .find(|name| placement_label(name) == label)
            .cloned()
    }

    /// Returns whether no further cluster may get the template.
    pub(crate) fn is_halted(&self) -> bool {
        let revision = self.template_id();
        let mut stored = self.policy.releases.iter().map(|it| &it.current);
        self.policy.invalid.is_some()
            || self.failure().is_some() && !self.has_stand_in()
            || stored.any(|it| it.state == State::Failed || Some(it.revision) != revision)
    }

    /// Returns the placements in the order of the spec.
    pub(super) fn referenced(&self) -> impl Iterator<Item = (&String, &Placement)> {
        let references = self.template.iter().flat_map(|it| &it.placements);
        references.filter_map(|it| self.placements.get_key_value(&it.name))
    }

    /// Returns the work that represents a cluster.
    pub(crate) fn first_work(&self, cluster: &ClusterName) -> Option<&WorkFacts> {
        self.work(&self.live_works_in(cluster).next()?)
    }

    pub(super) fn rollouts_mut(&mut self) -> impl Iterator<Item = &mut Rollout> {
        self.placements
            .values_mut()
            .filter_map(Placement::rollout_mut)
    }

    /// Returns the number of clusters whose work reports objects that have left it and were kept.
    pub fn clusters_with_kept_objects(&self) -> u32 {
        let all: u32 = self.placements.values().map(|it| it.count.kept).sum();
        all.saturating_sub(self.overlap.total.kept)
    }

    /// Returns the first closed gate.
    pub(crate) fn wait(&self) -> Option<&Wait> {
        self.placements.values().find_map(|it| it.wait.as_ref())
    }

    pub(super) fn recheck_gates(&mut self) {
        for wait in self
            .placements
            .values_mut()
            .filter_map(|it| it.wait.as_mut())
        {
            wait.recheck = Some(Timestamp::MIN);
        }
    }
}
