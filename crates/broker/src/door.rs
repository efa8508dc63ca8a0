//! Accepts connections, gives each to mqtt5 with a gate of its own, and cleans up after them.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use mqtt5::MqttError;
use mqtt5::broker::client_handler::ClientHandler;
use mqtt5::broker::config::BrokerConfig;
use mqtt5::broker::resource_monitor::ResourceMonitor;
use mqtt5::broker::router::MessageRouter;
use mqtt5::broker::storage::{DynamicStorage, StorageBackend};
use mqtt5::broker::sys_topics::BrokerStats;
use mqtt5::broker::transport::BrokerTransport;
use mqtt5::protocol::v5::reason_codes::ReasonCode;
use muster_net::{AcceptError, AcceptLoop, Handshake, HandshakeError, Slot, peer_certificate};
use muster_watchdog::Task;
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio::sync::broadcast;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tracing::{debug, error, warn};

use crate::gate::{Gate, Rules};
use crate::metrics::{self, Reason};
use crate::peers::{self, HalfOpen, Places, Seat};
use crate::stream::{Inspected, Refusal, Wire, end};
use crate::tls::common_name;

/// How long a client may take until it has logged in, with the TLS handshake.
const LOGIN: Duration = Duration::from_secs(10);
/// How long the clients have to take their DISCONNECT when the broker stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait when there is no file descriptor for a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How often to drop what has expired, and to count.
const HOUSEKEEPING: Duration = Duration::from_secs(5);

/// The parts of mqtt5's broker that all connections share.
pub(crate) struct House {
    pub(crate) rules: Arc<Rules>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) router: Arc<MessageRouter>,
    pub(crate) storage: Arc<DynamicStorage>,
    pub(crate) stats: Arc<BrokerStats>,
    pub(crate) monitor: Arc<ResourceMonitor>,
    pub(crate) counted: Counted,
    /// The share of one user of sessions, and of retained topics.
    pub(crate) shares: [usize; 2],
}

/// The messages that the metrics know already.
#[derive(Default)]
pub(crate) struct Counted {
    received: AtomicU64,
    sent: AtomicU64,
}

/// Serves clients until told to stop.
pub(crate) async fn serve(
    house: Arc<House>,
    listener: TcpListener,
    tls: Option<Arc<ServerConfig>>,
    places: Places,
    mut stop: broadcast::Receiver<()>,
) {
    let accept = AcceptLoop {
        listener,
        limiter: places.limiter(),
        tls,
        handshake_timeout: LOGIN,
        error_pause: ACCEPT_PAUSE,
        drain_timeout: DRAIN_TIMEOUT,
    };
    let client_stop = stop.resubscribe();
    let shutdown = async move {
        let _ = stop.recv().await;
    };
    let client = |handshake: Handshake, slot| {
        let task = Task::new("BrokerClient", handshake.address().to_string());
        let stop = client_stop.resubscribe();
        task.watch(welcome(Arc::clone(&house), handshake, slot, stop))
    };
    let on_error = |error| match error {
        AcceptError::Io(error) => warn!(%error, "failed to accept an MQTT connection"),
        AcceptError::Refused(from, limit) => {
            let reason = peers::reason(limit);
            house.refuse(reason, from, "no place for one more connection");
        }
    };
    tokio::select! {
        () = accept.run(shutdown, client, on_error) => {}
        () = house.housekeeping() => {}
    }
    house.count_messages();
}

