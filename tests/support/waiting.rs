//! Polling and timeouts.

use std::future::Future;
use std::time::Duration;

use anyhow::{Result, anyhow};
use tokio::time::{Instant, sleep, timeout};

/// Bounds of the delay between checks. It grows with the wait, because many checks start a process
/// and would otherwise starve the servers.
const MIN_PAUSE: Duration = Duration::from_millis(25);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Calls `look` until it succeeds, and fails after `limit` with the last error. `what` completes
/// the sentence "waited for …".
pub(crate) async fn eventually<T, F, Fut>(limit: Duration, what: &str, mut look: F) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T>>,
{
    let started = Instant::now();
    let deadline = started + limit;
    let mut last_seen = anyhow!("nothing, not even the first look came back");
    loop {
        // If a check hangs, report the previous state.
        match timeout(deadline.saturating_duration_since(Instant::now()), look()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(seen)) => last_seen = seen,
            Err(_) => {}
        }
        let pause = (started.elapsed() / 4).clamp(MIN_PAUSE, MAX_PAUSE);
        if Instant::now() + pause >= deadline {
            return Err(anyhow!(
                "waited {limit:?} for {what}; last seen: {last_seen:#}"
            ));
        }
        sleep(pause).await;
    }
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
