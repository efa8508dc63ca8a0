//! Gives status writes a lower priority than the other tasks of the runtime.
//!
//! With the embedded API server, a write computes on the worker that runs it. Tokio has no
//! priorities, so if all writes were runnable at once, a new spec would wait behind them at each step
//! from the watch to the socket. Allowing fewer writes in flight would prevent that too, but would
//! slow down a remote server and shrink the commits of a durable one.

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// Limits how many writes start at once. It does not limit how many wait for their response.
#[derive(Debug)]
pub(super) struct Turns(Semaphore);

impl Turns {
    /// Creates a turn for each worker but one, and at least one.
    pub(super) fn new(runtime: &Handle) -> Self {
        let workers = runtime.metrics().num_workers();
        Self(Semaphore::new(workers.saturating_sub(1).max(1)))
    }

    /// Waits for a turn, and then until the worker has run its other tasks and polled for I/O. Tokio
    /// ends that wait after a fixed number of tasks, so a busy worker cannot starve the writes.
    pub(super) async fn wait(&self) {
        // The semaphore is never closed.
        let _turn = self.0.acquire().await;
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::pending;

    use kube::client::Body;
    use kube::runtime::watcher::Event;
    use muster_api::work::ManifestWorkStatus;
    use muster_cloudevents::Dialect;
    use serde_json::json;

    use crate::events::{SourceEvents, SourceMessage, SourceSession};

    const WRITES: usize = 16;

    /// Returns how many writes of a session have reached a server that never responds, when a chain
    /// of `steps` other tasks ends.
    async fn started_during(steps: usize) -> usize {
        let (sender, requests) = std::sync::mpsc::channel();
        let server = tower::service_fn(move |_| {
            let _ = sender.send(());
            pending::<Result<http::Response<Body>, Infallible>>()
        });
        let events = SourceEvents::new("hub".into(), Dialect::Enhancement);
        let mut session = SourceSession::new(events, kube::Client::new(server, "edge")).unwrap();
        for uid in (0..WRITES).map(|number| number.to_string()) {
            let work = json!({"metadata": {"uid": uid, "name": uid, "namespace": "edge"}});
            let event = Event::Apply(serde_json::from_value(work).unwrap());
            session.handle(session.store().summarize(event).unwrap());
            session.handle(SourceMessage::StatusReceived {
                uid: uid.into(),
                version: 1,
                status: ManifestWorkStatus::default(),
                hash: "new".to_owned(),
                sequence_id: None,
            });
        }
        let chain = tokio::spawn(async move {
            for _ in 0..steps {
                tokio::spawn(async {}).await.unwrap();
            }
            requests.try_iter().count()
        });
        chain.await.unwrap()
    }

    #[tokio::test]
    async fn other_tasks_overtake_waiting_writes() {
        assert_eq!(started_during(5).await, 0);
    }

    #[tokio::test]
    async fn a_busy_worker_starts_writes_one_by_one() {
        let started = started_during(100).await;
        assert!((1..WRITES / 2).contains(&started), "{started}");
    }

    #[tokio::test]
    async fn a_busy_worker_does_not_starve_writes() {
        assert_eq!(started_during(2_000).await, WRITES);
    }
}
