//! Sends the hub's works over a bus.
//!
//! ```text
//!  hub API ──WorkObserved──► WorkSource ──specs──► bus
//!     ▲                        │    ▲               │
//!     └─────status patches─────┘    └StatusReceived─┘
//! ```
//!
//! The actor owns a [`SourceSession`]: the index of published works, the pending status writes and
//! the connection. Worker tasks do the I/O, decoding and hashing, and send it a [`SourceMessage`] for
//! each result. It connects after the first list. A restart relists and keeps the session.

use std::fmt;
use std::sync::Arc;

use actix::{
    Actor, ActorContext, Addr, AsyncContext, Context, Handler, MessageResult, SpawnHandle,
    StreamHandler, Supervised,
};
use kube::Api;
use kube::runtime::watcher;
use muster_api::work::RawManifestWork;
use muster_kubeclient::with_outlines;
use muster_workclient::Bus;
use muster_workclient::events::{ConnectionState, EventLink, SourceMessage, SourceSession};
use serde::Serialize;
use tokio_stream::wrappers::WatchStream;
use tracing::info;

use super::HubDeps;
use muster_runtime::event_link::{OwnedStream, report_connection};
use muster_runtime::supervision::{Snapshot, Stop, StreamHealth};
use muster_runtime::watching::{WATCH_TIMEOUT_SECONDS, watch_some};

/// The snapshot of a [`WorkSource`].
#[derive(Debug, Serialize)]
pub struct WorkSourceState {
    /// Works that it has.
    pub works: usize,
    /// Works whose last state is not at the broker yet.
    pub waiting: usize,
    /// Works with an unfinished write to the hub API.
    pub writing: usize,
    /// How the link goes.
    pub link: String,
}

/// The actor that owns the source side of a bus.
pub struct WorkSource {
    deps: HubDeps,
    session: SourceSession,
    bus: Arc<dyn Bus>,
    link: Option<EventLink>,
    health: StreamHealth,
    streams: Vec<SpawnHandle>,
}

impl fmt::Debug for WorkSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkSource")
            .field("session", &self.session)
            .field("link", &self.link)
            .finish_non_exhaustive()
    }
}

impl WorkSource {
    /// Starts on the current arbiter.
    pub fn start(deps: HubDeps, session: SourceSession, bus: Arc<dyn Bus>) -> Addr<Self> {
        let registry = deps.registry.clone();
        let health = deps.health.stream("hub/events");
        let actor = Self {
            deps,
            session,
            bus,
            link: None,
            health,
            streams: Vec::new(),
        };
        registry.start("WorkSource", "hub", actor)
    }

    fn watch_works(&mut self, ctx: &mut Context<Self>) {
        let store = self.session.store();
        let config = watcher::Config {
            timeout: Some(WATCH_TIMEOUT_SECONDS),
            ..watcher::Config::default()
        };
        let messages = watch_some(
            &self.deps.io,
            Api::<RawManifestWork>::all(with_outlines(&self.deps.client)),
            config,
            self.deps.health.stream("hub/event works"),
            move |event| store.summarize(event.ok()?),
        );
        self.streams.push(ctx.add_stream(messages));
    }

    fn follow_link(&mut self, ctx: &mut Context<Self>) {
        if let Some(link) = &self.link {
            let states = WatchStream::new(link.state());
            self.streams.push(ctx.add_stream(states));
        }
    }
}

impl Actor for WorkSource {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let messages = OwnedStream::<Self, _>(|actor, task| actor.session.poll_message(task));
        self.streams.push(ctx.spawn(messages));
        self.watch_works(ctx);
        self.follow_link(ctx);
    }
}

impl Supervised for WorkSource {
    /// The session and its queued messages are kept.
    fn restarting(&mut self, _: &mut Self::Context) {
        self.streams.clear();
    }
}

impl StreamHandler<SourceMessage> for WorkSource {
    fn handle(&mut self, message: SourceMessage, ctx: &mut Self::Context) {
        let listed = matches!(message, SourceMessage::ListFinished);
        self.session.handle(message);
        if listed && self.link.is_none() {
            info!(
                works = self.session.works(),
                "works listed, connecting to the agents"
            );
            self.link = Some(self.session.join(&*self.bus));
            self.follow_link(ctx);
        }
    }

    fn finished(&mut self, _: &mut Self::Context) {}
}

impl StreamHandler<ConnectionState> for WorkSource {
    fn handle(&mut self, state: ConnectionState, _: &mut Self::Context) {
        report_connection(&self.health, &state);
    }

    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for WorkSource {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let link = self.link.as_ref();
        Snapshot::of(&WorkSourceState {
            works: self.session.works(),
            waiting: link.map_or(0, EventLink::waiting),
            writing: self.session.pending_writes(),
            link: link.map_or_else(
                || "not yet: works are being listed".to_owned(),
                |link| format!("{:?}", *link.state().borrow()),
            ),
        })
    }
}

impl Handler<Stop> for WorkSource {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        for stream in self.streams.drain(..) {
            ctx.cancel_future(stream);
        }
        self.session.disconnect();
        ctx.stop();
    }
}
