//! What a controller takes, and what it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use muster_api::ClusterName;

use super::objects::{Compiled, SetView};
use super::work_template::WorkTemplate;
use crate::blueprint::Blueprint;
use crate::release::{Provenance, RevisionId};
use crate::replicaset::{
    Dependencies, PlacementFacts, RemovalCause, Revision, RevisionWrite, Successor, WorkFacts,
    WorkKey,
};
use crate::rollout::WindowState;
use crate::teams::TeamRules;

/// The latest state of an object, or the end of a request or of a wait.
#[derive(Debug, Clone)]
pub enum Input {
    /// The set itself, and its options.
    Set(Arc<SetView>, Arc<Compiled>),
    /// The labels or claims of this cluster have changed.
    Values(ClusterName),
    /// The selection of a placement in the set's namespace. `None` if it does not exist.
    Placement(String, Option<Arc<PlacementFacts>>),
    /// One of the set's works. `None` if it was deleted.
    Work(WorkKey, Option<Box<WorkFacts>>),
    /// A work that was read, and counts even if it is older than the known one.
    Listed(WorkKey, Box<WorkFacts>),
    /// The works are listed again, and a restore may have taken them back to earlier versions.
    Relisting,
    /// Clusters whose agents are offline, and since when.
    OfflineClusters(Arc<BTreeMap<ClusterName, Timestamp>>),
    /// The clusters that have maintenance windows, and whether those are open.
    Windows(Arc<BTreeMap<ClusterName, WindowState>>),
    /// Whether a cluster is paused for all sets.
    Paused(ClusterName, bool),
    /// The sets on both sides of `dependsOn`.
    Dependencies(Box<Dependencies>),
    /// The bindings and executors of all namespaces.
    Teams(Arc<TeamRules>),
    /// One of the Secrets that the set refers to may have changed.
    Secrets,
    /// The initial state has been sent. From now on, an unknown object does not exist.
    Synced,
    /// The other sets that want its objects. `None` if those are not known.
    Successors(Option<Vec<Successor>>),
    /// Why the set is being deleted.
    Deletion(RemovalCause),
    /// A revision may have been deleted.
    Revisions,
    /// The end of a request.
    Response(Response),
    /// A request that has failed may be sent again.
    Retry(Lane),
}

/// The requests of which one at a time is under way.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// The snapshots of Secrets.
    Pins,
    /// The content of a revision.
    Content(RevisionId),
    /// The record of the releases.
    Record,
    /// The list and the writes of revisions.
    Revisions,
    /// The writes of a work.
    Work(WorkKey),
}

/// What a controller asks of the hub's API.
#[derive(Debug, Clone)]
pub enum Request {
    /// Takes snapshots of the Secrets that the blueprint refers to, and names them in the set.
    Pin {
        /// The set.
        set: Arc<SetView>,
        /// Its blueprint.
        blueprint: Arc<Blueprint>,
        /// Further Secrets, which only earlier releases refer to. They may be missing.
        dropped: BTreeSet<String>,
        /// The Secrets that may keep an earlier value.
        lagging: BTreeSet<String>,
    },
    /// Reads the parts and the Secrets of a blueprint.
    Load(Arc<Blueprint>),
    /// Reads a revision by the name of its object, with its parts and Secrets.
    Read(RevisionId, String),
    /// Changes the annotations of the set, unless that has another resource version.
    Record(Option<String>, BTreeMap<String, Option<String>>),
    /// Lists the revisions.
    ListRevisions,
    /// Writes one.
    WriteRevision(Box<RevisionRequest>),
    /// Writes a work.
    Work(Box<WorkWrite>),
}