/// Serves a client, unless it does not log in in time, or others need its place until then.
async fn welcome(
    house: Arc<House>,
    handshake: Handshake,
    slot: Slot<HalfOpen>,
    stop: broadcast::Receiver<()>,
) {
    let until = Instant::now() + LOGIN;
    let from = handshake.address();
    let stream = match handshake.complete(&slot).await {
        Ok(stream) => stream,
        Err(HandshakeError::Evicted) => return,
        Err(error) => {
            house.refuse(Reason::Tls, from, &error.to_string());
            return;
        }
    };
    let common_name = peer_certificate(&stream).and_then(common_name);
    let seat = Arc::new(Seat::new(slot));
    let wire = Arc::new(Wire::default());
    let (inspected, comes_back) = Inspected::new(Box::new(stream), from, Arc::clone(&wire));
    let gate = Gate::new(
        Arc::clone(&house.rules),
        common_name,
        Arc::clone(&seat),
        Arc::clone(&wire),
    );
    let gate = Arc::new(gate);
    let handler = ClientHandler::new(
        BrokerTransport::WebSocket(Box::new(inspected)),
        from,
        Arc::clone(&house.config),
        Arc::clone(&house.router),
        Arc::clone(&gate) as _,
        Some(Arc::clone(&house.storage)),
        Arc::clone(&house.stats),
        Arc::clone(&house.monitor),
        stop,
    );
    // A defect of mqtt5 may cost one connection, not the client's id.
    let running = AssertUnwindSafe(Box::pin(handler.run())).catch_unwind();
    let no_login = async {
        tokio::select! {
            () = seat.closed() => {}
            () = sleep_until(until) => {}
        }
        if seat.is_kept() {
            std::future::pending::<()>().await;
        }
    };
    let ended = tokio::select! {
        biased;
        ended = running => ended,
        () = no_login => {
            house.refuse(Reason::Timeout, from, "no login in time");
            return;
        }
    };
    gate.leave().await;
    house.count_messages();
    let why = match ended {
        Ok(Ok(())) => None,
        // Whatever comes after DISCONNECT is nobody's business.
        Ok(Err(error)) if error.is_normal_disconnect() => None,
        Ok(Err(error)) => {
            let offence = wire
                .offence()
                .map(|offence| (Reason::Protocol, offence.reason()));
            let offence = offence.or_else(|| offence_in(&error));
            debug!(%from, %error, "connection ended");
            // mqtt5 counts the time, too.
            if matches!(error, MqttError::Timeout) && !seat.is_kept() {
                house.refuse(Reason::Timeout, from, "no login in time");
            }
            offence.map(|(reason, code)| {
                if let Some(reason) = reason_to_count(reason, &error) {
                    house.refuse(reason, from, &error.to_string());
                }
                let text = String::new();
                Refusal { code, text }
            })
        }
        Err(_) => {
            error!(%from, "MQTT broker panicked, closing the connection");
            let (code, text) = (ReasonCode::UnspecifiedError, String::new());
            Some(Refusal { code, text })
        }
    };
    if let Ok(stream) = comes_back.await {
        end(stream, &wire, why).await;
    }
    drop(seat);
}

/// What a client has done for which its connection was closed, and what it gets to know.
fn offence_in(error: &MqttError) -> Option<(Reason, ReasonCode)> {
    Some(match error {
        MqttError::PacketTooLarge { .. } => (Reason::PacketSize, ReasonCode::PacketTooLarge),
        MqttError::ProtocolError(_) => (Reason::Protocol, ReasonCode::ProtocolError),
        MqttError::MalformedPacket(_)
        | MqttError::InvalidPacketType(_)
        | MqttError::InvalidPropertyId(_)
        | MqttError::DuplicatePropertyId(_)
        | MqttError::InvalidQoS(_)
        | MqttError::InvalidReasonCode(_) => (Reason::Protocol, ReasonCode::MalformedPacket),
        MqttError::InvalidTopicName(_) => (Reason::Protocol, ReasonCode::TopicNameInvalid),
        MqttError::InvalidTopicFilter(_) => (Reason::Protocol, ReasonCode::TopicFilterInvalid),
        MqttError::InvalidClientId(_) => (Reason::ClientId, ReasonCode::ClientIdentifierNotValid),
        MqttError::KeepAliveTimeout => (Reason::Timeout, ReasonCode::KeepAliveTimeout),
        _ => return None,
    })
}

/// Under what an end is counted. Who is away for long has done nothing.
const fn reason_to_count(reason: Reason, error: &MqttError) -> Option<Reason> {
    match error {
        MqttError::KeepAliveTimeout => None,
        _ => Some(reason),
    }
}

impl House {
    /// Cleans up periodically. Never returns.
    async fn housekeeping(&self) {
        let mut ticks = interval(HOUSEKEEPING);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.keep().await;
        }
    }

    async fn keep(&self) {
        if let Err(error) = self.storage.cleanup_expired().await {
            warn!(%error, "failed to remove expired MQTT broker state");
        }
        self.router.sweep_sessions().await;
        let (sessions, retained) = (&self.rules.sessions, &self.rules.retained);
        sessions.prune().await;
        retained.prune(&self.router).await;
        let [of_sessions, of_retained] = self.shares;
        metrics::largest_share("sessions", sessions.most().await, of_sessions);
        metrics::largest_share("retained", retained.most(), of_retained);
        self.rules.refusals.sum_up();
        let most = self.config.storage_config.max_queued_messages_per_client;
        metrics::full_queues(sessions.with_queue_of(most).await);
        self.count_messages();
    }

    fn refuse(&self, reason: Reason, from: SocketAddr, why: &str) {
        self.rules.refusals.note(reason, from.ip(), "", why);
    }

    fn count_messages(&self) {
        let since = |counted: &AtomicU64, now: &AtomicU64| {
            let now = now.load(Ordering::Relaxed);
            now.saturating_sub(counted.fetch_max(now, Ordering::Relaxed))
        };
        metrics::messages(
            since(&self.counted.received, &self.stats.publish_received),
            since(&self.counted.sent, &self.stats.publish_sent),
        );
    }
}
