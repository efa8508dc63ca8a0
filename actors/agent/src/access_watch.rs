//! `AccessWatch`: detects RBAC changes on the spoke.
//!
//! It watches Roles, ClusterRoles and their bindings without caching them. Any change clears the
//! [`Access`] cache immediately, and again shortly after, when works with an executor are requeued.
//! It starts with the first such work, because most clusters have none.
//!
//! The delay allows for the API server's authorizer, which has its own watch and may lag behind
//! ours.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, AsyncContext, Context, Handler, Message, MessageResult, Recipient,
    StreamHandler, Supervised,
};
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use kube::runtime::watcher;
use kube::{Api, Client, Resource};
use muster_api::ClusterName;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::env::Env;
use muster_runtime::supervision::{Health, Io, Snapshot, Stop, Timer, tell};
use muster_runtime::watching::{WatchEvent, watch};

/// How long the authorizer may lag behind a watch event.
const SETTLES_WITHIN: Duration = Duration::from_secs(1);

/// The number of RBAC kinds.
const KINDS: usize = 4;

/// Permissions have changed, so works with an executor must be reconciled.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AccessChanged;

/// The snapshot of an [`AccessWatch`].
#[derive(Debug, Clone, Serialize)]
pub struct AccessWatchState {
    /// Whether all kinds are watched. Until then, nothing is cached.
    pub synced: bool,
    /// The number of changes seen.
    pub changes: u64,
}

/// An event from the watch of one kind.
#[derive(Debug)]
struct Step {
    kind: usize,
    seen: WatchEvent<()>,
}

/// The actor that watches RBAC on one cluster.
pub struct AccessWatch {
    env: Arc<Env>,
    cluster: ClusterName,
    client: Client,
    io: Io,
    health: Health,
    owner: Recipient<AccessChanged>,
    listed: [bool; KINDS],
    settling: Timer,
    changes: u64,
}

impl std::fmt::Debug for AccessWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessWatch")
            .field("cluster", &self.cluster)
            .field("listed", &self.listed)
            .finish_non_exhaustive()
    }
}

impl AccessWatch {
    pub(crate) fn new(
        env: Arc<Env>,
        client: Client,
        io: Io,
        health: Health,
        owner: Recipient<AccessChanged>,
    ) -> Self {
        Self {
            cluster: env.cluster.clone(),
            env,
            client,
            io,
            health,
            owner,
            listed: [false; KINDS],
            settling: Timer::default(),
            changes: 0,
        }
    }

    fn synced(&self) -> bool {
        self.listed.iter().all(|listed| *listed)
    }

    fn watch_kind(&self, kind: usize, ctx: &mut Context<Self>) {
        match kind {
            0 => self.watch_all::<Role>(kind, ctx),
            1 => self.watch_all::<RoleBinding>(kind, ctx),
            2 => self.watch_all::<ClusterRole>(kind, ctx),
            _ => self.watch_all::<ClusterRoleBinding>(kind, ctx),
        }
    }

    fn watch_all<K>(&self, kind: usize, ctx: &mut Context<Self>)
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
    {
        use futures::StreamExt;
        let name = format!("{} {}", self.cluster, K::plural(&()));
        let api: Api<K> = Api::all(self.client.clone());
        let health = self.health.stream(name);
        let config = watcher::Config::default();
        let steps = watch(&self.io, api, config, health, |_| ());
        ctx.add_stream(steps.map(move |seen| Step { kind, seen }));
    }

    fn changed(&mut self, ctx: &mut Context<Self>) {
        self.changes += 1;
        self.env.access.changed();
        self.settle_later(ctx);
    }

    fn settle_later(&mut self, ctx: &mut Context<Self>) {
        if !self.settling.is_set() {
            let changes = self.changes;
            self.settling.set(ctx, SETTLES_WITHIN, move |actor, ctx| {
                actor.env.access.changed();
                let sent = tell(&actor.owner, AccessChanged).is_ok();
                // Wait again after a newer change or a refused message.
                if !sent || actor.changes != changes {
                    actor.settle_later(ctx);
                }
            });
        }
    }
}

impl Actor for AccessWatch {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        for kind in 0..KINDS {
            self.watch_kind(kind, ctx);
        }
    }
}

impl Supervised for AccessWatch {
    fn restarting(&mut self, _: &mut Self::Context) {
        self.env.access.watched(false);
        self.listed = [false; KINDS];
    }
}

impl StreamHandler<Step> for AccessWatch {
    fn handle(&mut self, Step { kind, seen }: Step, ctx: &mut Self::Context) {
        match seen {
            // A list follows a gap, in which anything may have changed.
            WatchEvent::Listing => {
                self.listed[kind] = false;
                self.env.access.watched(false);
            }
            WatchEvent::Item(()) => {}
            WatchEvent::Listed => {
                self.listed[kind] = true;
                if self.synced() {
                    self.env.access.watched(true);
                    self.changed(ctx);
                }
            }
            WatchEvent::Changed(()) | WatchEvent::Gone(()) => self.changed(ctx),
        }
    }

    /// The streams end only with the runtime; the default would stop this actor.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for AccessWatch {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&AccessWatchState {
            synced: self.synced(),
            changes: self.changes,
        })
    }
}

impl Handler<Stop> for AccessWatch {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        self.env.access.watched(false);
        ctx.stop();
    }
}
