//! The TLS handshake of an accepted connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use crate::limiter::{EvictionPolicy, Slot};

/// An established connection, plain or encrypted.
pub type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The client's certificate, if it presented one.
pub fn peer_certificate(stream: &Stream) -> Option<&CertificateDer<'_>> {
    match stream {
        Either::Left(_) => None,
        Either::Right(tls) => tls.get_ref().1.peer_certificates()?.first(),
    }
}

/// Why a connection was not established.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// Another connection took its slot.
    #[error("evicted during the handshake")]
    Evicted,
    /// The client took too long.
    #[error("no TLS handshake in time")]
    TimedOut,
    /// TLS or the socket failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// An accepted connection whose handshake has yet to run.
#[derive(Debug)]
pub struct Handshake {
    pub(crate) socket: TcpStream,
    pub(crate) address: SocketAddr,
    pub(crate) tls: Option<Arc<ServerConfig>>,
    pub(crate) timeout: Duration,
}

impl Handshake {
    /// Replaces the accept loop's TLS configuration, for a server whose certificate changes.
    #[must_use]
    pub fn with_tls(self, tls: Option<Arc<ServerConfig>>) -> Self {
        Self { tls, ..self }
    }

    /// The remote address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs the handshake. On a port without TLS, this returns at once.
    ///
    /// # Errors
    ///
    /// Fails on a TLS error, on timeout, or if `slot` is evicted first.
    pub async fn complete<P: EvictionPolicy>(
        self,
        slot: &Slot<P>,
    ) -> Result<Stream, HandshakeError> {
        if slot.is_evicted() {
            return Err(HandshakeError::Evicted);
        }
        let Some(config) = self.tls else {
            return Ok(Either::Left(self.socket));
        };
        let acceptor = TlsAcceptor::from(config);
        tokio::select! {
            biased;
            () = slot.evicted() => Err(HandshakeError::Evicted),
            stream = acceptor.accept(self.socket) => Ok(Either::Right(Box::new(stream?))),
            () = tokio::time::sleep(self.timeout) => Err(HandshakeError::TimedOut),
        }
    }
}
