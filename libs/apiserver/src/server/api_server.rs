//! The server's handle and its builder.

use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::authorization::v1::SubjectAccessReviewSpec;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Resource;
use tokio::sync::{mpsc, watch};

use super::memory::Memory;
use super::mirror::{Mirror, MirrorError};
use super::setup::{BuildError, Setup};
use super::storage::Storage;
use crate::authz::admission::Admission;
use crate::authz::{Authorization, Authorize, Decision, UserInfo};
use crate::controllers::GarbageCollection;
use crate::encryption::Keyring;
use crate::http::service::ApiService;
use crate::resources::registry::{Registry, resource_key};
use crate::store::specs::SharedSpecs;
use crate::store::{Demand, Limits, Shortage};
use crate::verbs::policies::Policies;
use crate::verbs::state::{ServerState, Transient, WatchQueues};
use crate::verbs::stats::Stats;

/// Past events kept per resource. Kubernetes' watch cache grows to 102,400; 4,096 covers a client
/// that was disconnected for 40 s at 100 changes a second.
const HISTORY_EVENTS: usize = 4096;

/// kube-apiserver allows 100 to 1,000 events, depending on the resource. A controller in this process
/// shares its cores with the writers and would spend even more on a new list, so it may fall
/// further behind. The history's memory budget bounds both.
const WATCH_QUEUES: WatchQueues = WatchQueues {
    remote: 4096,
    local: 65_536,
};

/// Configures and starts an [`ApiServer`].
#[derive(Debug)]
#[must_use]
pub struct ApiServerBuilder {
    storage: Storage,
    keys: Keyring,
    admission: Vec<Arc<dyn Admission>>,
    policies: Vec<serde_json::Value>,
    authorization: Authorization,
    anonymous: bool,
    requires_namespaces: bool,
    transient: Option<Transient>,
    crds: Vec<(CustomResourceDefinition, bool)>,
    indexed_labels: &'static [(&'static str, &'static str)],
    shared_specs: Vec<SharedSpecs>,
    needed_for_changes: &'static [(&'static str, Option<&'static str>)],
    history_events: usize,
    watch_queues: WatchQueues,
    memory: Memory,
    garbage_collection: Option<GarbageCollection>,
}

impl ApiServerBuilder {
    /// Sets the storage backend. The default is [`Storage::Memory`].
    pub fn storage(mut self, storage: Storage) -> Self {
        self.storage = storage;
        self
    }

    /// Encrypts a database file or PostgreSQL. Objects that are stored in plain text or with a later
    /// key are converted to the first, now and whenever that changes.
    pub fn encryption(mut self, keys: Keyring) -> Self {
        self.keys = keys;
        self
    }

    /// Adds an admission hook. Hooks run in this order until one denies.
    pub fn admission(mut self, admission: Arc<dyn Admission>) -> Self {
        self.admission.push(admission);
        self
    }

    /// Enforces the ValidatingAdmissionPolicies and their bindings among these objects, without storing
    /// them. Such a server also refuses the admission rules that it cannot enforce, such as webhooks.
    pub fn policies(mut self, objects: impl IntoIterator<Item = serde_json::Value>) -> Self {
        self.policies.extend(objects);
        self
    }

    /// Sets the authorization mode. The default is [`Authorization::AlwaysAllow`].
    pub fn authorization(mut self, authorization: Authorization) -> Self {
        self.authorization = authorization;
        self
    }

    /// Sets whether requests without a token reach RBAC as `system:anonymous`. By default they do.
    pub fn anonymous(mut self, allowed: bool) -> Self {
        self.anonymous = allowed;
        self
    }

    /// Sets whether objects can only be created in a namespace that exists. By default they can.
    pub fn require_namespaces(mut self, required: bool) -> Self {
        self.requires_namespaces = required;
        self
    }

    /// Leaves the objects of a resource that have a label out of backups. The resource is named as in
    /// a [`BackupEntry`](crate::BackupEntry).
    pub const fn omit_from_backups(mut self, resource: &'static str, label: &'static str) -> Self {
        self.transient = Some(Transient { resource, label });
        self
    }

    /// Installs a CRD at startup, replacing a stored one of the same name.
    pub fn crd(mut self, crd: CustomResourceDefinition) -> Self {
        self.crds.push((crd, false));
        self
    }

    /// Like [`Self::crd`], for a CRD that a test has installed that way. A new or unchanged one is
    /// not validated and gets no field managers, and its schema is compiled on first use. That
    /// request panics if the schema is invalid.
    pub fn trusted_crd(mut self, crd: CustomResourceDefinition) -> Self {
        self.crds.push((crd, true));
        self
    }

    /// Indexes one label per resource, such as `("deployments.apps", "app")`. A list that selects
    /// a single value of it then skips the other objects. By default no label is indexed.
    pub fn index_labels(mut self, labels: &'static [(&'static str, &'static str)]) -> Self {
        self.indexed_labels = labels;
        self
    }

    /// Stores each large spec of a custom resource once, however many objects have it or a similar one.
    /// With selectable fields, each write reads the whole spec.
    pub fn share_specs(mut self, specs: SharedSpecs) -> Self {
        self.shared_specs.push(specs);
        self
    }

