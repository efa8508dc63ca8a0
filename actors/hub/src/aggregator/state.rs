//! The state of an aggregator, in parts.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use actix::{Context, Recipient};
use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use kube::Api;
use kube::api::{ObjectMeta, Patch, PatchParams};
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_api::{ClusterName, constants as names};
use muster_apimachinery::interner::Interner;
use muster_contract::freeze::Freeze;
use muster_fleet::blueprint::{Blueprint, Keeping};
use muster_fleet::replicaset::{HubState, Peaks, ReplicaSet, StatusDraft, WorkKey};
use muster_runtime::supervision::{Backoff, BackoffPolicy, Running, Timer};
use muster_workqueue::TokenBucket;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::failed_writes::FailedWrites;
use super::history::History;
use super::lookup::Lookup;
use super::parts::LoadedParts;
use super::phase_gauge::PhaseGauge;
use super::revisions::{Revisions, limit_error};
use super::secrets::Pinning;
use crate::HubDeps;
use crate::set_messages::{Compiled, FromSet, Shared};
use crate::teams::TeamRules;
use crate::views::{ObjectName, SetView};
use crate::write_error::WriteError;

/// The status writes that a set may make without a pause. It earns one per coalescing interval.
const STATUS_BURST: u32 = 10;

/// Writes the works of one ManifestWorkReplicaSet and aggregates their status.
#[derive(Debug)]
pub struct ReplicaSetAggregator {
    pub(super) deps: HubDeps,
    pub(super) id: ObjectName,
    /// Resends the set's state after a restart, and passes its presence on.
    pub(super) router: Recipient<FromSet>,
    /// Decides what to write.
    pub(super) set: ReplicaSet,
    pub(super) inputs: SetInputs,
    pub(super) lookups: Lookups,
    pub(super) release: ReleaseWrites,
    pub(super) revisions: Revisions,
    pub(super) works: Works,
    pub(super) status: Status,
    pub(super) timers: Timers,
    pub(super) is_writing_finalizer: bool,
    /// Set while stopping. No new writes start.
    pub(super) stopping: bool,
}

/// What the router has sent, and what follows from it.
#[derive(Debug)]
pub(super) struct SetInputs {
    /// Whether the router has sent the initial state.
    pub(super) is_synced: bool,
    pub(super) view: Option<Arc<SetView>>,
    pub(super) compiled: Option<Arc<Compiled>>,
    pub(super) shared: Shared,
    pub(super) teams: Arc<TeamRules>,
    /// Clusters that are paused for all sets.
    pub(super) paused: BTreeSet<ClusterName>,
    /// What renders the works: the set's blueprint with the executor of the namespace.
    pub(super) renderer: Option<Arc<Blueprint>>,
    /// When the hub started or came back amid a rollout in which no cluster had failed.
    pub(super) resumed: Option<Timestamp>,
    /// The set was deleted with `--cascade=orphan`. A garbage collector may remove that mark first.
    pub(super) orphans_works: bool,
}

/// The write of the set's record of its releases.
#[derive(Debug, Default)]
pub(super) struct ReleaseWrites {
    /// Whether the stored record is missing or out of date. No work is written until that ends.
    pub(super) is_pending: bool,
    /// Whether the status waits too, so that it says nothing that a restart could revoke.
    pub(super) holds_status: bool,
    /// The resource version that the last write has named.
    pub(super) sent_for: Option<String>,
    pub(super) error: Option<String>,
}

/// The requests that a reconcile starts besides those for works, revisions and the status.
#[derive(Debug, Default)]
pub(super) struct Lookups {
    pub(super) parts: LoadedParts,
    pub(super) pinning: Pinning,
    pub(super) set_check: SetCheck,
    /// Finds out whether the set, its namespace or its CRD was deleted.
    pub(super) deletion_cause: Lookup,
    pub(super) successors: Lookup,
    pub(super) freezing: Freezing,
    pub(super) no_hooks: NoHooks,
    pub(super) peaks: StoredPeaks,
    pub(super) keeping: StoredKeeping,
}

/// The check that the set still exists, after one of its works has vanished.
#[derive(Debug, Default)]
pub(super) struct SetCheck {
    pub(super) is_due: bool,
    pub(super) lookup: Lookup,
}

