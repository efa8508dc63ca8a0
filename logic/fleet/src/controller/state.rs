//! The state of a controller, and what can be read from it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::blockers::Blocker;
use muster_api::constants::REVISION_HISTORY_LIMIT_ANNOTATION;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_apimachinery::interner::Interner;
use muster_work::kind_rules::KindRules;

use super::messages::Notice;
use super::objects::{Compiled, SetView};
use super::shelf::Shelf;
use crate::application::secret_prefix;
use crate::blueprint::{Blueprint, ClusterValues};
use crate::release::{Clusters, Provenance, RevisionId, Steering, UndoOrder};
use crate::replicaset::{
    HistoryLimitError, Holds, HubState, RemovalRules, ReplicaSet, Revision, StatusDraft, View,
    WorkKey, held_since, history_limit,
};
use crate::room::Footprint;
use crate::teams::TeamRules;

/// The values of all ManagedClusters.
pub type ValuesByCluster = HashMap<ClusterName, Arc<ClusterValues>>;

/// The settings of a hub.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// How long new pods must stay up, unless a set says that.
    pub min_success_time: Duration,
    /// How long removals wait.
    pub removal: RemovalRules,
    /// Whether the data of a set is protected, unless the set says that.
    pub protects_data: bool,
    /// Whether the users of releases are taken from their logins.
    pub signs_changes: bool,
    /// The rules for kinds. `None` for a client, which only follows what a hub does.
    pub rules: Option<KindRules>,
}

/// What a hub keeps current for all its sets.
#[derive(Debug, Clone, Copy)]
pub struct Surroundings<'a> {
    /// The current time.
    pub now: Timestamp,
    /// The last time at which the hub was away.
    pub returned: Option<Timestamp>,
    /// The values of the clusters.
    pub values: &'a ValuesByCluster,
}

/// The snapshots of the Secrets that the set refers to.
#[derive(Debug, Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Pins {
    pub(super) is_due: bool,
    pub(super) is_busy: bool,
    /// Whether they have been taken, or have failed, since the set last changed.
    pub(super) are_checked: bool,
    /// The Secrets that the spec has dropped, and that a release needs which goes on in its place.
    pub(super) dropped: BTreeSet<String>,
    pub(super) error: Option<String>,
}

/// The write of the record.
#[derive(Debug, Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Record {
    /// Whether a write is due or under way.
    pub(super) is_pending: bool,
    /// Whether works wait for it, or for something that it needs.
    pub(super) holds_works: bool,
    /// Whether the status waits too, so that it says nothing that a restart could revoke.
    pub(super) holds_status: bool,
    /// Whether the next release waits for the revision of an undo to be read or stored.
    pub(super) awaits_undo: bool,
    /// Whether a release was under way when the controller started. Its abort may be on its revision alone.
    pub(super) was_rolling: bool,
    /// Whether the set is new, and lacks objects of the works that it has found.
    pub(super) drops_adopted: bool,
    /// The signature on the set, unless a release has taken it.
    pub(super) signature: Option<Provenance>,
    /// The resource version that the last write has named.
    pub(super) sent_for: Option<String>,
    pub(super) error: Option<String>,
}

/// The revisions on the API server.
#[derive(Debug, Clone, Default)]
pub(super) struct Revisions {
    /// `None` if they must be listed.
    pub(super) known: Option<Vec<Revision>>,
    /// Whether a change may require a write.
    pub(super) is_dirty: bool,
    pub(super) is_busy: bool,
    /// The last error. Cleared once the history is up to date.
    pub(super) error: Option<String>,
}

/// The writes of works. [`ReplicaSet`] has the works themselves.
#[derive(Debug, Clone, Default)]
pub(super) struct Works {
    /// The works that are being written, each with the revision of its new spec.
    pub(super) in_flight: HashMap<WorkKey, Option<RevisionId>>,
    /// Whether it writes only one at a time.
    pub(super) makes_way: bool,
    /// Those of `in_flight` that were deleted meanwhile. Their response may be older than that.
    pub(super) gone_in_flight: HashSet<WorkKey>,
    /// The works whose next version counts even if it is older than the known one.
    pub(super) relisted: HashSet<WorkKey>,
    /// Works whose deletion was accepted but not yet observed.
    pub(super) deleted: HashSet<WorkKey>,
    /// Why the last write of each work has failed.
    pub(super) failed: BTreeMap<WorkKey, String>,
    /// Those of them that must not be written yet.
    pub(super) resting: HashSet<WorkKey>,
    /// Those that may be written again once no other is due.
    pub(super) retries: VecDeque<WorkKey>,
    /// The labels in the responses to writes. The router shares those in watch events.
    pub(super) written_labels: Interner<BTreeMap<String, String>>,
}

