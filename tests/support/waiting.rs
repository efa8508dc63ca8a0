//! Polling and timeouts.

use std::future::Future;
use std::time::Duration;

use anyhow::{Result, anyhow};
use muster_testing::Wait;
use tokio::time::timeout;

/// Calls `probe` until it succeeds, and fails after `limit` with the last error. `what` completes
/// the sentence "waited for …".
pub(crate) async fn eventually<T, F, Fut>(limit: Duration, what: &str, probe: F) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T>>,
{
    Wait::with_backoff(limit).poll(probe).await.map_err(|seen| {
        let seen = seen.unwrap_or_else(|| anyhow!("nothing, the first probe hung"));
        anyhow!("waited {limit:?} for {what}; last seen: {seen:#}")
    })
}

/// Awaits `future`, and fails after `limit`. `what` completes the sentence "waited for …".
pub(crate) async fn within<T>(
    limit: Duration,
    what: &str,
    future: impl Future<Output = T>,
) -> Result<T> {
    timeout(limit, future)
        .await
        .map_err(|_| anyhow!("waited {limit:?} for {what}"))
}