/// Copies the set's freeze to its works.
#[derive(Debug, Default)]
pub(super) struct Freezing {
    /// The freeze in the set's annotation.
    pub(super) on_set: Freeze,
    /// The freeze in the annotations of the works.
    pub(super) on_works: Freeze,
    /// Whether works are frozen beyond that, until they get their next revision.
    pub(super) is_extended: bool,
    /// Whether a release has started or failed since, so that they may get none.
    pub(super) is_stale: bool,
    /// Fires when the next entry ends.
    pub(super) timer: Timer,
    pub(super) lookup: Lookup,
}

/// Annotates the works of a set whose deletion skips hooks.
#[derive(Debug, Default)]
pub(super) struct NoHooks {
    /// The UID of the set whose works have been annotated.
    pub(super) annotated_uid: Option<String>,
    pub(super) lookup: Lookup,
}

/// Stores the set's recent sizes in its annotation.
#[derive(Debug, Default)]
pub(super) struct StoredPeaks {
    pub(super) stored: Peaks,
    pub(super) lookup: Lookup,
}

/// Stores the objects that releases have marked to be kept in the set's annotation.
#[derive(Debug, Default)]
pub(super) struct StoredKeeping {
    /// The set that the lists are of.
    pub(super) uid: Option<String>,
    /// The last revision whose marks are in `current`.
    pub(super) followed: Option<[u8; 32]>,
    pub(super) current: Keeping,
    pub(super) stored: Keeping,
    pub(super) lookup: Lookup,
}

/// The lists and writes of works that are under way. [`ReplicaSet`] has the works themselves.
#[derive(Debug, Default)]
pub(super) struct Works {
    pub(super) listing: Listing,
    /// Works that changed during the current list. Their cached state is newer than the list.
    pub(super) changed_during_list: HashSet<WorkKey>,
    pub(super) in_flight: HashSet<WorkKey>,
    /// The works in `in_flight` that were deleted meanwhile. Their response may be older than that.
    pub(super) gone_in_flight: HashSet<WorkKey>,
    /// The works whose next version counts even if it is older than the known one.
    pub(super) relisted: HashSet<WorkKey>,
    /// Works whose deletion was accepted but not yet observed.
    pub(super) deleted: HashSet<WorkKey>,
    pub(super) failing: FailedWrites,
    /// The labels in the responses to writes. The router shares those in watch events.
    pub(super) written_labels: Interner<BTreeMap<String, String>>,
}

/// The list of works in progress, if any.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Listing {
    #[default]
    Idle,
    /// The list after a start or restart.
    Initial,
    /// The periodic check of the cache.
    Sweep,
}

/// The set's status, and what decides when it is written next.
#[derive(Debug)]
pub(super) struct Status {
    /// The last known status on the API server.
    pub(super) stored: ManifestWorkReplicaSetStatus,
    pub(super) last_write: LastWrite,
    /// Whether the status may have changed.
    pub(super) dirty: bool,
    /// Set while a write waits for the budget or a backoff.
    pub(super) timer: Timer,
    /// The budget of writes.
    pub(super) budget: TokenBucket,
    /// Set for a while after a write that competed with writes of works.
    pub(super) yields_to_works: bool,
    /// Also paces the retries of other requests about the set itself. A status write resets it.
    pub(super) backoff: Backoff,
    /// The budget of Events about repaired drift.
    pub(super) drift_events: TokenBucket,
    pub(super) history: History,
    pub(super) phase_gauge: PhaseGauge,
}

/// What became of the last write of the status.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LastWrite {
    Stored,
    InFlight,
    /// The server may have stored it nevertheless.
    Failed,
}

/// The timers that make an aggregator act without an update.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The one timer for all failed writes: actix polls each timer whenever the actor wakes up.
    pub(super) retry: Timer,
    /// The time that `retry` was last set for.
    pub(super) retry_at: Option<Instant>,
    /// Fires at the end of the next soak or deadline.
    pub(super) requeue: Timer,
    /// The time that `requeue` was last set for.
    pub(super) requeue_at: Option<Timestamp>,
    /// Fires when the router is due a report of the clusters that the set is in.
    pub(super) presence: Timer,
}

/// What follows each response and timer. As a trait, it lets the steps of a reconcile ask for the
/// next one without depending on the file that calls them.
pub(super) trait Reconcile {
    /// Starts the requests that are due. Called after every change.
    fn reconcile(&mut self, ctx: &mut Context<ReplicaSetAggregator>);
}

/// The result of a request on the workers. Dropping it cancels the request.
pub(super) type Response<T> = BoxFuture<'static, Result<T, WriteError>>;

