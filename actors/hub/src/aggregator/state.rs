//! The state of an aggregator, and the updates to it that need no I/O.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use actix::{Recipient, SpawnHandle};
use jiff::Timestamp;
use muster_api::constants as names;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_core::replicaset::{
    Hindrances, Pause, PlacementRef, ReplicaSet, StatusDraft, Template, WorkFacts, WorkKey,
};
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use tokio::time::Instant;

use super::phase_gauge::Counted;
use super::revisions::Revisions;
use crate::HubDeps;
use crate::set_messages::TellAgain;
use crate::views::{ObjectName, SetView, SpecHash};

/// Where the set stands with its finalizer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FinalizerStep {
    Idle,
    InFlight,
}

/// Whether works are being listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Listing {
    Not,
    /// The list with which this life begins is still to come.
    First,
    /// To compare with what is known.
    Sweep,
}

/// When the status is written next.
#[derive(Debug)]
pub(super) struct StatusWrites {
    pub(super) in_flight: bool,
    /// Something happened that may show in the status.
    pub(super) due: bool,
    /// Set while a write waits for the coalescing time or a back-off to end.
    pub(super) timer: Option<SpawnHandle>,
    pub(super) last: Option<Instant>,
    pub(super) backoff: Backoff,
}

impl Default for StatusWrites {
    fn default() -> Self {
        let backoff = Backoff::new(BackoffPolicy::REQUEST);
        Self {
            in_flight: false,
            due: false,
            timer: None,
            last: None,
            backoff,
        }
    }
}

/// The aggregator. See the module.
#[derive(Debug)]
pub struct ReplicaSetAggregator {
    pub(super) deps: HubDeps,
    pub(super) id: ObjectName,
    /// The router, asked after a restart.
    pub(super) again: Recipient<TellAgain>,
    pub(super) set: ReplicaSet,
    /// The label map of the last work written.
    shared_labels: Arc<BTreeMap<String, String>>,
    pub(super) view: Option<Arc<SetView>>,
    /// The router has told everything.
    pub(super) told: bool,
    /// A list of works that is under way.
    pub(super) listing: Listing,
    /// Works told or written in this life: newer than anything a list under way will say.
    pub(super) fresher_than_list: HashSet<WorkKey>,
    pub(super) in_flight: HashSet<WorkKey>,
    pub(super) failing: BTreeMap<WorkKey, (Backoff, String)>,
    pub(super) finalizer: FinalizerStep,
    pub(super) revisions: Revisions,
    /// Clusters that are paused for all sets.
    pub(super) paused: Arc<BTreeSet<String>>,
    /// When time alone changes something, and the timer for it.
    pub(super) wake: Option<(Timestamp, SpawnHandle)>,
    /// Works whose deletion was asked for and has not been seen.
    pub(super) deleted: HashSet<WorkKey>,
    /// The status as the API server has it, as far as known.
    pub(super) status: ManifestWorkReplicaSetStatus,
    pub(super) status_writes: StatusWrites,
    pub(super) counted: Counted,
    /// [`Stop`] was asked for.
    pub(super) stopping: bool,
}

impl ReplicaSetAggregator {
    pub(super) fn new(
        deps: HubDeps,
        id: ObjectName,
        again: Recipient<TellAgain>,
        list_works: bool,
    ) -> Self {
        Self {
            set: ReplicaSet::new(id.namespace.clone(), id.name.clone()),
            deps,
            id,
            again,
            shared_labels: Arc::default(),
            view: None,
            told: false,
            listing: if list_works {
                Listing::First
            } else {
                Listing::Not
            },
            fresher_than_list: HashSet::new(),
            in_flight: HashSet::new(),
            failing: BTreeMap::new(),
            finalizer: FinalizerStep::Idle,
            revisions: Revisions::default(),
            paused: Arc::default(),
            wake: None,
            deleted: HashSet::new(),
            status: ManifestWorkReplicaSetStatus::default(),
            status_writes: StatusWrites::default(),
            counted: Counted::default(),
            stopping: false,
        }
    }

    pub(super) const fn complete(&self) -> bool {
        self.told
            && !matches!(self.listing, Listing::First)
            && self.view.is_some()
            && !self.stopping
    }

    pub(super) fn deleting(&self) -> bool {
        self.view
            .as_ref()
            .is_some_and(|view| view.metadata.deletion_timestamp.is_some())
    }

    pub(super) fn has_finalizer(&self) -> bool {
        self.view
            .iter()
            .flat_map(|view| view.metadata.finalizers.iter().flatten())
            .any(|finalizer| finalizer == names::MANIFEST_WORK_REPLICA_SET_FINALIZER)
    }

    pub(super) fn set_changed(&mut self, view: Arc<SetView>, template_hash: SpecHash) {
        let first = self.view.is_none();
        let generation = view.metadata.generation.unwrap_or_default();
        let unchanged = self.view.as_ref().is_some_and(|old| {
            old.metadata.generation == view.metadata.generation
                && old.metadata.labels == view.metadata.labels
                && self.set.template_hash() == Some(template_hash)
        });
        if first {
            self.status = view.status.clone();
        }
        if !unchanged {
            self.set.set_template(Template {
                generation,
                spec_hash: template_hash,
                labels: view.metadata.labels.clone().unwrap_or_default(),
                placements: PlacementRef::read_all(&view.spec.placement_refs),
            });
            // A new input deserves a new try at once.
            self.failing.clear();
        }
        self.view = Some(view);
        self.revisions.due = true;
        self.pause();
    }

    /// What is not to be written, by annotations of the set and of clusters.
    pub(super) fn pause(&mut self) {
        let annotations = self
            .view
            .as_ref()
            .and_then(|view| view.metadata.annotations.as_ref());
        let mut pause = Pause::read(annotations);
        pause.clusters.extend(self.paused.iter().cloned());
        self.set.set_pause(pause);
    }

    pub(super) fn work_changed(&mut self, key: WorkKey, facts: Option<WorkFacts>) {
        self.set.tick(Timestamp::now());
        if self.listing != Listing::Not {
            self.fresher_than_list.insert(key.clone());
        }
        let Some(facts) = facts else {
            self.deleted.remove(&key);
            self.set.remove_work(&key);
            return;
        };
        // The watch may be ahead of the answer to a write, and the answer of the watch: an agent can
        // have written a status before the hub has heard that its work is there.
        let known = self.set.work(&key);
        if known.is_none_or(|known| !facts.is_before(known)) {
            self.set.set_work(key, facts);
        }
    }

    /// Makes `facts` share the label map of the last work written, if equal, to save memory.
    pub(super) fn share_labels(&mut self, facts: &mut WorkFacts) {
        if facts.labels == self.shared_labels {
            facts.labels = Arc::clone(&self.shared_labels);
        } else {
            self.shared_labels = Arc::clone(&facts.labels);
        }
    }

    /// The status as it is to be, with what only the hub knows.
    pub(super) fn draft(&mut self) -> StatusDraft {
        let first = self.failing.iter().next();
        self.set.set_hindrances(Hindrances {
            deleting: self.deleting(),
            refused: self.failing.len(),
            first_refused: first.map(|(key, (_, text))| (key.cluster.clone(), text.clone())),
            revisions: self.revisions.warnings(self.view.as_deref()),
        });
        self.set.status()
    }
}