    /// Lets new objects of these resources into a store that is too full for others, because a change
    /// of existing objects needs them. With a label, that holds only for the objects that have it.
    pub const fn keep_room_for(
        mut self,
        needed: &'static [(&'static str, Option<&'static str>)],
    ) -> Self {
        self.needed_for_changes = needed;
        self
    }

    /// Sets how many past events per resource a watch can resume from.
    pub fn watch_history(mut self, events: usize) -> Self {
        self.history_events = events;
        self
    }

    /// Sets how many events may wait for one watch before it is closed as too slow.
    pub fn watch_queue(mut self, events: usize) -> Self {
        let [remote, local] = [events.max(1); 2];
        self.watch_queues = WatchQueues { remote, local };
        self
    }

    /// Sets the memory limits. The default is [`Memory::DEFAULT_LIMITS`].
    pub fn memory_limits(mut self, limits: Memory) -> Self {
        self.memory = limits;
        self
    }

    /// Deletes the dependents of deleted owners and the contents of deleted namespaces, as
    /// kube-controller-manager does. By default neither happens, as on a bare kube-apiserver.
    pub fn garbage_collection(mut self, options: GarbageCollection) -> Self {
        self.garbage_collection = Some(options);
        self
    }

    /// Opens the storage and starts the server.
    ///
    /// # Errors
    ///
    /// Fails if the database file is corrupt, inaccessible or written by another program, or if a
    /// CRD is invalid. With a shared storage, failures are logged and retried instead.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use muster_apiserver::{ApiServer, Storage};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let storage = Storage::Redb(dir.path().join("state.redb"));
    /// let server = ApiServer::builder().storage(storage).build().await?;
    /// assert_eq!(server.client().apiserver_version().await?.major, "1");
    /// server.shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn build(self) -> Result<ApiServer, BuildError> {
        let registry = Registry::new();
        let limits = Limits {
            history_events: self.history_events,
            object_bytes: self.memory.objects,
            history_bytes: self.memory.history,
        };
        let mut store = self.storage.open(limits, &self.keys)?;
        store.share_specs(self.shared_specs);
        for def in &registry.types().all {
            store.reindex(&def.key, &def.selectable);
        }
        for &(resource, label) in self.indexed_labels {
            store.index_label(&resource.into(), label);
        }
        let mut state = ServerState::new(
            store,
            registry,
            self.admission,
            self.authorization,
            self.memory.requests,
            self.watch_queues,
        );
        state.requires_namespaces = self.requires_namespaces;
        state.transient = self.transient;
        state.needed_for_changes = self.needed_for_changes;
        state.policies = Policies::new(&self.policies);
        let inner = Arc::new(state);
        let mut setup = Setup {
            crds: self.crds,
            garbage_collection: self.garbage_collection,
        };
        if self.storage.is_shared() {
            setup.follow(&inner).await;
        } else {
            setup.run(&inner).await?;
        }
        // As in kube-apiserver, `AlwaysAllow` disables anonymous access.
        let anonymous = self.anonymous && self.authorization == Authorization::Rbac;
        Ok(ApiServer { inner, anonymous })
    }
}

/// A handle to a running server. Clones refer to the same server.
#[derive(Clone)]
pub struct ApiServer {
    pub(crate) inner: Arc<ServerState>,
    pub(super) anonymous: bool,
}

impl fmt::Debug for ApiServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiServer")
            .field("revision", &self.inner.store.revision())
            .finish_non_exhaustive()
    }
}

impl ApiServer {
    /// Returns a builder with the default settings.
    pub fn builder() -> ApiServerBuilder {
        ApiServerBuilder {
            storage: Storage::Memory,
            keys: Keyring::default(),
            admission: Vec::new(),
            policies: Vec::new(),
            authorization: Authorization::default(),
            anonymous: true,
            requires_namespaces: true,
            transient: None,
            crds: Vec::new(),
            indexed_labels: &[],
            shared_specs: Vec::new(),
            needed_for_changes: &[],
            history_events: HISTORY_EVENTS,
            watch_queues: WATCH_QUEUES,
            memory: Memory::DEFAULT_LIMITS,
            garbage_collection: None,
        }
    }

    /// Returns an administrator's client that calls the server in process, without a socket.
    ///
    /// The client's worker task lives on the tokio runtime of the caller.
    ///
    /// # Panics
    ///
    /// Panics outside of a tokio runtime, as [`kube::Client::new`] does.
    pub fn client(&self) -> kube::Client {
        self.client_of(UserInfo::admin(), true)
    }

    /// Like [`ApiServer::client`], but authenticated as `user`.
    ///
    /// # Panics
    ///
    /// Panics outside of a tokio runtime, as [`kube::Client::new`] does.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use k8s_openapi::api::core::v1::Secret;
    /// use muster_apiserver::{ApiServer, Authorization, UserInfo};
    ///
    /// let server = ApiServer::builder().authorization(Authorization::Rbac).build().await?;
    /// let secrets = kube::Api::<Secret>::all(server.client_as(UserInfo::new("alice")));
    /// let error = secrets.list(&Default::default()).await.unwrap_err();
    /// assert!(matches!(error, kube::Error::Api(status) if status.code == 403));
    /// # Ok(())
    /// # }
    /// ```
    pub fn client_as(&self, user: UserInfo) -> kube::Client {
        self.client_of(user.authenticated(), true)
    }

