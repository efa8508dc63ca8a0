//! What a new work costs an agent, from its arrival until it is reported as applied.
//!
//! The agent runs in its own process and reaches its cluster over HTTPS. Works arrive by a watch
//! over HTTPS, and then over MQTT.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use kube::api::PostParams;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, ResourceExt};
use muster_api::conditions;
use muster_api::constants::WORK_APPLIED;
use muster_api::work::ManifestWork;
use serde_json::json;

use crate::support::agent::{Agent, BROKER_FILE, CLUSTER, Servers};
use crate::support::events::broker;
use crate::support::figure::{Figure, Report};
use crate::support::hub::Hub;
use crate::support::machine::micros;
use crate::support::requests::{Kind, Requests};
use crate::support::rounds::exponent;
use crate::support::size::SMOKE_RUN;
use crate::support::{fixtures, servers, slow};

/// The number of works after each step.
const STEPS: [u32; 3] = if SMOKE_RUN {
    [2, 6, 18]
} else {
    [100, 1_000, 10_000]
};
const CONCURRENCY: usize = 16;
/// So long that no poll falls into the bench.
const NEVER: Duration = Duration::from_secs(30 * 24 * 60 * 60);

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(Duration::from_secs(600), async {
        let mut report = Report::start();
        for over_mqtt in [false, true] {
            Box::pin(measure(&mut report, over_mqtt)).await?;
        }
        Ok(())
    })
}

#[allow(clippy::cast_precision_loss, reason = "requests are far below 2^52")]
async fn measure(report: &mut Report, over_mqtt: bool) -> Result<()> {
    let servers = Servers::start(servers::spoke_api().await?).await?;
    let (transport, _source) = if over_mqtt {
        let broker = broker(0).await?;
        let address = broker.address().to_string();
        std::fs::write(servers.dir().join(BROKER_FILE), &address)?;
        let hub = Hub::on(servers.hub.clone());
        ("MQTT", Some((hub.publish(&address)?, hub, broker)))
    } else {
        ("HTTPS", None)
    };
    let mut agent = Agent::start(servers.dir(), NEVER)?;
    let works: Api<ManifestWork> = Api::namespaced(servers.hub.client(), CLUSTER);
    // The first work also pays for the start, discovery and connections.
    deliver(&works, 0..1).await?;

    let (mut delivered, mut total, mut totals) = (1, 0.0, Vec::new());
    let mut before = None;
    for step in STEPS {
        let started = agent.usage().await?.cpu_nanos;
        deliver(&works, delivered..step).await?;
        let used = micros(Duration::from_nanos(
            agent.usage().await?.cpu_nanos - started,
        ));
        let each = used / f64::from(step - delivered);
        delivered = step;
        if before.is_none() {
            before = Some(requests_once_watching(&servers).await?);
        }
        total += used;
        totals.push((f64::from(step), total));
        let name = format!("CPU from arrival to applied, up to {step} works over {transport}");
        report.add(Figure::new(name, each, "µs"));
    }
    let growth = exponent(&totals);
    let figure = Figure::new(
        format!("growth of that CPU time over {transport}"),
        growth,
        "exponent",
    );
    report.add(figure);

    // Lists and watches are per type, not per work.
    let requests = Requests::of_embedded("spoke", &servers.spoke);
    let requests = requests.since(&before.context("there is no step")?);
    let count = requests.count(|kind: &Kind| !matches!(&*kind.verb, "WATCH" | "LIST"));
    let each = count as f64 / f64::from(delivered - STEPS[0]);
    report.add(
        Figure::new(
            format!("requests to the cluster per new work over {transport}"),
            each,
            "requests",
        )
        .params(json!({"requests": requests.params()})),
    );
    Ok(())
}

/// Waits for the change detector's watch, and returns the requests so far. Objects that are created
/// during its first list are read once more, which is a cost per type and not per work.
async fn requests_once_watching(servers: &Servers) -> Result<Requests> {
    let requests = || Requests::of_embedded("spoke", &servers.spoke);
    let is_watch = |kind: &Kind| kind.verb == "WATCH" && kind.resource == "deployments.apps";
    // The injected regressions include a detector without watches.
    let is_open = async || Ok(slow::injected() || requests().count(is_watch) > 0);
    servers::until(Duration::from_secs(60), "the detector's watch", is_open).await?;
    Ok(requests())
}

async fn create(works: &Api<ManifestWork>, numbers: Range<u32>) -> Result<()> {
    let create = async |number| {
        let name = format!("work-{number}");
        let work = json!({
            "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": name}, "spec": fixtures::work_spec_of(&name, "default", 1)});
        let work = serde_json::from_value(work)?;
        works.create(&PostParams::default(), &work).await?;
        anyhow::Ok(())
    };
    stream::iter(numbers)
        .map(Ok)
        .try_for_each_concurrent(CONCURRENCY, create)
        .await
}

/// Creates the works with these numbers, and waits until all works are applied.
async fn deliver(works: &Api<ManifestWork>, numbers: Range<u32>) -> Result<()> {
    let total = usize::try_from(numbers.end)?;
    let applied = async {
        // A watch that falls behind gets one error and restarts.
        let mut seen = watcher(works.clone(), watcher::Config::default())
            .default_backoff()
            .applied_objects()
            .boxed();
        let mut applied = HashSet::new();
        while applied.len() < total {
            if let Ok(work) = seen.next().await.context("the watch has ended")?
                && let Some(status) = &work.status
                && conditions::status(&status.conditions, WORK_APPLIED) == "True"
            {
                applied.insert(work.name_any());
            }
        }
        Ok(())
    };
    tokio::try_join!(create(works, numbers), applied).map(drop)
}
