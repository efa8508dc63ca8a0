//! One connection to a broker, from its beginning to its end.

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
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;
use tracing::info;

use super::link::{Command, Door, InFlight, Link, Nack, Sent, Waiting, lock};
use super::options::MqttOptions;
use super::session_end::Ended;
use super::size_limit::InferredSizeLimit;
use super::tls::TlsSource;
use super::wire;
use crate::bus::{BusEvent, Delivery, PublishError, Session};

/// Messages that may be unacknowledged at a time, however many the broker would take: it is a
/// window of a few MB at most, and enough to keep a broker busy that is 10 ms away.
const MOST_IN_FLIGHT: u16 = 256;

/// Bytes that are written at once, at most, where much is waiting.
const WRITE_BYTES: usize = 64 * 1024;

/// Messages that have come and wait for whoever handles them, in bytes. A broker holds messages back
/// by our receive maximum; one that does not, or messages without acknowledgement, fill this. Beyond
/// it nothing is read.
const MOST_BACKLOG_BYTES: usize = 64 * 1024 * 1024;

/// Time for the last bytes of a connection.
const GOODBYE: Duration = Duration::from_secs(2);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Connects, subscribes and carries messages until that ends.
pub(super) async fn run(
    options: &MqttOptions,
    mut tls: Option<&mut TlsSource>,
    session: &Session,
    retains: bool,
    size_limit: &mut InferredSizeLimit,
    door: &Door,
    events: &mpsc::Sender<BusEvent>,
) -> Ended {
    let dial = dial(options, tls.as_deref_mut(), session, retains);
    let dialled = tokio::select! {
        biased;
        () = events.closed() => return Ended::Closed,
        dialled = timeout(options.dial_timeout, dial) => dialled,
    };
    if !matches!(dialled, Ok(Ok(_))) {
        size_limit.record_outage();
    }
    let (mut reader, writer, connack) = match dialled {
        Ok(Ok(parts)) => parts,
        Ok(Err(ended)) => return ended,
        Err(_) => {
            return Ended::DialTimeout {
                broker: options.broker.clone(),
                within: options.dial_timeout,
            };
        }
    };
    // The broker's word counts.
    let keep_alive = connack
        .properties
        .get_server_keep_alive()
        .map_or(options.keep_alive, |seconds| {
            Duration::from_secs(seconds.into())
        });
    reader.silence = keep_alive + keep_alive / 2;
    let window = connack
        .receive_maximum()
        .unwrap_or(u16::MAX)
        .min(MOST_IN_FLIGHT);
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
        acknowledged: options.acknowledged,
        retains: retains && wire::can_retain(&connack),
        most_bytes: connack.maximum_packet_size().map_or(usize::MAX, |most| {
            usize::try_from(most).unwrap_or(usize::MAX)
        }),
        size_limit: size_limit.clone(),
        keep_alive,
        patience: options.ack_timeout,
    };
    let largest_acked = AtomicUsize::new(0);
    let receiver = Receiver {
        options,
        largest_acked: &largest_acked,
        filters: &session.filters,
        in_flight: in_flight.clone(),
        link: &link,
        door,
        events,
        backlog: VecDeque::new(),
        backlog_bytes: 0,
    };
    let mut receiving = std::pin::pin!(receiver.run(reader));
    let ended = tokio::select! {
        biased;
        () = events.closed() => Ended::Closed,
        ended = &mut receiving => ended,
        // The broker may have said why, before it hung up.
        ended = writer.run(&session.filters, options.acknowledges) => {
            door.set(None);
            link.window.close();
            timeout(GOODBYE, receiving).await.unwrap_or(ended)
        }
        () = link.stuck.notified() => Ended::Unacknowledged(options.ack_timeout),
        () = news(tls) => Ended::Certificates,
    };
    door.set(None);
    link.window.close();
    let pending = lock(&in_flight).values().map(|waiting| waiting.bytes).max();
    let acked = largest_acked.load(Ordering::Relaxed);
    let ended = size_limit.diagnose(ended, acked, pending.unwrap_or(0));
    if ended.is_size() {
        refuse_largest(&in_flight, size_limit);
    }
    lock(&in_flight).clear();
    writer.goodbye(&ended, session.will.is_some()).await;
    ended
}

/// A broker that ends a connection for the size of a message does not say of which: it was too large
/// for the largest on its way in any case.
fn refuse_largest(in_flight: &InFlight, size_limit: &mut InferredSizeLimit) {
    let mut in_flight = lock(in_flight);
    let largest = in_flight.iter().max_by_key(|(_, waiting)| waiting.bytes);
    let Some(id) = largest.map(|(id, _)| *id) else {
        return;
    };
    if let Some(Waiting { done, bytes, .. }) = in_flight.remove(&id) {
        size_limit.learn(bytes - 1);
        let _ = done.send(Err(Nack::TooLarge { bytes }));
    }
}

