//! Snapshots of the process. All viewers share one polling task, which runs only while one of them
//! is connected.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::{Stream, StreamExt, stream};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;

use super::viewer::Viewer;
use crate::http::probes::SnapshotFn;

/// Minimum time between snapshots of the actors.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The ratio of idle time to snapshot time. A 100 ms snapshot is followed by a 2 s pause, so a page
/// left open costs a large process little.
const IDLE_RATIO: u32 = 20;

/// The longest pause. A snapshot also takes long if it only waits for a busy process, and the page
/// must not stay old for minutes after that.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The keep-alive interval, which lets both sides detect a dead connection.
const KEEP_ALIVE: Duration = Duration::from_secs(4);

/// State shared by all viewers.
#[derive(Clone)]
pub(super) struct Feed {
    snapshot: SnapshotFn,
    /// The latest snapshot as JSON. Empty until the first one is taken.
    latest: watch::Sender<Arc<str>>,
    /// Whether the polling task is running.
    polling: Arc<AtomicBool>,
    shutdown: CancellationToken,
}

async fn overview(State(feed): State<Feed>, mut viewer: Viewer) -> Result<Response, StatusCode> {
    let text = viewer
        .narrow((feed.snapshot)().await.to_string().into())
        .await?;
    Ok((
        [(header::CONTENT_TYPE, "application/json")],
        text.to_string(),
    )
        .into_response())
}

async fn events(
    State(feed): State<Feed>,
    viewer: Viewer,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let states = feed.subscribe();
    let ended = feed.shutdown.cancelled_owned();
    let states = WatchStream::new(states).filter(|state| std::future::ready(!state.is_empty()));
    // The stream ends if the login does.
    let events = stream::unfold((states, viewer), |(mut states, mut viewer)| async move {
        let state = loop {
            match tokio::time::timeout(KEEP_ALIVE, states.next()).await {
                Ok(state) => break viewer.narrow(state?).await.ok()?,
                Err(_) => viewer.sees_all().await.ok()?,
            };
        };
        Some((Ok(Event::default().data(&*state)), (states, viewer)))
    });
    let events = events.take_until(ended);
    Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE))
}

/// Returns the snapshot of the set `NAMESPACE/NAME` in an overview, or null.
pub(super) fn set_in<'a>(overview: &'a Value, name: &str) -> &'a Value {
    let sets = overview["actors"]["ReplicaSetAggregator"].as_array();
    let own = sets.into_iter().flatten().find(|it| it["name"] == name);
    own.map_or(&Value::Null, |it| &it["state"])
}

impl Feed {
    /// Event streams end on `shutdown`, so they cannot block a graceful stop.
    pub(super) fn new(snapshot: SnapshotFn, shutdown: CancellationToken) -> Self {
        Self {
            snapshot,
            latest: watch::Sender::new(Arc::from("")),
            polling: Arc::default(),
            shutdown,
        }
    }

    pub(super) fn routes(self) -> Router {
        Router::new()
            .route("/dashboard/overview", get(overview))
            .route("/dashboard/events", get(events))
            .with_state(self)
    }

    /// Takes a new snapshot.
    pub(super) async fn fresh(&self) -> Value {
        (self.snapshot)().await
    }

    /// Returns the snapshot that viewers have, or a new one if there are none.
    pub(super) async fn current(&self) -> Arc<str> {
        let latest = Arc::clone(&self.latest.borrow());
        if latest.is_empty() {
            (self.snapshot)().await.to_string().into()
        } else {
            latest
        }
    }

    /// Subscribes to snapshots. The first subscriber starts the polling task.
    fn subscribe(&self) -> watch::Receiver<Arc<str>> {
        let receiver = self.latest.subscribe();
        if !self.polling.swap(true, Ordering::AcqRel) {
            tokio::spawn(self.clone().watch());
        }
        receiver
    }

    /// Takes snapshots until the last subscriber leaves.
    async fn watch(self) {
        loop {
            while self.latest.receiver_count() > 0 {
                if self.shutdown.is_cancelled() {
                    return;
                }
                self.refresh().await;
            }
            // A later subscriber must not get a stale snapshot.
            self.latest.send_replace(Arc::from(""));
            self.polling.store(false, Ordering::Release);
            // A subscriber may have arrived before the flag was cleared and relies on this task.
            if self.latest.receiver_count() == 0 || self.polling.swap(true, Ordering::AcqRel) {
                return;
            }
        }
    }

