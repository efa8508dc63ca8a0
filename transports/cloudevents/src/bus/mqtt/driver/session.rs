//! The lifecycle of one broker connection.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use mqtt5_protocol::packet::Packet;
use mqtt5_protocol::packet::connack::ConnAckPacket;
use mqtt5_protocol::packet::puback::PubAckPacket;
use mqtt5_protocol::packet::publish::PublishPacket;
use mqtt5_protocol::packet::suback::{SubAckPacket, SubAckReasonCode};
use mqtt5_protocol::{QoS, ReasonCode};
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tracing::info;

use super::link::{AwaitingAck, Command, InFlight, Link, LinkSlot, Nack, Sent, lock};
use super::options::Options;
use super::reader::{Reader, Stream};
use super::session_end::SessionEnd;
use super::size_limit::InferredSizeLimit;
use super::{transport, wire};
use crate::bus::mqtt::{BrokerAddress, MqttOptions};
use crate::bus::tls::TlsSource;
use crate::bus::{BusEvent, Delivery, PublishError, Session};

/// Maximum number of unacknowledged messages, even if the broker allows more. This is a few MB at
/// most, and enough to keep a broker busy at 10 ms latency.
const MAX_IN_FLIGHT: u16 = 256;

/// The size at which a batch of packets is written.
const WRITE_BATCH_BYTES: usize = 64 * 1024;

/// Size of unhandled messages at which reading stops. Only reached if the broker ignores our
/// Receive Maximum, or if messages need no acknowledgement.
const MAX_BACKLOG_BYTES: usize = 64 * 1024 * 1024;

/// Timeout for the last reads and writes on a closing connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects, subscribes and exchanges messages until the connection ends.
pub(super) async fn run(
    options: &Options,
    mut tls: Option<&mut TlsSource>,
    session: &Session,
    retains: bool,
    size_limit: &mut InferredSizeLimit,
    link_slot: &LinkSlot,
    events: &mpsc::Sender<BusEvent>,
) -> SessionEnd {
    // Boxed, so that a connection does not keep the memory of its TLS handshake.
    let dial = Box::pin(dial(options, tls.as_deref_mut(), session, retains));
    let (mut reader, writer, connack) = tokio::select! {
        biased;
        () = events.closed() => return SessionEnd::Closed,
        dialled = timeout(options.dial_timeout, dial) => {
            if !matches!(dialled, Ok(Ok(_))) {
                size_limit.record_outage();
            }
            match dialled {
                Ok(Ok(parts)) => parts,
                Ok(Err(ended)) => return ended,
                Err(_) => {
                    return SessionEnd::DialTimeout {
                        broker: options.broker.clone(),
                        within: options.dial_timeout,
                    };
                }
            }
        }
    };
    // The broker's keep-alive overrides ours.
    let keep_alive = connack
        .properties
        .get_server_keep_alive()
        .map_or(options.keep_alive, |seconds| {
            Duration::from_secs(seconds.into())
        });
    reader.idle_timeout = keep_alive + keep_alive / 2;
    let window = connack
        .receive_maximum()
        .unwrap_or(u16::MAX)
        .min(MAX_IN_FLIGHT);
    let (commands, queue) = mpsc::unbounded_channel();
    let link = Link {
        commands,
        window: Arc::new(Semaphore::new(window.into())),
        stuck: Arc::new(Notify::new()),
        ack_timeout: options.ack_timeout,
    };
    let in_flight = InFlight::default();
    let mut writer = Writer {
        io: writer,
        queue,
        in_flight: in_flight.clone(),
        last_id: 0,
        publish_acks: options.publish_acks,
        retains: retains && wire::can_retain(&connack),
        max_bytes: (connack.maximum_packet_size())
            .and_then(|limit| usize::try_from(limit).ok())
            .unwrap_or(usize::MAX)
            .min(options.max_sent_bytes),
        size_limit: size_limit.clone(),
        keep_alive,
        write_timeout: options.ack_timeout,
    };
    // Its properties take more memory than the buffers of an idle connection.
    drop(connack);
    let largest_acked = AtomicUsize::new(0);
    let mut receiver = Receiver {
        options,
        largest_acked: &largest_acked,
        filters: &session.filters,
        in_flight: in_flight.clone(),
        link: &link,
        link_slot,
        events,
        backlog: VecDeque::new(),
        backlog_bytes: 0,
    };
    // Both are borrowed, because a future keeps room for each copy of a moved argument.
    let mut receiving = std::pin::pin!(receiver.run(&mut reader));
    let ended = tokio::select! {
        biased;
        () = events.closed() => SessionEnd::Closed,
        ended = &mut receiving => ended,
        // The broker may have sent a reason before closing.
        ended = writer.run(&session.filters, options.subscribe_acks) => {
            link_slot.set(None);
            link.window.close();
            timeout(CLOSE_TIMEOUT, receiving).await.unwrap_or(ended)
        }
        () = link.stuck.notified() => SessionEnd::Unacknowledged(options.ack_timeout),
        () = certificates_changed(tls) => SessionEnd::CertificatesRotated,
    };
    link_slot.set(None);
    link.window.close();
    let pending = lock(&in_flight).values().map(|waiting| waiting.bytes).max();
    let acked = largest_acked.load(Ordering::Relaxed);
    let ended = size_limit.diagnose(ended, acked, pending.unwrap_or(0));
    if ended.is_oversized() {
        refuse_largest(&in_flight, size_limit);
    }
    lock(&in_flight).clear();
    writer.disconnect(&ended, session.will.is_some()).await;
    ended
}

