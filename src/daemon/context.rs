//! Services shared by all components of a process.

use std::sync::{Arc, OnceLock};

use kube::Client;
use muster_runtime::supervision::{Health, Io, Registry, stalled};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::storage_health;
use crate::http::Ports;
use crate::http::tls::Presented;

/// Handles to the shared services. Cheap to clone.
#[derive(Clone)]
pub(super) struct Context {
    /// The API of this process's hub, once it has started.
    pub(super) hub: Arc<OnceLock<Client>>,
    /// Where that API is, for the dashboard to call it as a user.
    #[cfg_attr(
        not(feature = "hub-core"),
        allow(dead_code, reason = "only a hub has one")
    )]
    pub(super) hub_config: Arc<OnceLock<kube::Config>>,
    /// The certificate of this process's HTTPS port.
    pub(super) certificate: Arc<Presented>,
    /// The HTTPS port of the leading hub, while this one is on standby.
    pub(super) dashboard_relay: watch::Sender<Option<std::net::SocketAddr>>,
    /// Set when an agent has chosen another hub.
    pub(super) hub_switched: watch::Sender<bool>,
    pub(super) io: Io,
    pub(super) registry: Registry,
    pub(super) health: Health,
    pub(super) ports: Ports,
    /// Cancelled once the actors have stopped.
    pub(super) shutdown: CancellationToken,
    /// Background tasks. A stop waits for them, so each must end on `shutdown`.
    pub(super) tasks: TaskTracker,
}

/// Omits the client, which does not implement `Debug`.
impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context").finish_non_exhaustive()
    }
}

impl Context {
    /// Creates the services on the current Tokio runtime.
    pub(super) fn new() -> Self {
        Self {
            hub: Arc::default(),
            hub_config: Arc::default(),
            certificate: Arc::default(),
            dashboard_relay: watch::Sender::default(),
            hub_switched: watch::Sender::default(),
            io: Io::current(),
            registry: Registry::new(),
            health: Health::new(),
            ports: Ports::default(),
            shutdown: CancellationToken::new(),
            tasks: TaskTracker::new(),
        }
    }

    /// Returns the reasons why the process is not ready: dead streams and blocked threads.
    pub(super) fn not_ready(&self) -> Vec<String> {
        let mut reasons = self.health.not_ready();
        reasons.extend(stalled());
        reasons
    }

    /// Runs a background task until it ends or the process stops.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(
            self.shutdown
                .clone()
                .run_until_cancelled_owned(Box::pin(task)),
        );
    }

    /// Starts reporting the health of a store, if it is on disk.
    pub(super) fn report_storage(
        &self,
        store: String,
        failure: Option<watch::Receiver<Option<String>>>,
    ) {
        if let Some(failure) = failure {
            let (health, shutdown) = (self.health.clone(), self.shutdown.clone());
            self.tasks
                .spawn(storage_health::report(store, failure, health, shutdown));
        }
    }
}
