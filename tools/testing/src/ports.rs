//! Free ports for servers that cannot bind port 0.

use std::net::{Ipv4Addr, TcpStream};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};

/// Ports come from below the range that the kernel assigns. Otherwise any connection could take the
/// port of a server that a test has killed and is about to start again.
const FIRST_PORT: u16 = 20_000;
const PORTS: u16 = 12_000;

/// Returns `N` ports that were free a moment ago and that no other test of this process has.
pub fn free_ports<const N: usize>() -> [u16; N] {
    // A random start keeps two runs on one machine apart.
    static NEXT: LazyLock<AtomicU16> =
        LazyLock::new(|| AtomicU16::new(rand::random_range(0..PORTS)));
    let mut free = (0..PORTS)
        .map(|_| FIRST_PORT + NEXT.fetch_add(1, Ordering::Relaxed) % PORTS)
        .filter(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_err());
    [(); N].map(|()| free.next().expect("no free port"))
}