/// Fails the largest in-flight message. The broker does not report which message exceeded its
/// limit, but the largest one must have.
fn refuse_largest(in_flight: &InFlight, size_limit: &mut InferredSizeLimit) {
    let mut in_flight = lock(in_flight);
    let largest = in_flight.iter().max_by_key(|(_, waiting)| waiting.bytes);
    let Some(id) = largest.map(|(id, _)| *id) else {
        return;
    };
    if let Some(AwaitingAck { done, bytes, .. }) = in_flight.remove(&id) {
        size_limit.learn(bytes - 1);
        let _ = done.send(Err(Nack::TooLarge { bytes }));
    }
}

/// Waits until the certificate files change.
async fn certificates_changed(tls: Option<&mut TlsSource>) {
    let Some(tls) = tls.filter(|tls| !tls.check_interval().is_zero()) else {
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(tls.check_interval()).await;
        if tls.has_changed() {
            return;
        }
    }
}

async fn dial(
    options: &Options,
    tls: Option<&mut TlsSource>,
    session: &Session,
    retains: bool,
) -> Result<(Reader, WriteHalf<Box<dyn Stream>>, ConnAckPacket), SessionEnd> {
    let broker = &options.broker;
    let refused = |error| SessionEnd::Dial {
        broker: broker.clone(),
        error,
    };
    let address: BrokerAddress = broker.parse()?;
    let tls = tls.map(TlsSource::load).transpose()?;
    let stream = transport::connect(&address, tls, &options.alpn).await;
    let (read, mut write) = tokio::io::split(stream.map_err(refused)?);
    let mut login = options.base.clone();
    if let Some(Ok(text)) = options
        .password_file
        .as_ref()
        .map(muster_privatefiles::read_text)
    {
        login.password = Some(text.trim_end().to_owned());
    }
    write
        .write_all(&wire::connect(&login, session, retains)?)
        .await?;
    write.flush().await?;
    let mut reader = Reader::new(
        read,
        usize::try_from(options.max_bytes).unwrap_or(usize::MAX),
    );
    match reader.next().await? {
        Packet::ConnAck(connack) if connack.reason_code == ReasonCode::Success => {
            Ok((reader, write, connack))
        }
        Packet::ConnAck(connack) if connack.reason_code == ReasonCode::RetainNotSupported => {
            Err(SessionEnd::RetainUnsupported)
        }
        Packet::ConnAck(connack) => Err(SessionEnd::Refused(wire::reason(
            connack.reason_code,
            &connack.properties,
        ))),
        other => Err(SessionEnd::Unexpected(other.packet_type_name())),
    }
}

/// The handler of incoming packets.
struct Receiver<'a> {
    options: &'a MqttOptions,
    /// Size of the largest packet that the broker has acknowledged on this connection.
    largest_acked: &'a AtomicUsize,
    filters: &'a [String],
    in_flight: InFlight,
    link: &'a Link,
    link_slot: &'a LinkSlot,
    events: &'a mpsc::Sender<BusEvent>,
    /// Events that do not fit into `events` yet. Acknowledgements must not queue behind them,
    /// because the consumer may be waiting for one.
    backlog: VecDeque<BusEvent>,
    backlog_bytes: usize,
}

