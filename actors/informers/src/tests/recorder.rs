//! A subscriber that records what it receives.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::{Actor, Addr, AsyncContext, Context, Handler, Message, fut::wrap_future};
use muster_work::feedback::Feedback;
use serde_json::Value;

use crate::*;

/// Treats every change as relevant, and panics on the value `poison`.
#[derive(Debug)]
pub(crate) struct AnyChange;

impl ObjectFilter for AnyChange {
    fn fingerprint(
        &self,
        object: &WatchedObject,
        _: Option<Fingerprint>,
    ) -> (Fingerprint, Option<Feedback>) {
        assert!(!object.json().contains("poison"), "injected panic");
        let reported = BuildHasherDefault::<DefaultHasher>::new().hash_one(object.json());
        (
            Fingerprint {
                reported,
                inputs: 0,
                content: 0,
            },
            None,
        )
    }
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Received {
    pub(crate) value: Option<Value>,
    /// How often the object was deleted or absent.
    pub(crate) removals: usize,
    pub(crate) coverage: Option<Coverage>,
    /// Changes to or from polling, which users see.
    pub(crate) coverage_changes: usize,
    /// Each observation, such as `x 7`, `x deleted` or `x absent`, grouped by message.
    pub(crate) messages: Vec<Vec<String>>,
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Recorder(pub(crate) Arc<Mutex<Received>>);

impl Recorder {
    pub(crate) fn spawn() -> (Self, Addr<Self>) {
        let recorder = Self::default();
        (recorder.clone(), recorder.start())
    }

    pub(crate) fn received(&self) -> Received {
        self.0.lock().unwrap().clone()
    }
}

impl Actor for Recorder {
    type Context = Context<Self>;
}

impl Handler<Observed> for Recorder {
    type Result = ();

    fn handle(&mut self, mut observed: Observed, _: &mut Self::Context) {
        let mut received = self.0.lock().unwrap();
        let mut message = Vec::new();
        for (id, observation) in observed.observations.drain() {
            message.push(match observation.state {
                ObjectState::Present(_) => format!("{} {}", id.key(), observation.version),
                ObjectState::Deleted => format!("{} deleted", id.key()),
                ObjectState::Absent => format!("{} absent", id.key()),
            });
            received.removals += usize::from(observation.object.is_none());
            let object = observation.object.map(|it| it.decode("v1", "").unwrap());
            received.value = object.map(|object| object["data"]["v"].clone());
        }
        received.messages.push(message);
    }
}

impl Handler<CoverageChanged> for Recorder {
    type Result = ();

    fn handle(&mut self, mut changed: CoverageChanged, _: &mut Self::Context) {
        let mut received = self.0.lock().unwrap();
        for (_, after) in changed.coverage.drain() {
            let before = received.coverage.replace(after.clone());
            let visible = matches!(
                (before, after),
                (Some(Coverage::Polled(_)), _) | (_, Coverage::Polled(_))
            );
            received.coverage_changes += usize::from(visible);
        }
    }
}

/// Makes the recorder ignore its mailbox for a while.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Stall(pub(crate) Duration);

impl Handler<Stall> for Recorder {
    type Result = ();

    fn handle(&mut self, Stall(duration): Stall, ctx: &mut Self::Context) {
        ctx.wait(wrap_future(tokio::time::sleep(duration)));
    }
}