/// The write of a revision.
#[derive(Debug, Clone)]
pub struct RevisionRequest {
    /// The write.
    pub write: RevisionWrite,
    /// The set, unless its spec has other manifests than the revision.
    pub described_by: Option<Arc<SetView>>,
    /// The content of a revision that is created.
    pub blueprint: Option<Arc<Blueprint>>,
    /// The releases of the current revision.
    pub releases: Option<Vec<Provenance>>,
    /// The parts that the deletion of a revision makes unnecessary.
    pub unused_parts: Vec<String>,
    /// If set, the hub's other Secrets for this set are deleted.
    pub used_secrets: Option<Vec<String>>,
}

/// The write of a work.
#[derive(Debug, Clone)]
pub struct WorkWrite {
    /// The work.
    pub key: WorkKey,
    /// The write.
    pub request: WorkRequest,
    /// Why the work goes, if the write ends in that.
    pub cause: RemovalCause,
    /// The merge patch that precedes its deletion.
    pub order: Option<serde_json::Value>,
}

/// A write of one work, not yet encoded.
#[derive(Debug, Clone)]
pub enum WorkRequest {
    /// Creates it, or adopts it.
    Create {
        /// Its labels.
        labels: BTreeMap<String, String>,
        /// Its spec.
        template: WorkTemplate,
    },
    /// Changes it.
    Patch(WorkPatch),
    /// Takes its consent away.
    EndConsent,
    /// Deletes it.
    Delete,
}

/// The changes to an existing work.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct WorkPatch {
    /// The labels to remove.
    pub stale_labels: Vec<String>,
    /// The labels to set.
    pub labels: BTreeMap<String, String>,
    /// The new spec. `None` if only labels change.
    pub template: Option<WorkTemplate>,
    /// Whether the work holds on to the objects that leave it.
    pub hands_over: bool,
    /// Whether the new spec differs in nothing but health rules or orphaning rules.
    pub only_rules: bool,
    /// Whether the work keeps its revision, and may get other values. The brake has not seen those.
    pub only_values: bool,
    /// Whether the agent ignores the protection, so that the hub has to check the write.
    pub has_other_agent: bool,
    /// Whether that agent must not take over an object with the name of a manifest, or delete one that
    /// it has taken over.
    pub is_guarded: bool,
    /// The work's resource version, if it has no annotations.
    pub unannotated_version: Option<String>,
}

/// A request that has failed. Its lane rests until [`Input::Retry`].
#[derive(Debug, Clone, Default)]
pub struct Failed {
    /// What to tell users. A conflict is not worth that.
    pub text: Option<String>,
    /// Whether the template cannot be rendered for the cluster.
    pub is_unrendered: bool,
}

/// The end of a request.
#[derive(Debug, Clone)]
pub enum Response {
    /// The snapshots are taken.
    Pinned,
    /// A revision has its content.
    Loaded(RevisionId, Arc<Blueprint>),
    /// The annotations are written.
    Recorded,
    /// The revisions are listed, or one is written.
    Revisions(RevisionOutcome),
    /// A work is written.
    Work(WorkKey, WriteOutcome),
    /// It has failed. The server may have carried it out nevertheless.
    Failed(Lane, Failed),
}

/// The result of a request for revisions.
#[derive(Debug, Clone)]
pub enum RevisionOutcome {
    /// All of them.
    Listed(Vec<Revision>),
    /// The stored revision.
    Written(Box<Revision>),
    /// The revision with this name is gone.
    Deleted(String),
}

/// The result of a write of a work.
#[derive(Debug, Clone)]
pub enum WriteOutcome {
    /// The stored work. `None` if it lacks the owner label.
    Work(Option<Box<WorkFacts>>),
    /// The deletion was accepted.
    DeleteAccepted {
        /// A work without finalizers is gone at once.
        is_gone: bool,
    },
    /// The work does not exist.
    Absent,
}

/// Something that a controller has seen, and that its hub may want to act on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The agent of a cluster has repaired this drift.
    Repaired(ClusterName, Box<str>),
    /// A work is gone that nobody has deleted.
    Vanished,
    /// The record of the releases has changed.
    Releases,
    /// A release has failed for this reason.
    Failure(String),
    /// A cluster was closed to the set, or opened.
    Barred,
}