impl Receiver<'_> {
    async fn run(&mut self, reader: &mut Reader) -> SessionEnd {
        match self.receive(reader).await {
            Err(ended) => ended,
        }
    }

    async fn receive(&mut self, reader: &mut Reader) -> Result<Infallible, SessionEnd> {
        let mut deadline = std::pin::pin!(tokio::time::sleep(self.options.dial_timeout));
        let mut subscribed = self.filters.is_empty();
        if subscribed {
            self.subscribed();
        }
        loop {
            let has_room = self.backlog_bytes < MAX_BACKLOG_BYTES;
            let packet = tokio::select! {
                biased;
                () = &mut deadline, if !subscribed => {
                    return Err(SessionEnd::SubscriptionTimeout(self.options.dial_timeout));
                }
                room = self.events.reserve(), if subscribed && !self.backlog.is_empty() => {
                    let room = room.map_err(|_| SessionEnd::Closed)?;
                    if let Some(event) = self.backlog.pop_front() {
                        self.backlog_bytes -= size(&event);
                        room.send(event);
                    }
                    continue;
                }
                packet = reader.next(), if has_room => packet?,
            };
            match packet {
                Packet::Publish(packet) => {
                    let message = self.delivery(packet);
                    self.enqueue(message);
                }
                Packet::PubAck(ack) => self.handle_puback(&ack),
                Packet::SubAck(ack) if !subscribed => {
                    self.check(&ack)?;
                    subscribed = true;
                    self.subscribed();
                }
                Packet::PingResp => {}
                Packet::Disconnect(packet) => {
                    let reason = wire::reason(packet.reason_code, &packet.properties);
                    return Err(SessionEnd::Disconnected(packet.reason_code, reason));
                }
                other => return Err(SessionEnd::Unexpected(other.packet_type_name())),
            }
        }
    }

    fn subscribed(&mut self) {
        let broker = &self.options.broker;
        info!(%broker, client_id = %self.options.client_id, "connected to the broker");
        self.link_slot.set(Some(self.link.clone()));
        // Retained messages may have arrived before the acknowledgement.
        self.backlog.push_front(BusEvent::Subscribed);
    }

    fn check(&self, ack: &SubAckPacket) -> Result<(), SessionEnd> {
        let codes = ack
            .reason_codes
            .iter()
            .map(Some)
            .chain(std::iter::repeat(None));
        for (filter, code) in self.filters.iter().zip(codes) {
            let granted = code.is_some_and(SubAckReasonCode::is_success);
            if !granted {
                let reason = match code {
                    Some(code) => wire::reason(code, &ack.properties),
                    None => "no reason code".to_owned(),
                };
                return Err(SessionEnd::Subscription {
                    filter: filter.clone(),
                    reason,
                });
            }
        }
        Ok(())
    }

    fn delivery(&self, packet: PublishPacket) -> BusEvent {
        let message = wire::message(&packet);
        let commands = self.link.commands.clone();
        let done = packet.packet_id.map(|id| -> Box<dyn FnOnce() + Send> {
            Box::new(move || {
                // If the connection is closed, the broker has discarded the message anyway.
                let _ = commands.send(Command::Acknowledge(id));
            })
        });
        Delivery::new(packet.topic_name, message, done).into()
    }

    fn handle_puback(&self, ack: &PubAckPacket) {
        let Some(waiting) = lock(&self.in_flight).remove(&ack.packet_id) else {
            return;
        };
        self.largest_acked
            .fetch_max(waiting.bytes, Ordering::Relaxed);
        let result = if ack.reason_code.is_error() {
            Err(Nack::Refused {
                reason: wire::reason(ack.reason_code, &ack.properties),
                permanent: wire::is_permanent(ack.reason_code),
            })
        } else {
            Ok(())
        };
        // A publisher that stopped waiting will resend.
        let _ = waiting.done.send(result);
    }

    fn enqueue(&mut self, event: BusEvent) {
        self.backlog_bytes += size(&event);
        self.backlog.push_back(event);
    }
}

/// Estimates the memory used by an event.
fn size(event: &BusEvent) -> usize {
    let BusEvent::Message(delivery) = event else {
        return 0;
    };
    let message = &delivery.message;
    let properties = message.properties.iter();
    let properties: usize = properties
        .map(|(name, value)| size_of::<(String, String)>() + name.len() + value.len())
        .sum();
    let content_type = message.content_type.as_deref().map_or(0, str::len);
    size_of::<Delivery>() + delivery.topic.len() + content_type + message.payload.len() + properties
}