    /// Publishes one snapshot and waits until the next is due.
    async fn refresh(&self) {
        let started = Instant::now();
        let state = (self.snapshot)().await.to_string();
        self.latest.send_if_modified(|latest| {
            let changed = **latest != *state;
            if changed {
                *latest = Arc::from(state);
            }
            changed
        });
        let delay = (started.elapsed() * IDLE_RATIO).clamp(POLL_INTERVAL, MAX_PAUSE);
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = self.latest.closed() => {}
            () = self.shutdown.cancelled() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use serde_json::json;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpStream;

    use super::*;

    /// Serves a feed. Its state is the number of snapshots taken if `counts`, else constant.
    async fn serve(counts: bool) -> (std::net::SocketAddr, Arc<AtomicUsize>, CancellationToken) {
        let polls = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&polls);
        let snapshot: SnapshotFn = Arc::new(move || {
            let number = counted.fetch_add(1, Ordering::SeqCst) + 1;
            let state = json!({"poll": if counts { number } else { 0 }});
            Box::pin(async move { state })
        });
        let shutdown = CancellationToken::new();
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0))
            .await
            .unwrap();
        let address = listener.local_addr().unwrap();
        let server = axum::serve(listener, Feed::new(snapshot, shutdown.clone()).routes())
            .with_graceful_shutdown(shutdown.clone().cancelled_owned());
        tokio::spawn(server.into_future());
        (address, polls, shutdown)
    }

    type Lines = tokio::io::Lines<BufReader<TcpStream>>;

    async fn send_get(address: std::net::SocketAddr, path: &str) -> Lines {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: muster\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        BufReader::new(stream).lines()
    }

    /// Returns the next event, or `None` at the end of the stream.
    async fn event(lines: &mut Lines) -> Option<String> {
        while let Some(line) = lines.next_line().await.unwrap() {
            if let Some(data) = line.strip_prefix("data: ") {
                return Some(data.to_owned());
            }
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn viewers_share_polling_which_stops_when_the_last_leaves() {
        let (address, polls, shutdown) = serve(true).await;
        let (mut one, mut other) = (
            send_get(address, "/dashboard/events").await,
            send_get(address, "/dashboard/events").await,
        );
        assert!(event(&mut one).await.unwrap().contains("poll"));
        assert!(event(&mut other).await.unwrap().contains("poll"));
        for _ in 0..5 {
            assert!(event(&mut one).await.is_some());
        }
        let so_far = polls.load(Ordering::SeqCst);
        assert!((6..=8).contains(&so_far), "{so_far} polls for two viewers");
        drop((one, other));
        // The server notices closed connections at its next write.
        tokio::time::sleep(KEEP_ALIVE * 3).await;
        let when_idle = polls.load(Ordering::SeqCst);
        tokio::time::sleep(KEEP_ALIVE * 10).await;
        assert_eq!(polls.load(Ordering::SeqCst), when_idle);

        let mut late = send_get(address, "/dashboard/events").await;
        let first = event(&mut late).await.unwrap();
        assert_eq!(
            first,
            json!({"poll": when_idle + 1}).to_string(),
            "the first event must not be stale"
        );
        shutdown.cancel();
        while event(&mut late).await.is_some() {}
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_snapshot_delays_the_next_one_up_to_a_limit() {
        let (slow, stalled) = (Duration::from_millis(200), Duration::from_secs(8));
        assert_eq!(
            round(slow).await.as_secs(),
            (slow + slow * IDLE_RATIO).as_secs()
        );
        assert_eq!(
            round(stalled).await.as_secs(),
            (stalled + MAX_PAUSE).as_secs()
        );
    }

    /// Returns the time from the start of a snapshot to that of the next.
    async fn round(took: Duration) -> Duration {
        let snapshot: SnapshotFn = Arc::new(move || {
            Box::pin(async move {
                tokio::time::sleep(took).await;
                json!({})
            })
        });
        let feed = Feed::new(snapshot, CancellationToken::new());
        let _subscriber = feed.latest.subscribe();
        let started = Instant::now();
        feed.refresh().await;
        started.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn an_unchanged_state_is_sent_once() {
        let (address, polls, shutdown) = serve(false).await;
        let mut lines = send_get(address, "/dashboard/events").await;
        assert!(event(&mut lines).await.is_some());
        tokio::time::sleep(POLL_INTERVAL * 30).await;
        assert!(polls.load(Ordering::SeqCst) >= 20);
        shutdown.cancel();
        assert_eq!(event(&mut lines).await, None, "unexpected event");
    }
}
