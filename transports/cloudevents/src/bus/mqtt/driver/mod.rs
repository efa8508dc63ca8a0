//! Keeps a connection to the broker, and reconnects with backoff.

mod link;
mod options;
mod reader;
mod session;
mod session_end;
mod size_limit;
mod transport;
mod wire;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_watchdog::Task;
use muster_workqueue::{Backoff, BackoffPolicy};
use rand::Rng;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{info, warn};

use self::link::LinkSlot;
use self::options::Options;
use self::session_end::SessionEnd;
use self::size_limit::InferredSizeLimit;
use super::{BrokerAddress, MqttOptions};
use crate::bus::tls::{Tls, TlsError, TlsSource};
use crate::bus::{Bus, BusEvent, Connection, Publisher, RECEIVE_WINDOW, Session};

/// Minimum delay after a session takeover. Limits how often two clients disconnect each other.
const TAKEOVER_DELAY: Duration = Duration::from_secs(5);

/// A bus backed by an MQTT 5 broker.
///
/// ```no_run
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use muster_cloudevents::bus::{Bus, BusEvent, Mqtt, MqttOptions, Session};
/// let bus = Mqtt::new(MqttOptions::new("localhost:1883", "edge-agent"))?;
/// let mut connection = bus.open(Session::default());
/// assert!(matches!(connection.events.recv().await, Some(BusEvent::Subscribed)));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Mqtt {
    options: Arc<Options>,
}

impl Mqtt {
    /// Creates the driver without connecting. Reads certificate files now and before each
    /// connection.
    ///
    /// # Errors
    ///
    /// Fails if the certificates or the key cannot be loaded.
    pub fn new(mut options: MqttOptions) -> Result<Self, TlsError> {
        if options
            .broker
            .parse()
            .is_ok_and(|it: BrokerAddress| it.needs_tls)
        {
            options.tls.get_or_insert_with(Tls::default);
        }
        if let Some(tls) = &options.tls {
            TlsSource::new(tls.clone()).load()?;
        }
        Ok(Self {
            options: Arc::new(Options {
                base: options,
                alpn: Vec::new(),
                password_file: None,
                driver_file: None,
                max_sent_bytes: usize::MAX,
            }),
        })
    }

    /// Offers these protocols in the TLS handshake, for brokers that share port 443.
    #[must_use]
    pub fn with_alpn(mut self, protocols: Vec<String>) -> Self {
        Arc::make_mut(&mut self.options).alpn = protocols;
        self
    }

    /// Reads the password from this file for each connection, unless the file is unreadable.
    #[must_use]
    pub fn with_password_file(mut self, file: Option<PathBuf>) -> Self {
        Arc::make_mut(&mut self.options).password_file = file;
        self
    }

    /// Reads the login and the certificates from this [driver file](super::DriverConfig) for each
    /// connection.
    #[must_use]
    pub fn with_driver_file(mut self, file: Option<PathBuf>) -> Self {
        Arc::make_mut(&mut self.options).driver_file = file;
        self
    }

    /// Sends no larger packet, for brokers that accept less than they announce.
    #[must_use]
    pub fn with_max_sent_bytes(mut self, bytes: usize) -> Self {
        Arc::make_mut(&mut self.options).max_sent_bytes = bytes;
        self
    }
}

impl Bus for Mqtt {
    fn open(&self, session: Session) -> Connection {
        // One extra slot for connection events.
        let (sender, events) = mpsc::channel(RECEIVE_WINDOW + 1);
        let link_slot = LinkSlot::default();
        let publisher = Publisher::new(link_slot.clone());
        let driver = Driver {
            options: self.options.clone(),
            session,
            link_slot,
            events: sender,
        };
        let task = Task::new("MqttConnection", self.options.client_id.as_str());
        tokio::spawn(task.watch(driver.run()));
        Connection { publisher, events }
    }
}

/// The task that maintains a connection.
struct Driver {
    options: Arc<Options>,
    session: Session,
    link_slot: LinkSlot,
    events: mpsc::Sender<BusEvent>,
}

impl Driver {
    async fn run(mut self) {
        let mut tls = self.options.tls.clone().map(TlsSource::new);
        let policy = BackoffPolicy::new(self.options.initial_backoff, self.options.max_backoff);
        let mut backoff = Backoff::new(policy);
        let mut retains = true;
        let mut size_limit = InferredSizeLimit::default();
        // A connection that lasts this long resets the backoff. Two clients that keep disconnecting
        // each other never reach it.
        let stable_after = 3 * self.options.max_backoff;
        loop {
            if let Some(options) = self.options.with_new_login() {
                tls = options.tls.clone().map(TlsSource::new);
                self.options = Arc::new(options);
            }
            let started = Instant::now();
            let ended = session::run(
                &self.options,
                tls.as_mut(),
                &self.session,
                retains,
                &mut size_limit,
                &self.link_slot,
                &self.events,
            )
            .await;
            self.link_slot.set(None);
            let broker = &self.options.broker;
            if matches!(ended, SessionEnd::Closed) {
                info!(%broker, "disconnected from the broker");
                return;
            }
            retains &= !matches!(ended, SessionEnd::RetainUnsupported);
            // An oversized message is not resent, so the next connection should succeed.
            if started.elapsed() > stable_after || ended.is_oversized() {
                backoff.succeeded();
            }
            let mut retry_in = match ended {
                SessionEnd::Dial { .. } | SessionEnd::DialTimeout { .. } => backoff.unreachable(),
                _ => backoff.failed_without_jitter(),
            };
            if ended.is_takeover() {
                retry_in = retry_in.max(TAKEOVER_DELAY);
            }
            // Add up to 100% jitter, so that a fleet does not reconnect all at once.
            retry_in = retry_in.mul_f64(1.0 + rand::rng().random::<f64>());
            let reason = ended.to_string();
            warn!(%broker, client_id = %self.options.client_id, reason, ?retry_in, "no connection to the broker");
            let lost = BusEvent::Lost { reason, retry_in };
            tokio::select! {
                biased;
                () = self.events.closed() => return,
                () = async {
                    // A slow consumer receives this after its pending messages.
                    let _ = self.events.send(lost).await;
                    tokio::time::sleep(retry_in).await;
                } => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_unreachable_broker_is_dialed_at_most_twice_a_minute() {
        let mut options = MqttOptions::new("127.0.0.1:0", "edge-a");
        // The paused clock may skip ahead to this timeout while a connection is being refused.
        options.dial_timeout = Duration::from_millis(1);
        let mut connection = Mqtt::new(options).unwrap().open(Session::default());
        let mut attempts = async |minutes: u64| {
            let end = Instant::now() + Duration::from_secs(60 * minutes);
            let mut attempts = 0;
            while let Ok(event) = tokio::time::timeout_at(end, connection.events.recv()).await {
                assert!(matches!(event, Some(BusEvent::Lost { .. })));
                attempts += 1;
            }
            attempts
        };
        attempts(5).await;
        let settled = attempts(10).await;
        assert!((9..=20).contains(&settled), "{settled} in ten minutes");
    }
}