/// The writer of outgoing packets.
struct Writer {
    io: WriteHalf<Box<dyn Stream>>,
    queue: mpsc::UnboundedReceiver<Command>,
    in_flight: InFlight,
    last_id: u16,
    publish_acks: bool,
    /// Whether the broker supports retained messages. If not, only current subscribers get them.
    retains: bool,
    /// The packet size limit that the broker announced.
    max_bytes: usize,
    /// The limit inferred from earlier connections. It can expire during this one.
    size_limit: InferredSizeLimit,
    keep_alive: Duration,
    /// Maximum time that a write may make no progress.
    write_timeout: Duration,
}

impl Writer {
    async fn run(&mut self, filters: &[String], subscribe_acks: bool) -> SessionEnd {
        match self.write(filters, subscribe_acks).await {
            Err(ended) => ended,
        }
    }

    async fn write(
        &mut self,
        filters: &[String],
        subscribe_acks: bool,
    ) -> Result<Infallible, SessionEnd> {
        if !filters.is_empty() {
            let qos = if subscribe_acks {
                QoS::AtLeastOnce
            } else {
                QoS::AtMostOnce
            };
            let id = self.next_id();
            self.write_bytes(&wire::subscribe(id, filters, qos)?)
                .await?;
        }
        let mut next_ping = Instant::now() + self.keep_alive;
        let mut buffer = BytesMut::new();
        let mut written = Vec::new();
        loop {
            let command = tokio::select! {
                biased;
                () = tokio::time::sleep_until(next_ping), if !self.keep_alive.is_zero() => {
                    self.write_bytes(&wire::PING).await?;
                    next_ping = Instant::now() + self.keep_alive;
                    continue;
                }
                command = self.queue.recv() => command.ok_or(SessionEnd::Closed)?,
            };
            self.encode(command, &mut buffer, &mut written)?;
            while buffer.len() < WRITE_BATCH_BYTES
                && let Ok(command) = self.queue.try_recv()
            {
                self.encode(command, &mut buffer, &mut written)?;
            }
            self.write_bytes(&buffer).await?;
            if self.queue.is_empty() {
                // An idle connection would otherwise keep room for its largest message.
                buffer = BytesMut::new();
            }
            buffer.clear();
            for (sent, outcome) in written.drain(..) {
                // The publisher may have stopped waiting.
                let _: Result<(), Sent> = sent.send(outcome);
            }
        }
    }

    /// Writes all bytes. Times out only if the write stops making progress.
    async fn write_bytes(&mut self, mut bytes: &[u8]) -> Result<(), SessionEnd> {
        let write_timeout = self.write_timeout;
        let stalled = |_| SessionEnd::Stalled(write_timeout);
        while !bytes.is_empty() {
            let written = timeout(write_timeout, self.io.write(bytes)).await;
            match written.map_err(stalled)?? {
                0 => return Err(SessionEnd::UnexpectedEof),
                written => bytes = &bytes[written..],
            }
        }
        Ok(timeout(write_timeout, self.io.flush())
            .await
            .map_err(stalled)??)
    }

    fn encode(
        &mut self,
        command: Command,
        buffer: &mut BytesMut,
        written: &mut Vec<(oneshot::Sender<Sent>, Sent)>,
    ) -> Result<(), SessionEnd> {
        let (outgoing, retain, sent, permit) = match command {
            Command::Acknowledge(id) => {
                buffer.extend_from_slice(&wire::acknowledge(id)?);
                return Ok(());
            }
            Command::Publish {
                outgoing,
                retain,
                sent,
                permit,
            } => (outgoing, retain, sent, permit),
        };
        let topic = outgoing.topic.clone();
        let id = self.publish_acks.then(|| self.next_id());
        let limit = self.max_bytes.min(self.size_limit.max_bytes());
        let packet = match wire::publish(*outgoing, id, retain && self.retains) {
            Ok(packet) if packet.len() <= limit => packet,
            Ok(packet) => {
                let error = PublishError::TooLarge {
                    topic,
                    bytes: packet.len(),
                    limit,
                };
                written.push((sent, Sent::Failed(error)));
                return Ok(());
            }
            Err(error) => {
                let error = error.to_string();
                let error = PublishError::Malformed { topic, error };
                written.push((sent, Sent::Failed(error)));
                return Ok(());
            }
        };
        buffer.extend_from_slice(&packet);
        let outcome = match id {
            None => Sent::Unacknowledged,
            Some(id) => {
                let (done, acknowledged) = oneshot::channel();
                let waiting = AwaitingAck::new(done, packet.len(), permit);
                lock(&self.in_flight).insert(id, waiting);
                Sent::AwaitingAck(acknowledged)
            }
        };
        written.push((sent, outcome));
        Ok(())
    }

