//! Keeps two clients that publish to each other from waiting for each other.
//!
//! mqtt5 serves a client in one task. If a subscriber's channel is full, the publisher's task waits
//! for up to two seconds, and does not drain its own channel meanwhile. A source and an agent that
//! are both busy would each wait for the other until that timeout. So while a task waits, messages
//! for its client go to the client's queue, which never blocks.

use std::future::poll_fn;
use std::pin::pin;

use mqtt5::broker::storage::QueueHandle;
use tokio::task::coop::has_budget_remaining;

/// Runs a client's task. `routing` returns the client's queue while one of its messages is being
/// routed.
pub(crate) async fn avoid<F: Future>(
    task: F,
    routing: impl Fn() -> Option<QueueHandle>,
) -> F::Output {
    let mut task = pin!(task);
    let mut diversion = None;
    poll_fn(|cx| {
        let polled = task.as_mut().poll(cx);
        // A task without budget only yields to the scheduler.
        match routing().filter(|_| polled.is_pending() && has_budget_remaining()) {
            Some(queue) if diversion.is_none() => diversion = Diversion::start(queue),
            Some(_) => {}
            None => diversion = None,
        }
        polled
    })
    .await
}

/// Sends a client's messages to its queue until it is dropped.
///
/// It uses the mark with which mqtt5 does the same for a connection that is not ready yet.
struct Diversion(QueueHandle);

impl Diversion {
    /// mqtt5 numbers its connections from one, and never gets this far.
    const CONNECTION: u64 = u64::MAX;

    fn start(queue: QueueHandle) -> Option<Self> {
        (!queue.awaiting_bind()).then(|| {
            queue.expect_bind(Self::CONNECTION);
            Self(queue)
        })
    }
}

impl Drop for Diversion {
    fn drop(&mut self) {
        self.0.mark_bound(Self::CONNECTION);
    }
}
