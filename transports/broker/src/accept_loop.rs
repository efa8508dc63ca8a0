//! Accepts connections, hands them to mqtt5, and cleans up after them.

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
use tokio::net::TcpListener;
use tokio::sync::broadcast;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tracing::{debug, error, warn};

use crate::client_auth::{ClientAuth, Rules};
use crate::deadlock;
use crate::metrics::{self, Reason};
use crate::peers::{self, ClientSlot, ConnectionLimits, HalfOpen};
use crate::revocation::{CertificateCheck, Revocable};
use crate::stream::{Duplex, Inspected, Refusal, Wire, end};
use crate::tls::{common_name, time_left};

/// Timeout for the TLS handshake and the login together.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long clients have to read their DISCONNECT at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait when there is no file descriptor for a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How often expired state is removed and metrics are updated.
const HOUSEKEEPING: Duration = Duration::from_secs(5);

/// The parts of mqtt5's broker that all connections share.
pub(crate) struct BrokerState {
    pub(crate) rules: Arc<Rules>,
    pub(crate) certificate_check: Option<CertificateCheck>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) router: Arc<MessageRouter>,
    pub(crate) storage: Arc<DynamicStorage>,
    pub(crate) stats: Arc<BrokerStats>,
    pub(crate) monitor: Arc<ResourceMonitor>,
    pub(crate) counted: Counted,
    /// The per-user quotas of sessions and of retained topics.
    pub(crate) shares: [usize; 2],
}

/// The message counts that have already been added to the metrics.
#[derive(Default)]
pub(crate) struct Counted {
    received: AtomicU64,
    sent: AtomicU64,
}

/// Serves clients until the broker stops.
pub(crate) async fn serve(
    broker_state: Arc<BrokerState>,
    listener: TcpListener,
    connection_limits: ConnectionLimits,
    mut stop: broadcast::Receiver<()>,
) {
    let accept = AcceptLoop {
        listener,
        limiter: connection_limits.limiter(),
        tls: None, // set for each connection, because it can be reloaded
        handshake_timeout: LOGIN_TIMEOUT,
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
        task.watch(serve_client(
            Arc::clone(&broker_state),
            handshake,
            slot,
            stop,
        ))
    };
    let on_error = |error| match error {
        AcceptError::Io(error) => warn!(%error, "failed to accept an MQTT connection"),
        AcceptError::Refused(from, limit) => {
            let reason = peers::reason(limit);
            broker_state.refuse(reason, from, "connection limit reached");
        }
    };
    tokio::select! {
        () = accept.run(shutdown, client, on_error) => {}
        () = broker_state.housekeeping() => {}
    }
    broker_state.count_messages();
}

/// Serves a client, unless its login times out or it is evicted first.
async fn serve_client(
    broker_state: Arc<BrokerState>,
    handshake: Handshake,
    slot: Slot<HalfOpen>,
    stop: broadcast::Receiver<()>,
) {
    let until = Instant::now() + LOGIN_TIMEOUT;
    let from = handshake.address();
    let tls = broker_state.rules.credentials.borrow().tls.clone();
    let stream = match handshake.with_tls(tls).complete(&slot).await {
        Ok(stream) => stream,
        Err(HandshakeError::Evicted) => return,
        Err(error) => {
            broker_state.refuse(Reason::Tls, from, &error.to_string());
            return;
        }
    };
    let common_name = peer_certificate(&stream).and_then(common_name);
    let check = broker_state.certificate_check.as_ref();
    let certificate = check.zip(peer_certificate(&stream));
    let revoked = match certificate.map(|(check, der)| check(der)) {
        Some(None) => return broker_state.refuse(Reason::Certificate, from, "revoked certificate"),
        revoked => revoked.flatten(),
    };
    let seat = Arc::new(ClientSlot::new(slot));
    let wire = Arc::new(Wire::default());
    let client_auth = Arc::new(ClientAuth::new(
        Arc::clone(&broker_state.rules),
        common_name,
        Arc::clone(&seat),
        Arc::clone(&wire),
    ));
    let left = peer_certificate(&stream).map_or(Duration::MAX, time_left);
    let ended = tokio::time::timeout(left, Arc::clone(&client_auth).revoked(revoked));
    let stream = Revocable::new(stream, Box::pin(ended.map(drop)));
    let stream: Box<dyn Duplex> = Box::new(stream);
    let (inspected, comes_back) = Inspected::new(stream, from, Arc::clone(&wire));
    let handler = ClientHandler::new(
        BrokerTransport::WebSocket(Box::new(inspected)),
        from,
        Arc::clone(&broker_state.config),
        Arc::clone(&broker_state.router),
        Arc::clone(&client_auth) as _,
        Some(Arc::clone(&broker_state.storage)),
        Arc::clone(&broker_state.stats),
        Arc::clone(&broker_state.monitor),
        stop,
    );
    let running = deadlock::avoid(Box::pin(handler.run()), || {
        let client_id = client_auth.client_id().filter(|_| wire.is_routing())?;
        Some(broker_state.router.queue_handle(client_id))
    });
    // A panic in mqtt5 must not leave the client id locked.
    let running = AssertUnwindSafe(running).catch_unwind();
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
            broker_state.refuse(Reason::Timeout, from, "no login in time");
            return;
        }
    };
    client_auth.leave().await;
    broker_state.count_messages();
    let why = match ended {
        Ok(Ok(())) => None,
        // Errors after DISCONNECT do not matter.
        Ok(Err(error)) if error.is_normal_disconnect() => None,
        Ok(Err(error)) => {
            let violation = wire
                .violation()
                .map(|violation| (Reason::Protocol, violation.reason()));
            let violation = violation.or_else(|| violation_in(&error));
            debug!(%from, %error, "connection ended");
            // mqtt5 has its own login timeout.
            if matches!(error, MqttError::Timeout) && !seat.is_kept() {
                broker_state.refuse(Reason::Timeout, from, "no login in time");
            }
            violation.map(|(reason, code)| {
                if let Some(reason) = reason_to_count(reason, &error) {
                    broker_state.refuse(reason, from, &error.to_string());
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

/// Returns the protocol violation behind an error, as reported to the client.
fn violation_in(error: &MqttError) -> Option<(Reason, ReasonCode)> {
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

/// Returns the metric label for a closed connection. An idle timeout is not a refusal.
const fn reason_to_count(reason: Reason, error: &MqttError) -> Option<Reason> {
    match error {
        MqttError::KeepAliveTimeout => None,
        _ => Some(reason),
    }
}

impl BrokerState {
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
