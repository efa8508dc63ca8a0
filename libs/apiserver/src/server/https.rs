//! Serves the API over HTTPS to clients with a certificate or a bearer token.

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
use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response, StatusCode, Version};
use hyper::body::{Body, Incoming};
use kube::config::Kubeconfig;
use muster_net::http::{ConnectionLimits, Connections, Visitor};
use muster_net::network;
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tower::{BoxError, Service};

use super::api_server::ApiServer;
use super::credentials::{ClientCertificate, Credentials, Revocation};
use crate::authn::identity::{Identity, IdentityError};
use crate::authn::oidc::Oidc;
use crate::authn::static_tokens::Tokens;
use crate::authn::{Authenticator, bearer_token};
use crate::authz::UserInfo;
use crate::controllers::signer::Signer;
use crate::http::audit::AuditLog;
use crate::http::response::{error_response, text_response};
use crate::http::service::{ApiService, Login, Remote};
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
    /// Further DNS names and IP addresses for the server's certificate.
    pub names: Vec<String>,
    /// If set, approved requests for the signer `kubernetes.io/kube-apiserver-client` get a
    /// certificate that is valid for at most this long. Old requests and expired bootstrap tokens
    /// are then removed, too.
    pub certificate_lifetime: Option<Duration>,
    /// Rejects client certificates before they expire.
    pub revocation: Option<Revocation>,
    /// The providers whose ID tokens are accepted.
    pub issuers: Vec<Oidc>,
    /// Records the requests to this listener.
    pub audit: Option<AuditLog>,
}

impl Default for ServeOptions {
    /// A free port on the loopback address, with a new identity.
    fn default() -> Self {
        Self {
            listen: ([127, 0, 0, 1], 0).into(),
            dir: None,
            tokens: BTreeMap::new(),
            limits: ConnectionLimits::default(),
            names: Vec::new(),
            certificate_lifetime: None,
            revocation: None,
            issuers: Vec::new(),
            audit: None,
        }
    }
}

/// The names under which pods reach their API server.
const IN_CLUSTER_NAMES: [&str; 3] = ["kubernetes", "kubernetes.default", "kubernetes.default.svc"];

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
    identity: Arc<Identity>,
    stop: CancellationToken,
    connections: Connections,
    task: JoinHandle<()>,
    handler: Handler,
}

/// Answers requests from another port as the listener would. Cheap to clone.
#[derive(Clone)]
pub struct Handler(Arc<Shared>);

impl std::fmt::Debug for Handler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Handler")
    }
}

impl Handler {
    /// Replaces the listener's [additional tokens](ServeOptions::tokens).
    pub fn set_tokens(&self, tokens: BTreeMap<String, UserInfo>) {
        let authenticator = &self.0.credentials.authenticator;
        authenticator
            .tokens
            .set(&authenticator.identity.token, tokens);
    }

    /// Authenticates and answers a request. The visitor's certificate counts as verified.
    pub async fn handle(
        self,
        peer: SocketAddr,
        visitor: Visitor,
        request: Request<Incoming>,
    ) -> Response<impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static> {
        let Ok(response) = self.service(peer, visitor).call(request).await;
        response
    }

    fn service(&self, peer: SocketAddr, visitor: Visitor) -> ConnectionService {
        ConnectionService {
            shared: self.0.clone(),
            peer,
            visitor,
        }
    }
}

impl Serving {
    /// Returns the listener's connections.
    pub fn connections(&self) -> &Connections {
        &self.connections
    }

    /// Returns the handler of its requests.
    pub fn handler(&self) -> Handler {
        self.handler.clone()
    }

    /// Returns the server's CA and token.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the bound address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the administrator's bearer token.
    pub fn token(&self) -> &str {
        &self.identity.token
    }

