//! The gRPC driver of an agent.
//!
//! A connection has one subscription. When that ends, the driver connects again, and the client
//! resyncs. Topics play no part: the server routes by the attributes of each event.

mod calls;
mod channel;
mod dialer;
mod link;
mod options;
mod session;

use std::path::{Path, PathBuf};

use muster_cloudevents::DataType;
use muster_cloudevents::bus::{self, Bus, BusEvent, Connection, Publisher, RECEIVE_WINDOW};
use muster_watchdog::Task;
use muster_workqueue::{Backoff, BackoffPolicy};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
pub use tonic::body::Body;
use tracing::warn;

pub use self::channel::{Channel, Transport, TransportError};
pub use self::dialer::{DialError, Dialer};
use self::link::CurrentLink;
pub use self::options::{GrpcOptions, KeepAlive, Token};
use self::session::{Session, SessionEnd};
use crate::proto::SubscriptionRequest;

/// A bus to a gRPC server, for the agent of one cluster.
///
/// ```no_run
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use muster_cloudevents::bus::{Bus, BusEvent, Session};
/// # use muster_cloudevents::work::Form;
/// # use muster_grpc::client::{Grpc, GrpcOptions};
/// let bus = Grpc::new(GrpcOptions::new("hub:8090"), "edge", &Form::Bundles.data_type())?;
/// let mut connection = bus.open(Session::default());
/// assert!(matches!(connection.events.recv().await, Some(BusEvent::Subscribed)));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Grpc {
    dialer: Dialer,
    request: SubscriptionRequest,
    driver_file: Option<PathBuf>,
}

impl Grpc {
    /// Creates the driver without connecting. Reads the credentials now and before each connection.
    ///
    /// # Errors
    ///
    /// Fails if the address is malformed or the credentials cannot be loaded.
    pub fn new(
        options: GrpcOptions,
        cluster: &str,
        data_type: &DataType,
    ) -> Result<Self, DialError> {
        Ok(Self {
            dialer: Dialer::new(options)?,
            request: SubscriptionRequest {
                source: String::new(),
                cluster_name: cluster.to_owned(),
                data_type: data_type.to_string(),
            },
            driver_file: None,
        })
    }

    /// Reads the token and the certificates from this [driver file](GrpcOptions::read) for each
    /// connection.
    #[must_use]
    pub fn with_driver_file(mut self, file: Option<PathBuf>) -> Self {
        self.driver_file = file;
        self
    }

    /// Sends all calls through a connection to the same server that has other users too. New
    /// certificate files still cause a new subscription.
    #[must_use]
    pub fn with_transport(mut self, shared: Option<Transport>) -> Self {
        self.dialer.shared = shared;
        self
    }
}

impl Bus for Grpc {
    fn open(&self, _: bus::Session) -> Connection {
        let (sender, events) = mpsc::channel(RECEIVE_WINDOW);
        let (link, current) = watch::channel(None);
        let running = Box::pin(reconnect(
            Session {
                dialer: self.dialer.clone(),
                request: self.request.clone(),
                link,
                events: sender.clone(),
            },
            self.driver_file.clone(),
        ));
        let task = Task::new("GrpcConnection", self.request.cluster_name.as_str());
        tokio::spawn(task.watch(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = running => {}
            }
        }));
        let publisher = Publisher::new(CurrentLink(current));
        Connection { publisher, events }
    }
}

/// Returns a dialer with the credentials that a driver file has now, if they differ. A file that is
/// invalid or names another server has none.
fn with_new_login(old: &GrpcOptions, file: &Path) -> Option<Dialer> {
    let new = GrpcOptions::read(&std::fs::read_to_string(file).ok()?).ok()?;
    let is_same_server = new.url == old.url && new.tls.is_some() == old.tls.is_some();
    (is_same_server && new != *old).then(|| Dialer::new(new).ok())?
}

async fn reconnect(mut session: Session, driver_file: Option<PathBuf>) {
    let options = session.dialer.options().clone();
    let mut backoff = Backoff::new(BackoffPolicy::new(
        options.initial_backoff,
        options.max_backoff,
    ));
    loop {
        if let Some(file) = &driver_file
            && let Some(dialer) = with_new_login(session.dialer.options(), file)
        {
            session.dialer = dialer;
        }
        let started = Instant::now();
        let Err(end) = session.run().await;
        let was_subscribed = session.link.send_replace(None).is_some();
        // A subscription that is ended again and again does not reset the backoff.
        let was_stable = was_subscribed && started.elapsed() > options.max_backoff;
        if was_stable || matches!(end, SessionEnd::NewCredentials) {
            backoff.succeeded();
        }
        let delay = if end.is_unreachable() {
            backoff.unreachable()
        } else {
            backoff.failed_without_jitter()
        };
        // Add up to 100% jitter, so that a fleet does not reconnect all at once.
        let retry_in = delay.mul_f64(rand::random_range(1.0..2.0));
        let reason = end.to_string();
        warn!(
            url = options.url,
            reason,
            ?retry_in,
            "no connection to the gRPC server"
        );
        let _ = session
            .events
            .send(BusEvent::Lost { reason, retry_in })
            .await;
        sleep(retry_in).await;
    }
}
