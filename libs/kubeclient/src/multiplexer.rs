//! Sends all requests to a server over one HTTP/2 connection, if the server has that protocol.
//!
//! hyper's pool would connect once for each request that finds no connection, and would queue
//! requests forever behind the watches that fill one.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, HeaderValue, UPGRADE};
use http::{Method, Request, Response, Uri};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kube::client::Body;
use muster_net::client::Connector;
use muster_net::packing;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt};
use tracing::debug;

/// A ping follows this much silence, so an agent's heartbeats normally replace it.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// With the interval, this leaves time to connect again before a lease expires.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The open requests of one connection. RFC 9113 recommends that servers allow at least 100.
const MAX_STREAMS: u32 = 100;
/// The unread bytes of a response. The connection has room for all, so none blocks another.
const STREAM_WINDOW: u32 = 512 << 10;

/// How often a request is sent again that the server has not taken.
const MAX_REPEATS: u8 = 3;

/// A client that uses HTTP/1.1.
pub(crate) type Fallback = BoxCloneSyncService<Request<Body>, Response<Incoming>, BoxError>;

/// An extension of a response that counts it as open. Keep it until the body has ended.
#[derive(Clone, Default)]
pub(crate) struct OpenStream(Arc<Connection>);

#[derive(Default)]
struct Connection {
    /// Whether the server has said that it reads compressed requests.
    accepts_gzip: AtomicBool,
    /// Whether the server no longer takes requests on it.
    has_refused: AtomicBool,
}

#[derive(Clone)]
pub(crate) struct Multiplexer {
    fallback: Fallback,
    state: Arc<Mutex<State>>,
}

struct State {
    connector: Connector,
    connect_timeout: Duration,
    open: Vec<(SendRequest<Body>, OpenStream)>,
    has_only_http1: bool,
    /// When and why an attempt to connect has last failed.
    failed: Option<(Instant, io::ErrorKind, String)>,
}

impl Multiplexer {
    pub(crate) fn new(
        mut connector: Connector,
        connect_timeout: Option<Duration>,
        fallback: Fallback,
    ) -> Self {
        if let Some(tls) = &mut connector.tls {
            Arc::make_mut(tls).alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        }
        let state = State {
            has_only_http1: connector.tls.is_none(),
            connector,
            connect_timeout: connect_timeout.unwrap_or(CONNECT_TIMEOUT),
            open: Vec::new(),
            failed: None,
        };
        let state = Arc::new(Mutex::new(state));
        Self { fallback, state }
    }