    /// Returns the trusted CAs as PEM.
    pub fn ca_bundle(&self) -> String {
        self.identity.ca_bundle()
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
                "certificate-authority-data": STANDARD.encode(self.ca_bundle()),
            }}],
            "users": [{"name": "admin", "user": {"token": self.token()}}],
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
    /// Serves HTTPS with a certificate of the server's own CA.
    ///
    /// A client authenticates with a certificate of that CA, or with a token: the administrator's, a
    /// bootstrap token, that of a service account, or one from `options`.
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
    /// let serving = server.serve(ServeOptions::default()).await?;
    /// assert_eq!(serving.kubeconfig().clusters.len(), 1);
    /// serving.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    #[expect(
        clippy::unused_async,
        reason = "released as async, and it needs a runtime"
    )]
    pub async fn serve(&self, options: ServeOptions) -> Result<Serving, ServeError> {
        let identity = Arc::new(Identity::load(options.dir.as_deref())?);
        let mut names = options.names;
        names.extend(IN_CLUSTER_NAMES.map(str::to_owned));
        names.push(options.listen.ip().to_string());
        let mut config = identity.server_config(&names)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let listen_error = |source| ServeError::Listen {
            listen: options.listen,
            source,
        };
        let listener = muster_net::listen(options.listen).map_err(listen_error)?;
        let addr = listener.local_addr().map_err(listen_error)?;
        let stop = self.inner.stopping.child_token();
        if let Some(lifetime) = options.certificate_lifetime {
            let (server, identity) = (self.inner.clone(), identity.clone());
            let signer = Signer {
                server,
                identity,
                lifetime,
            };
            tokio::spawn(stop.clone().run_until_cancelled_owned(signer.run()));
        }
        let authenticator = Arc::new(Authenticator {
            tokens: Tokens::default(),
            identity: identity.clone(),
            issuers: options.issuers,
            logged: Mutex::default(),
        });
        authenticator.tokens.set(&identity.token, options.tokens);
        self.inner.add_authenticator(&authenticator);
        let shared = Arc::new(Shared {
            server: self.clone(),
            credentials: Credentials {
                authenticator,
                revocation: options.revocation,
                anonymous: self.anonymous.then(|| Arc::new(UserInfo::anonymous())),
            },
            audit: options.audit.map(Arc::new),
            auth_failures: AuthFailures::default(),
        });
        let connections = Connections::new(options.limits);
        let tls = Arc::new(config);
        let (handler, own) = (Handler(shared.clone()), Handler(shared));
        let service = move |peer, visitor| own.service(peer, visitor);
        let serving = connections
            .clone()
            .serve(listener, Some(tls), stop.clone(), service);
        let task = tokio::spawn(serving);
        Ok(Serving {
            addr,
            identity,
            stop,
            connections,
            task,
            handler,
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
    credentials: Credentials,
    audit: Option<Arc<AuditLog>>,
    auth_failures: AuthFailures,
}

/// The service of one connection.
#[derive(Clone)]
struct ConnectionService {
    shared: Arc<Shared>,
    peer: SocketAddr,
    visitor: Visitor,
}

impl ConnectionService {
    fn valid_certificate(&self) -> Option<Arc<ClientCertificate>> {
        let read = |der: &[u8]| self.shared.credentials.read_certificate(der).map(Arc::new);
        let certificate = self.visitor.parsed_certificate(read);
        certificate.filter(|certificate| certificate.is_valid())
    }

    fn refuse(&self, remote: &Remote, request: Request<Incoming>) -> Response<ApiBody> {
        self.visitor.count_unauthorized();
        if let Some(count) = self.shared.auth_failures.record(self.peer.ip()) {
            let peer = self.peer;
            tracing::warn!(%peer, count, "refused requests without a valid token or certificate");
        }
        if let Some(token) = bearer_token(request.headers()) {
            self.shared.credentials.authenticator.explain_refusal(token);
        }
        let (parts, _) = request.into_parts();
        let mut refused = error_response(
            &ApiError::unauthorized(),
            negotiate::encoding(&parts.headers),
        );
        if let Some(record) = remote.record(&UserInfo::default(), &parts) {
            record.finish(&mut refused);
        }
        refused
    }
}

/// Marks a request that has waited for new keys.
#[derive(Clone, Copy)]
struct HasWaited;

/// Answers a client that cannot be authenticated yet.
fn not_ready(request: &Request<Incoming>) -> Response<ApiBody> {
    if matches!(request.uri().path(), "/healthz" | "/livez") {
        return text_response(StatusCode::OK, "ok");
    }
    let error = ApiError::unavailable("the storage is unavailable");
    error_response(&error, negotiate::encoding(request.headers()))
}

impl Service<Request<Incoming>> for ConnectionService {
    type Response = Response<ApiBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Incoming>) -> Self::Future {
        if request.version() == Version::HTTP_11 && !request.headers().contains_key(HOST) {
            let refused = text_response(
                StatusCode::BAD_REQUEST,
                "400 Bad Request: missing required Host header",
            );
            return Box::pin(std::future::ready(Ok(refused)));
        }
        let Shared {
            server,
            credentials,
            audit,
            ..
        } = &*self.shared;
        // Tokens and roles are in the store. A 401 would make agents give up their certificates.
        if !server.is_ready() {
            let mut response = not_ready(&request);
            self.visitor.dismiss(request.version(), &mut response);
            return Box::pin(std::future::ready(Ok(response)));
        }
        let mut remote = Remote {
            address: self.peer.ip(),
            audit: audit.clone(),
            login: None,
        };
        let user = if let Some(certificate) = self.valid_certificate() {
            let user = certificate.user.clone();
            remote.login = Some(Login::Certificate(Arc::new(move || certificate.is_valid())));
            Some(user)
        } else {
            remote.login = Some(Login::Token(credentials.authenticator.clone()));
            let has_certificate = self.visitor.certificate().is_some();
            credentials.user(&server.inner.store, request.headers(), has_certificate)
        };
        let Some(user) = user else {
            if request.extensions_mut().insert(HasWaited).is_none()
                && let Some(token) = bearer_token(request.headers())
                && let Some(oidc) = credentials.authenticator.issuer(token)
                && let Some(keys) = oidc.next_keys(token)
            {
                let mut this = self.clone();
                return Box::pin(async move {
                    keys.await;
                    this.call(request).await
                });
            }
            return Box::pin(std::future::ready(Ok(self.refuse(&remote, request))));
        };
        if credentials.anonymous.as_ref() != Some(&user) && !self.visitor.log_in(&user.username) {
            let error = ApiError::too_many_requests("the user has too many connections");
            let refused = error_response(&error, negotiate::encoding(request.headers()));
            return Box::pin(std::future::ready(Ok(refused)));
        }
        let mut service = ApiService {
            server: server.inner.clone(),
            remote: Some(remote),
            counted: true,
            user,
        };
        let version = request.version();
        let (response, visitor) = (service.call(request), self.visitor.clone());
        Box::pin(async move {
            let Ok(mut response) = response.await;
            // A balancer can then give the client to a replica that has the database.
            if response.status() == StatusCode::SERVICE_UNAVAILABLE
                && Box::pin(service.server.store.is_cut_off()).await
            {
                visitor.dismiss(version, &mut response);
            }
            Ok(response)
        })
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
