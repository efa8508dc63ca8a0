//! Detects changes of polled objects from their metadata, so that a poll reads only what has moved.
//!
//! ```text
//!            Track (the versions that it has read), Untrack
//!  reader ────────────────────────────────────────────────► ChangeDetector (1 per cluster)
//!     ▲ ◄──────────────────────── Judged ───────────────────   ▲ lists, events
//!                                                              │
//!  WatchSupervisor ◄──────────── Borrow a slot ──────────── source (1 per scope)
//! ```
//!
//! | File | Purpose |
//! |---|---|
//! | `client` | the reader's side |
//! | `stamp` | the metadata that is compared |
//! | `index` | what each reader has read and what the cluster has; decides the verdicts |
//! | `source` | the task that watches one scope, or lists it once per round |
//! | `actor` | plans the scopes, runs their sources and sends the verdicts |

mod actor;
mod client;
mod index;
mod source;
mod stamp;

pub use actor::{ChangeDetector, ChangeDetectorState, DetectorSettings, Judged};
pub use client::DetectorClient;
pub use index::{Concern, ObjectRead, Reads, Staleness};
pub use stamp::Stamp;
