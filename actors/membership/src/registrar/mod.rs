//! The hub's side of registration.
//!
//! ```text
//! clusters, requests, leases, roles ──watches──► Fleet ──► Queue ──► one Pass per cluster
//! ```
//!
//! All state comes from the API, so a restart loses nothing.

mod access;
mod add_ons;
mod cache;
mod census;
mod fleet;
mod pass;
mod queue;

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MessageResult,
    StreamHandler, Supervised, WrapFuture,
};
use futures::{StreamExt, stream};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, RoleBinding};
use kube::runtime::watcher::Config;
use kube::{Api, Client, Resource};
use muster_api::cluster::ManagedCluster;
use muster_kubeclient::api_text::text;
use muster_metrics::TransientGauges;
use muster_registration::request::AgentRequest;
use muster_registration::{names, rbac};
use muster_runtime::probe;
use muster_runtime::supervision::{Health, Io, Registry, Snapshot, Stop};
use muster_runtime::watching::{WatchEvent, watch_steps};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

use self::access::StepState;
pub use self::census::METRICS;
use self::fleet::{ClusterView, Event, Fleet, LeaseView};
use self::pass::Pass;
use self::queue::Queue;

/// The mailbox carries only queries. Watch events arrive through streams.
const MAILBOX_CAPACITY: usize = 16;
/// The resolution of lease expiry and of requeues.
const TICK: Duration = Duration::from_secs(1);
/// A longer time between two ticks means that the process was suspended.
const MAX_TICK_GAP: Duration = Duration::from_secs(5);
/// How often the metrics about the agents are computed.
const CENSUS_INTERVAL: Duration = Duration::from_secs(5);
/// How often a cluster that waits for its works is checked.
const WORKS_INTERVAL: Duration = Duration::from_secs(2);
/// A pass that takes longer is cancelled and repeated.
const PASS_TIMEOUT: Duration = Duration::from_secs(60);

/// Begins to follow the renewals that an API server keeps in memory, and for which it sends no event.
pub type Renewals = Arc<dyn Fn() -> mpsc::Receiver<Lease> + Send + Sync>;

/// Dependencies of the [`Registrar`].
#[derive(Clone)]
pub struct RegistrarDeps {
    /// The hub's API.
    pub client: Client,
    /// Worker threads for requests.
    pub io: Io,
    /// Starts and tracks the actor.
    pub registry: Registry,
    /// The health of its watches.
    pub health: Health,
    /// Users whose new clusters are accepted automatically.
    pub auto_accept_users: Arc<[String]>,
    /// Set if the API server runs in this process, and has its storage to itself.
    pub renewals: Option<Renewals>,
}

/// Omits the client.
impl Debug for RegistrarDeps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistrarDeps").finish_non_exhaustive()
    }
}

/// Grants accepted clusters their rights, approves their requests, follows their leases, and cleans
/// up after them.
#[derive(Debug)]
pub struct Registrar {
    deps: RegistrarDeps,
    fleet: Fleet,
    queue: Queue,
    ticked: Instant,
    is_probing: bool,
    census: TransientGauges,
}

impl Registrar {
    /// Starts the actor on the current arbiter.
    pub fn start(deps: RegistrarDeps) -> Addr<Self> {
        deps.registry
            .clone()
            .start("Registrar", "hub", Self::new(deps))
    }

    fn new(deps: RegistrarDeps) -> Self {
        Self {
            deps,
            fleet: Fleet::default(),
            queue: Queue::default(),
            ticked: Instant::now(),
            is_probing: false,
            census: TransientGauges::default(),
        }
    }

    fn watch<K, T>(
        &self,
        ctx: &mut Context<Self>,
        config: Config,
        wrap: fn(WatchEvent<T>) -> Event,
        reduce: fn(WatchEvent<K>) -> WatchEvent<T>,
    ) where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
        T: Send + 'static,
    {
        let RegistrarDeps {
            client, io, health, ..
        } = &self.deps;
        let stream = health.stream(format!("registration/{}", K::plural(&())));
        ctx.add_stream(watch_steps(io, Api::all(client.clone()), config, stream, reduce).map(wrap));
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.queue.wake();
        if std::mem::replace(&mut self.ticked, Instant::now()).elapsed() > MAX_TICK_GAP {
            self.fleet.restart_grace();
        }
        if !self.is_probing && self.fleet.has_late_lease() {
            self.probe_api(ctx);
        }
        let expired = self.fleet.expire_leases();
        self.reconcile(expired, ctx);
    }

    /// Checks whether leases are late because the hub's API or its storage is down.
    fn probe_api(&mut self, ctx: &mut Context<Self>) {
        self.is_probing = true;
        let is_down = self.deps.io.run(probe::is_down(self.deps.client.clone()));
        ctx.spawn(is_down.into_actor(self).map(|is_down, actor, _| {
            actor.is_probing = false;
            if matches!(is_down, Ok(true)) {
                actor.fleet.restart_grace();
            }
        }));
    }