/// Done when the files of certificates hold something new.
async fn news(tls: Option<&mut TlsSource>) {
    let Some(tls) = tls.filter(|tls| !tls.check_interval().is_zero()) else {
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(tls.check_interval()).await;
        if tls.has_news() {
            return;
        }
    }
}

async fn dial(
    options: &MqttOptions,
    tls: Option<&mut TlsSource>,
    session: &Session,
    retains: bool,
) -> Result<(Reader, WriteHalf<Box<dyn Stream>>, ConnAckPacket), Ended> {
    let broker = &options.broker;
    let refused = |error| Ended::Dial {
        broker: broker.clone(),
        error,
    };
    let tcp = TcpStream::connect(broker).await.map_err(refused)?;
    // Each message is written at once and whole.
    tcp.set_nodelay(true)?;
    let stream: Box<dyn Stream> = match tls {
        None => Box::new(tcp),
        Some(tls) => {
            let config = tls.load()?;
            let host = broker
                .rsplit_once(':')
                .map_or(broker.as_str(), |(host, _)| host);
            let name = host.trim_matches(['[', ']']).to_owned();
            let name = name
                .try_into()
                .map_err(|_| Ended::Address(broker.clone()))?;
            let connector = TlsConnector::from(config);
            Box::new(connector.connect(name, tcp).await.map_err(refused)?)
        }
    };
    let (read, mut write) = tokio::io::split(stream);
    write
        .write_all(&wire::connect(options, session, retains)?)
        .await?;
    write.flush().await?;
    let mut reader = Reader {
        io: read,
        buffer: BytesMut::with_capacity(4096),
        most_bytes: usize::try_from(options.most_bytes).unwrap_or(usize::MAX),
        silence: Duration::ZERO,
        heard: Instant::now(),
    };
    match reader.next().await? {
        Packet::ConnAck(connack) if connack.reason_code == ReasonCode::Success => {
            Ok((reader, write, connack))
        }
        Packet::ConnAck(connack) if connack.reason_code == ReasonCode::RetainNotSupported => {
            Err(Ended::RetainsNothing)
        }
        Packet::ConnAck(connack) => Err(Ended::Refused(wire::reason(
            connack.reason_code,
            &connack.properties,
        ))),
        other => Err(Ended::Unexpected(other.packet_type_name())),
    }
}

struct Reader {
    io: ReadHalf<Box<dyn Stream>>,
    buffer: BytesMut,
    most_bytes: usize,
    /// Longest time without a byte; zero for any.
    silence: Duration,
    /// When the last byte came.
    heard: Instant,
}

impl Reader {
    /// The next packet. May be dropped and called again: what has come of it stays.
    async fn next(&mut self) -> Result<Packet, Ended> {
        loop {
            if let Some(packet) = wire::take(&mut self.buffer, self.most_bytes)? {
                return Ok(packet);
            }
            let read = self.io.read_buf(&mut self.buffer);
            let read = if self.silence.is_zero() {
                read.await
            } else {
                let silent = |_| Ended::Silent(self.silence);
                timeout_at(self.heard + self.silence, read)
                    .await
                    .map_err(silent)?
            };
            if read? == 0 {
                return Err(Ended::Hung);
            }
            self.heard = Instant::now();
        }
    }
}

/// Handles what comes.
struct Receiver<'a> {
    options: &'a MqttOptions,
    /// Size of the largest packet that the broker has acknowledged on this connection.
    largest_acked: &'a AtomicUsize,
    filters: &'a [String],
    in_flight: InFlight,
    link: &'a Link,
    door: &'a Door,
    events: &'a mpsc::Sender<BusEvent>,
    /// What has come and has no room in `events` yet. Acknowledgements must not wait behind it:
    /// whoever handles it may itself wait for one.
    backlog: VecDeque<BusEvent>,
    backlog_bytes: usize,
}

