//! Runs the checks on request. They list every work, so viewers share a recent result.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header;
use axum::routing::{MethodRouter, get};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::http::probes::SnapshotFn;

/// How long a result is reused.
const MAX_AGE: Duration = Duration::from_secs(5);

struct Checks {
    run: SnapshotFn,
    /// Locked during a run, so that there is one at a time.
    latest: Mutex<Option<(Instant, String)>>,
}

impl Checks {
    async fn result(&self) -> String {
        let mut latest = self.latest.lock().await;
        if let Some((_, json)) = latest.as_ref().filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return json.clone();
        }
        let json = (self.run)().await.to_string();
        latest.insert((Instant::now(), json)).1.clone()
    }
}

pub(super) fn route(run: SnapshotFn) -> MethodRouter {
    let latest = Mutex::default();
    let checks = Arc::new(Checks { run, latest });
    get(move || async move {
        (
            [(header::CONTENT_TYPE, "application/json")],
            checks.result().await,
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn viewers_share_a_recent_result() {
        let runs = AtomicUsize::new(0);
        let checks = Checks {
            run: Arc::new(move || {
                let run = runs.fetch_add(1, Ordering::Relaxed);
                Box::pin(async move {
                    tokio::task::yield_now().await;
                    run.into()
                })
            }),
            latest: Mutex::default(),
        };
        let (first, second) = tokio::join!(checks.result(), checks.result());
        assert_eq!([first, second], ["0", "0"]);
        tokio::time::advance(MAX_AGE).await;
        assert_eq!(checks.result().await, "1");
    }
}
