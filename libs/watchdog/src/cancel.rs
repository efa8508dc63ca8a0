//! Cooperative cancellation of synchronous work.
//!
//! Dropping a future cancels it, but a closure on a blocking thread runs on. Long computations
//! already count their steps against a budget, so that is where they call [`is_cancelled`].

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::{Task, current};

thread_local! {
    /// The flag of the job that runs on this thread.
    static CANCELLED: RefCell<Option<Arc<AtomicBool>>> = const { RefCell::new(None) };
}

/// Cancels a job when dropped; see [`cancellable`].
#[derive(Debug)]
#[must_use = "the job is cancelled as soon as this is dropped"]
pub struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Restores the thread's previous flag, also after a panic: blocking threads are reused.
struct Restore(Option<Arc<AtomicBool>>);

impl Drop for Restore {
    fn drop(&mut self) {
        CANCELLED.set(self.0.take());
    }
}

/// Wraps `job` to run on another thread. The caller holds the guard while it waits for the result.
///
/// The watchdog reports the job under the name and the current object of the calling task.
///
/// ```
/// use muster_watchdog::{cancellable, is_cancelled};
///
/// let (guard, job) = cancellable(|| while !is_cancelled() {});
/// let thread = std::thread::spawn(job);
/// drop(guard);
/// thread.join().unwrap();
/// ```
pub fn cancellable<T>(job: impl FnOnce() -> T) -> (CancelOnDrop, impl FnOnce() -> T) {
    let flag = Arc::new(AtomicBool::new(false));
    let task = current().map(|caller| {
        let task = caller.sibling();
        if let Some(object) = caller.object() {
            task.set_object(object);
        }
        task
    });
    let guard = CancelOnDrop(Arc::clone(&flag));
    let job = move || {
        let _restore = Restore(CANCELLED.replace(Some(flag)));
        let _running = task.as_ref().map(Task::enter);
        job()
    };
    (guard, job)
}

/// Returns whether the caller of the current job has stopped waiting. False outside a job.
///
/// A cancelled computation must fail, and its result must not be cached.
pub fn is_cancelled() -> bool {
    CANCELLED.with_borrow(|flag| {
        flag.as_ref()
            .is_some_and(|flag| flag.load(Ordering::Relaxed))
    })
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;
    use crate::working_on;

    #[test]
    fn a_job_is_cancelled_only_once_its_guard_is_dropped() {
        let (_guard, job) = cancellable(is_cancelled);
        assert!(!job());
        let (guard, job) = cancellable(is_cancelled);
        drop(guard);
        assert!(job());
    }

    #[test]
    fn cancellation_does_not_outlive_a_job_that_panics() {
        let (guard, job) = cancellable(|| assert!(!is_cancelled()));
        drop(guard);
        assert!(catch_unwind(AssertUnwindSafe(job)).is_err());
        assert!(!is_cancelled());
    }

    #[test]
    fn a_job_has_the_name_and_object_of_its_caller() {
        let _running = Task::new("Caller", "cluster1/web").enter();
        working_on("configmaps ns1/a");
        let (_guard, job) = cancellable(current);
        let task = std::thread::spawn(job).join().unwrap().unwrap();
        assert_eq!(task.to_string(), "Caller/cluster1/web");
        assert_eq!(task.object().as_deref(), Some("configmaps ns1/a"));
    }
}
