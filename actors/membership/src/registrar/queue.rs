//! The clusters that need a pass.

use std::collections::HashMap;
use std::time::Duration;

use muster_workqueue::{Backoff, BackoffPolicy, Coalescer};
use tokio::time::Instant;

/// Passes that run at once, so that a fleet that joins together does not flood the API.
const MAX_IN_FLIGHT: usize = 16;

/// A work queue that runs at most one pass per cluster at a time.
#[derive(Debug, Default)]
pub(super) struct Queue {
    ready: Coalescer<String, ()>,
    /// The running passes, and whether each cluster has changed since its pass began.
    running: HashMap<String, bool>,
    delayed: HashMap<String, Instant>,
    failures: HashMap<String, Backoff>,
}

impl Queue {
    pub(super) fn push(&mut self, cluster: &str) {
        match self.running.get_mut(cluster) {
            Some(changed) => *changed = true,
            None => self.ready.push(cluster.to_owned(), ()),
        }
    }

    /// Returns the next cluster, unless too many passes are running.
    pub(super) fn take(&mut self) -> Option<String> {
        if self.running.len() >= MAX_IN_FLIGHT {
            return None;
        }
        let (cluster, ()) = self.ready.pop()?;
        self.delayed.remove(&cluster);
        self.running.insert(cluster.clone(), false);
        Some(cluster)
    }

    /// Ends a pass, and requeues the cluster after `delay` if there is one.
    pub(super) fn succeeded(&mut self, cluster: &str, delay: Option<Duration>) {
        self.failures.remove(cluster);
        self.finish(cluster, delay);
    }

    /// Ends a pass, and requeues the cluster with backoff.
    pub(super) fn failed(&mut self, cluster: &str) {
        let backoff = self.failures.entry(cluster.to_owned());
        let delay = backoff
            .or_insert(Backoff::new(BackoffPolicy::REQUEST))
            .failed();
        self.finish(cluster, Some(delay));
    }

    fn finish(&mut self, cluster: &str, delay: Option<Duration>) {
        if self.running.remove(cluster) == Some(true) {
            self.push(cluster);
        } else if let Some(delay) = delay {
            self.delayed
                .insert(cluster.to_owned(), Instant::now() + delay);
        }
    }

    /// Queues the clusters whose delay has passed.
    pub(super) fn wake(&mut self) {
        let now = Instant::now();
        for (cluster, _) in self.delayed.extract_if(|_, due| *due <= now) {
            self.ready.push(cluster, ());
        }
    }

    /// Returns the number of clusters that are queued, running or delayed.
    pub(super) fn unfinished(&self) -> usize {
        self.ready.len() + self.running.len() + self.delayed.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_during_a_pass_and_a_failure_each_cause_another() {
        let mut queue = Queue::default();
        queue.push("a");
        assert_eq!(queue.take().as_deref(), Some("a"));
        queue.push("a");
        assert_eq!(queue.take(), None);
        queue.succeeded("a", None);
        assert_eq!(queue.take().as_deref(), Some("a"));
        queue.failed("a");
        queue.wake();
        assert_eq!(queue.take(), None);
        tokio::time::advance(BackoffPolicy::REQUEST.first).await;
        queue.wake();
        assert_eq!(queue.take().as_deref(), Some("a"));
    }

    #[test]
    fn passes_are_limited() {
        let mut queue = Queue::default();
        for number in 0..100 {
            queue.push(&number.to_string());
        }
        assert_eq!(std::iter::from_fn(|| queue.take()).count(), MAX_IN_FLIGHT);
    }
}
