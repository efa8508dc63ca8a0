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
mod slot;
mod watchdog;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

pub use cancel::{CancelOnDrop, cancellable, is_cancelled};
pub use slot::{Running, Stall, current, stalls, working_on};
pub use watchdog::{Report, Watchdog};

/// Identifies an actor or a request, and its current object. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Task(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    role: &'static str,
    name: Arc<str>,
    object: Mutex<Option<Arc<str>>>,
}

impl Task {
    /// Creates a task. `role` is the type of the actor or the kind of request, and `name` is the
    /// instance.
    pub fn new(role: &'static str, name: impl Into<Arc<str>>) -> Self {
        Self(Arc::new(Inner {
            role,
            name: name.into(),
            object: Mutex::default(),
        }))
    }

    /// Creates a task with the same name and its own current object, for work that an actor spawns.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self::new(self.0.role, Arc::clone(&self.0.name))
    }

    /// Returns the type of the actor or the kind of request.
    pub fn role(&self) -> &'static str {
        self.0.role
    }

    /// Marks the thread as running this task until the guard is dropped. Calls can be nested.
    pub fn enter(&self) -> Running {
        slot::enter(self.clone())
    }

    /// Marks each poll of `future`.
    pub const fn watch<F: Future>(self, future: F) -> Watched<F> {
        Watched { future, task: self }
    }

    fn set_object(&self, object: Arc<str>) {
        *self.0.object.lock().unwrap_or_else(PoisonError::into_inner) = Some(object);
    }

    fn object(&self) -> Option<Arc<str>> {
        let object = self.0.object.lock();
        object.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0.role, self.0.name)
    }
}

pin_project! {
    /// A future whose polls are marked; see [`Task::watch`].
    #[derive(Debug)]
    pub struct Watched<F> {
        #[pin]
        future: F,
        task: Task,
    }
}

impl<F: Future> Future for Watched<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _running = this.task.enter();
        this.future.poll(cx)
    }
}
