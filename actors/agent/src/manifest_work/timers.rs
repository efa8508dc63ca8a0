//! The timers of a work.

use std::time::Duration;

use actix::{Actor, Context};
use muster_runtime::supervision::Timer;

/// The one-shot timers.
#[derive(Debug, Clone, Copy)]
pub(super) enum TimerKind {
    Requeue,
    Repair,
    Report,
    Poll,
    /// Like `Repair`, for an object that is polled.
    Drift,
    /// The end of a freeze.
    Thaw,
    /// A report that reads the workloads that wait for their pods.
    Recheck,
}

/// One timer of each kind.
#[derive(Debug, Default)]
pub(super) struct Timers([Timer; 7]);

impl Timers {
    pub(super) fn set<A: Actor<Context = Context<A>>>(
        &mut self,
        kind: TimerKind,
        ctx: &mut Context<A>,
        delay: Duration,
        fire: impl FnOnce(&mut A, &mut Context<A>) + 'static,
    ) {
        self.0[kind as usize].set(ctx, delay, fire);
    }

    pub(super) fn cancel<A: Actor<Context = Context<A>>>(
        &mut self,
        kind: TimerKind,
        ctx: &mut Context<A>,
    ) {
        self.0[kind as usize].cancel(ctx);
    }

    pub(super) fn is_set(&self, kind: TimerKind) -> bool {
        self.0[kind as usize].is_set()
    }
}
