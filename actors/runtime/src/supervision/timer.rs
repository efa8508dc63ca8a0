//! A timer that never fires after it has been cancelled.

use std::sync::Arc;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{Actor, ActorFutureExt, AsyncContext, Context, SpawnHandle};

/// At most one pending callback of an actor. Dropping the timer also suppresses the callback.
///
/// actix applies `cancel_future` late, and may still run a cancelled future that is ready. Use this
/// type instead of a [`SpawnHandle`] for any callback that can be cancelled or replaced.
#[derive(Debug, Default)]
pub struct Timer(Option<Scheduled>);

#[derive(Debug)]
struct Scheduled {
    handle: SpawnHandle,
    /// The future holds a weak reference until it fires, or until a restart of the actor drops it.
    token: Arc<()>,
}

impl Scheduled {
    fn is_pending(&self) -> bool {
        Arc::weak_count(&self.token) > 0
    }
}

impl Timer {
    /// Returns whether a callback is pending. One that is running no longer counts.
    pub fn is_set(&self) -> bool {
        self.0.as_ref().is_some_and(Scheduled::is_pending)
    }

    /// Runs `callback` after `delay`, instead of any pending callback.
    pub fn set<A: Actor<Context = Context<A>>>(
        &mut self,
        ctx: &mut Context<A>,
        delay: Duration,
        callback: impl FnOnce(&mut A, &mut Context<A>) + 'static,
    ) {
        let due = tokio::time::sleep(delay);
        self.wait_for(ctx, due, |(), actor, ctx| callback(actor, ctx));
    }

    /// Like [`Self::set`], but waits for the output of `future`.
    pub fn wait_for<A: Actor<Context = Context<A>>, F: Future + 'static>(
        &mut self,
        ctx: &mut Context<A>,
        future: F,
        callback: impl FnOnce(F::Output, &mut A, &mut Context<A>) + 'static,
    ) {
        self.cancel(ctx);
        let token = Arc::new(());
        let weak = Arc::downgrade(&token);
        let handle = ctx.spawn(wrap_future(future).map(move |output, actor, ctx| {
            if weak.strong_count() > 0 {
                drop(weak);
                callback(output, actor, ctx);
            }
        }));
        self.0 = Some(Scheduled { handle, token });
    }

    /// Cancels the pending callback, if there is one.
    pub fn cancel<A: Actor<Context = Context<A>>>(&mut self, ctx: &mut Context<A>) {
        // actix reuses handles after a restart, so an old one may belong to another future.
        if let Some(scheduled) = self.0.take().filter(Scheduled::is_pending) {
            ctx.cancel_future(scheduled.handle);
        }
    }
}

#[cfg(test)]
mod tests {
    use actix::{Addr, Handler, Message, MessageResult, Supervised};

    use super::*;
    use crate::supervision::{Registry, Snapshot};

    const SECOND: Duration = Duration::from_secs(1);

    #[derive(Default)]
    struct Subject {
        timers: [Timer; 2],
        fired: u32,
    }

    /// Runs a function in the actor, and returns `fired`.
    #[derive(Message)]
    #[rtype(result = "u32")]
    struct Run(fn(&mut Subject, &mut Context<Subject>));

    impl Actor for Subject {
        type Context = Context<Self>;
    }

    impl Supervised for Subject {}

    impl Handler<Run> for Subject {
        type Result = u32;

        fn handle(&mut self, Run(run): Run, ctx: &mut Context<Self>) -> u32 {
            run(self, ctx);
            self.fired
        }
    }

    impl Handler<Snapshot> for Subject {
        type Result = MessageResult<Snapshot>;

        fn handle(&mut self, _: Snapshot, _: &mut Context<Self>) -> Self::Result {
            Snapshot::of(&self.fired)
        }
    }

    fn start() -> Addr<Subject> {
        tokio::time::pause();
        Registry::new().start("Subject", "test", Subject::default())
    }

    async fn fired_in_a_minute(addr: &Addr<Subject>, run: Run) -> u32 {
        addr.send(run).await.unwrap();
        tokio::time::sleep(60 * SECOND).await;
        addr.send(Run(|_, _| {})).await.unwrap()
    }

    #[actix::test]
    async fn a_timer_that_is_already_due_can_be_cancelled() {
        let cancel_each_other = Run(|subject, ctx| {
            for (own, other) in [(0, 1), (1, 0)] {
                subject.timers[own].set(ctx, SECOND, move |subject, ctx| {
                    subject.fired += 1;
                    subject.timers[other].cancel(ctx);
                });
            }
        });
        assert_eq!(fired_in_a_minute(&start(), cancel_each_other).await, 1);
    }

    #[actix::test]
    async fn only_the_latest_callback_runs_and_finds_the_timer_unset() {
        let set_twice = Run(|subject, ctx| {
            subject.timers[0].set(ctx, SECOND, |subject, _| subject.fired += 10);
            subject.timers[0].set(ctx, 2 * SECOND, |subject, _| {
                assert!(!subject.timers[0].is_set());
                subject.fired += 1;
            });
            assert!(subject.timers[0].is_set());
        });
        assert_eq!(fired_in_a_minute(&start(), set_twice).await, 1);
    }

    #[actix::test]
    async fn a_restart_unsets_a_timer_and_its_handle_cancels_no_other() {
        let addr = start();
        let set_and_panic = Run(|subject, ctx| {
            subject.timers[0].set(ctx, SECOND, |subject, _| subject.fired += 10);
            panic!("restart");
        });
        addr.send(set_and_panic).await.unwrap_err();
        let cancel_the_old = Run(|subject, ctx| {
            assert!(!subject.timers[0].is_set());
            subject.timers[1].set(ctx, SECOND, |subject, _| subject.fired += 1);
            subject.timers[0].cancel(ctx);
        });
        assert_eq!(fired_in_a_minute(&addr, cancel_the_old).await, 1);
    }
}
