//! Topics, brokers and a metered bus for works over MQTT.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::Addr;
use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use kube::Client;
use muster_agent::{AgentDeps, WorkReceiver};
use muster_broker::{Broker, BrokerSettings, Identities, Limits};
use muster_cloudevents::access::{Access, Principal};
use muster_cloudevents::bus::{
    Bus, BusEvent, Connection, Delivery, Mqtt, MqttOptions, Publish, PublishError, Publisher,
    Session,
};
use muster_cloudevents::client::ClientOptions;
use muster_cloudevents::work::{Form, WorkCodec};
use muster_cloudevents::{Dialect, Message, Outgoing, Topics};
use muster_workclient::events::{AgentEvents, SourceEvents, SourceSession};
use muster_workclient::{Driver, Storage, WorkClient};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::machine::monotonic;
use super::slow;

/// The only source.
pub const SOURCE: &str = "hub";
/// OCM's format.
pub const CODEC: WorkCodec = WorkCodec(Form::Bundles);

/// More than any bench connects to one broker.
const MAX_CLIENTS: usize = 15_000;

/// The topics that OCM's documentation names.
pub fn dialect() -> Dialect {
    Dialect::SdkGo(Topics {
        source_events: format!("sources/{SOURCE}/clusters/+/sourceevents"),
        agent_events: format!("sources/{SOURCE}/clusters/+/agentevents"),
        source_broadcast: Some(format!("sources/{SOURCE}/sourcebroadcast")),
        agent_broadcast: Some("clusters/+/agentbroadcast".to_owned()),
    })
}

/// The id of the agent of a cluster.
pub fn agent_of(cluster: &str) -> String {
    format!("{cluster}-work-agent")
}

/// The hub's side of the bus.
pub fn source_session(client: Client) -> Result<SourceSession> {
    let source = SourceEvents {
        source: SOURCE.into(),
        dialect: dialect(),
        form: CODEC.0,
        others: BTreeSet::new(),
        options: ClientOptions::default(),
    };
    Ok(SourceSession::new(source, client)?)
}

/// An agent's side of the bus, with its works in memory.
pub fn agent_events(cluster: &str) -> AgentEvents {
    AgentEvents {
        cluster: cluster.into(),
        agent: agent_of(cluster),
        dialect: dialect(),
        form: CODEC.0,
        storage: Storage::Memory,
        options: ClientOptions::default(),
    }
}

/// Keeps an agent connected.
pub type AgentLink = (WorkClient, Addr<WorkReceiver>);

/// Makes an agent get its works through a broker.
pub async fn connect_agent(deps: &mut AgentDeps, broker: &str) -> Result<AgentLink> {
    let driver = Driver::Events {
        agent: Box::new(agent_events(&deps.cluster)),
        bus: Arc::new(mqtt(broker, &agent_of(&deps.cluster))?),
        hub_id: broker.to_owned(),
    };
    let (works, session) = WorkClient::builder(driver).build_parts().await?;
    let session = session.context("the driver has no session")?;
    let receiver = WorkReceiver::start(session, deps.io.clone(), &deps.registry);
    (deps.hub, deps.hub_link) = (works.client(), works.link());
    Ok((works, receiver))
}

/// Muster's own broker, in this process, that lets everyone do everything; port 0 is any.
pub async fn broker(port: u16) -> Result<Broker> {
    Ok(Broker::start(BrokerSettings {
        listen: SocketAddr::from(([127, 0, 0, 1], port)),
        tls: None,
        identities: Identities::default().allow_anonymous(Principal::Everything),
        access: Access { dialect: dialect() },
        limits: Limits {
            max_connections: MAX_CLIENTS,
            max_connections_of_peer: MAX_CLIENTS,
            max_sessions: MAX_CLIENTS,
            max_retained_messages: MAX_CLIENTS,
            ..Limits::default()
        },
    })
    .await?)
}

/// Creates a bus with a constant reconnect delay, because the bench restarts brokers repeatedly.
pub fn mqtt(broker: &str, client_id: &str) -> Result<Mqtt> {
    let options = MqttOptions::new(broker, client_id);
    let max_backoff = options.initial_backoff;
    Ok(Mqtt::new(MqttOptions {
        max_backoff,
        ..options
    })?)
}