    fn reconcile(&mut self, clusters: Vec<String>, ctx: &mut Context<Self>) {
        for cluster in clusters {
            self.queue.push(&cluster);
        }
        while self.fleet.is_synced()
            && let Some(name) = self.queue.take()
        {
            let removed = self.fleet.removed.contains(&name);
            let pass = Pass {
                client: self.deps.client.clone(),
                name: name.clone(),
                requests: self.fleet.requests(&name).cloned().collect(),
                lease: self.fleet.lease(&name),
                removed,
                is_bound: self.fleet.is_bound(&name),
                auto_accept_users: self.deps.auto_accept_users.clone(),
            };
            let running = self
                .deps
                .io
                .run(async { timeout(PASS_TIMEOUT, Box::pin(pass.run())).await.ok() });
            ctx.spawn(running.into_actor(self).map(move |result, actor, ctx| {
                actor.pass_finished(&name, removed, result.ok().flatten());
                actor.reconcile(Vec::new(), ctx);
            }));
        }
    }

    fn pass_finished(
        &mut self,
        cluster: &str,
        removed: bool,
        result: Option<kube::Result<StepState>>,
    ) {
        match result {
            Some(Ok(StepState::Done)) => {
                if removed {
                    self.fleet.removed.remove(cluster);
                }
                return self.queue.succeeded(cluster, None);
            }
            Some(Ok(StepState::WaitingForWorks)) => {
                return self.queue.succeeded(cluster, Some(WORKS_INTERVAL));
            }
            Some(Err(kube::Error::Api(status))) if status.is_conflict() => {
                debug!(cluster, "cluster changed, requeuing");
            }
            Some(Err(error)) => warn!(
                cluster,
                error = text(&error),
                "failed to reconcile a cluster, retrying"
            ),
            None => warn!(cluster, "failed to reconcile a cluster in time, retrying"),
        }
        self.queue.failed(cluster);
    }
}

fn owner<K: Resource>(event: WatchEvent<K>) -> WatchEvent<String> {
    event.map(|object| names::owner(object.meta()).unwrap_or_default().to_owned())
}

impl Actor for Registrar {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        let labelled = || Config::default().labels(names::SELECTOR);
        self.watch(ctx, Config::default(), Event::Cluster, |event| {
            event.map(|cluster: ManagedCluster| ClusterView::read(&cluster))
        });
        self.watch(ctx, labelled(), Event::Request, |event| {
            event.map(|request: CertificateSigningRequest| {
                AgentRequest::read(&request).map(|it| ((it.cluster.clone(), it.name.clone()), it))
            })
        });
        let leases = Config::default().fields(&format!("metadata.name={}", names::LEASE));
        self.watch(ctx, leases, Event::Lease, |event| {
            let is_live = matches!(event, WatchEvent::Changed(_));
            event.map(|lease: Lease| LeaseView::read(&lease, is_live))
        });
        if let Some(mut leases) = self.deps.renewals.as_ref().map(|follow| follow()) {
            let leases = stream::poll_fn(move |context| leases.poll_recv(context));
            ctx.add_stream(leases.map(|it| Event::Renewal(LeaseView::read(&it, true))));
        }
        self.watch(ctx, labelled(), Event::Rights, owner::<ClusterRole>);
        self.watch(ctx, labelled(), Event::Binding, |event| {
            event.map(|binding: ClusterRoleBinding| {
                let cluster =
                    names::owner(&binding.metadata).filter(|it| names::is_cluster_name(it))?;
                (rbac::cluster_binding(cluster).metadata.name == binding.metadata.name)
                    .then(|| (cluster.to_owned(), ()))
            })
        });
        self.watch(ctx, labelled(), Event::Rights, owner::<RoleBinding>);
        ctx.run_interval(TICK, Self::tick);
        ctx.run_interval(CENSUS_INTERVAL, |actor, _| {
            if actor.fleet.is_synced() {
                actor.census.set(census::samples(actor.fleet.agents()));
            }
        });
    }
}

impl Supervised for Registrar {
    fn restarting(&mut self, _: &mut Self::Context) {
        *self = Self::new(self.deps.clone());
    }
}

impl StreamHandler<Event> for Registrar {
    fn handle(&mut self, event: Event, ctx: &mut Self::Context) {
        let clusters = self.fleet.apply(event);
        self.reconcile(clusters, ctx);
    }

    /// Keeps the actor running, unlike the default. The streams end only with the runtime.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for Registrar {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&json!({
            "synced": self.fleet.is_synced(),
            "clusters": self.fleet.managed().count(),
            "unfinished": self.queue.unfinished(),
        }))
    }
}

impl Handler<Stop> for Registrar {
    type Result = ();

    /// Stops immediately. An interrupted pass is repeated after the next start.
    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
