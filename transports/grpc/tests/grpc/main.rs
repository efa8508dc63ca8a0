//! Tests of the driver and the server. "Row" refers to the table in `docs/conformance.md`.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "helpers of tests fail by panicking"
)]

mod access;
mod captures;
mod driver;
mod faults;
mod fleet;
mod objects;
#[path = "../../../../tests/support/proxy.rs"]
#[allow(dead_code, reason = "made for the stories")]
mod proxy;
mod scripted;
mod server;
mod site;
mod sources;
#[path = "../../../cloudevents/tests/support/things.rs"]
mod things;
mod works;

/// Fails instead of hanging.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    let limit = std::time::Duration::from_secs(60);
    Box::pin(tokio::time::timeout(limit, future))
        .await
        .expect("nothing happened")
}
