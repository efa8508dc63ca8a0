//! Starts servers that cannot bind port 0.

use std::future::Future;

use anyhow::Result;
use muster_testing::free_ports;

use super::process::EndedEarly;

/// Starts a server on `N` free ports. Another process may take one first, so a server that exits
/// early is retried twice on other ports.
pub(crate) async fn on_free_ports<const N: usize, T, Fut>(
    start: impl Fn([u16; N]) -> Fut,
) -> Result<T>
where
    Fut: Future<Output = Result<T>>,
{
    for _ in 0..2 {
        match start(free_ports()).await {
            Err(err) if err.is::<EndedEarly>() => {}
            done => return done,
        }
    }
    start(free_ports()).await
}
