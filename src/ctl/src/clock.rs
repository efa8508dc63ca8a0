//! The hub's clock, by which commands measure how long ago something has happened.

use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use muster_kubeclient::probe::probe;

/// Returns the time by the hub's clock, or by this machine's if the hub does not send it.
pub async fn hub_time(client: &Client) -> Timestamp {
    let response = probe(client, "/version").await;
    let (second, now) = (response.ok().and_then(|it| it.time), Timestamp::now());
    second.map_or(now, |it| now.clamp(it, it + Duration::from_secs(1)))
}
