//! The hub's side of the service.
//!
//! ```text
//!                                     ┌─► agents    works, through the hub's source (a Bus)
//! connection ─► caller ─► route ──────┼─► objects   clusters, CSRs, leases, add-ons, events
//!     │                               └─► sources   works of Maestro's clients, kept in the hub
//!     └─► the leading hub, if this one is on standby
//! ```
//!
//! Credentials and rights are those of the hub's API: `reviews` asks it.

mod agents;
mod caller;
mod calls;
mod errors;
mod feed;
mod metrics;
mod objects;
mod options;
mod quota;
mod registry;
mod reviews;
mod role;
mod route;
mod sources;
mod subscription;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use muster_net::http::{Connections, Route, Target};
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
pub use tonic::body::Body;

pub use self::agents::Agents;
use self::calls::{Peer, Services};
pub use self::metrics::METRICS;
pub use self::options::{Fallback, IsCutOff, IsRevoked, ServerOptions};
pub use self::reviews::IsAllowed;
use self::role::{Role, Term};
pub use self::sources::SOURCE_LABEL;

/// A gRPC server. It starts on standby. Clones share their state.
#[derive(Clone)]
pub struct Server {
    services: Arc<Services>,
    term: watch::Sender<Term>,
    stop: CancellationToken,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Server")
            .field(&self.term.borrow().role)
            .finish()
    }
}

impl Server {
    /// Creates a server for the hub behind `hub`, a client that may review and impersonate users.
    pub fn new(hub: kube::Client, options: ServerOptions) -> Self {
        let stop = CancellationToken::new();
        Self {
            services: Arc::new(Services::new(hub, options)),
            term: watch::Sender::new(Term {
                role: Role::Standby,
                ended: stop.child_token(),
            }),
            stop,
        }
    }

    /// Starts or stops serving. Clients of the previous role are disconnected.
    pub fn set_leading(&self, is_leading: bool) {
        self.change_role(|_| {
            if is_leading {
                Role::Leader
            } else {
                Role::Standby
            }
        });
    }

    /// Returns whether this server answers its clients itself.
    pub fn is_leading(&self) -> bool {
        self.term.borrow().role == Role::Leader
    }

    /// Relays connections to another hub, or with `None` answers `UNAVAILABLE`. A server that leads
    /// ignores this.
    pub fn follow(&self, leader: Option<SocketAddr>) {
        self.change_role(|role| match role {
            Role::Leader => role,
            _ => leader.map_or(Role::Standby, Role::Relay),
        });
    }

    fn change_role(&self, change: impl FnOnce(Role) -> Role) {
        self.term.send_modify(|term| {
            let role = change(term.role);
            if term.role != role {
                let ended = self.stop.child_token();
                std::mem::replace(term, Term { role, ended }).ended.cancel();
            }
        });
    }

    /// Ends all subscriptions with `UNAVAILABLE`, and makes [`Self::serve`] return once the other
    /// calls have finished or two seconds have passed.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Serves a port until [`Self::stop`]. `tls` holds the configuration for new connections, which
    /// must offer the protocol `h2`.
    pub async fn serve(
        self,
        listener: TcpListener,
        connections: Connections,
        tls: watch::Receiver<Option<Arc<ServerConfig>>>,
    ) {
        let stop = self.stop.clone();
        let route = move |address, visitor| {
            let term = self.term.borrow().clone();
            let target = match term.role {
                Role::Relay(leader) => {
                    metrics::relayed();
                    Target::Relay(leader)
                }
                Role::Leader | Role::Standby => Target::Local(tls.borrow().clone()),
            };
            let until = term.ended.clone();
            let peer = Arc::new(Peer::new(
                Arc::clone(&self.services),
                address,
                visitor,
                term,
            ));
            let service = tower::service_fn(move |request| Arc::clone(&peer).answer(request));
            (Route { target, until }, service)
        };
        connections.serve_routed(listener, stop, route).await;
    }
}
