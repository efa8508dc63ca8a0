//! The configuration of a server.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hyper::body::Incoming;
use muster_net::http::Visitor;
use muster_pki::Certificate;
use tonic::body::Body;

use super::agents::Agents;
use super::reviews::IsAllowed;
use crate::proto::DEFAULT_MAX_BYTES;

/// Returns whether a client certificate is revoked. It runs for every event, so it must be fast.
pub type IsRevoked = Arc<dyn Fn(&Certificate) -> bool + Send + Sync>;
/// Returns whether the hub cannot read its store. It runs for every heartbeat, so it must be fast unless
/// the store fails.
pub type IsCutOff = Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;
/// Answers a request that is neither gRPC nor Maestro's.
pub type Fallback = Arc<
    dyn Fn(SocketAddr, Visitor, http::Request<Incoming>) -> BoxFuture<'static, http::Response<Body>>
        + Send
        + Sync,
>;

/// The configuration of a server.
#[derive(Clone)]
pub struct ServerOptions {
    /// The interval between heartbeats on each subscription, or `None` to send none.
    pub heartbeat: Option<Duration>,
    /// The maximum size of a received message, in bytes.
    pub max_bytes: usize,
    /// How long a granted right or a valid token is remembered.
    pub review_ttl: Duration,
    /// The agents' side of the hub's source. `None` if works take another transport.
    pub agents: Option<Agents>,
    /// Rejects client certificates before they expire.
    pub is_revoked: Option<IsRevoked>,
    /// Decides on rights in place of requests to the hub's API. In a busy hub those would time out,
    /// which ends subscriptions, and the agents' reconnects would keep the hub busy.
    pub is_allowed: Option<IsAllowed>,
    /// Ends and refuses subscriptions while the hub would not learn of changes.
    pub is_cut_off: Option<IsCutOff>,
    /// Without it, other requests get a 404.
    pub fallback: Option<Fallback>,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            heartbeat: Some(Duration::from_secs(10)),
            max_bytes: DEFAULT_MAX_BYTES,
            // As in the delegated authorization of Kubernetes.
            review_ttl: Duration::from_secs(10),
            agents: None,
            is_revoked: None,
            is_allowed: None,
            is_cut_off: None,
            fallback: None,
        }
    }
}

impl fmt::Debug for ServerOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerOptions")
            .field("heartbeat", &self.heartbeat)
            .field("max_bytes", &self.max_bytes)
            .finish_non_exhaustive()
    }
}
