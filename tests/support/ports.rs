//! Free ports for servers that cannot bind port 0.

use std::future::Future;
use std::net::{Ipv4Addr, TcpStream};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};

use anyhow::{Context, Result};

use super::process::EndedEarly;

/// Ports come from below the range that the kernel assigns. Otherwise any connection could take the
/// port of a server that a story has killed and is about to start again.
const FIRST_PORT: u16 = 20_000;
const PORTS: u16 = 12_000;

/// Starts a server on `N` free ports. Another process may take one first, so a server that exits
/// early is retried twice on other ports.
pub(crate) async fn on_free_ports<const N: usize, T, Fut>(
    start: impl Fn([u16; N]) -> Fut,
) -> Result<T>
where
    Fut: Future<Output = Result<T>>,
{
    for _ in 0..2 {
        match start(free_ports()?).await {
            Err(err) if err.is::<EndedEarly>() => {}
            done => return done,
        }
    }
    start(free_ports()?).await
}

/// Returns `N` ports that were free a moment ago and that no other story of this run has.
fn free_ports<const N: usize>() -> Result<[u16; N]> {
    // A random start keeps two runs on one machine apart.
    static NEXT: LazyLock<AtomicU16> =
        LazyLock::new(|| AtomicU16::new(rand::random_range(0..PORTS)));
    let mut free = (0..PORTS)
        .map(|_| FIRST_PORT + NEXT.fetch_add(1, Ordering::Relaxed) % PORTS)
        .filter(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_err());
    let mut ports = [0; N];
    for port in &mut ports {
        *port = free.next().context("no free port")?;
    }
    Ok(ports)
}
