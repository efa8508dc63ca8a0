//! Limits how many passes run at once, and decides which one runs next.

use tokio::sync::{Semaphore, SemaphorePermit};

/// Why a pass should run before others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// Drift, or a deletion.
    Repair,
    /// A spec that has not been applied.
    Spec,
    /// Polls, retries, and the check of each work after a start.
    Bulk,
}

/// One gate for each urgency. A pass goes through its own and all that are more urgent, so those of
/// a lower urgency wait outside the queue of a higher one.
#[derive(Debug)]
pub(crate) struct Workers([Semaphore; 3]);

impl Workers {
    pub(crate) fn new(count: usize) -> Self {
        Self(std::array::from_fn(|_| Semaphore::new(count.max(1))))
    }

    /// Waits for a worker, which is free again when the result is dropped.
    pub(crate) async fn acquire(&self, urgency: Urgency) -> Vec<SemaphorePermit<'_>> {
        let mut permits = Vec::new();
        for gate in self.0[..=urgency as usize].iter().rev() {
            // No gate is ever closed.
            permits.extend(gate.acquire().await);
        }
        permits
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::StreamExt;
    use futures::stream::FuturesUnordered;

    use super::Urgency::{Bulk, Repair, Spec};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_urgent_overtake_a_backlog() {
        let workers = &Workers::new(1);
        let passes = (0..).zip([Bulk, Bulk, Bulk, Spec, Spec, Repair]);
        let passes = passes.map(|(arrival, urgency)| async move {
            tokio::time::sleep(Duration::from_millis(arrival)).await;
            let _worker = workers.acquire(urgency).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            urgency
        });
        let order: Vec<_> = passes.collect::<FuturesUnordered<_>>().collect().await;
        assert_eq!(order, [Bulk, Repair, Spec, Spec, Bulk, Bulk]);
    }
}