/// What the selected clusters have yet to add to the hub's store. Empty unless the hub asks.
#[derive(Debug, Clone, Default)]
pub(super) struct Room {
    /// The clusters without a work that have not been promised room.
    pub(super) waiting: BTreeSet<ClusterName>,
    /// Whether those have changed since the last review.
    pub(super) has_other_waiting: bool,
    /// The other clusters without a work.
    pub(super) admitted: BTreeSet<ClusterName>,
    /// The clusters whose works have no status yet.
    pub(super) unreported: BTreeSet<ClusterName>,
    /// Whether these three are up to date.
    pub(super) is_sorted: bool,
    /// The hash and the size of the last spec that was measured.
    pub(super) footprint: Option<([u8; 32], Footprint)>,
    /// Whether a set without works waits to learn how many clusters it has.
    pub(super) holds_works: bool,
    /// Why no cluster gets a set that has no works.
    pub(super) refusal: Option<String>,
    /// Why the waiting clusters of any other set do not get it.
    pub(super) blocker: Option<Blocker>,
}

impl Room {
    /// Returns the clusters that count as paused.
    pub(super) fn held(&self) -> Option<&BTreeSet<ClusterName>> {
        self.blocker.is_some().then_some(&self.waiting)
    }
}

/// See the module documentation.
#[derive(Debug, Clone)]
pub struct Controller {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) settings: Settings,
    pub(super) set: ReplicaSet,
    /// The set as it was last seen.
    pub(super) object: Option<(Arc<SetView>, Arc<Compiled>)>,
    pub(super) is_synced: bool,
    pub(super) teams: Arc<TeamRules>,
    /// Clusters that are paused for all sets.
    pub(super) paused: BTreeSet<ClusterName>,
    /// Clusters that lack a value of the template.
    pub(super) without_value: BTreeSet<ClusterName>,
    /// When it has first seen the set.
    pub(super) started: Option<Timestamp>,
    /// When the hub started or came back amid a rollout in which no cluster had failed.
    pub(super) resumed: Option<Timestamp>,
    pub(super) shelf: Shelf,
    pub(super) pins: Pins,
    pub(super) record: Record,
    pub(super) revisions: Revisions,
    pub(super) works: Works,
    pub(super) room: Room,
    pub(super) notices: Vec<Notice>,
}

