//! Opens connections with the current credentials.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::uri::{Authority, Scheme};
use http::{HeaderValue, Uri};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use muster_cloudevents::bus::tls::{TlsError, TlsSource};
use muster_net::client::Connector;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;

use super::channel::{Channel, Transport};
use super::options::{GrpcOptions, Token};

/// The unread bytes of a stream. The connection has room for more, so that an agent that is slow to
/// read its works still gets the responses to its statuses.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 2 * STREAM_WINDOW;

/// A connection cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The address is malformed.
    #[error("{0:?} is not HOST:PORT")]
    Url(String),
    /// The certificates are unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The token file cannot be read.
    #[error("failed to read the token {}: {source}", path.display())]
    TokenFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The token cannot be sent in a header.
    #[error("the token is empty or has invalid characters")]
    Token,
    /// TCP, TLS or HTTP/2 failed.
    #[error("failed to connect to {url}: {source}")]
    Connect {
        /// The address.
        url: String,
        /// The cause.
        source: io::Error,
    },
}

/// Connects to one server.
#[derive(Debug, Clone)]
pub struct Dialer {
    options: GrpcOptions,
    origin: Uri,
    tls: Option<TlsSource>,
    /// The `authorization` header of the last connection.
    authorization: Option<HeaderValue>,
    /// Takes the place of its own connections.
    pub(super) shared: Option<Transport>,
}

impl Dialer {
    /// Checks the address and the files, without connecting.
    pub fn new(options: GrpcOptions) -> Result<Self, DialError> {
        let invalid = || DialError::Url(options.url.clone());
        let address = options.url.strip_prefix("dns:///").unwrap_or(&options.url);
        let authority: Authority = address.parse().map_err(|_| invalid())?;
        authority.port().ok_or_else(invalid)?;
        let scheme = options.tls.as_ref().map_or(Scheme::HTTP, |_| Scheme::HTTPS);
        let origin = Uri::builder().scheme(scheme).authority(authority);
        let mut dialer = Self {
            origin: origin.path_and_query("/").build().map_err(|_| invalid())?,
            tls: options.tls.clone().map(TlsSource::new),
            authorization: None,
            shared: None,
            options,
        };
        dialer.read_token()?;
        dialer.tls.as_mut().map(TlsSource::load).transpose()?;
        Ok(dialer)
    }

    pub(super) const fn options(&self) -> &GrpcOptions {
        &self.options
    }

    fn read_token(&self) -> Result<Option<HeaderValue>, DialError> {
        let token = match &self.options.token {
            None => return Ok(None),
            Some(Token::Inline(token)) => token.clone(),
            Some(Token::File(path)) => muster_privatefiles::read_text(path).map_err(|source| {
                let path = path.clone();
                DialError::TokenFile { path, source }
            })?,
        };
        let header = HeaderValue::try_from(format!("Bearer {}", token.trim())).ok();
        let mut header = header
            .filter(|_| !token.trim().is_empty())
            .ok_or(DialError::Token)?;
        header.set_sensitive(true);
        Ok(Some(header))
    }

    /// Completes when the files hold other valid credentials than the last connection used.
    pub(super) async fn credentials_changed(&self) {
        let tls = self.tls.as_ref();
        loop {
            tokio::time::sleep(tls.map_or(Duration::MAX, TlsSource::check_interval)).await;
            if tls.is_some_and(TlsSource::has_changed)
                || self.read_token().is_ok_and(|it| it != self.authorization)
            {
                return;
            }
        }
    }

    /// Opens a connection. It has no time limit of its own.
    pub async fn dial(&mut self) -> Result<Channel, DialError> {
        self.authorization = self.read_token()?;
        let tls = self.tls.as_mut().map(TlsSource::load).transpose()?;
        let transport = match &self.shared {
            Some(shared) => shared.clone(),
            None => self
                .connect(tls)
                .await
                .map_err(|source| DialError::Connect {
                    url: self.options.url.clone(),
                    source,
                })?,
        };
        Ok(Channel {
            transport,
            origin: self.origin.clone(),
            authorization: self.authorization.clone(),
            max_bytes: self.options.max_bytes,
        })
    }

    async fn connect(&self, mut tls: Option<Arc<rustls::ClientConfig>>) -> io::Result<Transport> {
        if let Some(tls) = &mut tls {
            Arc::make_mut(tls).alpn_protocols = vec![b"h2".to_vec()];
        }
        let (host, port) = (self.origin.host(), self.origin.port_u16());
        let connector = Connector::new(tls);
        let stream = connector
            .connect(host.unwrap_or_default(), port.unwrap_or_default())
            .await?;
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        if let Some(pings) = self.options.keep_alive {
            builder
                .keep_alive_interval(pings.interval)
                .keep_alive_timeout(pings.timeout);
        }
        let handshake = builder.handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(io::Error::other)?;
        let connection = AbortOnDropHandle::new(tokio::spawn(connection));
        Ok(Transport::new(move |request| {
            let _keep = &connection;
            let response = sender.clone().send_request(request);
            async move { Ok(response.await?.map(Body::new)) }
        }))
    }
}
