//! A bare MQTT message from one process to another, each with a task and a connection for it alone.
//! Its delay is what the broker, the runtime and the operating system's scheduler take.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use futures::{Stream, StreamExt};
use muster_cloudevents::bus::{Bus, BusEvent, Connection, Mqtt, MqttOptions, Session};
use muster_cloudevents::{Message, Outgoing};
use tokio::sync::mpsc;

use super::machine::monotonic;

const TOPIC: &str = "bare/ping";
/// Short, so that both ends are back before the clients for works are.
const RECONNECT: Duration = Duration::from_millis(50);

/// One end. Its task ends with it.
pub struct BarePing {
    /// The times at which pings were due.
    requests: mpsc::UnboundedSender<Duration>,
    latest: Arc<Mutex<(Duration, usize)>>,
}

impl BarePing {
    /// Connects an end that either listens or sends.
    pub fn start(broker: &str, listens: bool) -> Result<Self> {
        let bus = Mqtt::new(MqttOptions {
            initial_backoff: RECONNECT,
            max_backoff: RECONNECT,
            ..MqttOptions::new(broker, format!("bare-ping-{}", std::process::id()))
        })?;
        let session = Session {
            filters: Vec::from_iter(listens.then(|| TOPIC.to_owned())),
            will: None,
        };
        let (requests, due) = mpsc::unbounded_channel();
        let latest = Arc::default();
        let shared = Arc::clone(&latest);
        tokio::spawn(async move { serve(bus.open(session), due, &shared).await });
        Ok(Self { requests, latest })
    }

    /// Sends a ping for each of these times, unless the broker is away.
    pub fn send_each(&self, times: impl Stream<Item = Duration> + Send + 'static) {
        let requests = self.requests.clone();
        tokio::spawn(times.for_each(move |due| {
            let _ = requests.send(due);
            std::future::ready(())
        }));
    }

    /// Returns the delay of the latest ping that has arrived, and how many have.
    pub fn latest(&self) -> (Duration, usize) {
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn serve(
    mut connection: Connection,
    mut due: mpsc::UnboundedReceiver<Duration>,
    latest: &Mutex<(Duration, usize)>,
) -> Option<()> {
    loop {
        tokio::select! {
            due = due.recv() => {
                let payload = due?.as_nanos().to_string().into();
                let message = Message { payload, ..Message::default() };
                let topic = TOPIC.to_owned();
                let _ = connection.publisher.publish(Outgoing { topic, message }).await;
            }
            event = connection.events.recv() => if let BusEvent::Message(ping) = event? {
                let sent = str::from_utf8(&ping.message.payload).ok()?.parse().ok()?;
                let mut latest = latest.lock().unwrap_or_else(PoisonError::into_inner);
                *latest = (monotonic().saturating_sub(Duration::from_nanos(sent)), latest.1 + 1);
            }
        }
    }
}
