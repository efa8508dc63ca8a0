//! Opens connections.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Uri};
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::SocksV5;
use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tower::{Service, ServiceExt};

use super::proxies::Proxies;
use super::proxy::{Proxy, Scheme};
use super::socket::Socket;
use crate::pem;

/// The addresses of a host share this time.
const TCP_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection is probed after this silence, and ends after two probes without an answer. The
/// probes also keep it in the tables of NAT gateways.
const KEEPALIVE: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The longest answer of a proxy.
const MAX_HEAD_BYTES: usize = 16 << 10;

/// Connects to servers through the [`Proxies`] of the process. Callers limit the time that it takes.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Connector {
    /// TLS with the server.
    pub tls: Option<Arc<ClientConfig>>,
    /// The name that the server's certificate must have, instead of its host's.
    pub server_name: Option<String>,
    /// The proxy for every host, also for those that `NO_PROXY` names.
    pub proxy: Option<Proxy>,
    /// Further CAs that verify an `https` proxy.
    pub proxy_cas: Vec<CertificateDer<'static>>,
}

impl Connector {
    /// Returns a connector with or without TLS.
    pub fn new(tls: Option<Arc<ClientConfig>>) -> Self {
        Self {
            tls,
            ..Self::default()
        }
    }

    /// Returns the proxy for a server, if any. `is_http` is for plain HTTP.
    ///
    /// # Errors
    ///
    /// Fails if the proxy's URL is malformed.
    pub fn route(&self, host: &str, port: u16, is_http: bool) -> io::Result<Option<Proxy>> {
        match &self.proxy {
            Some(proxy) => Ok(Some(proxy.clone())),
            None => Proxies::current().select(bare(host), port, is_http),
        }
    }

    /// Returns the proxy for the server of an HTTP or HTTPS URL, if any.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::route`].
    pub fn route_to(&self, url: &Uri) -> io::Result<Option<Proxy>> {
        let (host, port, is_http) = server(url);
        self.route(host, port, is_http)
    }

    /// Opens a connection for any protocol.
    ///
    /// # Errors
    ///
    /// Fails if the server or the proxy cannot be reached, or refuses.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<Socket> {
        let socket = match self.route(host, port, false)? {
            Some(proxy) => (self.tunnel(&proxy, host, port).await).map_err(through(&proxy))?,
            None => tcp(host, port).await?,
        };
        match &self.tls {
            Some(tls) => secure(socket, tls, self.server_name.as_deref().unwrap_or(host)).await,
            None => Ok(socket),
        }
    }

    /// Opens a connection for the requests to an HTTP or HTTPS URL. Many proxies tunnel only to
    /// port 443, so plain requests are sent to the proxy itself.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::connect`], and for HTTPS without [`Self::tls`].
    pub async fn connect_to(&self, url: &Uri) -> io::Result<Socket> {
        let (host, port, is_http) = server(url);
        if !is_http {
            let no_tls = || io::Error::other("TLS is not set up");
            self.tls.as_ref().ok_or_else(no_tls)?;
            return self.connect(host, port).await;
        }
        let Some(proxy) = self.route(host, port, true)? else {
            return tcp(host, port).await;
        };
        let socket = match proxy.scheme {
            Scheme::Socks => self.tunnel(&proxy, host, port).await,
            Scheme::Http | Scheme::Https => self.reach(&proxy).await.map(|socket| Socket {
                forwarder: Some(Box::new(proxy.clone())),
                ..socket
            }),
        };
        socket.map_err(through(&proxy))
    }

    async fn reach(&self, proxy: &Proxy) -> io::Result<Socket> {
        let socket = tcp(&proxy.host, proxy.port).await?;
        if proxy.scheme != Scheme::Https {
            return Ok(socket);
        }
        let mut roots = pem::system_roots();
        roots.add_parsable_certificates(self.proxy_cas.iter().cloned());
        if let Some(file) = &Proxies::current().ca_file {
            let unusable = |why: String| io::Error::other(format!("{}: {why}", file.display()));
            let data = std::fs::read(file).map_err(|error| unusable(error.to_string()))?;
            let cas = pem::certificates(&data).map_err(|error| unusable(error.to_string()))?;
            roots.add_parsable_certificates(cas);
        }
        secure(socket, &tls_config(roots)?, &proxy.host).await
    }

    async fn tunnel(&self, proxy: &Proxy, host: &str, port: u16) -> io::Result<Socket> {
        let target = url_of(host, port)?;
        if proxy.scheme == Scheme::Socks {
            let mut socks = SocksV5::new(url_of(&proxy.host, proxy.port)?, tcp_connector());
            if let Some((user, password)) = proxy.login.clone() {
                socks = socks.with_auth(user, password);
            }
            let stream = socks.oneshot(target).await.map_err(root_cause)?;
            return Ok(Socket::new(stream.into_inner()));
        }
        let target = target.authority().map_or("", |it| it.as_str());
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
        if let Some(login) = proxy.authorization() {
            request.extend([b"Proxy-Authorization: ", login.as_bytes(), b"\r\n"].concat());
        }
        request.extend(b"\r\n");
        let mut socket = self.reach(proxy).await?;
        socket.write_all(&request).await?;
        socket.flush().await?;
        // Byte by byte, because what follows belongs to the server.
        let mut head = Vec::new();
        while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
            if head.len() == MAX_HEAD_BYTES {
                return Err(io::Error::other("its answer is too long"));
            }
            head.push(socket.read_u8().await?);
        }
        let code = head.split(u8::is_ascii_whitespace).nth(1);
        match http::StatusCode::from_bytes(code.unwrap_or_default()) {
            Ok(status) if status.is_success() => Ok(socket),
            Ok(status) => Err(io::Error::other(format!(
                "it answered {status} for {target}"
            ))),
            Err(_) => Err(io::Error::other("its answer is not HTTP")),
        }
    }
}

