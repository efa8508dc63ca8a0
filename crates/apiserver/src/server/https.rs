//! Serves the API over HTTPS with bearer token authentication.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderMap, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use kube::config::Kubeconfig;
use muster_net::http::{ConnectionLimits, Connections, Visitor};
use muster_net::network;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tower::Service;

use super::api_server::ApiServer;
use super::tls::{Identity, IdentityError};
use crate::authz::UserInfo;
use crate::authz::tokens::Tokens;
use crate::http::response::{error_response, text_response};
use crate::http::service::ApiService;
use crate::model::api_error::ApiError;
use crate::wire::body::ApiBody;
use crate::wire::negotiate;

/// Configuration of the HTTPS listener.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// The address to listen on. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// The directory that stores the CA and token. Without it, they are generated at each start.
    pub dir: Option<PathBuf>,
    /// Additional bearer tokens and their users, like kube-apiserver's `--token-auth-file`.
    pub tokens: BTreeMap<String, UserInfo>,
    /// Limits on connections.
    pub limits: ConnectionLimits,
}

/// The HTTPS listener failed to start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The CA or token could not be created or loaded.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The address could not be bound.
    #[error("failed to listen on {listen}: {source}")]
    Listen {
        /// The address.
        listen: SocketAddr,
        /// The I/O error.
        source: std::io::Error,
    },
}

/// A running HTTPS listener. It stops on [`Serving::stop`] or when the server shuts down.
#[derive(Debug)]
pub struct Serving {
    addr: SocketAddr,
    ca_pem: String,
    token: String,
    stop: CancellationToken,
    connections: Connections,
    task: JoinHandle<()>,
}

impl Serving {
    /// Returns the listener's connections.
    pub fn connections(&self) -> &Connections {
        &self.connections
    }

    /// Returns the bound address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the administrator's bearer token.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Returns a kubeconfig with the address, CA and token.
    ///
    /// # Panics
    ///
    /// Only if the built-in template does not match the `Kubeconfig` type, which is a bug.
    pub fn kubeconfig(&self) -> Kubeconfig {
        let mut address = self.addr;
        if address.ip().is_unspecified() {
            address.set_ip([127, 0, 0, 1].into());
        }
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "muster",
            "clusters": [{"name": "muster", "cluster": {
                "server": format!("https://{address}"),
                "certificate-authority-data": STANDARD.encode(&self.ca_pem),
            }}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "muster", "context": {
                "cluster": "muster", "user": "admin", "namespace": "default",
            }}],
        });
        serde_json::from_value(config).expect("the kubeconfig has the fields of its type")
    }

    /// Closes the listener and its connections. The server keeps running.
    pub async fn stop(self) {
        self.stop.cancel();
        // Do not propagate a panic of the listener task.
        let _ = self.task.await;
    }
}

impl ApiServer {
    /// Serves HTTPS with a certificate of the server's own CA; every request needs the token.
    ///
    /// # Errors
    ///
    /// Fails if the address is in use or the identity files are invalid.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use muster_apiserver::{ApiServer, ServeOptions};
    ///
    /// let server = ApiServer::builder().build().await?;
    /// let options = ServeOptions {
    ///     listen: "127.0.0.1:0".parse()?,
    ///     dir: None,
    ///     tokens: Default::default(),
    ///     limits: Default::default(),
    /// };
    /// let serving = server.serve(options).await?;
    /// assert_eq!(serving.kubeconfig().clusters.len(), 1);
    /// serving.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn serve(&self, options: ServeOptions) -> Result<Serving, ServeError> {
        let identity = Identity::load(options.dir.as_deref())?;
        let config = identity.server_config(options.listen.ip())?;
        let listen_error = |source| ServeError::Listen {
            listen: options.listen,
            source,
        };
        let listener = TcpListener::bind(options.listen)
            .await
            .map_err(listen_error)?;
        let addr = listener.local_addr().map_err(listen_error)?;
        let stop = self.inner.stopping.child_token();
        let users = Users::new(&identity.token, options.tokens, self.anonymous);
        self.inner
            .tokens
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(Arc::downgrade(&users.tokens));
        let shared = Arc::new(Shared {
            server: self.clone(),
            users,
            auth_failures: AuthFailures::default(),
        });
        let connections = Connections::new(options.limits);
        let tls = Arc::new(config);
        let service = move |peer, visitor| ConnectionService {
            shared: shared.clone(),
            peer,
            visitor,
        };
        let serving = connections
            .clone()
            .serve(listener, Some(tls), stop.clone(), service);
        let task = tokio::spawn(serving);
        Ok(Serving {
            addr,
            ca_pem: identity.ca_pem,
            token: identity.token,
            stop,
            connections,
            task,
        })
    }
}

/// The maximum number of addresses whose authentication failures are tracked.
const MAX_TRACKED_PEERS: usize = 1024;
/// The minimum interval between log lines about one address.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Counts wrong tokens per IPv4 address or IPv6 /64, so that each is logged once a minute.
#[derive(Debug, Default)]
struct AuthFailures(Mutex<HashMap<IpAddr, (Instant, u64)>>);