    /// Returns a client whose requests and watches do not appear in [`ApiServer::stats`], so that
    /// the simulator does not disturb the counts in tests.
    ///
    /// # Panics
    ///
    /// Panics outside of a tokio runtime, as [`kube::Client::new`] does.
    pub fn uncounted_client(&self) -> kube::Client {
        self.client_of(UserInfo::admin(), false)
    }

    fn client_of(&self, user: UserInfo, counted: bool) -> kube::Client {
        kube::Client::new(
            ApiService {
                server: self.inner.clone(),
                remote: None,
                counted,
                user: Arc::new(user),
            },
            "default",
        )
    }

    /// Returns a [`Mirror`] for a type.
    ///
    /// # Errors
    ///
    /// Returns [`MirrorError::Unknown`] if the type is not served.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use k8s_openapi::api::core::v1::Node;
    ///
    /// let server = muster_apiserver::ApiServer::builder().build().await?;
    /// let original = serde_json::json!({"metadata": {"name": "a", "uid": "from-the-hub"}});
    /// server.mirror::<Node>()?.update("", "a", |_| Some(original.clone())).await?;
    /// let copy = kube::Api::<Node>::all(server.client()).get("a").await?;
    /// assert_eq!(copy.metadata.uid.as_deref(), Some("from-the-hub"));
    /// # Ok(())
    /// # }
    /// ```
    pub fn mirror<K: Resource<DynamicType = ()>>(&self) -> Result<Mirror, MirrorError> {
        let resource = resource_key(&K::group(&()), &K::plural(&()));
        Mirror::new(self.inner.clone(), resource)
    }

    /// Returns a function that follows the renewals of the Leases of this name. While its last
    /// receiver is open, most renewals go to that, and neither to the storage nor to the caller's own
    /// watch. Do not use it if other servers share the storage.
    #[doc(hidden)]
    pub fn renewals(
        &self,
        name: &'static str,
    ) -> impl Fn() -> mpsc::Receiver<Lease> + Send + Sync + use<> {
        let renewals = self.inner.renewals.clone();
        move || renewals.follow(name)
    }

    /// Evaluates an access review without a request, by the roles and bindings of this moment.
    pub fn review(&self, spec: &SubjectAccessReviewSpec) -> Decision {
        self.inner.authorizer.review(spec)
    }

    /// Returns the request and watch counters.
    pub fn stats(&self) -> Stats {
        self.inner.meter.snapshot()
    }

    /// Returns how much of each memory budget is in use.
    pub fn memory(&self) -> Memory {
        let (objects, history) = self.inner.store.memory();
        Memory {
            objects,
            history,
            requests: self.inner.remote_budget.whole.used(),
        }
    }

    /// Returns what is missing, unless the budget for objects has room for these new ones.
    pub fn shortage(&self, demand: Demand) -> Option<Shortage> {
        self.inner.store.shortage(demand)
    }

    /// Follows the error for which writes are being rejected, such as a full disk. The server keeps
    /// serving reads and recovers by itself. Returns `None` for [`Storage::Memory`].
    pub fn storage_failure(&self) -> Option<watch::Receiver<Option<String>>> {
        self.inner.store.failure()
    }

    /// Returns whether its storage fails, and it cannot learn of what other servers write either.
    pub async fn is_cut_off(&self) -> bool {
        self.inner.store.is_cut_off().await
    }

    /// Follows why the temporary file for the bodies of objects is slow or failing. New objects
    /// stay in memory meanwhile. Returns `None` if the storage has no such file.
    pub fn page_file_failure(&self) -> Option<watch::Receiver<Option<String>>> {
        self.inner.store.page_failure()
    }

    /// Returns whether the server has loaded its objects. Only one with a shared storage can start
    /// without them.
    pub fn is_ready(&self) -> bool {
        self.inner.is_ready()
    }

    /// Follows the loads of all objects from a shared storage. The database may have lost writes
    /// before one, so objects can be older than a client has seen them.
    pub fn reloads(&self) -> watch::Receiver<()> {
        self.inner.reloads.subscribe()
    }

    /// Returns what identifies the store across restarts, backups and moves: the UID of its namespace
    /// `kube-system`. It is `None` until a shared storage has been loaded.
    pub fn identity(&self) -> Option<String> {
        self.inner.store.identity()
    }

    /// Answers other processes' requests for objects with 503 and this reason, until it is `None`.
    pub fn withhold(&self, reason: Option<String>) {
        self.inner.withheld.send_replace(reason);
    }

    /// Ends every watch, refuses further requests and waits until all writes are on disk.
    pub async fn shutdown(self) {
        self.inner.stopping.cancel();
        self.inner.store.close().await;
    }
}