impl ReplicaSetAggregator {
    pub(super) fn new(
        deps: HubDeps,
        id: ObjectName,
        router: Recipient<FromSet>,
        shared: Shared,
        listing: Listing,
    ) -> Self {
        let mut set = ReplicaSet::new(id.namespace.clone(), id.name.clone());
        set.set_successors(None);
        Self {
            set,
            inputs: SetInputs {
                is_synced: false,
                view: None,
                compiled: None,
                shared,
                teams: Arc::default(),
                paused: BTreeSet::new(),
                renderer: None,
                resumed: None,
                orphans_works: false,
            },
            lookups: Lookups::default(),
            release: ReleaseWrites::default(),
            revisions: Revisions::default(),
            works: Works {
                listing,
                ..Works::default()
            },
            status: Status {
                stored: ManifestWorkReplicaSetStatus::default(),
                last_write: LastWrite::Stored,
                dirty: false,
                timer: Timer::default(),
                budget: TokenBucket::new(deps.settings.coalesce, STATUS_BURST),
                yields_to_works: false,
                backoff: Backoff::new(BackoffPolicy::REQUEST),
                drift_events: TokenBucket::new(std::time::Duration::from_secs(60), 5),
                history: History::default(),
                phase_gauge: PhaseGauge::default(),
            },
            timers: Timers::default(),
            is_writing_finalizer: false,
            stopping: false,
            deps,
            id,
            router,
        }
    }

    /// Starts a request on the workers.
    pub(super) fn request<T: Send + 'static, E: Into<WriteError> + Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Response<T> {
        flatten(self.deps.io.run(request))
    }

    /// Starts a merge patch of the set's metadata, whose response is the new metadata.
    pub(super) fn patch_metadata(&self, metadata: &Value) -> Response<ObjectMeta> {
        let sets: Api<SetView> = Api::namespaced(self.deps.client.clone(), &self.id.namespace);
        let name = self.id.name.clone();
        let patch = Patch::Merge(json!({"metadata": metadata}));
        self.request(async move {
            let patched = sets
                .patch_metadata(&name, &PatchParams::default(), &patch)
                .await;
            patched.map(|set| set.metadata)
        })
    }

    pub(super) const fn can_reconcile(&self) -> bool {
        self.inputs.is_synced
            && !matches!(self.works.listing, Listing::Initial)
            && self.inputs.view.is_some()
            && !self.stopping
    }

    pub(super) fn deleting(&self) -> bool {
        self.inputs
            .view
            .as_ref()
            .is_some_and(|view| view.metadata.deletion_timestamp.is_some())
    }

    pub(super) fn has_finalizer(&self) -> bool {
        self.inputs
            .view
            .iter()
            .flat_map(|view| view.metadata.finalizers.iter().flatten())
            .any(|finalizer| finalizer == names::MANIFEST_WORK_REPLICA_SET_FINALIZER)
    }

    /// Returns the set's own template, with its parts once those are read.
    pub(super) fn blueprint(&self) -> Option<&Arc<Blueprint>> {
        let own = self.inputs.compiled.as_ref().map(|it| &it.config.blueprint);
        self.lookups.parts.blueprint().or(own)
    }

    /// Returns the desired status, including the aggregator's own write errors.
    pub(super) fn draft(&mut self) -> StatusDraft {
        let first = self.works.failing.errors().next();
        let mut revisions = Vec::from_iter(self.inputs.view.as_deref().and_then(limit_error));
        // Without snapshots, this error is the reason that the set is invalid.
        let has_snapshots = self
            .blueprint()
            .is_some_and(|it| it.variations().is_pinned());
        revisions.extend(self.lookups.pinning.error.clone().filter(|_| has_snapshots));
        let unrecorded = self.release.error.iter();
        revisions.extend(unrecorded.map(|it| format!("the release cannot be recorded: {it}")));
        self.set.set_hub_state(HubState {
            deleting: self.deleting(),
            refused: self.works.failing.errors().len(),
            first_refused: first.map(|(key, text)| (key.cluster.to_string(), text.to_owned())),
            revision_error: self.revisions.last_error.clone(),
            revisions,
        });
        self.set.status()
    }
}

fn flatten<T: 'static, E: Into<WriteError> + 'static>(task: Running<Result<T, E>>) -> Response<T> {
    task.map(|result| result?.map_err(Into::into)).boxed()
}