/// For hyper's connection pool. The caller adds a forwarding proxy's login to each request.
impl Service<Uri> for Connector {
    type Response = TokioIo<Socket>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect_to(&url).await.map(TokioIo::new) })
    }
}

/// Sends one request to a server that the system's CAs verify. See [`Socket::send`].
///
/// # Errors
///
/// Fails if the connection does. The error has no part of the URL but its host and port.
pub async fn fetch(request: Request<Bytes>) -> io::Result<Response<Incoming>> {
    Box::pin(fetch_trusting(None, request)).await
}

/// Like [`fetch`], with these CAs in place of the system's.
///
/// # Errors
///
/// Fails like [`fetch`].
pub async fn fetch_trusting(
    roots: Option<RootCertStore>,
    request: Request<Bytes>,
) -> io::Result<Response<Incoming>> {
    let (_, _, is_http) = server(request.uri());
    let tls = (!is_http).then(|| tls_config(roots.unwrap_or_else(pem::system_roots)));
    let connector = Connector::new(tls.transpose()?);
    let socket = Box::pin(connector.connect_to(request.uri())).await?;
    socket.send(request).await
}

/// Returns the TLS settings of a client that trusts these CAs and has no certificate.
///
/// # Errors
///
/// Fails if the build has no usable version of TLS.
pub fn tls_config(roots: RootCertStore) -> io::Result<Arc<ClientConfig>> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?;
    let config = builder.with_root_certificates(roots).with_no_client_auth();
    Ok(Arc::new(config))
}

/// Returns the host and port of a URL, and whether it is for plain HTTP.
fn server(url: &Uri) -> (&str, u16, bool) {
    let is_http = url.scheme() != Some(&http::uri::Scheme::HTTPS);
    let port = url.port_u16().unwrap_or(if is_http { 80 } else { 443 });
    (url.host().unwrap_or_default(), port, is_http)
}

fn bare(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

fn url_of(host: &str, port: u16) -> io::Result<Uri> {
    let host = bare(host);
    let address = if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    };
    let url = Uri::builder().scheme("http").authority(address);
    url.path_and_query("/")
        .build()
        .map_err(|_| io::Error::other(format!("{host:?} is not a host")))
}

fn tcp_connector() -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(TCP_TIMEOUT));
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(PROBE_INTERVAL));
    tcp.set_keepalive_retries(Some(2));
    tcp
}

async fn tcp(host: &str, port: u16) -> io::Result<Socket> {
    let stream = tcp_connector().oneshot(url_of(host, port)?).await;
    Ok(Socket::new(stream.map_err(root_cause)?.into_inner()))
}

