//! Where a new connection goes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// What happens to a new connection.
#[derive(Debug, Clone)]
pub struct Route {
    /// Who answers it.
    pub target: Target,
    /// Closes it. Requests in flight get a moment to finish.
    pub until: CancellationToken,
}

/// Who answers a connection.
#[derive(Debug, Clone)]
pub enum Target {
    /// This process, with TLS if it is configured.
    Local(Option<Arc<ServerConfig>>),
    /// Another server. Bytes are passed on as they are, so TLS ends there.
    Relay(SocketAddr),
}

/// Copies bytes in both directions until one side closes.
pub(super) async fn relay(
    mut client: TcpStream,
    to: SocketAddr,
    limit: Duration,
) -> io::Result<()> {
    let mut server = timeout(limit, TcpStream::connect(to)).await??;
    server.set_nodelay(true)?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    // The server enforces the timeouts. When it closes, a client that stays must not hold a slot.
    tokio::select! {
        result = tokio::io::copy(&mut from_client, &mut to_server) => result,
        result = tokio::io::copy(&mut from_server, &mut to_client) => result,
    }?;
    Ok(())
}
