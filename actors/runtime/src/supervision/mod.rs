//! Supervision for all actors: restarts, bounded mailboxes, ordered shutdown and introspection.
//!
//! actix provides none of these. An actor that panics is gone, `do_send` ignores the mailbox limit,
//! an actor with a timer outlives its addresses, and lifecycle hooks are unreliable when the system
//! stops. See `docs/adr/0002-supervision.md`.
//!
//! | Item | Purpose |
//! |---|---|
//! | [`Registry`] | starts actors under supervision; counters; `/debug/actors`; leak check |
//! | [`tell()`] | bounded, counted fire-and-forget |
//! | [`Outbox`] | retries refused messages, keeping the newest per key |
//! | [`Stop`], [`stop()`] | ordered shutdown: flush, then wait for the actor to stop |
//! | [`Io`] | futures on the worker threads, cancelled with the actor that waits for them |
//! | [`Timer`] | a delayed callback that can be cancelled or replaced |
//! | [`Health`] | liveness of long streams, for readiness |
//! | [`watch_threads`] | detects blocked threads |
//! | [`Backoff`] | one retry policy for restarts and streams |

mod health;
mod io;
pub(crate) mod metrics;
mod registry;
mod stalls;
mod supervise;
mod tell;
#[cfg(test)]
mod tests;
mod timer;

pub use health::{Health, StreamHealth, StreamReport, StreamState};
pub use io::{Io, IoError, Running};
pub use metrics::METRICS;
pub use muster_workqueue::{Backoff, BackoffPolicy};
pub use registry::{ActorReport, Registry, Snapshot};
pub use stalls::{STALL_LIMIT, stalled, watch_threads};
pub use supervise::panic_text;
pub use tell::{Mailbox, Outbox, Refused, Stop, stop, tell, tell_past_limit};
pub use timer::Timer;
