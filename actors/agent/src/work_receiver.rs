//! Receives a cluster's works from a bus and sends their statuses back.
//!
//! ```text
//!  bus ──SpecReceived──► WorkReceiver ──works──► local API ◄─► ClusterAgent
//!   ▲                      │    ▲                  │
//!   └───────statuses───────┘    └──StatusObserved──┘
//! ```
//!
//! The actor owns an [`AgentSession`]: the index of received works, the unsent statuses and the
//! connection. Worker tasks do the I/O, decoding and hashing, and send it an [`AgentMessage`] for each
//! result. A restart keeps the session.

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MessageResult,
    ResponseActFuture, StreamHandler, Supervised, WrapFuture,
};
use muster_runtime::event_link::OwnedStream;
use muster_runtime::spans;
use muster_runtime::supervision::{Io, Registry, Snapshot, Stop};
use muster_workclient::events::{AgentMessage, AgentSession};
use serde::Serialize;

/// The state shown in `/debug/actors`.
#[derive(Debug, Serialize)]
pub struct WorkReceiverState {
    /// Received works.
    pub works: usize,
    /// Statuses that the broker has not acknowledged yet.
    pub waiting: usize,
    /// The connection state.
    pub link: String,
}

/// The actor that owns the agent side of a bus. Stop it after the cluster's agent, so that it sends
/// the final statuses.
#[derive(Debug)]
pub struct WorkReceiver {
    session: AgentSession,
    io: Io,
}

impl WorkReceiver {
    /// Starts the actor on the current arbiter.
    pub fn start(session: AgentSession, io: Io, registry: &Registry) -> Addr<Self> {
        let cluster = session.cluster().to_owned();
        let _span = spans::cluster(&cluster).entered();
        registry.start("WorkReceiver", cluster, Self { session, io })
    }
}

impl Actor for WorkReceiver {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let messages = OwnedStream::<Self, _>(|actor, task| actor.session.poll_message(task));
        ctx.spawn(messages);
    }
}

impl Supervised for WorkReceiver {}

impl StreamHandler<AgentMessage> for WorkReceiver {
    fn handle(&mut self, message: AgentMessage, _: &mut Self::Context) {
        self.session.handle(message);
    }
}

impl Handler<Snapshot> for WorkReceiver {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let link = self.session.link();
        Snapshot::of(&WorkReceiverState {
            works: self.session.works(),
            waiting: link.waiting(),
            link: format!("{:?}", *link.state().borrow()),
        })
    }
}

impl Handler<Stop> for WorkReceiver {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Stop, _: &mut Self::Context) -> Self::Result {
        let flushed = self.io.run(self.session.flush()).into_actor(self);
        Box::pin(flushed.map(|_, actor, ctx| {
            actor.session.disconnect();
            ctx.stop();
        }))
    }
}