    pub(crate) async fn send(
        self,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, BoxError> {
        let mut repeats = 0..MAX_REPEATS;
        while !request.headers().contains_key(UPGRADE)
            && let Some((mut sender, stream)) = self.connection(request.uri()).await?
        {
            let (head, body) = request.into_parts();
            let mut copy = (body.try_clone()).map(|it| Request::from_parts(head.clone(), it));
            let mut sent = Request::from_parts(head, body);
            let is_compressed = copy.is_some()
                && sent.method() == Method::PATCH
                && sent.body().size_hint().lower() >= packing::MIN_BYTES as u64
                && stream.0.accepts_gzip.load(Ordering::Relaxed);
            if is_compressed {
                sent = compressed(sent).await?;
            }
            match sender.try_send_request(sent).await {
                Ok(mut response) => {
                    let accepts =
                        (response.headers().get(ACCEPT_ENCODING)).is_some_and(|it| it == "gzip");
                    if accepts || is_compressed {
                        stream.0.accepts_gzip.store(accepts, Ordering::Relaxed);
                    }
                    response.extensions_mut().insert(stream);
                    return Ok(response);
                }
                // A balancer or a stopping server has closed the connection for new requests.
                Err(mut error) => {
                    let (unsent, error) = (error.take_message(), error.into_error());
                    let is_refused = unsent.is_some() || is_refusal(&error);
                    stream.0.has_refused.fetch_or(is_refused, Ordering::Relaxed);
                    match copy.take().or(unsent) {
                        Some(again) if is_refused && repeats.next().is_some() => request = again,
                        _ => return Err(error.into()),
                    }
                }
            }
        }
        self.fallback.oneshot(request).await
    }

    /// Returns a connection with room for a request, or `None` if the server has only HTTP/1.1.
    async fn connection(&self, url: &Uri) -> io::Result<Option<(SendRequest<Body>, OpenStream)>> {
        let asked = Instant::now();
        let mut state = Arc::clone(&self.state).lock_owned().await;
        state.open.retain(|(sender, stream)| {
            !sender.is_closed() && !stream.0.has_refused.load(Ordering::Relaxed)
        });
        let has_room = |stream: &OpenStream| Arc::strong_count(&stream.0) <= MAX_STREAMS as usize;
        if let Some(open) = state.open.iter().find(|(_, stream)| has_room(stream)) {
            return Ok(Some(open.clone()));
        }
        if state.has_only_http1 {
            return Ok(None);
        }
        // Requests that have waited for one attempt share its failure.
        if let Some((_, kind, why)) = state.failed.as_ref().filter(|(at, ..)| *at > asked) {
            return Err(io::Error::new(*kind, why.clone()));
        }
        // In a task of its own, so that an impatient caller does not waste a busy hub's handshake.
        let url = url.clone();
        let connecting = tokio::spawn(async move {
            let connected = timeout(state.connect_timeout, state.connect(&url)).await;
            let timed_out =
                |_| io::Error::new(io::ErrorKind::TimedOut, "failed to connect in time");
            connected.map_err(timed_out).flatten().inspect_err(|error| {
                state.failed = Some((Instant::now(), error.kind(), error.to_string()));
            })
        });
        connecting.await?
    }
}

async fn compressed(request: Request<Body>) -> Result<Request<Body>, BoxError> {
    let (mut head, body) = request.into_parts();
    head.headers.remove(CONTENT_LENGTH);
    (head.headers).insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    let body = packing::gzip(&body.collect_bytes().await?);
    Ok(Request::from_parts(head, body.into()))
}

/// Returns whether the server has not started on a request, by section 8.7 of RFC 9113. h2 reports a
/// GOAWAY only to the requests after the last one that the server has taken.
fn is_refusal(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|it| it.downcast_ref::<h2::Error>());
    cause
        .filter(|it| it.is_remote())
        .is_some_and(|it| match it.reason() {
            Some(h2::Reason::NO_ERROR) => it.is_go_away(),
            reason => reason == Some(h2::Reason::REFUSED_STREAM),
        })
}