impl AuthFailures {
    /// Records a failure. If a log line is due, returns the count since the previous line.
    fn record(&self, peer: IpAddr) -> Option<u64> {
        let peer = network(peer);
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if known.len() >= MAX_TRACKED_PEERS && !known.contains_key(&peer) {
            known.retain(|_, (since, _)| now.duration_since(*since) < LOG_INTERVAL);
        }
        if known.len() >= MAX_TRACKED_PEERS && !known.contains_key(&peer) {
            return None;
        }
        match known.get_mut(&peer) {
            Some((since, count)) if now.duration_since(*since) < LOG_INTERVAL => {
                *count += 1;
                None
            }
            Some((since, count)) => {
                *since = now;
                Some(std::mem::take(count) + 1)
            }
            None => {
                known.insert(peer, (now, 0));
                Some(1)
            }
        }
    }
}

/// State shared by all connections.
struct Shared {
    server: ApiServer,
    users: Users,
    auth_failures: AuthFailures,
}

/// The service of one connection.
#[derive(Clone)]
struct ConnectionService {
    shared: Arc<Shared>,
    peer: SocketAddr,
    visitor: Visitor,
}

impl Service<Request<Incoming>> for ConnectionService {
    type Response = Response<ApiBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Incoming>) -> Self::Future {
        if request.version() == Version::HTTP_11 && !request.headers().contains_key(HOST) {
            let refused = text_response(
                StatusCode::BAD_REQUEST,
                "400 Bad Request: missing required Host header",
            );
            return Box::pin(std::future::ready(Ok(refused)));
        }
        let Some(user) = self.shared.users.of(request.headers()) else {
            self.visitor.count_unauthorized();
            if let Some(count) = self.shared.auth_failures.record(self.peer.ip()) {
                let peer = self.peer;
                tracing::warn!(%peer, count, "refused requests without a valid token");
            }
            let refused = error_response(
                &ApiError::unauthorized(),
                negotiate::encoding(request.headers()),
            );
            return Box::pin(std::future::ready(Ok(refused)));
        };
        if request.headers().contains_key(AUTHORIZATION) {
            self.visitor.mark_authenticated();
        }
        let mut service = ApiService {
            server: self.shared.server.inner.clone(),
            remote: true,
            counted: true,
            user,
        };
        service.call(request)
    }
}

/// Maps tokens to users.
struct Users {
    tokens: Arc<Tokens>,
    /// The user for requests without a token, if those are accepted.
    anonymous: Option<Arc<UserInfo>>,
}

impl Users {
    fn new(admin: &str, tokens: BTreeMap<String, UserInfo>, anonymous: bool) -> Self {
        let listed = tokens
            .into_iter()
            .map(|(token, user)| (token, Arc::new(user.authenticated())));
        let admin = (admin.to_owned(), Arc::new(UserInfo::admin()));
        let anonymous = anonymous.then(|| Arc::new(UserInfo::anonymous()));
        Self {
            tokens: Arc::new(Tokens(std::iter::once(admin).chain(listed).collect())),
            anonymous,
        }
    }

    /// Authenticates a request. Returns `None` if the token is unknown, or required and missing.
    fn of(&self, headers: &HeaderMap) -> Option<Arc<UserInfo>> {
        let token = headers
            .get(AUTHORIZATION)
            .and_then(|v| v.to_str().ok())
            .and_then(|v| v.split_once(' '))
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .map(|(_, token)| token.trim())
            .filter(|token| !token.is_empty());
        let Some(token) = token else {
            return self.anonymous.clone();
        };
        self.tokens.user(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wrong_tokens_are_logged_once_a_minute_with_their_number() {
        let auth_failures = AuthFailures::default();
        let peer = |host: u8| IpAddr::from([192, 0, 2, host]);
        assert_eq!(auth_failures.record(peer(1)), Some(1));
        for _ in 0..1000 {
            assert_eq!(auth_failures.record(peer(1)), None);
        }
        assert_eq!(auth_failures.record(peer(2)), Some(1));
        tokio::time::advance(LOG_INTERVAL).await;
        assert_eq!(auth_failures.record(peer(1)), Some(1001));
        for at in 0..100_000_u32 {
            auth_failures.record(IpAddr::from(at.to_be_bytes()));
        }
        assert!(auth_failures.0.lock().unwrap().len() <= MAX_TRACKED_PEERS);
    }

    #[tokio::test(start_paused = true)]
    async fn wrong_tokens_from_one_ipv6_network_are_counted_together() {
        let auth_failures = AuthFailures::default();
        let record = |address: &str| auth_failures.record(address.parse().unwrap());
        assert_eq!(record("2001:db8::1"), Some(1));
        assert_eq!(record("2001:db8::2"), None);
        assert_eq!(record("2001:db8:0:1::1"), Some(1));
        tokio::time::advance(LOG_INTERVAL).await;
        assert_eq!(record("2001:db8::3"), Some(2));
    }
}
