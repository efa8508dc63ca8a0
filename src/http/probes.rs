//! The data sources behind the HTTP endpoints.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use futures::future::BoxFuture;
use muster_net::http::ConnectionLimits;
use serde_json::Value;

use super::login::Login;
use super::ports::Ports;

/// Queries the state of the process as JSON.
pub type SnapshotFn = Arc<dyn Fn() -> BoxFuture<'static, Value> + Send + Sync>;

/// The routes of the dashboard.
#[derive(Debug, Clone, Default)]
pub struct Dashboard {
    /// The page and its login, which reveal nothing.
    pub open: Router,
    /// The data and the actions.
    pub of_users: Router,
}

/// The data sources and limits of the endpoints.
#[derive(Clone)]
pub struct Probes {
    /// Renders the metrics in the Prometheus text format.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
    /// Returns the reasons for not being ready. Empty means ready.
    pub readiness: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// Asks the actors for their state.
    pub actors: SnapshotFn,
    /// Routes of the dashboard.
    pub dashboard: Dashboard,
    /// Whether other machines may see the dashboard and `/debug` over HTTP.
    pub open_dashboard: bool,
    /// Who may see them over HTTPS. `None` omits them there.
    pub login: Option<Login>,
    /// Whether metrics and probes need that login too.
    pub https_requires_login: bool,
    /// Host names accepted in addition to IP addresses and `localhost`. Not checked over HTTPS,
    /// where a browser would not trust the certificate.
    pub allowed_hosts: Arc<[String]>,
    /// Limits on the connections of each port.
    pub limits: ConnectionLimits,
    /// The ports whose connections are reported at each scrape.
    pub ports: Ports,
}

impl fmt::Debug for Probes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Probes").finish_non_exhaustive()
    }
}
