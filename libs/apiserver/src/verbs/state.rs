//! The state that all requests to one server share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use muster_net::packing::Packer;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::blocking_pool::BlockingPool;
use super::pages::Pages;
use super::policies::Policies;
use super::raw_data::DataEncodings;
use super::renewal_queue::RenewalQueue;
use super::sent_spec::AdmittedSpecs;
use super::stats::Meter;
use crate::authn::Authenticator;
use crate::authz::admission::Admission;
use crate::authz::{Authorization, Authorizer};
use crate::model::budget::Budget;
use crate::model::object;
use crate::model::shares::Shares;
use crate::resources::conversion;
use crate::resources::registry::{Registry, ResourceDef};
use crate::store::{Expect, Omitted, Store, Stored, WriteError};

/// How many events may wait for one watch before it is closed as too slow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchQueues {
    pub(crate) remote: usize,
    pub(crate) local: usize,
}

/// The objects that no backup has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transient {
    pub(crate) resource: &'static str,
    pub(crate) label: &'static str,
}

/// The components of a running server.
pub(crate) struct ServerState {
    pub(crate) store: Arc<Store>,
    pub(crate) registry: Registry,
    pub(crate) admission: Vec<Arc<dyn Admission>>,
    pub(crate) authorizer: Authorizer,
    pub(crate) policies: Policies,
    /// One for each listener.
    authenticators: Mutex<Vec<Weak<Authenticator>>>,
    /// The memory of requests over HTTPS.
    pub(crate) remote_budget: Shares,
    /// The memory of requests in process. It has no limit, so remote clients cannot starve them.
    pub(crate) local_budget: Arc<Budget>,
    pub(crate) watch_queues: WatchQueues,
    pub(crate) meter: Meter,
    pub(crate) pages: Pages,
    pub(crate) packer: Packer,
    pub(crate) admitted_specs: AdmittedSpecs,
    pub(crate) renewals: RenewalQueue,
    pub(crate) data_encodings: DataEncodings,
    pub(crate) blocking_pool: BlockingPool,
    pub(crate) stopping: CancellationToken,
    /// Whether objects can only be created in a namespace that exists.
    pub(crate) requires_namespaces: bool,
    pub(crate) transient: Option<Transient>,
    /// See [`keep_room_for`](crate::ApiServerBuilder::keep_room_for).
    pub(crate) needed_for_changes: &'static [(&'static str, Option<&'static str>)],
    /// Set once the objects are loaded and their types are served.
    is_ready: AtomicBool,
    /// Changes when a shared storage has been loaded again.
    pub(crate) reloads: watch::Sender<()>,
    /// Why other processes get no objects, if they do not.
    pub(crate) withheld: watch::Sender<Option<String>>,
}

impl Drop for ServerState {
    fn drop(&mut self) {
        self.stopping.cancel();
    }
}

impl ServerState {
    pub(crate) fn new(
        store: Store,
        registry: Registry,
        admission: Vec<Arc<dyn Admission>>,
        authorization: Authorization,
        request_bytes: usize,
        watch_queues: WatchQueues,
    ) -> Self {
        let store = Arc::new(store);
        Self {
            authorizer: Authorizer::new(authorization, store.clone()),
            store,
            registry,
            admission,
            policies: Policies::default(),
            authenticators: Mutex::default(),
            remote_budget: Shares::new(request_bytes),
            local_budget: Budget::new(usize::MAX),
            watch_queues,
            meter: Meter::default(),
            pages: Pages::default(),
            packer: Packer::default(),
            admitted_specs: AdmittedSpecs::default(),
            renewals: RenewalQueue::default(),
            data_encodings: DataEncodings::default(),
            blocking_pool: BlockingPool::default(),
            stopping: CancellationToken::new(),
            requires_namespaces: true,
            transient: None,
            needed_for_changes: &[],
            is_ready: AtomicBool::new(false),
            reloads: watch::Sender::default(),
            withheld: watch::Sender::default(),
        }
    }

    /// Until then, requests fail. An empty list would tell clients that everything was deleted.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    pub(crate) fn mark_ready(&self) {
        self.is_ready.store(true, Ordering::Release);
    }

    /// Makes a listener's tokens known to token reviews and requests, while it runs.
    pub(crate) fn add_authenticator(&self, authenticator: &Arc<Authenticator>) {
        let mut all = self
            .authenticators
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        all.push(Arc::downgrade(authenticator));
    }

    pub(super) fn authenticators(&self) -> Vec<Arc<Authenticator>> {
        let all = self
            .authenticators
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).collect()
    }

    /// Stores an object of a type. It is left in the storage version, with its new revision.
    pub(crate) async fn put(
        &self,
        def: &ResourceDef,
        expect: Expect,
        object: &mut Value,
    ) -> Result<Arc<Stored>, WriteError> {
        let draft = draft(def, object, &Omitted::default());
        let stored = self.store.put(&def.key, expect, draft).await?;
        object::set_meta(
            object,
            "resourceVersion",
            stored.revision.to_string().into(),
        );
        Ok(stored)
    }

    /// Removes an object of a type; `object` is its last state.
    pub(crate) async fn remove(
        &self,
        def: &ResourceDef,
        revision: u64,
        mut object: Value,
    ) -> Result<Arc<Stored>, WriteError> {
        let draft = draft(def, &mut object, &Omitted::default());
        self.store.remove(&def.key, revision, draft).await
    }
}

/// Serialises an object in the storage version, without a resource version.
pub(super) fn draft(def: &ResourceDef, object: &mut Value, omitted: &Omitted) -> Stored {
    object["kind"] = json!(def.kind);
    conversion::convert(object, &def.storage_api_version);
    object::set_meta(object, "resourceVersion", Value::Null);
    Stored::encode(object, omitted, &def.selectable)
}