impl Receiver<'_> {
    async fn run(mut self, reader: Reader) -> Ended {
        match self.receive(reader).await {
            Err(ended) => ended,
        }
    }

    async fn receive(&mut self, mut reader: Reader) -> Result<Infallible, Ended> {
        let mut deadline = std::pin::pin!(tokio::time::sleep(self.options.dial_timeout));
        let mut subscribed = self.filters.is_empty();
        if subscribed {
            self.subscribed();
        }
        loop {
            let has_room = self.backlog_bytes < MOST_BACKLOG_BYTES;
            let packet = tokio::select! {
                biased;
                () = &mut deadline, if !subscribed => {
                    return Err(Ended::SubscriptionTimeout(self.options.dial_timeout));
                }
                room = self.events.reserve(), if subscribed && !self.backlog.is_empty() => {
                    let room = room.map_err(|_| Ended::Closed)?;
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
                    self.tell(message);
                }
                Packet::PubAck(ack) => self.acknowledged(&ack),
                Packet::SubAck(ack) if !subscribed => {
                    self.check(&ack)?;
                    subscribed = true;
                    self.subscribed();
                }
                Packet::PingResp => {}
                Packet::Disconnect(packet) => {
                    let reason = wire::reason(packet.reason_code, &packet.properties);
                    return Err(Ended::Disconnected(packet.reason_code, reason));
                }
                other => return Err(Ended::Unexpected(other.packet_type_name())),
            }
        }
    }

    fn subscribed(&mut self) {
        let broker = &self.options.broker;
        info!(%broker, client_id = %self.options.client_id, "connected to the broker");
        self.door.set(Some(self.link.clone()));
        // Retained messages may have arrived before the acknowledgement.
        self.backlog.push_front(BusEvent::Subscribed);
    }

    fn check(&self, ack: &SubAckPacket) -> Result<(), Ended> {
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
                    None => "it says nothing of it".to_owned(),
                };
                return Err(Ended::Subscription {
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
                // Where the connection is gone, the broker forgets the message, too.
                let _ = commands.send(Command::Acknowledge(id));
            })
        });
        BusEvent::Message(Delivery::new(packet.topic_name, message, done))
    }

    fn acknowledged(&self, ack: &PubAckPacket) {
        let Some(waiting) = lock(&self.in_flight).remove(&ack.packet_id) else {
            return;
        };
        self.largest_acked
            .fetch_max(waiting.bytes, Ordering::Relaxed);
        let result = if ack.reason_code.is_error() {
            Err(Nack::Refused {
                reason: wire::reason(ack.reason_code, &ack.properties),
                for_good: wire::is_for_good(ack.reason_code),
            })
        } else {
            Ok(())
        };
        // Whoever has stopped waiting sends again.
        let _ = waiting.done.send(result);
    }

    fn tell(&mut self, event: BusEvent) {
        self.backlog_bytes += size(&event);
        self.backlog.push_back(event);
    }
}

/// What an event holds, as far as it can be much.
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
    size_of::<BusEvent>() + delivery.topic.len() + content_type + message.payload.len() + properties
}

/// Writes what goes.
struct Writer {
    io: WriteHalf<Box<dyn Stream>>,
    queue: mpsc::UnboundedReceiver<Command>,
    in_flight: InFlight,
    last_id: u16,
    acknowledged: bool,
    /// Whether the broker keeps what is to be retained; else it goes to those who listen now.
    retains: bool,
    /// The packet size limit that the broker announced.
    most_bytes: usize,
    /// What earlier connections revealed. Its limit can expire during this one.
    size_limit: InferredSizeLimit,
    keep_alive: Duration,
    /// Longest time in which nothing can be written.
    patience: Duration,
}

impl Writer {
    async fn run(&mut self, filters: &[String], acknowledges: bool) -> Ended {
        match self.write(filters, acknowledges).await {
            Err(ended) => ended,
        }
    }

    async fn write(&mut self, filters: &[String], acknowledges: bool) -> Result<Infallible, Ended> {
        if !filters.is_empty() {
            let qos = if acknowledges {
                QoS::AtLeastOnce
            } else {
                QoS::AtMostOnce
            };
            let id = self.next_id();
            self.put(&wire::subscribe(id, filters, qos)?).await?;
        }
        let mut next_ping = Instant::now() + self.keep_alive;
        let mut buffer = BytesMut::new();
        let mut written = Vec::new();
        loop {
            let command = tokio::select! {
                biased;
                () = tokio::time::sleep_until(next_ping), if !self.keep_alive.is_zero() => {
                    self.put(&wire::PING).await?;
                    next_ping = Instant::now() + self.keep_alive;
                    continue;
                }
                command = self.queue.recv() => command.ok_or(Ended::Closed)?,
            };
            self.encode(command, &mut buffer, &mut written)?;
            while buffer.len() < WRITE_BYTES
                && let Ok(command) = self.queue.try_recv()
            {
                self.encode(command, &mut buffer, &mut written)?;
            }
            self.put(&buffer).await?;
            buffer.clear();
            for (sent, how) in written.drain(..) {
                // Whoever has stopped waiting does not need to know.
                let _: Result<(), Sent> = sent.send(how);
            }
        }
    }

