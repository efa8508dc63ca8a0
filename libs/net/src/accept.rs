//! The accept loop.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::handshake::Handshake;
use crate::limiter::{EvictionPolicy, LimitError, Limiter, Slot};

/// The connections that may wait to be accepted. The kernel may allow fewer.
const BACKLOG: u32 = 4096;

/// Like [`TcpListener::bind`], with room for a fleet that connects at once.
///
/// # Errors
///
/// Fails if the address is in use or not local.
pub fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // On Windows, it would allow taking over a port that is in use.
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Why a connection was not accepted. The loop continues in either case.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The system call failed, usually for lack of file descriptors.
    #[error("failed to accept a connection: {0}")]
    Io(#[source] std::io::Error),
    /// The connection from this address exceeded a limit and was closed.
    #[error("refused a connection from {0}: {1}")]
    Refused(SocketAddr, #[source] LimitError),
}

/// Accepts connections within limits and runs a task for each.
#[derive(Debug)]
pub struct AcceptLoop<P> {
    /// The bound socket.
    pub listener: TcpListener,
    /// Decides which connections to admit.
    pub limiter: Arc<Limiter<P>>,
    /// TLS configuration, or `None` for plain TCP.
    pub tls: Option<Arc<ServerConfig>>,
    /// Time limit for a TLS handshake.
    pub handshake_timeout: Duration,
    /// Pause after a failed accept, so that the loop does not spin.
    pub error_pause: Duration,
    /// How long connections may take to finish on shutdown.
    pub drain_timeout: Duration,
}

impl<P: EvictionPolicy> AcceptLoop<P> {
    /// Spawns `serve` for each admitted connection, until `shutdown` completes.
    ///
    /// Then closes the listener, waits for the tasks, and aborts those that outlast the drain
    /// timeout. Dropping the future aborts them at once.
    pub async fn run<F>(
        self,
        shutdown: impl Future<Output = ()>,
        mut serve: impl FnMut(Handshake, Slot<P>) -> F,
        mut on_error: impl FnMut(AcceptError),
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut shutdown = pin!(shutdown);
        let mut tasks = JoinSet::<()>::new();
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut shutdown => break,
                Some(_) = tasks.join_next() => continue,
                accepted = self.listener.accept() => accepted,
            };
            let (socket, address) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    on_error(AcceptError::Io(error));
                    sleep(self.error_pause).await;
                    continue;
                }
            };
            let slot = match self.limiter.admit(address.ip()) {
                Ok(slot) => slot,
                Err(limit) => {
                    on_error(AcceptError::Refused(address, limit));
                    continue;
                }
            };
            // Watch events and MQTT packets are small and must not wait for each other.
            if let Err(error) = socket.set_nodelay(true) {
                debug!(%address, %error, "failed to set TCP_NODELAY");
            }
            let handshake = Handshake {
                socket,
                address,
                tls: self.tls.clone(),
                timeout: self.handshake_timeout,
            };
            tasks.spawn(serve(handshake, slot));
        }
        drop(self.listener);
        let drained = async { while tasks.join_next().await.is_some() {} };
        if timeout(self.drain_timeout, drained).await.is_err() {
            tasks.shutdown().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::{IpAddr, TcpStream};

    use rustls::server::ResolvesServerCertUsingSni;
    use tokio::time::Instant;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::{ConnectionId, HandshakeError};

    const HANDSHAKE: Duration = Duration::from_secs(10);
    const PAUSE: Duration = Duration::from_millis(50);
    const DRAIN: Duration = Duration::from_secs(2);

    #[derive(Debug, Default)]
    struct Oldest(BTreeSet<ConnectionId>);

    impl EvictionPolicy for Oldest {
        type State = ();

        fn insert(&mut self, id: ConnectionId) {
            self.0.insert(id);
        }

        fn remove(&mut self, id: ConnectionId) {
            self.0.remove(&id);
        }

        fn pick_victim(&mut self, _: Option<IpAddr>) -> Option<ConnectionId> {
            self.0.first().copied()
        }
    }

    /// A TLS port with `total` slots, and silent clients that wait to be accepted.
    async fn port(total: usize, clients: usize) -> (AcceptLoop<Oldest>, Vec<TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
        let port = AcceptLoop {
            listener,
            limiter: Limiter::new(total, usize::MAX, Oldest::default()),
            tls: Some(Arc::new(tls)),
            handshake_timeout: HANDSHAKE,
            error_pause: PAUSE,
            drain_timeout: DRAIN,
        };
        let clients = (0..clients).map(|_| TcpStream::connect(address).unwrap());
        (port, clients.collect())
    }

    /// Runs the loop until it has reported `count` errors.
    async fn errors(port: AcceptLoop<Oldest>, count: usize) -> Vec<AcceptError> {
        let (stop, mut errors) = (CancellationToken::new(), Vec::new());
        let on_error = |error| {
            errors.push(error);
            if errors.len() == count {
                stop.cancel();
            }
        };
        port.run(stop.cancelled(), |_, _| async {}, on_error).await;
        errors
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_are_reported_without_a_pause() {
        let (port, _clients) = port(0, 2).await;
        let start = Instant::now();
        for error in errors(port, 2).await {
            assert!(matches!(error, AcceptError::Refused(_, LimitError::Total)));
        }
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    #[cfg(unix)]
    #[tokio::test(start_paused = true)]
    async fn each_failed_accept_is_followed_by_a_pause() {
        let (mut port, mut clients) = port(1, 1).await;
        // A client socket at end of file is always readable, and accept always fails on it.
        drop(port.listener.accept().await.unwrap());
        let socket = clients.remove(0);
        socket.set_nonblocking(true).unwrap();
        port.listener = TcpListener::from_std(std::os::fd::OwnedFd::from(socket).into()).unwrap();
        let start = Instant::now();
        for error in errors(port, 3).await {
            assert!(matches!(error, AcceptError::Io(_)));
        }
        assert_eq!(start.elapsed(), 3 * PAUSE);
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_waits_for_connections_up_to_the_drain_timeout() {
        for (busy, waited) in [(DRAIN / 2, DRAIN / 2), (DRAIN * 2, DRAIN)] {
            let (port, _clients) = port(1, 1).await;
            let (limiter, stop) = (Arc::clone(&port.limiter), CancellationToken::new());
            let serve = |_, slot: Slot<Oldest>| {
                stop.cancel();
                async move {
                    sleep(busy).await;
                    drop(slot);
                }
            };
            let start = Instant::now();
            port.run(stop.cancelled(), serve, drop).await;
            assert_eq!(start.elapsed(), waited);
            assert_eq!((limiter.connections(), limiter.peers()), (0, 0));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_handshake_ends_on_eviction_or_timeout() {
        let (port, _clients) = port(2, 2).await;
        let (limiter, stop) = (Arc::clone(&port.limiter), CancellationToken::new());
        let mut accepted = Vec::new();
        let serve = |handshake: Handshake, slot: Slot<Oldest>| {
            accepted.push((handshake, slot));
            if accepted.len() == 2 {
                stop.cancel();
            }
            async {}
        };
        port.run(stop.cancelled(), serve, drop).await;

        let (handshake, slot) = accepted.remove(0);
        let evict = async {
            sleep(HANDSHAKE / 2).await;
            limiter.evict();
        };
        let (result, ()) = tokio::join!(handshake.complete(&slot), evict);
        assert!(matches!(result, Err(HandshakeError::Evicted)));

        let (handshake, slot) = accepted.remove(0);
        let start = Instant::now();
        let result = handshake.complete(&slot).await;
        assert!(matches!(result, Err(HandshakeError::TimedOut)));
        assert_eq!(start.elapsed(), HANDSHAKE);
    }
}
