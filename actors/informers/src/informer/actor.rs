//! `WatchedResource`: the actor of one informer.
//!
//! It fetches the subscriptions in its scope and starts the worker. It notifies the supervisor when
//! the first list is complete or the API server refuses the watch. The worker retries all other
//! failures with client-go's backoff, and they affect readiness in the meantime.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, MessageResult, Recipient,
    StreamHandler, Supervised, fut::wrap_future,
};
use kube::Client;
use kube::api::WatchParams;
use muster_api::ClusterName;
use muster_runtime::supervision::{Health, Io, Refused, Running, Snapshot, Stop, tell};
use muster_runtime::watching::WATCH_TIMEOUT_SECONDS;
use muster_watchrules::watch_plan::WatchKey;
use serde::Serialize;
use tokio::sync::{Notify, mpsc};

use super::messages::{GetScope, ScopeSnapshot, Status, StatusChanged};
use super::slot::Slot;
use super::worker::{Counters, Worker};
use crate::api::watch_request;
use crate::batches::RESEND_DELAY;

/// How long the API server may take to notice a dropped request, because a separate task closes the
/// connection. The slot is not reused before then. A kube-apiserver on two saturated cores has
/// needed at most 10 ms for 50 watches.
pub(crate) const CLOSE_DELAY: Duration = Duration::from_millis(100);

/// A snapshot of a [`WatchedResource`].
#[derive(Debug, Clone, Serialize)]
pub struct WatchedResourceState {
    /// The watched type and scope.
    pub watch: String,
    /// Whether the first list is complete.
    pub synced: bool,
    /// Objects received, in lists and events.
    pub seen: u64,
    /// How many of them had a subscriber.
    pub wanted: u64,
}

/// Dependencies shared by the informers of a cluster.
#[derive(Clone)]
pub(crate) struct InformerDeps {
    pub(crate) cluster: ClusterName,
    pub(crate) client: Client,
    pub(crate) io: Io,
    pub(crate) health: Health,
    /// Wakes the supervisor when a watch fails.
    pub(crate) failures: Arc<Notify>,
}

impl InformerDeps {
    /// Returns the name of a watch in readiness reports.
    pub(crate) fn stream_name(&self, key: &WatchKey) -> String {
        format!("{} watch of {key}", self.cluster)
    }
}

impl fmt::Debug for InformerDeps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InformerDeps")
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

/// The actor of one informer.
#[derive(Debug)]
pub struct WatchedResource {
    deps: InformerDeps,
    id: u64,
    key: WatchKey,
    /// Its slot under the watch limit. Every task that may have a request open holds a clone.
    slot: Arc<Slot>,
    scopes: Recipient<GetScope>,
    statuses: Recipient<StatusChanged>,
    /// Whether to check that watching is allowed before listing.
    probe_first: bool,
    worker: Option<Running<()>>,
    synced: bool,
    counters: Arc<Counters>,
}

impl WatchedResource {
    pub(crate) fn new(
        deps: InformerDeps,
        id: u64,
        key: WatchKey,
        slot: Slot,
        scopes: Recipient<GetScope>,
        statuses: Recipient<StatusChanged>,
        probe_first: bool,
    ) -> Self {
        Self {
            deps,
            id,
            key,
            slot: Arc::new(slot),
            scopes,
            statuses,
            probe_first,
            worker: None,
            synced: false,
            counters: Arc::default(),
        }
    }

    /// Sends a watch request on its own, and continues unless that request is refused.
    fn probe(&self, ctx: &mut Context<Self>) {
        let (api, config) = watch_request(self.deps.client.clone(), &self.key);
        let params = WatchParams {
            field_selector: config.field_selector,
            ..WatchParams::default()
        };
        let slot = Arc::clone(&self.slot);
        let refusal = self.deps.io.run(async move {
            slot.granted().await;
            let error = api.watch(&params, "0").await.err();
            if let Some(kube::Error::Api(response)) = error {
                return Status::refused(&response);
            }
            // The real watch uses the same slot.
            tokio::time::sleep(CLOSE_DELAY).await;
            None
        });
        let probe = wrap_future::<_, Self>(refusal).map(|refusal, actor, ctx| match refusal {
            Ok(Some(refusal)) => actor.report(refusal, ctx),
            Ok(None) | Err(_) => actor.fetch_scope(ctx),
        });
        ctx.spawn(probe);
    }

    fn fetch_scope(&mut self, ctx: &mut Context<Self>) {
        let request = self.scopes.send(GetScope { informer: self.id });
        let fetch = wrap_future::<_, Self>(request).map(|reply, actor, ctx| match reply {
            Ok(Some(scope)) => actor.start_worker(scope, ctx),
            // The supervisor panicked while handling the request.
            Err(_) if actor.scopes.connected() => {
                ctx.run_later(RESEND_DELAY, Self::fetch_scope);
            }
            Ok(None) | Err(_) => ctx.stop(),
        });
        ctx.spawn(fetch);
    }

    fn start_worker(&mut self, scope: ScopeSnapshot, ctx: &mut Context<Self>) {
        let (id, key) = (self.id, self.key.clone());
        let stream = self.deps.stream_name(&key);
        let health = self.deps.health.optional_instance(stream, id);
        let health = health.notifying(Arc::clone(&self.deps.failures));
        let (api, mut config) = watch_request(self.deps.client.clone(), &key);
        if !scope.areas.is_empty() {
            // Area subscriptions have no poll that would detect a dead connection.
            config = config.timeout(WATCH_TIMEOUT_SECONDS);
        }
        let (sender, mut statuses) = mpsc::channel(2);
        let (slot, counters) = (Arc::clone(&self.slot), Arc::clone(&self.counters));
        self.worker = Some(self.deps.io.run(async move {
            let worker = Worker::new(id, key, scope, sender, counters);
            worker.run(api, config, health, &slot).await;
        }));
        ctx.add_stream(futures::stream::poll_fn(move |cx| statuses.poll_recv(cx)));
    }

    fn report(&self, status: Status, ctx: &mut Context<Self>) {
        let message = StatusChanged {
            informer: self.id,
            status,
        };
        if let Err(Refused::Full(message)) = tell(&self.statuses, message) {
            ctx.run_later(RESEND_DELAY, |actor, ctx| actor.report(message.status, ctx));
        }
    }
}

impl Actor for WatchedResource {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if self.probe_first {
            self.probe(ctx);
        } else {
            self.fetch_scope(ctx);
        }
    }
}

impl Supervised for WatchedResource {
    fn restarting(&mut self, _: &mut Self::Context) {
        self.worker = None;
        self.synced = false;
    }
}

impl StreamHandler<Status> for WatchedResource {
    fn handle(&mut self, status: Status, ctx: &mut Self::Context) {
        let is_relist = status == Status::Synced && std::mem::replace(&mut self.synced, true);
        if !is_relist {
            self.report(status, ctx);
        }
    }

    /// The default would stop the actor, which only the supervisor may do.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for WatchedResource {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&WatchedResourceState {
            watch: self.key.to_string(),
            synced: self.synced,
            seen: self.counters.seen.load(Ordering::Relaxed),
            wanted: self.counters.wanted.load(Ordering::Relaxed),
        })
    }
}

impl Handler<Stop> for WatchedResource {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        self.worker = None;
        ctx.stop();
    }
}
