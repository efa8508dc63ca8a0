//! A request that an actor sends one at a time, and the wait that follows its response.
//!
//! ```text
//! idle ──start──► in flight ──response──► waiting ──wake-up──► idle
//! ```

use std::time::Duration;

use actix::{Actor, Context};
use muster_runtime::supervision::{Backoff, BackoffPolicy, Timer};

/// The wait before the retry of a request whose wait does not grow.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whether the steps of a reconcile that depend on a lookup may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(super) enum Prerequisite {
    Met,
    /// They must wait. Another reconcile follows.
    Pending,
}

/// When a lookup becomes idle and wakes its actor, after a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wake {
    /// At once, after a success. This resets the backoff.
    Now,
    /// After the backoff, which grows with each failure in a row.
    AfterBackoff,
    /// After this time. The backoff stays as it is.
    After(Duration),
}

/// Owns the busy flag, the backoff and the wake-up of one kind of request. Dropping it discards the
/// response and the wake-up.
#[derive(Debug)]
pub(super) struct Lookup {
    /// Unlike `next`, this stays set while the actor handles the response.
    is_busy: bool,
    backoff: Backoff,
    /// Waits for the response, and then for the wake-up.
    next: Timer,
}

impl Default for Lookup {
    fn default() -> Self {
        Self {
            is_busy: false,
            backoff: Backoff::new(BackoffPolicy::REQUEST),
            next: Timer::default(),
        }
    }
}

impl Lookup {
    /// Returns whether a request or the wait after it is under way.
    pub(super) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Passes the response to `finish`, and calls `wake` when that says so. The lookup must be idle,
    /// and `field` must find it in the actor.
    pub(super) fn start<A: Actor<Context = Context<A>>, R: Future + 'static>(
        &mut self,
        ctx: &mut Context<A>,
        field: fn(&mut A) -> &mut Self,
        response: R,
        wake: fn(&mut A, &mut Context<A>),
        finish: impl FnOnce(&mut A, R::Output, &mut Context<A>) -> Wake + 'static,
    ) {
        self.is_busy = true;
        self.next
            .wait_for(ctx, response, move |output, actor, ctx| {
                let when = finish(actor, output, ctx);
                field(actor).schedule(ctx, field, when, wake);
            });
    }

    fn schedule<A: Actor<Context = Context<A>>>(
        &mut self,
        ctx: &mut Context<A>,
        field: fn(&mut A) -> &mut Self,
        when: Wake,
        wake: fn(&mut A, &mut Context<A>),
    ) {
        let delay = match when {
            Wake::Now => {
                self.backoff.succeeded();
                Duration::ZERO
            }
            Wake::AfterBackoff => self.backoff.failed(),
            Wake::After(delay) => delay,
        };
        self.next.set(ctx, delay, move |actor, ctx| {
            field(actor).is_busy = false;
            wake(actor, ctx);
        });
    }
}

#[cfg(test)]
mod tests {
    use actix::{Addr, Handler, Message, MessageResult};
    use tokio::time::{Instant, sleep};

    use super::*;

    /// How long each response takes.
    const LATENCY: Duration = Duration::from_secs(1);
    const HOUR: Duration = Duration::from_secs(3_600);

    /// Starts one request for each of `outcomes`, whenever its lookup is idle.
    #[derive(Default)]
    struct Subject {
        lookup: Lookup,
        outcomes: std::vec::IntoIter<Wake>,
        log: Log,
    }

    #[derive(Default, Clone)]
    struct Log {
        responses: Vec<Instant>,
        wake_ups: Vec<Instant>,
    }

    impl Subject {
        fn reconcile(&mut self, ctx: &mut Context<Self>) {
            if !self.lookup.is_busy()
                && let Some(outcome) = self.outcomes.next()
            {
                self.lookup.start(
                    ctx,
                    |actor| &mut actor.lookup,
                    sleep(LATENCY),
                    |actor, ctx| {
                        actor.log.wake_ups.push(Instant::now());
                        actor.reconcile(ctx);
                    },
                    move |actor, (), ctx| {
                        actor.log.responses.push(Instant::now());
                        actor.reconcile(ctx);
                        outcome
                    },
                );
            }
        }
    }

    impl Actor for Subject {
        type Context = Context<Self>;
    }

    /// Runs a function in the actor.
    #[derive(Message)]
    #[rtype(result = "Log")]
    struct Run(fn(&mut Subject, &mut Context<Subject>));

    impl Handler<Run> for Subject {
        type Result = MessageResult<Run>;

        fn handle(&mut self, Run(run): Run, ctx: &mut Context<Self>) -> Self::Result {
            run(self, ctx);
            MessageResult(self.log.clone())
        }
    }

    async fn start(outcomes: &[Wake]) -> Addr<Subject> {
        let subject = Subject {
            outcomes: Vec::from(outcomes).into_iter(),
            ..Subject::default()
        };
        let addr = subject.start();
        addr.send(Run(Subject::reconcile)).await.unwrap();
        addr
    }

    async fn log_after(time: Duration, addr: &Addr<Subject>) -> Log {
        sleep(time).await;
        addr.send(Run(Subject::reconcile)).await.unwrap()
    }

    #[actix::test]
    async fn the_backoff_grows_until_a_success_and_a_fixed_wait_leaves_it_alone() {
        use Wake::{After, AfterBackoff, Now};
        tokio::time::pause();
        let fixed = Duration::from_secs(7);
        let backoff = |failures| BackoffPolicy::REQUEST.delay(failures);
        let outcomes = [
            AfterBackoff,
            AfterBackoff,
            After(fixed),
            AfterBackoff,
            Now,
            AfterBackoff,
        ];
        let longest = [
            backoff(1),
            backoff(2),
            fixed,
            backoff(3),
            Duration::ZERO,
            backoff(1),
        ];
        let log = log_after(HOUR, &start(&outcomes).await).await;
        assert_eq!(log.wake_ups.len(), outcomes.len());
        for (index, longest) in longest.into_iter().enumerate() {
            let wait = log.wake_ups[index] - log.responses[index];
            // The jitter takes off up to a quarter, and timers round up.
            let expected = longest * 3 / 4..=longest + Duration::from_millis(2);
            assert!(expected.contains(&wait), "{index}: {wait:?}");
        }
    }

    #[actix::test]
    async fn a_lookup_is_busy_from_its_start_to_its_wake_up() {
        tokio::time::pause();
        let addr = start(&[Wake::After(HOUR), Wake::Now]).await;
        assert!(log_after(LATENCY / 2, &addr).await.responses.is_empty());
        assert_eq!(log_after(HOUR / 4, &addr).await.responses.len(), 1);
        assert_eq!(log_after(HOUR / 4, &addr).await.responses.len(), 1);
        assert_eq!(log_after(HOUR, &addr).await.responses.len(), 2);
    }

    #[actix::test]
    async fn a_replaced_lookup_delivers_neither_its_response_nor_its_wake_up() {
        tokio::time::pause();
        for (replaced_after, responses) in [(LATENCY / 2, 0), (LATENCY * 2, 1)] {
            let addr = start(&[Wake::After(LATENCY * 10)]).await;
            sleep(replaced_after).await;
            let replace = Run(|subject, _| subject.lookup = Lookup::default());
            addr.send(replace).await.unwrap();
            let log = log_after(HOUR, &addr).await;
            assert_eq!(log.responses.len(), responses);
            assert!(log.wake_ups.is_empty());
        }
    }
}
