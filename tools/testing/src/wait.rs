//! Polling until a condition holds.

use std::fmt::Debug;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep, timeout_at};

/// Bounds of the interval of [`Wait::with_backoff`].
const MIN_INTERVAL: Duration = Duration::from_millis(25);
const MAX_INTERVAL: Duration = Duration::from_millis(500);

/// A time limit and a polling interval.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    limit: Duration,
    /// `None` if the interval grows.
    interval: Option<Duration>,
}

impl Wait {
    /// Polls at a fixed interval. No timer runs during a probe, so the wait cannot make a paused
    /// clock jump to the deadline.
    pub const fn new(limit: Duration, interval: Duration) -> Self {
        Self {
            limit,
            interval: Some(interval),
        }
    }

    /// Polls at a growing interval, and cancels a probe at the deadline. Use it with real servers,
    /// which can hang, and which probes that start a process would otherwise starve.
    pub const fn with_backoff(limit: Duration) -> Self {
        Self {
            limit,
            interval: None,
        }
    }

    /// Polls until `probe` returns `Ok`.
    ///
    /// # Errors
    ///
    /// On timeout, returns the last error, or `None` if no probe finished.
    pub async fn poll<T, E, F>(self, mut probe: impl FnMut() -> F) -> Result<T, Option<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let started = Instant::now();
        let deadline = started + self.limit;
        let mut last_seen = None;
        loop {
            let outcome = match self.interval {
                Some(_) => Some(probe().await),
                None => timeout_at(deadline, probe()).await.ok(),
            };
            match outcome {
                Some(Ok(value)) => return Ok(value),
                Some(Err(seen)) => last_seen = Some(seen),
                None => {}
            }
            let backoff = (started.elapsed() / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
            // Do not start a probe that would be cancelled immediately.
            let too_late = self.interval.is_none() && Instant::now() + backoff >= deadline;
            if too_late || Instant::now() >= deadline {
                return Err(last_seen);
            }
            sleep(self.interval.unwrap_or(backoff)).await;
        }
    }

    /// Polls until `probe` returns `Ok`. Panics with the last `Err` on timeout.
    pub async fn eventually<T, E, F>(self, what: &str, probe: impl FnMut() -> F) -> T
    where
        E: Debug,
        F: Future<Output = Result<T, E>>,
    {
        let limit = self.limit;
        match self.poll(probe).await {
            Ok(value) => value,
            Err(Some(seen)) => panic!("{what}: not within {limit:?}; last seen: {seen:#?}"),
            Err(None) => panic!("{what}: the first probe hung for {limit:?}"),
        }
    }

    /// Polls until `probe` returns an accepted state. Panics with the last state on timeout.
    pub async fn until<T, F>(self, mut probe: impl FnMut() -> F, accept: impl Fn(&T) -> bool) -> T
    where
        T: Debug,
        F: Future<Output = T>,
    {
        let check = |state: T| {
            if accept(&state) {
                Ok(state)
            } else {
                Err(state)
            }
        };
        self.eventually("expected state", || probe().map(check))
            .await
    }
}

/// Calls [`Wait::eventually`] with a limit and interval that suit an embedded server.
pub async fn eventually<T, E, F>(what: &str, probe: impl FnMut() -> F) -> T
where
    E: Debug,
    F: Future<Output = Result<T, E>>,
{
    let wait = Wait::new(Duration::from_secs(20), Duration::from_millis(5));
    wait.eventually(what, probe).await
}