    /// Returns an unused packet ID. One always exists, because the window is smaller than the ID
    /// space.
    fn next_id(&mut self) -> u16 {
        let mut in_flight = lock(&self.in_flight);
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            if let Entry::Vacant(_) = in_flight.entry(self.last_id) {
                return self.last_id;
            }
        }
    }

    /// Closes the connection, with a DISCONNECT if it is still healthy. The broker publishes the
    /// will even then, unless the client is about to reconnect.
    async fn disconnect(&mut self, ended: &SessionEnd, has_will: bool) {
        let graceful = matches!(ended, SessionEnd::Closed | SessionEnd::CertificatesRotated);
        let with_will = has_will && matches!(ended, SessionEnd::Closed);
        let closing = async {
            if let Ok(bytes) = wire::disconnect(with_will)
                && graceful
            {
                self.io.write_all(&bytes).await?;
            }
            self.io.shutdown().await
        };
        // Best effort.
        let _ = timeout(CLOSE_TIMEOUT, closing).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::mqtt::driver::size_limit::INFERRED_LIMIT_TTL;
    use crate::{Message, Outgoing};

    #[test]
    fn messages_without_a_payload_count_towards_the_backlog() {
        let message = Message {
            content_type: Some("c".repeat(1_000)),
            ..Message::default()
        };
        let delivery = Delivery::new("t".repeat(1_000), message, None);
        assert!(size(&delivery.into()) > 2_000);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_a_subscription_is_bounded_in_time_and_memory() {
        const MIB: usize = 1024 * 1024;
        let (client, mut broker) = tokio::io::duplex(MIB);
        let stream: Box<dyn Stream> = Box::new(client);
        let mut reader = Reader::new(tokio::io::split(stream).0, usize::MAX);
        let options = MqttOptions::new("broker:1883", "me");
        let link = Link {
            commands: mpsc::unbounded_channel().0,
            window: Arc::new(Semaphore::new(1)),
            stuck: Arc::new(Notify::new()),
            ack_timeout: options.ack_timeout,
        };
        let (events, delivered) = mpsc::channel(1);
        let mut receiver = Receiver {
            options: &options,
            largest_acked: &AtomicUsize::new(0),
            filters: &["t".to_owned()],
            in_flight: InFlight::default(),
            link: &link,
            link_slot: &LinkSlot::default(),
            events: &events,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
        };
        let outgoing = Outgoing {
            topic: "t".to_owned(),
            message: Message {
                payload: vec![0_u8; MIB].into(),
                ..Message::default()
            },
        };
        let packet = wire::publish(outgoing, None, false).unwrap();
        let flood = async {
            for _ in 0..MAX_BACKLOG_BYTES / MIB + 8 {
                broker.write_all(&packet).await.unwrap();
            }
        };
        let ended = tokio::select! {
            biased;
            ended = receiver.run(&mut reader) => ended,
            () = flood => panic!("the client read past its backlog limit"),
        };
        assert!(
            matches!(ended, SessionEnd::SubscriptionTimeout(_)),
            "{ended}"
        );
        assert!(delivered.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_learned_limit_expires_while_the_connection_stays_up() {
        let mut size_limit = InferredSizeLimit::default();
        size_limit.learn(1_000);
        let stream: Box<dyn Stream> = Box::new(tokio::io::duplex(1).0);
        let mut writer = Writer {
            io: tokio::io::split(stream).1,
            queue: mpsc::unbounded_channel().1,
            in_flight: InFlight::default(),
            last_id: 0,
            publish_acks: false,
            retains: false,
            max_bytes: 3_000,
            size_limit,
            keep_alive: Duration::ZERO,
            write_timeout: CLOSE_TIMEOUT,
        };
        let mut accepts = |bytes: usize| {
            let command = Command::Publish {
                outgoing: Box::new(Outgoing {
                    topic: "t".to_owned(),
                    message: Message {
                        payload: vec![0_u8; bytes].into(),
                        ..Message::default()
                    },
                }),
                retain: false,
                sent: oneshot::channel().0,
                permit: Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(),
            };
            let mut buffer = BytesMut::new();
            writer
                .encode(command, &mut buffer, &mut Vec::new())
                .unwrap();
            !buffer.is_empty()
        };
        assert!(!accepts(2_000));
        tokio::time::advance(INFERRED_LIMIT_TTL).await;
        assert!(accepts(2_000));
        assert!(!accepts(4_000), "the announced limit still applies");
    }
}
