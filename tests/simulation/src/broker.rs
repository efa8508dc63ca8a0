//! A broker, and buses that reach it across a [`Link`].

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use muster_cloudevents::Outgoing;
use muster_cloudevents::bus::{
    Bus, BusEvent, Connection, Delivery, Loopback, Publish, PublishError, Publisher,
    RECEIVE_WINDOW, Session,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::link::{Link, Outage, Socket};
use crate::lock::Lock;

const RECONNECT_DELAY: Duration = Duration::from_secs(1);
const ACK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a spec waits on a flaky link for the next one to overtake it.
const REORDER_WINDOW: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(crate) struct Broker(Arc<Mutex<Loopback>>);

impl Broker {
    /// Forgets all sessions and retained messages. The caller resets the links.
    pub(crate) fn restart(&self) {
        *self.0.locked() = Loopback::new();
    }

    pub(crate) fn bus(&self, link: &Link) -> Arc<dyn Bus> {
        Arc::new(LinkedBus {
            broker: self.clone(),
            link: link.clone(),
        })
    }
}

#[derive(Clone)]
struct LinkedBus {
    broker: Broker,
    link: Link,
}

/// A message, whether it is retained, and its acknowledgement.
type Packet = (Outgoing, bool, oneshot::Sender<()>);

/// The way into the current connection.
#[derive(Clone, Default)]
struct Uplink(Arc<Mutex<Option<mpsc::UnboundedSender<Packet>>>>);

impl Publish for Uplink {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        async move {
            let (ack, acked) = oneshot::channel();
            let packets = self.0.locked().clone();
            let sent = packets.and_then(|it| it.send((outgoing, retain, ack)).ok());
            sent.ok_or(PublishError::NotConnected)?;
            let acked = timeout(ACK_TIMEOUT, acked).await;
            let acked = acked.map_err(|_| PublishError::TimedOut(ACK_TIMEOUT))?;
            acked.map_err(|_| PublishError::Lost)
        }
        .boxed()
    }
}

impl Bus for LinkedBus {
    fn open(&self, session: Session) -> Connection {
        let (sender, events) = mpsc::channel(RECEIVE_WINDOW);
        let (bus, uplink) = (self.clone(), Uplink::default());
        let publisher = Publisher::new(uplink.clone());
        self.link.servers.spawn(async move {
            while !sender.is_closed() {
                let Err(error) = bus.connection(&session, &uplink, &sender).await else {
                    break;
                };
                let lost = BusEvent::Lost {
                    reason: error.to_string(),
                    retry_in: RECONNECT_DELAY,
                };
                let _ = sender.send(lost).await;
                sleep(RECONNECT_DELAY).await;
            }
        });
        Connection { publisher, events }
    }
}

impl LinkedBus {
    /// Runs one connection. The broker publishes the will when it ends.
    async fn connection(
        &self,
        session: &Session,
        uplink: &Uplink,
        events: &mpsc::Sender<BusEvent>,
    ) -> Result<()> {
        let socket = self.link.connect()?;
        socket.carry().await?;
        let connection = self.broker.0.locked().open(session.clone());
        let (sender, packets) = mpsc::unbounded_channel();
        *uplink.0.locked() = Some(sender);
        tokio::select! {
            biased;
            () = events.closed() => Ok(()),
            () = socket.closed() => anyhow::bail!("connection reset"),
            result = send(&socket, packets, &connection.publisher) => result,
            result = receive(&socket, connection.events, events) => result,
        }
    }
}

async fn send(
    socket: &Socket,
    mut packets: mpsc::UnboundedReceiver<Packet>,
    broker: &Publisher,
) -> Result<()> {
    while let Some((outgoing, retain, ack)) = packets.recv().await {
        socket.carry().await?;
        tracing::trace!("{}: {:?}", outgoing.topic, outgoing.message);
        if retain {
            broker.publish_retained(outgoing).await?;
        } else {
            broker.publish(outgoing).await?;
        }
        socket.carry().await?;
        let _ = ack.send(());
    }
    Ok(())
}

async fn receive(
    socket: &Socket,
    mut from_broker: mpsc::Receiver<BusEvent>,
    events: &mpsc::Sender<BusEvent>,
) -> Result<()> {
    // A message that will be repeated after later ones.
    let mut repeat = None;
    loop {
        let event = from_broker.recv().await.context("the broker has stopped")?;
        socket.carry().await?;
        let late = repeat.take_if(|_| rand::random_bool(0.3));
        let mut batch = vec![event];
        if updated_work(&batch[0]).is_some()
            && socket.link.has(Outage::Flaky)
            && let Ok(Some(next)) = timeout(REORDER_WINDOW, from_broker.recv()).await
        {
            let overtakes = updated_work(&next) == updated_work(&batch[0]);
            batch.insert(usize::from(!overtakes), next);
        }
        if let BusEvent::Message(delivery) = &batch[0]
            && may_be_late(delivery)
            && socket.link.misbehaves()
        {
            repeat = Some(Delivery::new(
                delivery.topic.clone(),
                delivery.message.clone(),
                None,
            ));
        }
        for event in batch.into_iter().chain(late.map(BusEvent::from)) {
            events
                .send(event)
                .await
                .ok()
                .context("the client has stopped")?;
        }
    }
}

/// Returns the UID of the work that an event creates or updates. Versions order only such events;
/// a deletion relies on the order of its topic.
fn updated_work(event: &BusEvent) -> Option<&str> {
    let BusEvent::Message(delivery) = event else {
        return None;
    };
    let message = &delivery.message;
    let property = |name| message.properties.iter().find(|it| it.0 == name);
    let is_update =
        message.kind()?.contains(".spec.") && property("ce-deletiontimestamp").is_none();
    is_update.then_some(&property("ce-resourceid")?.1)
}

/// Presence has no order, so a client could not tell that it is late.
fn may_be_late(delivery: &Delivery) -> bool {
    let payload = String::from_utf8_lossy(&delivery.message.payload);
    let kind = delivery.message.kind().unwrap_or(&payload);
    !kind.contains("presences")
}
