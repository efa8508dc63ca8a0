//! MQTT 5: the bus between machines.
//!
//! Each connection is a clean start, as in sdk-go: what was sent while it was down is asked for
//! anew, so that no broker has to keep anything. A message counts as sent when the broker has
//! acknowledged it, and is acknowledged to the broker when it has been handled.

mod config;
mod link;
mod options;
mod session;
mod session_end;
mod size_limit;
mod tls;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use muster_watchdog::Task;
use muster_workqueue::{Backoff, BackoffPolicy};
use rand::Rng;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{info, warn};

pub use config::{ConfigError, DriverConfig};
pub use options::{MqttOptions, Pem, Tls};
pub use tls::TlsError;

use self::link::Door;
use self::session_end::Ended;
use self::size_limit::InferredSizeLimit;
use self::tls::TlsSource;
use super::{AHEAD, Bus, BusEvent, Connection, Publisher, Session};

/// Least pause after another client has taken the session: more often would be a duel.
const AFTER_TAKEOVER: Duration = Duration::from_secs(5);

/// A broker.
#[derive(Debug, Clone)]
pub struct Mqtt {
    options: Arc<MqttOptions>,
}

impl Mqtt {
    /// A broker, to be connected to as these options say. Files of certificates are read now, and
    /// again before each connection.
    ///
    /// # Errors
    ///
    /// The files cannot be used.
    pub fn new(options: MqttOptions) -> Result<Self, TlsError> {
        if let Some(tls) = &options.tls {
            TlsSource::new(tls.clone()).load()?;
        }
        Ok(Self {
            options: Arc::new(options),
        })
    }
}

impl Bus for Mqtt {
    fn open(&self, session: Session) -> Connection {
        // One more than the broker may send unacknowledged, for what happens beside messages.
        let (sender, events) = mpsc::channel(AHEAD + 1);
        let door = Door::default();
        let publisher = Publisher::new(door.clone());
        let driver = Driver {
            options: self.options.clone(),
            session,
            door,
            events: sender,
        };
        let task = Task::new("MqttConnection", self.options.client_id.as_str());
        tokio::spawn(task.watch(driver.run()));
        Connection { publisher, events }
    }
}

/// Keeps a connection up.
struct Driver {
    options: Arc<MqttOptions>,
    session: Session,
    door: Door,
    events: mpsc::Sender<BusEvent>,
}

impl Driver {
    async fn run(self) {
        let mut tls = self.options.tls.clone().map(TlsSource::new);
        let policy = BackoffPolicy::new(self.options.first_pause, self.options.longest_pause);
        let mut backoff = Backoff::new(policy);
        let mut retains = true;
        let mut size_limit = InferredSizeLimit::default();
        // A connection that has lasted this long was a good one: the next pause is a short one again.
        // Two clients that throw each other out do not get there.
        let steady = 3 * self.options.longest_pause;
        loop {
            let begun = Instant::now();
            let ended = session::run(
                &self.options,
                tls.as_mut(),
                &self.session,
                retains,
                &mut size_limit,
                &self.door,
                &self.events,
            )
            .await;
            self.door.set(None);
            let broker = &self.options.broker;
            if matches!(ended, Ended::Closed) {
                info!(%broker, "disconnected from the broker");
                return;
            }
            retains &= !matches!(ended, Ended::RetainsNothing);
            // A message that is too large is not sent again: the next connection is a better one.
            if begun.elapsed() > steady || ended.is_size() {
                backoff.succeeded();
            }
            let mut retry_in = backoff.failed_without_jitter();
            if ended.is_takeover() {
                retry_in = retry_in.max(AFTER_TAKEOVER);
            }
            // Up to twice as long, so that a fleet does not come back at once.
            retry_in = retry_in.mul_f64(1.0 + rand::rng().random::<f64>());
            let reason = ended.to_string();
            warn!(%broker, client_id = %self.options.client_id, reason, ?retry_in, "no connection to the broker");
            let lost = BusEvent::Lost { reason, retry_in };
            tokio::select! {
                biased;
                () = self.events.closed() => return,
                () = async {
                    // Whoever is slow hears of it after what it has not handled yet.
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
