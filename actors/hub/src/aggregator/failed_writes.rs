//! The works of a set whose last write failed, and when to retry each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_api::{ClusterName, WorkName};
use muster_fleet::replicaset::WorkKey;
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use tokio::time::Instant;

#[derive(Debug)]
struct FailedWrite {
    error: String,
    backoff: Backoff,
    /// `None` once the retry has been taken.
    retry_at: Option<Instant>,
}

/// A work keeps its error and its backoff during a retry, until it is removed.
#[derive(Debug, Default)]
pub(super) struct FailedWrites {
    works: BTreeMap<WorkKey, FailedWrite>,
    retries: BTreeSet<(Instant, WorkKey)>,
}

impl FailedWrites {
    /// Records a failure, and returns the delay until its retry.
    pub(super) fn insert(&mut self, key: WorkKey, error: String) -> Duration {
        let previous = self.take(&key).map(|failed| failed.backoff);
        let mut backoff = previous.unwrap_or(Backoff::new(BackoffPolicy::REQUEST));
        let delay = backoff.failed();
        let retry_at = Instant::now() + delay;
        self.retries.insert((retry_at, key.clone()));
        let failed = FailedWrite {
            error,
            backoff,
            retry_at: Some(retry_at),
        };
        self.works.insert(key, failed);
        delay
    }

    /// Forgets a work, and returns whether it had failed.
    pub(super) fn remove(&mut self, key: &WorkKey) -> bool {
        self.take(key).is_some()
    }

    /// Forgets the works of a cluster, and returns them.
    pub(super) fn remove_cluster(&mut self, cluster: &ClusterName) -> Vec<WorkKey> {
        let first = WorkKey {
            cluster: cluster.clone(),
            name: WorkName::default(),
        };
        let keys = self.works.range(first..).map(|(key, _)| key.clone());
        let keys: Vec<_> = keys.take_while(|key| key.cluster == *cluster).collect();
        for key in &keys {
            self.take(key);
        }
        keys
    }

    fn take(&mut self, key: &WorkKey) -> Option<FailedWrite> {
        let (key, failed) = self.works.remove_entry(key)?;
        if let Some(at) = failed.retry_at {
            self.retries.remove(&(at, key));
        }
        Some(failed)
    }

    /// Returns the work whose retry has been due the longest. The caller must write or remove it.
    pub(super) fn take_retry(&mut self) -> Option<WorkKey> {
        if self.next_retry()? > Instant::now() {
            return None;
        }
        let (_, key) = self.retries.pop_first()?;
        self.works.get_mut(&key)?.retry_at = None;
        Some(key)
    }

    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.retries.first().map(|(at, _)| *at)
    }

    /// Returns whether a work has to wait for [`Self::take_retry`].
    pub(super) fn is_waiting(&self, key: &WorkKey) -> bool {
        self.works.get(key).is_some_and(|it| it.retry_at.is_some())
    }

    pub(super) fn error(&self, key: &WorkKey) -> Option<&str> {
        self.works.get(key).map(|failed| &*failed.error)
    }

    /// Returns each work with its last error, in the order of their clusters.
    pub(super) fn errors(&self) -> impl ExactSizeIterator<Item = (&WorkKey, &str)> {
        self.works.iter().map(|(key, failed)| (key, &*failed.error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(cluster: &str, name: &str) -> WorkKey {
        WorkKey {
            cluster: cluster.into(),
            name: name.into(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_work_keeps_its_error_and_its_backoff_during_a_retry() {
        let (mut failed, key) = (FailedWrites::default(), key("a", "w"));
        let first = failed.insert(key.clone(), "denied".to_owned());
        assert_eq!(failed.take_retry(), None);
        tokio::time::advance(first).await;
        assert!(failed.is_waiting(&key));
        assert_eq!(failed.take_retry().as_ref(), Some(&key));
        assert!(!failed.is_waiting(&key));
        assert_eq!(failed.error(&key), Some("denied"));
        assert!(failed.insert(key, "denied".to_owned()) > BackoffPolicy::REQUEST.first);
    }

    #[tokio::test(start_paused = true)]
    async fn only_remaining_works_are_retried_and_the_oldest_first() {
        let mut failed = FailedWrites::default();
        let keys = [key("bb", "x"), key("b", "x"), key("b", "y"), key("a", "x")];
        for key in &keys {
            tokio::time::advance(failed.insert(key.clone(), String::new())).await;
        }
        assert_eq!(failed.remove_cluster(&"b".into()), keys[1..3]);
        let retries: Vec<_> = std::iter::from_fn(|| failed.take_retry()).collect();
        assert_eq!(retries, [key("bb", "x"), key("a", "x")]);
    }
}