async fn secure(socket: Socket, tls: &Arc<ClientConfig>, name: &str) -> io::Result<Socket> {
    let name = ServerName::try_from(bare(name).to_owned()).map_err(io::Error::other)?;
    let handshake = TlsConnector::from(Arc::clone(tls)).connect(name, socket);
    let stream = Box::pin(handshake).await?;
    Ok(Socket {
        is_http2: stream.get_ref().1.alpn_protocol() == Some(b"h2"),
        ..Socket::new(stream)
    })
}

/// "Connection refused" says more than "tcp connect error".
fn root_cause(error: impl Error + 'static) -> io::Error {
    let mut cause: &(dyn Error + 'static) = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let kind = cause.downcast_ref().map(io::Error::kind);
    io::Error::new(kind.unwrap_or(io::ErrorKind::Other), cause.to_string())
}

fn through(proxy: &Proxy) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("proxy {proxy}: {error}"))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;

    /// Starts a proxy that sends each answer after a request of its length, or after a head for 0.
    async fn proxy(scheme: &str, script: Vec<(usize, Vec<u8>)>) -> (Connector, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://ann:s3cret@{}", listener.local_addr().unwrap());
        let connector = Connector {
            proxy: Some(url.parse().unwrap()),
            ..Connector::default()
        };
        let received = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut received = Vec::new();
            for (length, answer) in script {
                let end = received.len() + length;
                while received.len() < end || length == 0 && !received.ends_with(b"\r\n\r\n") {
                    received.push(stream.read_u8().await.unwrap());
                }
                let _ = stream.write_all(&answer).await;
            }
            String::from_utf8_lossy(&received).into_owned()
        });
        (connector, received)
    }

    #[tokio::test]
    async fn a_tunnel_has_the_login_and_loses_no_byte_of_the_server() {
        let answer = b"HTTP/1.0 200 OK\r\nVia: x\r\n\r\n!".to_vec();
        let (connector, received) = proxy("http", vec![(0, answer)]).await;
        let mut socket = connector.connect("fd00::1", 1883).await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), b'!');
        let expected = "CONNECT [fd00::1]:1883 HTTP/1.1\r\nHost: [fd00::1]:1883\r\n\
                        Proxy-Authorization: Basic YW5uOnMzY3JldA==\r\n\r\n";
        assert_eq!(received.await.unwrap(), expected);
    }

    #[tokio::test]
    async fn a_refusal_names_the_proxy_and_not_its_login() {
        for (answer, expected) in [
            (
                "HTTP/1.1 403 No\r\n\r\n".to_owned(),
                "403 Forbidden for a:1",
            ),
            ("SSH-2.0\n\n".to_owned(), "its answer is not HTTP"),
            ("x".repeat(MAX_HEAD_BYTES + 1), "its answer is too long"),
        ] {
            let (connector, _) = proxy("http", vec![(0, answer.into())]).await;
            let error = connector.connect("a", 1).await.unwrap_err().to_string();
            assert!(error.starts_with("proxy http://127.0.0.1:"), "{error}");
            assert!(error.ends_with(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn plain_http_is_forwarded_without_the_login_of_its_url() {
        let answer = b"HTTP/1.1 204 No Content\r\n\r\n".to_vec();
        let (connector, received) = proxy("http", vec![(0, answer)]).await;
        let request = Request::get("http://u:p@hooks.test/x?y").body(Bytes::new());
        let request = request.unwrap();
        let socket = connector.connect_to(request.uri()).await.unwrap();
        assert_eq!(socket.send(request).await.unwrap().status(), 204);
        let expected = "GET http://hooks.test/x?y HTTP/1.1\r\nhost: hooks.test\r\n\
                        proxy-authorization: Basic YW5uOnMzY3JldA==\r\n\r\n";
        assert_eq!(received.await.unwrap(), expected);
    }

    /// The messages of RFC 1928 and RFC 1929.
    #[tokio::test]
    async fn a_socks_proxy_gets_the_login_and_resolves_the_name() {
        let granted = vec![5, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        let script = vec![(3, vec![5, 2]), (12, vec![1, 0]), (15, granted)];
        let (connector, received) = proxy("socks5", script).await;
        connector.connect("hub.test", 80).await.unwrap();
        let expected = "\x05\x01\x02\x01\x03ann\x06s3cret\x05\x01\0\x03\x08hub.test\0P";
        assert_eq!(received.await.unwrap(), expected);
    }
}
