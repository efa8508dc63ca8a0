//! Clients that ask for far more memory than the hub has.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use kube::client::Body;
use serde_json::json;

use super::hub::{Hub, MAPS};
use crate::support::live::LIMIT;
use crate::support::{Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![the_process_stays_below_its_ceiling]
}

const SETTINGS: &str = "[hub]
max_objects_mib = 16
max_history_mib = 8
max_requests_mib = 32
max_connections = 256";

/// The formula of docs/embedded-api.md.
const CEILING_MIB: u64 = (16 + 8 + 32) * 5 / 4 + 256 * 3 / 8 + 48;

fn peak_mib(hub: &Hub) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", hub.process.id()?))?;
    let kib = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:")
        .nth(1);
    Ok(kib.context("no VmHWM")?.parse::<u64>()? >> 10)
}

/// Posts a ConfigMap and returns the status code. Only the hub's own timeout applies, because a
/// request of a burst waits for the others.
async fn post(hub: &Hub, json: &Bytes) -> Result<u16> {
    let request = http::Request::post(MAPS)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(json.clone().into())?;
    let (head, body) = hub.cluster.client().send(request).await?.into_parts();
    body.collect_bytes().await?;
    Ok(head.status.as_u16())
}

/// Opens lists and watches without reading them, and waits until the hub rejects a request.
/// Buffered, they would take 2 GiB.
async fn exhaust_request_budget(hub: &Hub) -> Result<Vec<http::Response<Body>>> {
    let open = async |query: &str| {
        let request = http::Request::get(format!("{MAPS}{query}")).body(Body::empty())?;
        anyhow::Ok(hub.cluster.client().send(request).await?)
    };
    let mut unread = Vec::new();
    for query in ["", "?watch=true"].repeat(70) {
        unread.push(open(query).await?);
    }
    // A response holds memory only once its socket buffer is full, so a busy hub may admit all.
    if unread.iter().all(|response| response.status() == 200) {
        let rejected = eventually(LIMIT, "the hub to reject a list", || async {
            let response = open("").await?;
            ensure!(response.status() != 200, "it was admitted");
            Ok(response)
        });
        unread.push(rejected.await?);
    }
    let codes: BTreeSet<_> = unread.iter().map(|r| r.status().as_u16()).collect();
    ensure!(codes == [200, 429].into(), "reads got {codes:?}");
    Ok(unread)
}

async fn the_process_stays_below_its_ceiling(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers.new_dir(&unique_name("ceiling"))?, SETTINGS).await?;
    let (rest, idle) = (hub.cluster.rest(), peak_mib(&hub)?);
    let large = json!({"metadata": {"generateName": "a"}, "data": {"a": "x".repeat(500_000)}});
    // Encoding it for each request would block a worker of all stories for seconds.
    let encoded = Bytes::from(large.to_string());
    let mut answers = try_join_all((0..100).map(|_| post(&hub, &encoded))).await?;
    for _ in 0..33 {
        answers.push(post(&hub, &encoded).await?);
    }
    ensure!(answers.last() == Some(&413), "the store never filled up");
    // Only requests that overlap get 429, and those of a slow client do not.
    let codes: BTreeSet<_> = answers.into_iter().filter(|code| *code != 429).collect();
    ensure!(codes == [201, 413].into(), "creates got {codes:?}");

    // Parsed, each of these takes more than 200 MiB.
    let dense = json!({"x": vec![json!({"a": 1}); 350_000]});
    ensure!(rest.post(MAPS, &dense).await?.code == 413);

    let unread = exhaust_request_budget(&hub).await?;
    hub.get("/readyz").await?;
    let growth = peak_mib(&hub)? - idle;
    println!("the hub grew by {growth} MiB; its ceiling is {CEILING_MIB} MiB");
    ensure!(growth <= CEILING_MIB);

    eventually(LIMIT, "the metrics to show a full store", || async {
        let (_, text) = hub.process.get("/metrics").await?;
        let mib = |name: &str| {
            let series = format!("{name}{{budget=\"objects\"}} ");
            text.lines()
                .find_map(|line| Some(line.strip_prefix(&series)?.parse::<u64>().ok()? >> 20))
        };
        let seen = ["muster_hub_memory_bytes", "muster_hub_memory_limit_bytes"].map(mib);
        ensure!(seen == [Some(14), Some(16)], "{seen:?}");
        Ok(())
    })
    .await?;

    drop(unread);
    eventually(LIMIT, "the hub to recover", || async {
        rest.delete(MAPS).await?.ok()?;
        rest.post(MAPS, &large).await?.created().map(drop)
    })
    .await
}
