//! The data sources behind the HTTP endpoints.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use futures::future::BoxFuture;
use muster_net::http::ConnectionLimits;
use serde_json::Value;

use super::ports::Ports;

/// Queries the state of the process as JSON.
pub type Look = Arc<dyn Fn() -> BoxFuture<'static, Value> + Send + Sync>;

/// Where the answers come from.
#[derive(Clone)]
pub struct Probes {
    /// Gives the metrics in Prometheus' text format.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
    /// Gives the reasons for not being ready; none means ready.
    pub readiness: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// Asks the actors for their state.
    pub actors: Look,
    /// Routes of the dashboard.
    pub dashboard: Router,
    /// Names that are answered to, beside addresses and `localhost`; not over HTTPS, where a
    /// browser would not trust the certificate.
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
