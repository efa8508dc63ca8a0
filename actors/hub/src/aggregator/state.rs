//! The state of an aggregator, in parts.

use std::collections::HashSet;

use actix::{Context, Recipient};
use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use kube::Api;
use kube::api::{ObjectMeta, Patch, PatchParams};
use muster_api::constants as names;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_contract::freeze::Freeze;
use muster_fleet::blueprint::{Keeping, Names};
use muster_fleet::controller::{Controller, SetView, Settings};
use muster_fleet::replicaset::{Holds, Peaks, WorkKey};
use muster_runtime::supervision::{Backoff, BackoffPolicy, Running, Timer};
use muster_workqueue::TokenBucket;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::history::History;
use super::lookup::Lookup;
use super::phase_gauge::PhaseGauge;
use super::retries::Retries;
use crate::HubDeps;
use crate::room::Claim;
use crate::set_messages::{FromSet, Shared};
use crate::views::ObjectName;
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
    pub(super) controller: Controller,
    pub(super) shared: Shared,
    /// When the set has last got another spec or release, or has failed.
    pub(super) changed: Instant,
    /// What the set has yet to add to a store with a budget.
    pub(super) claim: Option<Claim>,
    pub(super) lookups: Lookups,
    pub(super) retries: Retries,
    pub(super) listing: Listing,
    /// Works that changed during the current list. Their cached state is newer than the list.
    pub(super) changed_during_list: HashSet<WorkKey>,
    /// The set was deleted with `--cascade=orphan`. A garbage collector may remove that mark first.
    pub(super) orphans_works: bool,
    pub(super) status: Status,
    pub(super) timers: Timers,
    pub(super) is_writing_finalizer: bool,
    /// Set while stopping. No new writes start.
    pub(super) stopping: bool,
}

/// The requests that a reconcile starts besides those of the controller and the status.
#[derive(Debug, Default)]
pub(super) struct Lookups {
    pub(super) clean_up: CleanUp,
    pub(super) set_check: SetCheck,
    /// Finds out whether the set, its namespace or its CRD was deleted.
    pub(super) deletion_cause: Lookup,
    pub(super) successors: Lookup,
    pub(super) freezing: Freezing,
    pub(super) no_hooks: NoHooks,
    pub(super) peaks: StoredPeaks,
    pub(super) keeping: StoredKeeping,
    pub(super) holds: StoredHolds,
    pub(super) part_names: PartNames,
}

/// Reads the objects of a large set that cannot be loaded.
#[derive(Debug, Default)]
pub(super) struct PartNames {
    pub(super) lookup: Lookup,
    /// The hash of the spec that this is about.
    pub(super) revision: Option<[u8; 32]>,
    pub(super) names: Option<Names>,
    /// Whether they are from all parts. A part cannot change.
    pub(super) is_complete: bool,
    /// Whether a missing part has had its time to appear.
    pub(super) has_waited: bool,
}

/// Writes since when the set and its clusters are paused.
#[derive(Debug, Default)]
pub(super) struct StoredHolds {
    pub(super) lookup: Lookup,
    /// What the annotation should say.
    pub(super) known: Holds,
}

/// Deletes the revisions of a set that is being deleted.
#[derive(Debug, Default)]
pub(super) struct CleanUp {
    pub(super) is_done: bool,
    pub(super) lookup: Lookup,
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
    /// Fires when a changed Secret has waited for the rest of its commit.
    pub(super) secrets: Timer,
    /// Fires when the router is due a report of the clusters that the set is in.
    pub(super) presence: Timer,
    /// Fires when clusters that wait for room are due another check.
    pub(super) room: Timer,
    /// Fires when the set may no longer have to make way for another.
    pub(super) way: Timer,
}

/// What follows each response and timer. As a trait, it lets the steps of a reconcile ask for the
/// next one without depending on the file that calls them.
pub(super) trait Reconcile {
    /// Starts the requests that are due. Called after every change.
    fn reconcile(&mut self, ctx: &mut Context<ReplicaSetAggregator>);
}

/// The result of a request on the workers. Dropping it cancels the request.
pub(super) type Reply<T> = BoxFuture<'static, Result<T, WriteError>>;

impl ReplicaSetAggregator {
    pub(super) fn new(
        deps: HubDeps,
        id: ObjectName,
        router: Recipient<FromSet>,
        shared: Shared,
        listing: Listing,
    ) -> Self {
        let settings = Settings {
            min_success_time: deps.settings.min_success_time,
            removal: deps.settings.removal,
            protects_data: deps.settings.protects_data,
            signs_changes: deps.settings.signs_changes,
            rules: Some(deps.health_rules.clone()),
        };
        Self {
            controller: Controller::new(&id.namespace, &id.name, settings),
            shared,
            changed: Instant::now(),
            claim: deps.room.clone().map(Claim::new),
            lookups: Lookups::default(),
            retries: Retries::default(),
            listing,
            changed_during_list: HashSet::new(),
            orphans_works: false,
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
    ) -> Reply<T> {
        flatten(self.deps.io.run(request))
    }

    /// Starts a merge patch of the set's metadata, whose response is the new metadata.
    pub(super) fn patch_metadata(&self, metadata: &Value) -> Reply<ObjectMeta> {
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
        self.controller.is_ready() && !matches!(self.listing, Listing::Initial) && !self.stopping
    }

    pub(super) fn has_finalizer(&self) -> bool {
        (self.controller.object().iter())
            .flat_map(|view| view.metadata.finalizers.iter().flatten())
            .any(|finalizer| finalizer == names::MANIFEST_WORK_REPLICA_SET_FINALIZER)
    }
}

fn flatten<T: 'static, E: Into<WriteError> + 'static>(task: Running<Result<T, E>>) -> Reply<T> {
    task.map(|result| result?.map_err(Into::into)).boxed()
}
