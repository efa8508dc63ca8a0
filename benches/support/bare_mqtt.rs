//! A baseline: bare MQTT messages, QoS 1, through the same driver as works.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use muster_cloudevents::bus::{Bus, BusEvent, Connection, Publisher, Session};
use muster_cloudevents::{Message, Outgoing};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::events;

/// The same number in flight as in a work client.
pub const CONCURRENCY: usize = 64;

/// Timeout for delivery to the subscribers.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// One publisher, and subscribers that discard messages.
pub struct Bare {
    publisher: Publisher,
    /// Its end is the end of the connection.
    _events: mpsc::Receiver<BusEvent>,
    topics: Vec<String>,
    delivered: Arc<Received>,
    /// They end with this.
    _listeners: JoinSet<()>,
}

#[derive(Default)]
struct Received {
    missing: AtomicUsize,
    all: Notify,
}

impl Received {
    fn add(&self) {
        if self.missing.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.all.notify_one();
        }
    }
}

async fn open(broker: &str, client_id: &str, filters: Vec<String>) -> Result<Connection> {
    let session = Session {
        filters,
        will: None,
    };
    let mut connection = events::mqtt(broker, client_id)?.open(session);
    match connection.events.recv().await.context("no connection")? {
        BusEvent::Subscribed => Ok(connection),
        other => bail!("{client_id} at {broker}: {other:?}"),
    }
}

impl Bare {
    /// Connects to a broker, with this many listeners.
    pub async fn start(broker: &str, listeners: usize) -> Result<Self> {
        // Several of them may share a broker.
        static STARTED: AtomicUsize = AtomicUsize::new(0);
        let id = format!("bare{}", STARTED.fetch_add(1, Ordering::Relaxed));
        let delivered = Arc::new(Received::default());
        let mut topics = Vec::new();
        let mut tasks = JoinSet::new();
        for number in 0..listeners {
            let topic = format!("{id}/clusters/c{number}/events");
            let client_id = format!("{id}-listener-{number}");
            let mut connection = open(broker, &client_id, vec![topic.clone()]).await?;
            topics.push(topic);
            let delivered = Arc::clone(&delivered);
            tasks.spawn(async move {
                while let Some(event) = connection.events.recv().await {
                    if matches!(event, BusEvent::Message(_)) {
                        delivered.add();
                    }
                }
            });
        }
        let connection = open(broker, &format!("{id}-publisher"), Vec::new()).await?;
        Ok(Self {
            publisher: connection.publisher,
            _events: connection.events,
            topics,
            delivered,
            _listeners: tasks,
        })
    }

    /// Waits until the listeners have the expected messages.
    async fn received(&self) -> Result<()> {
        let delivered = tokio::time::timeout(WAIT_TIMEOUT, self.delivered.all.notified());
        delivered.await.with_context(|| {
            let missing = self.delivered.missing.load(Ordering::SeqCst);
            format!("{missing} messages were not received within {WAIT_TIMEOUT:?}")
        })
    }

    /// Publishes to the subscribers in turn. Returns the seconds until all messages are
    /// acknowledged and received.
    pub async fn send(&self, message: &Message, count: usize) -> Result<f64> {
        ensure!(count > 0, "nothing to send");
        self.delivered.missing.store(count, Ordering::SeqCst);
        let begin = Instant::now();
        let publish = |topic: &String| {
            let outgoing = Outgoing {
                topic: topic.clone(),
                message: message.clone(),
            };
            self.publisher.publish(outgoing)
        };
        stream::iter(self.topics.iter().cycle().take(count).map(publish))
            .buffer_unordered(CONCURRENCY)
            .try_collect::<()>()
            .await?;
        self.received().await?;
        Ok(begin.elapsed().as_secs_f64())
    }
}
