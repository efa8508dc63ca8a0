//! Detects threads that a future or an actor blocks, and names the culprit.
//!
//! An async runtime has few threads. A future that computes without awaiting blocks one of them,
//! and once all are blocked, no probe or timer runs. This crate reports which task blocks a thread,
//! on which object, and since when.
//!
//! - [`Task::watch`] wraps a future, and [`Task::enter`] marks synchronous work. Both write only to
//!   a per-thread slot.
//! - [`working_on`] sets the object of the current task.
//! - [`cancellable`] prepares work for a blocking thread, and stops it once nobody waits for it.
//! - [`stalls`] lists the blocked threads.
//! - [`Watchdog`] checks every second on its own thread, and reports when stalls begin and end.
//!
//! ```
//! use std::time::Duration;
//! use muster_watchdog::{Task, stalls, working_on};
//!
//! let task = Task::new("ManifestWork", "cluster1/web");
//! let _running = task.enter();
//! working_on("deployments.apps ns1/web");
//! let held = stalls(Duration::ZERO);
//! assert_eq!(held[0].to_string().split(" has ").next(), Some("ManifestWork/cluster1/web"));
//! ```

mod cancel;
mod task;
mod watchdog;

pub use cancel::{CancelOnDrop, cancellable, is_cancelled};
pub use task::{Running, Stall, Task, Watched, current, stalls, working_on};
pub use watchdog::{Report, Watchdog};
