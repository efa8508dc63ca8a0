//! P5: how fast a changed template becomes spec events that a broker has accepted.
//!
//! A hub with an in-memory API rolls one set out to 10,000 clusters. One subscriber discards the
//! events. The baseline, in alternating rounds, publishes as many bare messages of the same size.
//! An event carries the generation of a stored work, so the ceiling also patches a work before each
//! message, on an API without a hub.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use kube::api::{Patch, PatchParams, PostParams, Request};
use kube::{Client, Resource};
use muster_api::work::RawManifestWork;
use muster_cloudevents::bus::{Bus, Connection, Mqtt, Publish, PublishError, Publisher, Session};
use muster_cloudevents::{Message, Outgoing};
use muster_hub::{WorkSource, register_cluster};
use muster_runtime::supervision::stop;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::event_throughput::with_each_broker;
use crate::support::bare_mqtt::{Bare, CONCURRENCY};
use crate::support::events::{SOURCE, bytes_of, mqtt, source_session};
use crate::support::figure::{Figure, Report};
use crate::support::hub::{self, Hub, SET, cluster};
use crate::support::rounds::{Ratio, median};
use crate::support::size::sized;
use crate::support::{fixtures, machine, servers, slow};

const CLUSTERS: usize = sized(10_000, 40);
const ROUNDS: usize = sized(7, 3);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The goal, as a fraction of the broker's raw throughput.
const MIN_RATIO: f64 = 0.9;

/// The spec events that the broker has accepted.
#[derive(Debug, Default)]
struct Accepted {
    /// Topics and versions, so that a repeated event does not count.
    specs: watch::Sender<HashSet<(String, String)>>,
    sample: OnceLock<Message>,
}

/// A bus or a publisher that records what is [`Accepted`].
#[derive(Debug)]
struct Recording<T>(T, Arc<Accepted>);

impl Bus for Recording<Mqtt> {
    fn open(&self, session: Session) -> Connection {
        let Connection { publisher, events } = self.0.open(session);
        let publisher = Publisher::new(Recording(publisher, Arc::clone(&self.1)));
        Connection { publisher, events }
    }
}

impl Publish for Recording<Publisher> {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        let Self(publisher, accepted) = self;
        if retain {
            return publisher.publish_retained(outgoing).boxed();
        }
        let mut properties = outgoing.message.properties.iter();
        let Some((_, version)) = properties.find(|(name, _)| name == "ce-resourceversion") else {
            return publisher.publish(outgoing).boxed();
        };
        let spec = (outgoing.topic.clone(), version.clone());
        accepted.sample.get_or_init(|| outgoing.message.clone());
        Box::pin(async move {
            publisher.publish(outgoing).await?;
            accepted.specs.send_if_modified(|specs| {
                specs.insert(spec) && specs.len().is_multiple_of(CLUSTERS)
            });
            Ok(())
        })
    }
}

pub(crate) fn run() -> Result<()> {
    servers::block_on(async {
        let mut report = Report::start();
        with_each_broker(async |name, broker| {
            report.add(Box::pin(measure(name, broker)).await?);
            Ok(())
        })
        .await
    })
}

fn topic(cluster: &str) -> String {
    format!("sources/{SOURCE}/clusters/{cluster}/sourceevents")
}

fn template(generation: usize) -> Value {
    fixtures::work_spec(&format!("web-{generation}"), "default")
}

async fn measure(name: &str, broker: &str) -> Result<Figure> {
    let bare = Bare::on_topics(broker, 1, |_, _| Ok(topic("+"))).await?;
    let bare_api = bare_works().await?;
    let (hub, accepted) = (Hub::start(CLUSTERS).await?, Arc::<Accepted>::default());
    let bus = Arc::new(Recording(mqtt(broker, "hub")?, Arc::clone(&accepted)));
    let source = WorkSource::start(hub.deps.clone(), source_session(hub.client.clone())?, bus);
    let published = async |generation: usize| {
        let mut specs = accepted.specs.subscribe();
        drop(
            specs
                .wait_for(|it| it.len() >= generation * CLUSTERS)
                .await?,
        );
        anyhow::Ok(())
    };
    hub::create_set(&hub.client, &template(1)).await?;
    published(1).await?;
    let message = accepted.sample.get().context("no spec was sent")?;

    let (mut works, mut messages, mut ceilings) = (Vec::new(), Vec::new(), Vec::new());
    for generation in (2..).take(ROUNDS) {
        let change = async {
            hub::change_template(&hub.client, SET, &template(generation)).await?;
            slow::spin(Duration::from_secs(1));
            published(generation).await
        };
        works.push(rate(change).await?);
        messages.push(rate(publish_all(&bare, message, async |_| Ok(()))).await?);
        let patch = Patch::Merge(json!({"spec": template(generation)}));
        let write = async |cluster: &str| {
            let request = works_of(cluster).patch(SET, &PatchParams::default(), &patch)?;
            let api = bare_api.clone();
            tokio::spawn(async move { api.request_text(request).await }).await??;
            Ok(())
        };
        ceilings.push(rate(publish_all(&bare, message, write)).await?);
    }
    ensure!(stop(&source, STOP_TIMEOUT).await, "the source did not stop");
    hub.stop().await?;

    let (ratio, messages) = (Ratio::of(&works, &messages), median(&messages));
    let what = format!("changed set to {CLUSTERS} clusters over {name}");
    let ceiling = "the same messages, each after a bare patch of a work";
    Ok(Figure::new("P5", what, median(&works), "works/s")
        .in_rounds(
            messages,
            "bare MQTT messages of the same size, alternating",
            ratio,
        )
        .floor(MIN_RATIO * messages, median(&ceilings), ceiling)
        .met_in_full(ratio.median >= MIN_RATIO)
        .params(json!({"message_bytes": bytes_of(&topic("c0"), message), "qos": 1})))
}

/// Returns how many clusters a round serves per second.
#[allow(clippy::cast_precision_loss, reason = "at most 10,000")]
async fn rate(round: impl Future<Output = Result<()>>) -> Result<f64> {
    let started = machine::gate_clock();
    round.await?;
    Ok(CLUSTERS as f64 / machine::gate_clock().saturating_sub(started).as_secs_f64())
}

fn works_of(cluster: &str) -> Request {
    Request::new(RawManifestWork::url_path(&(), Some(cluster)))
}

/// Starts an API with a work in each cluster, and no hub.
async fn bare_works() -> Result<Client> {
    let client = servers::hub_api().await?.client();
    let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": SET}, "spec": template(1)});
    for cluster in (0..CLUSTERS).map(cluster) {
        register_cluster(&client, &cluster, &[].into()).await?;
        let request =
            works_of(&cluster).create(&PostParams::default(), serde_json::to_vec(&work)?)?;
        client.request_text(request).await?;
    }
    Ok(client)
}

/// Publishes `message` to each cluster, after `prepare` has run for it.
async fn publish_all(
    bare: &Bare,
    message: &Message,
    prepare: impl AsyncFn(&str) -> Result<()>,
) -> Result<()> {
    let publish = async |cluster: String| {
        prepare(&cluster).await?;
        let (topic, message) = (topic(&cluster), message.clone());
        anyhow::Ok(bare.publisher.publish(Outgoing { topic, message }).await?)
    };
    let all = stream::iter((0..CLUSTERS).map(cluster).map(publish));
    all.buffer_unordered(CONCURRENCY).try_collect().await
}