impl State {
    async fn connect(&mut self, url: &Uri) -> io::Result<Option<(SendRequest<Body>, OpenStream)>> {
        let socket = self.connector.connect_to(url).await?;
        if !socket.is_http2() {
            debug!(server = url.host(), "the server has only HTTP/1.1");
            self.has_only_http1 = true;
            return Ok(None);
        }
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(MAX_STREAMS * STREAM_WINDOW)
            // Responses have few headers, and the server would keep a table for each connection.
            .header_table_size(0)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let handshake = builder.handshake(TokioIo::new(socket)).await;
        let (sender, connection) = handshake.map_err(io::Error::other)?;
        // It ends with its last sender and response, which also report its errors.
        tokio::spawn(connection);
        let open = (sender, OpenStream::default());
        self.open.push(open.clone());
        Ok(Some(open))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use futures::future::try_join_all;
    use futures::stream;
    use http_body::Frame;
    use http_body_util::{BodyExt, StreamBody};
    use kube::Client;
    use muster_net::http::{ConnectionLimits, Connections};
    use rustls::ServerConfig;
    use rustls::pki_types::PrivatePkcs8KeyDer;
    use tokio::net::TcpListener;
    use tokio_util::sync::CancellationToken;

    use super::*;

    /// Returns a port, its TLS settings and a client for it.
    async fn site(protocols: &[&str]) -> (TcpListener, Arc<ServerConfig>, Client) {
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
        let mut tls = ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(vec![issued.cert.der().clone()], key.into())
            .unwrap();
        tls.alpn_protocols = protocols.iter().map(|it| it.as_bytes().to_vec()).collect();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let mut config = kube::Config::new(url.parse().unwrap());
        config.root_cert = Some(vec![issued.cert.der().to_vec()]);
        (
            listener,
            Arc::new(tls),
            crate::multiplexed_client(config).unwrap(),
        )
    }

    /// Serves responses that never end, until `stop`.
    fn serve(
        listener: TcpListener,
        tls: Arc<ServerConfig>,
        stop: CancellationToken,
    ) -> Connections {
        let connections = Connections::new(ConnectionLimits::default());
        let service = |_, _| {
            tower::service_fn(|_| {
                let frames = stream::pending::<Result<Frame<Bytes>, Infallible>>();
                std::future::ready(Ok::<_, Infallible>(Response::new(StreamBody::new(frames))))
            })
        };
        tokio::spawn(
            connections
                .clone()
                .serve(listener, Some(tls), stop, service),
        );
        connections
    }

    async fn watches(client: &Client, count: usize) -> kube::Result<Vec<Body>> {
        let watch = |_| async {
            let request = Request::get("/a?watch=true").body(Body::empty()).unwrap();
            Ok(client.send(request).await?.into_body())
        };
        try_join_all((0..count).map(watch)).await
    }

    #[tokio::test]
    async fn watches_share_a_connection_up_to_its_limit() {
        let (listener, tls, client) = site(&["h2"]).await;
        let connections = serve(listener, tls, CancellationToken::new());
        drop(watches(&client, 100).await.unwrap());
        let _open = watches(&client, 100).await.unwrap();
        assert_eq!(connections.counts().accepted, 1);
        let _more = watches(&client, 150).await.unwrap();
        assert_eq!(connections.counts().accepted, 3);
    }

    #[tokio::test]
    async fn a_server_without_http2_gets_a_connection_for_each_watch() {
        for protocols in [&["http/1.1"][..], &[]] {
            let (listener, tls, client) = site(protocols).await;
            let connections = serve(listener, tls, CancellationToken::new());
            let _open = watches(&client, 3).await.unwrap();
            // One has found out.
            assert_eq!(connections.counts().accepted, 4);
        }
    }

    #[tokio::test]
    async fn a_request_that_upgrades_uses_http1() {
        let (listener, tls, client) = site(&["h2", "http/1.1"]).await;
        serve(listener, tls, CancellationToken::new());
        let request = Request::get("/").header(UPGRADE, "websocket");
        let response = client.send(request.body(Body::empty()).unwrap()).await;
        assert_eq!(response.unwrap().version(), http::Version::HTTP_11);
    }

    #[tokio::test]
    async fn a_closed_connection_is_replaced() {
        let (listener, tls, client) = site(&["h2"]).await;
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        serve(listener, Arc::clone(&tls), stop.clone());
        let mut open = watches(&client, 1).await.unwrap();
        stop.cancel();
        let error = open[0].frame().await.unwrap().unwrap_err();
        assert!(
            format!("{error:?}").contains("hyper::Error(Body"),
            "{error:?}"
        );
        let error = watches(&client, 3).await.err().unwrap();
        assert!(format!("{error:?}").contains("Refused"), "{error:?}");
        let listener = muster_net::listen(address).unwrap();
        let connections = serve(listener, tls, CancellationToken::new());
        watches(&client, 3).await.unwrap();
        assert_eq!(connections.counts().accepted, 1);
    }

    #[tokio::test]
    async fn a_request_that_a_goaway_has_refused_is_repeated() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        const GOAWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let (listener, tls, client) = site(&["h2"]).await;
        let request = Request::patch("/a").body(Body::from(b"the body".to_vec()));
        let sent = tokio::spawn(async move { client.send(request.unwrap()).await.map(drop) });
        let (socket, _) = listener.accept().await.unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::clone(&tls));
        let (mut first, mut read) = (acceptor.accept(socket).await.unwrap(), Vec::new());
        while !read.ends_with(b"the body") {
            read.push(first.read_u8().await.unwrap());
        }
        let frames = [&SETTINGS[..], &GOAWAY].concat();
        first.write_all(&frames).await.unwrap();
        let connections = serve(listener, tls, CancellationToken::new());
        sent.await.unwrap().unwrap();
        assert_eq!(connections.counts().accepted, 1);
    }

    #[tokio::test]
    async fn pings_find_a_dead_connection() {
        use tokio::io::AsyncReadExt;

        let (listener, tls, client) = site(&["h2"]).await;
        let watch = tokio::spawn(async move { watches(&client, 1).await.err() });
        let (socket, _) = listener.accept().await.unwrap();
        let mut silent = tokio_rustls::TlsAcceptor::from(tls)
            .accept(socket)
            .await
            .unwrap();
        silent.read_u8().await.unwrap();
        tokio::time::pause();
        let error = format!("{:?}", watch.await.unwrap().unwrap());
        assert!(error.contains("KeepAliveTimedOut"), "{error}");
    }
}