impl Controller {
    /// Creates the controller of a set that it has yet to see.
    pub fn new(namespace: &str, name: &str, settings: Settings) -> Self {
        let mut set = ReplicaSet::new(namespace, name);
        set.set_successors(None);
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            settings,
            set,
            object: None,
            is_synced: false,
            teams: Arc::default(),
            paused: BTreeSet::new(),
            without_value: BTreeSet::new(),
            started: None,
            resumed: None,
            shelf: Shelf::default(),
            pins: Pins::default(),
            record: Record::default(),
            revisions: Revisions::default(),
            works: Works::default(),
            room: Room::default(),
            notices: Vec::new(),
        }
    }

    /// Returns the clusters, the works and the rollouts.
    pub const fn set(&self) -> &ReplicaSet {
        &self.set
    }

    /// Returns the set as it was last seen.
    pub fn object(&self) -> Option<&Arc<SetView>> {
        self.object.as_ref().map(|it| &it.0)
    }

    /// Returns its options.
    pub fn compiled(&self) -> Option<&Arc<Compiled>> {
        self.object.as_ref().map(|it| &it.1)
    }

    /// Returns whether it knows the set and its surroundings.
    pub const fn is_ready(&self) -> bool {
        self.is_synced && self.object.is_some()
    }

    /// Returns whether the set is being deleted.
    pub fn is_deleting(&self) -> bool {
        (self.object().iter()).any(|it| it.metadata.deletion_timestamp.is_some())
    }

    /// Returns the blueprint of the spec, with its parts once those are read.
    pub fn blueprint(&self) -> Option<&Arc<Blueprint>> {
        let own = &self.compiled()?.config.blueprint;
        let loaded = self.shelf.loaded(RevisionId::of(&own.hash()));
        Some(loaded.unwrap_or(own))
    }

    /// Returns why the parts or the Secrets of the spec cannot be read.
    pub fn content_error(&self) -> Option<&str> {
        self.shelf.error(self.spec_id()?)
    }

    pub(super) fn spec_id(&self) -> Option<RevisionId> {
        Some(RevisionId::of(&self.compiled()?.config.blueprint.hash()))
    }

    pub(super) fn annotations(&self) -> Option<&BTreeMap<String, String>> {
        self.object()?.metadata.annotations.as_ref()
    }

    pub(super) fn history_limit(&self) -> Result<usize, HistoryLimitError> {
        let text = (self.annotations()).and_then(|it| it.get(REVISION_HISTORY_LIMIT_ANNOTATION));
        history_limit(text.map(String::as_str))
    }

    /// Returns the revisions, once they are listed.
    pub fn revisions(&self) -> Option<&[Revision]> {
        self.revisions.known.as_deref()
    }

    /// Returns the works that are being written.
    pub fn in_flight(&self) -> impl ExactSizeIterator<Item = &WorkKey> {
        self.works.in_flight.keys()
    }

    /// Returns whether a work is being written.
    pub fn is_in_flight(&self, key: &WorkKey) -> bool {
        self.works.in_flight.contains_key(key)
    }

    /// Returns why the last write of each work has failed.
    pub const fn failed_writes(&self) -> &BTreeMap<WorkKey, String> {
        &self.works.failed
    }

    /// Returns whether the status must not be written yet.
    pub fn holds_status(&self) -> bool {
        self.record.holds_status && !self.is_deleting()
    }

    /// Returns what it has seen since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Returns the status, including the errors of its requests.
    pub fn status(&mut self) -> StatusDraft {
        let first = self.works.failed.first_key_value();
        let mut revisions = Vec::from_iter(self.history_limit().err().map(|it| it.to_string()));
        // Without snapshots, this error is the reason that the set is invalid.
        let has_snapshots = (self.blueprint()).is_some_and(|it| it.variations().is_pinned());
        revisions.extend(self.pins.error.clone().filter(|_| has_snapshots));
        let unrecorded = self.record.error.iter();
        revisions.extend(unrecorded.map(|it| format!("the release cannot be recorded: {it}")));
        let unread = self.shelf.other_error(self.spec_id()).map(str::to_owned);
        let stopped = (self.without_value.iter()).filter(|it| self.set.is_behind_unrendered(it));
        let refused = self.works.failed.keys().map(|it| &it.cluster);
        let refused_clusters = refused.chain(stopped).map(ToString::to_string).collect();
        self.set.set_hub_state(HubState {
            deleting: self.is_deleting(),
            refused: self.works.failed.len(),
            first_refused: first.map(|(key, text)| (key.cluster.to_string(), text.clone())),
            refused_clusters,
            outdated: BTreeSet::new(),
            revision_error: self.revisions.error.clone().or(unread),
            revisions,
            no_room: self.room.blocker.clone(),
        });
        self.set.status()
    }

    /// Returns what a user can do with the releases.
    pub fn steering(&self) -> Option<Steering<'_>> {
        let (blueprint, policy) = (self.blueprint()?, self.set.policy());
        Some(Steering {
            releases: policy.releases.as_deref(),
            history: self.set.history(),
            revision: RevisionId::of(&blueprint.hash()),
            manifests: RevisionId::of(&blueprint.manifests_hash()),
            failure: policy.failure.as_deref(),
            undo: UndoOrder::read(self.annotations()),
            is_refused: policy.invalid.is_some(),
        })
    }

    /// Returns since when the set is held up, if it has this status.
    pub fn held_since(&self, status: &ManifestWorkReplicaSetStatus) -> Option<Timestamp> {
        held_since(self.annotations(), status)
    }

    /// Returns what runs where. Costs O(clusters log clusters).
    pub fn view(&self) -> Option<View> {
        let set = self.set.undo_facts(secret_prefix, self.annotations());
        let holds = Holds::read(self.annotations());
        let since = self.held_since(&self.object()?.status);
        Some(self.set.view(&self.steering()?, &set, &holds, since))
    }
}
