//! An open connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::proxy::Proxy;

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Io for T {}

/// A connection from a [`Connector`](super::Connector).
pub struct Socket {
    pub(super) io: Box<dyn Io>,
    /// The proxy that the connection ends at, if that forwards plain HTTP requests.
    pub(super) forwarder: Option<Box<Proxy>>,
    pub(super) is_http2: bool,
}

impl std::fmt::Debug for Socket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Socket").finish_non_exhaustive()
    }
}

impl Socket {
    pub(super) fn new(io: impl Io + 'static) -> Self {
        Self {
            io: Box::new(io),
            forwarder: None,
            is_http2: false,
        }
    }

    /// Returns whether the server has chosen HTTP/2 in the TLS handshake.
    pub const fn is_http2(&self) -> bool {
        self.is_http2
    }

    /// Sends one HTTP request with an absolute URL, and returns the head of the response. It has no
    /// time limit of its own. A login in the URL is not sent.
    ///
    /// # Errors
    ///
    /// Fails if the connection does.
    pub async fn send(self, request: Request<Bytes>) -> io::Result<Response<Incoming>> {
        let (mut head, body) = request.into_parts();
        let authority = head.uri.authority().map_or("", |it| it.as_str());
        let host = authority.rsplit('@').next().unwrap_or_default();
        let path = head.uri.path_and_query().map_or("/", |it| it.as_str());
        let target = match &self.forwarder {
            Some(_) => format!("http://{host}{path}"),
            None => path.to_owned(),
        };
        let host = HeaderValue::from_str(host).map_err(io::Error::other)?;
        head.uri = target.parse::<Uri>().map_err(io::Error::other)?;
        head.headers.insert(HOST, host);
        if let Some(login) = self.forwarder.as_ref().and_then(|it| it.authorization()) {
            head.headers.insert(PROXY_AUTHORIZATION, login);
        }
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(self)).await;
        let (mut sender, connection) = handshake.map_err(io::Error::other)?;
        // It ends with the response, which also reports its errors.
        tokio::spawn(connection);
        let request = Request::from_parts(head, Full::new(body));
        sender.send_request(request).await.map_err(io::Error::other)
    }
}

impl Connection for Socket {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.forwarder.is_some())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
