//! `Queries`: serves the [live queries](muster_query) of the hub's users.
//!
//! Each `FleetQuery` gets a session on a worker. After a restart or a takeover, the queries that
//! exist start again, and a sweep removes the carriers of earlier sessions.

mod audience;
pub(super) mod carriers;
pub(super) mod kept;
mod relay;
mod session;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MessageResult,
    StreamHandler, Supervised, WrapFuture,
};
use kube::api::DynamicObject;
use kube::runtime::watcher;
use kube::{Api, ResourceExt};
use muster_contract::query::carrier::Purpose;
use muster_query::fleet_query::resource;
use muster_runtime::supervision::{Snapshot, Stop, Timer};
use muster_runtime::watching::{WatchEvent, watch};
use serde_json::json;
use tracing::debug;

use self::session::{Query, Session};
use crate::HubDeps;

const MAX_QUERIES: usize = 32;
const MAX_QUERIES_PER_USER: usize = 8;
/// How long agents get to confirm the deletion of carriers.
const SWEEP_DELAY: Duration = Duration::from_secs(10);

/// A session, as the actor knows it.
#[derive(Debug)]
struct Open {
    user: String,
    /// One that was refused only waits for its user to read that, and counts toward no limit.
    is_admitted: bool,
    /// The label value of its carriers.
    id: String,
    /// Passes on each change of the spec. Without it, the session ends.
    acknowledged: Option<(i64, tokio::sync::watch::Sender<u64>)>,
}

/// The actor that serves `FleetQuery` objects.
#[derive(Debug)]
pub struct Queries {
    deps: HubDeps,
    /// By the UID of the query.
    sessions: HashMap<String, Open>,
    /// The queries that exist, and whose session has ended.
    served: HashSet<String>,
    sweep: Timer,
}

impl Queries {
    /// Starts the actor on the current arbiter.
    pub fn start(deps: HubDeps) -> Addr<Self> {
        let registry = deps.registry.clone();
        registry.start("Queries", "hub", Self::new(deps))
    }

    fn new(deps: HubDeps) -> Self {
        Self {
            deps,
            sessions: HashMap::new(),
            served: HashSet::new(),
            sweep: Timer::default(),
        }
    }

    fn seen(&mut self, query: Query, ctx: &mut Context<Self>) {
        if let Some(open) = self.sessions.get_mut(&query.uid) {
            if let Some((generation, sender)) = &mut open.acknowledged
                && std::mem::replace(generation, query.generation) != query.generation
            {
                sender.send_replace(query.acknowledged());
            }
            return;
        }
        if self.served.contains(&query.uid) {
            return;
        }
        let user = query.user().to_owned();
        let live = || {
            self.sessions
                .values()
                .filter(|it| it.is_admitted && it.acknowledged.is_some())
        };
        let is_admitted = live().count() < MAX_QUERIES
            && live().filter(|it| it.user == user).count() < MAX_QUERIES_PER_USER;
        let (sender, acknowledged) = tokio::sync::watch::channel(query.acknowledged());
        let (uid, id) = (query.uid.clone(), format!("{:016x}", rand::random::<u64>()));
        let open = Open {
            user,
            is_admitted,
            id: id.clone(),
            acknowledged: Some((query.generation, sender)),
        };
        self.sessions.insert(uid.clone(), open);
        let session = Session::new(&self.deps, query, id, acknowledged);
        let task = self.deps.io.run(session.run(is_admitted));
        ctx.spawn(task.into_actor(self).map(move |_, actor, ctx| {
            if actor
                .sessions
                .remove(&uid)
                .is_some_and(|it| it.acknowledged.is_some())
            {
                actor.served.insert(uid);
            }
            actor.sweep_later(ctx);
        }));
    }

    fn sweep_later(&mut self, ctx: &mut Context<Self>) {
        if !self.sweep.is_set() {
            self.sweep.set(ctx, SWEEP_DELAY, Self::sweep);
        }
    }

    fn sweep(&mut self, ctx: &mut Context<Self>) {
        let of_queries = carriers::list(self.deps.client.clone(), |it, _| it == Purpose::Query);
        let listed = self.deps.io.run(of_queries);
        ctx.spawn(listed.into_actor(self).map(|listed, actor, ctx| {
            let Ok(Ok(mut left)) = listed else {
                debug!("failed to list the carriers of queries, retrying");
                return actor.sweep_later(ctx);
            };
            // Only now, because a session may have begun meanwhile.
            left.retain(|it| actor.sessions.values().all(|open| open.id != it.id));
            if !left.is_empty() {
                let removed = carriers::remove(actor.deps.client.clone(), left);
                let removed = actor.deps.io.run(removed).into_actor(actor);
                ctx.spawn(removed.map(|_, actor, ctx| actor.sweep_later(ctx)));
            }
        }));
    }
}

impl Actor for Queries {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let api: Api<DynamicObject> = Api::all_with(self.deps.client.clone(), &resource());
        // A hub that cannot serve queries still delivers works.
        let health = self.deps.health.optional_stream("queries/fleetqueries");
        let reduce = |mut it: DynamicObject| Query {
            uid: it.uid().unwrap_or_default(),
            namespace: it.namespace().unwrap_or_default(),
            name: it.name_any(),
            generation: it.metadata.generation.unwrap_or_default(),
            sequence: it.data["status"]["sequence"].as_u64().unwrap_or_default(),
            spec: it.data["spec"].take(),
        };
        ctx.add_stream(watch(
            &self.deps.io,
            api,
            watcher::Config::default(),
            health,
            reduce,
        ));
        self.sweep_later(ctx);
    }
}

impl Supervised for Queries {
    fn restarting(&mut self, _: &mut Self::Context) {
        *self = Self::new(self.deps.clone());
    }
}

impl StreamHandler<WatchEvent<Query>> for Queries {
    fn handle(&mut self, event: WatchEvent<Query>, ctx: &mut Self::Context) {
        match event {
            WatchEvent::Item(query) | WatchEvent::Changed(query) => self.seen(query, ctx),
            WatchEvent::Gone(query) => {
                self.served.remove(&query.uid);
                if let Some(open) = self.sessions.get_mut(&query.uid) {
                    open.acknowledged = None;
                }
            }
            // A session whose query went unseen ends at its idle limit.
            WatchEvent::Listing => self.served.clear(),
            WatchEvent::Listed => {}
        }
    }

    /// Keeps the actor running, unlike the default. The stream ends only with the runtime.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for Queries {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&json!({"sessions": self.sessions.len()}))
    }
}

impl Handler<Stop> for Queries {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
