//! Reports a commit that hangs. The writer cannot, because it is blocked.
//!
//! This uses a thread, because a disk does not follow tokio's clock, which tests may pause.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender};
use tokio::sync::watch;

/// A commit has stalled if two consecutive checks find it in progress.
const INTERVAL: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 10 });

pub(super) struct StallMonitor {
    /// Counts starts and ends of commits, so it is odd during one.
    steps: Arc<AtomicU64>,
    failure: watch::Sender<Option<String>>,
    _stop: Sender<()>,
}

impl StallMonitor {
    pub(super) fn start(failure: watch::Sender<Option<String>>) -> Self {
        let (stop, stopped) = crossbeam_channel::bounded(0);
        let monitor = Self {
            steps: Arc::default(),
            failure: failure.clone(),
            _stop: stop,
        };
        let (steps, mut seen) = (monitor.steps.clone(), 0);
        let mut check = move |why: &mut Option<String>| {
            let now = steps.load(Ordering::SeqCst);
            let stalled = std::mem::replace(&mut seen, now) == now && now % 2 == 1;
            if stalled {
                *why = Some(format!(
                    "the disk has not confirmed a write for over {INTERVAL:?}"
                ));
            }
            stalled
        };
        std::thread::spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                failure.send_if_modified(&mut check);
            }
        });
        monitor
    }

    /// Runs a commit, and withdraws the report of a stall when it ends.
    pub(super) fn watch<T>(&self, commit: impl FnOnce() -> T) -> T {
        self.steps.fetch_add(1, Ordering::SeqCst);
        let result = commit();
        self.steps.fetch_add(1, Ordering::SeqCst);
        self.failure.send_if_modified(|why| why.take().is_some());
        result
    }
}