/// Bytes of a message without what MQTT adds: topic, content type, properties, payload.
pub fn bytes_of(topic: &str, message: &Message) -> usize {
    let properties = message.properties.iter();
    let properties: usize = properties
        .map(|(name, value)| name.len() + value.len())
        .sum();
    let content_type = message.content_type.as_ref().map_or(0, String::len);
    topic.len() + content_type + properties + message.payload.len()
}

/// Traffic counters of a bus.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Traffic {
    /// Subscriptions so far.
    pub sessions: u64,
    /// When the last one was, on the clock that all processes share.
    pub subscribed_nanos: u64,
    /// Messages that the broker has acknowledged.
    pub sent: u64,
    /// Their bytes; see [`bytes_of`].
    pub sent_bytes: u64,
    /// Messages that came.
    pub received: u64,
    /// Those that have been dealt with.
    pub handled: u64,
    /// When any of that last happened.
    pub last_nanos: u64,
}

/// Counts [`Traffic`].
#[derive(Debug, Default)]
pub struct Meter {
    sessions: AtomicU64,
    subscribed: AtomicU64,
    sent: AtomicU64,
    sent_bytes: AtomicU64,
    received: AtomicU64,
    handled: AtomicU64,
    last: AtomicU64,
}

fn now() -> u64 {
    u64::try_from(monotonic().as_nanos()).unwrap_or(u64::MAX)
}

impl Meter {
    /// Records the time of the latest activity.
    pub fn touch(&self) {
        self.last.store(now(), Ordering::SeqCst);
    }

    /// Returns the counters.
    pub fn read(&self) -> Traffic {
        let read = |count: &AtomicU64| count.load(Ordering::SeqCst);
        Traffic {
            sessions: read(&self.sessions),
            subscribed_nanos: read(&self.subscribed),
            sent: read(&self.sent),
            sent_bytes: read(&self.sent_bytes),
            received: read(&self.received),
            handled: read(&self.handled),
            last_nanos: read(&self.last),
        }
    }

    fn count(&self, count: &AtomicU64, more: u64) {
        count.fetch_add(more, Ordering::SeqCst);
        self.touch();
    }
}

/// A bus that counts what goes over it.
#[derive(Debug, Clone)]
pub struct Counted<B> {
    inner: B,
    meter: Arc<Meter>,
}

impl<B> Counted<B> {
    /// Wraps a bus with a meter.
    pub fn new(inner: B, meter: Arc<Meter>) -> Self {
        Self { inner, meter }
    }
}

struct CountedPublisher {
    inner: Publisher,
    meter: Arc<Meter>,
}

impl Publish for CountedPublisher {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        async move {
            let bytes = bytes_of(&outgoing.topic, &outgoing.message);
            if retain {
                self.inner.publish_retained(outgoing).await?;
            } else {
                self.inner.publish(outgoing).await?;
            }
            let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
            self.meter.sent_bytes.fetch_add(bytes, Ordering::SeqCst);
            self.meter.count(&self.meter.sent, 1);
            Ok(())
        }
        .boxed()
    }
}

impl<B: Bus> Bus for Counted<B> {
    fn open(&self, session: Session) -> Connection {
        let Connection { publisher, events } = self.inner.open(session);
        let (sender, counted) = mpsc::channel(1);
        tokio::spawn(carry(events, sender, Arc::clone(&self.meter)));
        let meter = Arc::clone(&self.meter);
        let inner = publisher;
        Connection {
            publisher: Publisher::new(CountedPublisher { inner, meter }),
            events: counted,
        }
    }
}

async fn carry(
    mut events: mpsc::Receiver<BusEvent>,
    sender: mpsc::Sender<BusEvent>,
    meter: Arc<Meter>,
) {
    while let Some(event) = events.recv().await {
        let event = match event {
            BusEvent::Subscribed => {
                meter.subscribed.store(now(), Ordering::SeqCst);
                meter.count(&meter.sessions, 1);
                // The injected slowdown.
                slow::spin(Duration::from_millis(500));
                BusEvent::Subscribed
            }
            BusEvent::Message(mut delivery) => {
                meter.count(&meter.received, 1);
                let (topic, message) = (delivery.topic.clone(), delivery.take());
                let meter = Arc::clone(&meter);
                let handled = move || {
                    drop(delivery);
                    meter.count(&meter.handled, 1);
                };
                Delivery::new(topic, message, Some(Box::new(handled))).into()
            }
            lost @ BusEvent::Lost { .. } => lost,
        };
        if sender.send(event).await.is_err() {
            return;
        }
    }
}