    /// Writes all of this, however long it takes as long as it gets on.
    async fn put(&mut self, mut bytes: &[u8]) -> Result<(), Ended> {
        let patience = self.patience;
        let stalled = |_| Ended::Stalled(patience);
        while !bytes.is_empty() {
            let written = timeout(patience, self.io.write(bytes)).await;
            match written.map_err(stalled)?? {
                0 => return Err(Ended::Hung),
                written => bytes = &bytes[written..],
            }
        }
        Ok(timeout(patience, self.io.flush())
            .await
            .map_err(stalled)??)
    }

    fn encode(
        &mut self,
        command: Command,
        buffer: &mut BytesMut,
        written: &mut Vec<(oneshot::Sender<Sent>, Sent)>,
    ) -> Result<(), Ended> {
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
        let id = self.acknowledged.then(|| self.next_id());
        let most = self.most_bytes.min(self.size_limit.most());
        let packet = match wire::publish(outgoing, id, retain && self.retains) {
            Ok(packet) if packet.len() <= most => packet,
            Ok(packet) => {
                let error = PublishError::TooLarge {
                    topic,
                    bytes: packet.len(),
                    most,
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
        let how = match id {
            None => Sent::Unacknowledged,
            Some(id) => {
                let (done, acknowledged) = oneshot::channel();
                let waiting = Waiting::new(done, packet.len(), permit);
                lock(&self.in_flight).insert(id, waiting);
                Sent::Waiting(acknowledged)
            }
        };
        written.push((sent, how));
        Ok(())
    }

    /// An id that no message on its way has. There are fewer of those than ids.
    fn next_id(&mut self) -> u16 {
        let mut in_flight = lock(&self.in_flight);
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            if let Entry::Vacant(_) = in_flight.entry(self.last_id) {
                return self.last_id;
            }
        }
    }

    /// Ends the connection politely where the other side may still be there. The will is done, too,
    /// unless the client comes back at once: gone is gone, however politely.
    async fn goodbye(&mut self, ended: &Ended, has_will: bool) {
        let polite = matches!(ended, Ended::Closed | Ended::Certificates);
        let with_will = has_will && matches!(ended, Ended::Closed);
        let bye = async {
            if let Ok(bytes) = wire::disconnect(with_will)
                && polite
            {
                self.io.write_all(&bytes).await?;
            }
            self.io.shutdown().await
        };
        // What does not get through is no loss.
        let _ = timeout(GOODBYE, bye).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::mqtt::size_limit::LEARNED_FOR;
    use crate::{Message, Outgoing};

    #[test]
    fn messages_without_a_payload_count_towards_the_backlog() {
        let message = Message {
            content_type: Some("c".repeat(1_000)),
            ..Message::default()
        };
        let delivery = Delivery::new("t".repeat(1_000), message, None);
        assert!(size(&BusEvent::Message(delivery)) > 2_000);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_a_subscription_is_bounded_in_time_and_memory() {
        const MIB: usize = 1024 * 1024;
        let (client, mut broker) = tokio::io::duplex(MIB);
        let stream: Box<dyn Stream> = Box::new(client);
        let reader = Reader {
            io: tokio::io::split(stream).0,
            buffer: BytesMut::new(),
            most_bytes: usize::MAX,
            silence: Duration::ZERO,
            heard: Instant::now(),
        };
        let options = MqttOptions::new("broker:1883", "me");
        let link = Link {
            commands: mpsc::unbounded_channel().0,
            window: Arc::new(Semaphore::new(1)),
            stuck: Arc::new(Notify::new()),
            ack_timeout: options.ack_timeout,
        };
        let (events, delivered) = mpsc::channel(1);
        let receiver = Receiver {
            options: &options,
            largest_acked: &AtomicUsize::new(0),
            filters: &["t".to_owned()],
            in_flight: InFlight::default(),
            link: &link,
            door: &Door::default(),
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
            for _ in 0..MOST_BACKLOG_BYTES / MIB + 8 {
                broker.write_all(&packet).await.unwrap();
            }
        };
        let ended = tokio::select! {
            biased;
            ended = receiver.run(reader) => ended,
            () = flood => panic!("the client read past its backlog limit"),
        };
        assert!(matches!(ended, Ended::SubscriptionTimeout(_)), "{ended}");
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
            acknowledged: false,
            retains: false,
            most_bytes: 3_000,
            size_limit,
            keep_alive: Duration::ZERO,
            patience: GOODBYE,
        };
        let mut accepts = |bytes: usize| {
            let command = Command::Publish {
                outgoing: Outgoing {
                    topic: "t".to_owned(),
                    message: Message {
                        payload: vec![0_u8; bytes].into(),
                        ..Message::default()
                    },
                },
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
        tokio::time::advance(LEARNED_FOR).await;
        assert!(accepts(2_000));
        assert!(!accepts(4_000), "the announced limit still applies");
    }
}
