//! The state of a replica set and its accessors.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use jiff::Timestamp;

use super::counts::{Part, Share};
use super::feedback_report::Shapes;
use super::hub_state::Hindrances;
use super::inputs::{Pause, PlacementFacts, PlanError, Template, WorkFacts};
use super::naming::placement_label;
use super::overlap::Overlap;
use super::problems::{Trouble, Troubles};
use super::sums::FeedbackSums;
use super::work_key::WorkKey;
use crate::rollout::Rollout;

/// Why rollouts have to be built anew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replan {
    /// Placements or strategies have changed.
    Clusters,
    /// The template has: every cluster needs its turn again.
    Template,
}

#[derive(Debug)]
pub(super) struct Work {
    pub(super) facts: WorkFacts,
    pub(super) part: Part,
    /// Whether `facts.report` is part of the sums.
    pub(super) reported: bool,
}

impl Work {
    /// Whether it counts, and has the current template.
    pub(super) const fn is_current(&self) -> bool {
        self.part.is_current()
    }
}

#[derive(Debug, Default)]
pub(super) struct Placement {
    /// `None` while the Placement does not exist.
    pub(super) facts: Option<Arc<PlacementFacts>>,
    /// Over the clusters that no earlier placement selects; or why there can be none.
    pub(super) rollout: Option<Result<Rollout, PlanError>>,
    pub(super) count: Share,
    /// The work that stands for a cluster: the first by name among those not deleting.
    pub(super) works: BTreeMap<String, BTreeSet<String>>,
}

/// State of one replica set. See the module.
#[derive(Debug)]
pub struct ReplicaSet {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) template: Option<Template>,
    /// Keys of labels that an earlier template had and this one has not: they leave the works.
    pub(super) retired_labels: BTreeSet<String>,
    pub(super) placements: BTreeMap<String, Placement>,
    pub(super) works: HashMap<WorkKey, Work>,
    pub(super) sums: FeedbackSums,
    /// The works in `sums` whose status is truncated.
    pub(super) truncated: BTreeSet<WorkKey>,
    pub(super) shapes: Shapes,
    pub(super) overlap: Overlap,
    pub(super) troubles: Troubles,
    /// The trouble that was told last: mostly, all clusters have the same.
    pub(super) last_trouble: Option<Arc<Trouble>>,
    /// Number of selected clusters.
    pub(super) desired: usize,
    pub(super) hindrances: Hindrances,
    /// Clusters whose agents are away, and since when.
    pub(super) away: Arc<BTreeMap<String, Timestamp>>,
    pub(super) pause: Pause,
    /// Whether the rollouts have to be built anew, and for a new template.
    pub(super) replan: Option<Replan>,
    /// The time that was told last.
    pub(super) now: Timestamp,
    /// Clusters whose wanted and existing works may differ, per placement name. The empty name
    /// stands for works of placements that are not referenced.
    pub(super) dirty: BTreeSet<(String, String)>,
}

impl Placement {
    pub(super) fn rollout(&self) -> Option<&Rollout> {
        self.rollout.as_ref()?.as_ref().ok()
    }

    pub(super) fn rollout_mut(&mut self) -> Option<&mut Rollout> {
        self.rollout.as_mut()?.as_mut().ok()
    }

    pub(super) fn selects(&self, cluster: &str) -> bool {
        let facts = self.facts.as_ref();
        facts.is_some_and(|facts| facts.clusters.contains(cluster))
    }
}

impl ReplicaSet {
    /// A set that knows nothing yet.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
            template: None,
            retired_labels: BTreeSet::new(),
            placements: BTreeMap::new(),
            works: HashMap::new(),
            sums: FeedbackSums::default(),
            truncated: BTreeSet::new(),
            shapes: Shapes::default(),
            overlap: Overlap::default(),
            troubles: Troubles::default(),
            last_trouble: None,
            desired: 0,
            hindrances: Hindrances::default(),
            away: Arc::default(),
            pause: Pause::default(),
            replan: None,
            now: Timestamp::UNIX_EPOCH,
            dirty: BTreeSet::new(),
        }
    }

    /// Which agents are away, and since when: nobody knows how their clusters are now.
    pub fn set_away(&mut self, away: Arc<BTreeMap<String, Timestamp>>) {
        self.away = away;
    }

    /// What else stands in the way, which only the hub knows.
    pub fn set_hindrances(&mut self, hindrances: Hindrances) {
        self.hindrances = hindrances;
    }

    /// Keys of the works that exist.
    pub fn work_keys(&self) -> impl Iterator<Item = &WorkKey> {
        self.works.keys()
    }

    /// Whether a work exists and is not being deleted.
    pub fn has_live_work(&self, key: &WorkKey) -> bool {
        self.works.get(key).is_some_and(|work| !work.facts.deleting)
    }

    /// What is known of a work.
    pub fn work(&self, key: &WorkKey) -> Option<&WorkFacts> {
        self.works.get(key).map(|work| &work.facts)
    }

    /// Hash of the template that works are to carry; `None` while none is known.
    pub fn template_hash(&self) -> Option<[u8; 32]> {
        self.template.as_ref().map(|template| template.spec_hash)
    }

    /// Whether nothing of the set is to be written for now.
    pub const fn is_paused(&self) -> bool {
        self.pause.all
    }

    /// Clusters selected by any placement.
    pub const fn desired_total(&self) -> usize {
        self.desired
    }

    /// The referenced placement that a label value means.
    pub(super) fn placement_of(&self, label: &str) -> Option<String> {
        if self.placements.contains_key(label) {
            return Some(label.to_owned());
        }
        self.placements
            .keys()
            .find(|name| placement_label(name) == label)
            .cloned()
    }
}
