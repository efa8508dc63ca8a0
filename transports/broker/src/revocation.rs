//! Client certificates of a CA that can revoke them.

use std::fmt;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Completes when a certificate is revoked.
pub type Revoked = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// Checks a client's certificate, given as DER. Returns `None` if it is already revoked.
pub type CertificateCheck = Arc<dyn Fn(&[u8]) -> Option<Revoked> + Send + Sync>;

/// TLS with the CA of another component, such as the hub.
pub struct SharedTls {
    /// The server's certificate, and the verifier of client certificates.
    pub config: ServerConfig,
    /// Runs after each handshake with a client certificate.
    pub check: CertificateCheck,
}

impl fmt::Debug for SharedTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedTls")
    }
}

/// A connection that breaks when its credentials are revoked. To the broker that is a lost
/// connection, so it publishes the client's will.
pub(crate) struct Revocable<S> {
    stream: S,
    /// `None` once it has completed.
    revoked: Option<Revoked>,
}

impl<S> Revocable<S> {
    pub(crate) const fn new(stream: S, revoked: Revoked) -> Self {
        Self {
            stream,
            revoked: Some(revoked),
        }
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.revoked
            .take_if(|revoked| revoked.as_mut().poll(cx).is_ready());
        match self.revoked {
            Some(_) => Ok(()),
            None => Err(io::Error::new(
                ErrorKind::ConnectionAborted,
                "the credentials were revoked",
            )),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
