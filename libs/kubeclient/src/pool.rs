//! The connections to an API server that were made with one set of credentials.

use std::sync::Arc;

use http::header::{AUTHORIZATION, PROXY_AUTHORIZATION};
use http::{Request, Response, Uri};
use hyper::body::Incoming;
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::Builder;
use hyper_util::rt::TokioExecutor;
use kube::Config;
use kube::client::{Body, ConfigExt};
use kube::config::AuthInfo;
use muster_net::client::{Connector, Proxy};
use tower::util::{BoxCloneService, BoxCloneSyncService};
use tower::{BoxError, ServiceBuilder, ServiceExt, service_fn};
use tracing::trace;

use crate::credentials::Credentials;
use crate::multiplexer::Multiplexer;

/// The limit on a connection's read buffer, and thus on the headers of a response. A list or a
/// burst of events can grow the buffer to hyper's default of 408 KiB, and an idle watch keeps it.
pub(crate) const BUFFER_BYTES: usize = 32 << 10;

pub(crate) type Pool = BoxCloneService<Request<Body>, Response<Incoming>, BoxError>;

/// How requests share connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Each request in flight has its own.
    Http1,
    /// All share one, unless the server has only HTTP/1.1.
    Http2,
}

/// Returns the proxy through which a client reaches its server, if any.
///
/// # Errors
///
/// Fails if the proxy's URL is malformed.
pub fn route(config: &Config) -> Result<Option<Proxy>, BoxError> {
    Ok(connector(config)?.route_to(&config.cluster_url)?)
}

fn connector(config: &Config) -> Result<Connector, BoxError> {
    let mut connector = Connector::default();
    let proxy = config.proxy_url.as_ref().map(Uri::to_string);
    let proxy = proxy.map(|url| url.parse()).transpose();
    connector.proxy = proxy.map_err(|error| format!("proxy-url: {error}"))?;
    connector.server_name.clone_from(&config.tls_server_name);
    // kubectl verifies a proxy with the cluster's CA.
    let cas = config.root_cert.iter().flatten();
    connector.proxy_cas = cas.map(|der| der.clone().into()).collect();
    Ok(connector)
}

/// Returns an empty pool. It may block on the system's CAs.
pub(crate) fn pool(
    config: &Config,
    credentials: &Credentials,
    protocol: Protocol,
) -> Result<Pool, BoxError> {
    let mut connector = connector(config)?;
    let mut headers = config.clone();
    let authorization = credentials.authorization.clone();
    headers
        .headers
        .extend(authorization.map(|it| (AUTHORIZATION, it)));
    let mut anonymous = config.clone();
    anonymous.auth_info = AuthInfo::default();
    if config.cluster_url.scheme_str() == Some("https") {
        let mut tls = anonymous.rustls_client_config()?;
        if let Some(certificate) = credentials.certificate()? {
            tls.client_auth_cert_resolver = certificate;
        }
        connector.tls = Some(Arc::new(tls));
    } else if let Some(proxy) = connector.route_to(&config.cluster_url)? {
        let login = proxy.authorization().map(|it| (PROXY_AUTHORIZATION, it));
        headers.headers.extend(login);
    }
    // kube still has the providers that kubectl has dropped.
    let provider = config.auth_info.auth_provider.clone();
    anonymous.auth_info.auth_provider = provider.filter(|it| it.name != "oidc");
    let provider = anonymous.auth_layer().map_err(|it| redacted(it.into()))?;

    let shared = (protocol == Protocol::Http2).then(|| connector.clone());
    let mut connector = TimeoutConnector::new(connector);
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    connector.set_reset_reader_on_write(config.reset_reader_on_write);
    let connections = Builder::new(TokioExecutor::new())
        .http1_max_buf_size(BUFFER_BYTES)
        .build(connector);
    let mut connections = BoxCloneSyncService::new(connections.map_err(BoxError::from));
    if let Some(connector) = shared {
        let shared = Multiplexer::new(connector, config.connect_timeout, connections);
        let send = move |request: Request<Body>| shared.clone().send(request);
        connections = BoxCloneSyncService::new(service_fn(send));
    }
    let service = ServiceBuilder::new()
        .map_err(redacted)
        .layer(config.base_uri_layer())
        .option_layer(provider)
        .layer(headers.extra_headers_layer()?)
        .map_request(logged)
        .service(connections);
    Ok(BoxCloneService::new(service))
}

/// kube's errors quote a provider's command and its output.
fn redacted(error: BoxError) -> BoxError {
    if error.is::<kube::client::AuthError>() || error.is::<kube::Error>() {
        return "the auth-provider has failed or is not supported; use a credential plugin".into();
    }
    error
}

fn logged(request: Request<Body>) -> Request<Body> {
    trace!(method = %request.method(), url = %request.uri(), "sending request");
    request
}
