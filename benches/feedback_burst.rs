//! P2: 1,000 objects of one cluster change at once. How long until their replica sets show them all?
//!
//! Hub, broker, agent and cluster share this process. Each set has one work of ten watched
//! Deployments. The time includes the changes themselves, so the floor makes them in a cluster that
//! has only a bare watch, and then writes the resulting statuses once each to a hub without actors.
//! The other baseline sends as many bare messages through the broker.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams, PostParams, Request};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use muster_api::replicaset::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use muster_cloudevents::Message;
use muster_hub::register_cluster;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::support::bare_hub::VALUE;
use crate::support::bare_mqtt::Bare;
use crate::support::events::{broker, connect_agent};
use crate::support::figure::{Figure, Report};
use crate::support::hub::{Hub, add_set, cluster, create_set};
use crate::support::machine::millis;
use crate::support::rounds::{Ratio, median};
use crate::support::servers::{self, until};
use crate::support::size::{lasting, sized};
use crate::support::{bare_agent, fixtures, slow};

const SETS: usize = sized(100, 2);
const IN_SET: usize = 10;
const OBJECTS: usize = SETS * IN_SET;
const ROUNDS: usize = sized(5, 1);
/// Lets the agent's rate limit recover between two bursts.
const PAUSE: Duration = lasting(5_000, 100);
const CONCURRENCY: usize = 16;
/// The size of a status event with one object, in bytes.
const MESSAGE_BYTES: usize = 2_500;

/// The goals: milliseconds, and how many times as long as the bare messages.
const MAX_MILLIS: f64 = 100.0;
const MAX_OF_FLOOR: f64 = 3.0;
/// Recorded without OCM's rate limit, and only up to the works.
const OCM_MILLIS: f64 = 4_300.0;

pub(crate) fn run() -> Result<()> {
    servers::block_on(Box::pin(measure()))
}

async fn measure() -> Result<()> {
    let broker = broker(0).await?;
    let address = broker.address().to_string();
    let hub = Hub::start(1).await?;
    let _source = hub.publish(&address)?;
    let spoke = servers::spoke_api().await?.client();
    let mut deps = hub.agent_deps(0, spoke.clone());
    let _link = connect_agent(&mut deps, &address).await?;
    let _agent = muster_agent::start(deps);

    let names: Vec<_> = (0..OBJECTS).map(|number| format!("web-{number}")).collect();
    for (number, names) in names.chunks(IN_SET).enumerate() {
        let template = fixtures::watched_spec(names, "default");
        if number == 0 {
            create_set(&hub.client, &template).await?;
        } else {
            add_set(&hub.client, &names[0], &template, &json!({"type": "All"})).await?;
        }
    }
    let ours: Api<Deployment> = Api::namespaced(spoke, "default");
    let bare_spoke = servers::spoke_api().await?.client();
    let unwatched = Api::namespaced(bare_spoke.clone(), "default");
    let (count, mut received) = tokio::sync::watch::channel(0);
    bare_agent::receive(&bare_spoke, "default", count).await?;
    let bare_hub = servers::hub_api().await?.client();
    register_cluster(&bare_hub, &cluster(0), &[].into()).await?;
    for name in &names {
        let exists = async || Ok(ours.get_opt(name).await?.is_some());
        until(Duration::from_secs(60), "a Deployment", exists).await?;
        let object = serde_json::from_value(fixtures::small_deployment(name, "default"))?;
        unwatched.create(&PostParams::default(), &object).await?;
    }

    let sets = Api::namespaced(hub.client.clone(), "default");
    let mut sets = watcher(sets, watcher::Config::default())
        .applied_objects()
        .boxed();
    let bare = Bare::start(&address, 1).await?;
    let message = Message {
        payload: Bytes::from(vec![b'x'; MESSAGE_BYTES]),
        ..Message::default()
    };
    let mut rounds = [(); 3].map(|()| Vec::new());
    for ready in (1..).take(1 + ROUNDS) {
        let started = Instant::now();
        slow::spin(Duration::from_secs(1));
        let shown = async {
            let mut done = HashSet::new();
            while done.len() < SETS {
                let set = sets.try_next().await?.context("the watch has ended")?;
                done.extend(shows(&set, ready).then(|| set.name_any()));
            }
            Ok(())
        };
        tokio::try_join!(change(&ours, &names, ready), shown)?;
        rounds[0].push(millis(started.elapsed()));

        let statuses = status_patches(&hub.client, &bare_hub).await?;
        let expected = *received.borrow() + OBJECTS;
        let started = Instant::now();
        change(&unwatched, &names, ready).await?;
        received.wait_for(|count| *count >= expected).await?;
        let patches = statuses.into_iter().map(|patch| {
            let client = bare_hub.clone();
            tokio::spawn(async move { client.request_text(patch).await })
        });
        let mut patches = stream::iter(patches).buffer_unordered(CONCURRENCY);
        while let Some(patched) = patches.next().await {
            patched??;
        }
        rounds[1].push(millis(started.elapsed()));
        rounds[2].push(bare.send(&message, OBJECTS).await? * 1e3);
        sleep(PAUSE).await;
    }
    // The first round warms up.
    report(rounds.each_ref().map(|times| &times[1..]));
    Ok(())
}

/// Copies the works and sets of a hub to another, and returns the requests that copy their statuses.
async fn status_patches(from: &Client, to: &Client) -> Result<Vec<http::Request<Vec<u8>>>> {
    let types = [
        (ApiResource::erase::<ManifestWork>(&()), cluster(0)),
        (
            ApiResource::erase::<ManifestWorkReplicaSet>(&()),
            "default".to_owned(),
        ),
    ];
    let mut patches = Vec::new();
    for (resource, namespace) in types {
        let [from, to]: [Api<DynamicObject>; 2] =
            [from, to].map(|client| Api::namespaced_with(client.clone(), &namespace, &resource));
        for object in from.list(&ListParams::default()).await? {
            let name = object.name_any();
            if to.get_opt(&name).await?.is_none() {
                let copy =
                    DynamicObject::new(&name, &resource).data(json!({"spec": object.data["spec"]}));
                to.create(&PostParams::default(), &copy).await?;
            }
            let status = Patch::Merge(json!({"status": object.data["status"]}));
            let objects = Request::new(to.resource_url());
            patches.push(objects.patch_subresource(
                "status",
                &name,
                &PatchParams::default(),
                &status,
            )?);
        }
    }
    Ok(patches)
}

async fn change(deployments: &Api<Deployment>, names: &[String], ready: i64) -> Result<()> {
    let patch = |name: &String| {
        let (deployments, name) = (deployments.clone(), name.clone());
        tokio::spawn(async move {
            let patch = Patch::Merge(json!({"status": {"readyReplicas": ready}}));
            let params = PatchParams::default();
            deployments.patch_status(&name, &params, &patch).await
        })
    };
    let mut patches = stream::iter(names.iter().map(patch)).buffer_unordered(CONCURRENCY);
    while let Some(patched) = patches.next().await {
        patched??;
    }
    Ok(())
}

/// Returns whether a set shows this many ready replicas for all its objects.
fn shows(set: &ManifestWorkReplicaSet, ready: i64) -> bool {
    let objects = set.status.iter().flat_map(|status| &status.feedback);
    let values = objects.flat_map(|object| &object.values);
    let shown = values.filter(|value| value.name == VALUE && value.sum == Some(ready));
    shown.count() == IN_SET
}

fn report([ours, changes, messages]: [&[f64]; 3]) {
    let mut report = Report::start();
    let name = format!("burst of {OBJECTS} changes to MWRS status, over MQTT");
    let figure = |name: String| {
        Figure::new("P2", name, median(ours), "ms")
            .params(json!({"sets": SETS, "objects_per_set": IN_SET,
                "ocm_unthrottled_recorded_ms": OCM_MILLIS}))
    };
    let of_changes = Ratio::of(changes, ours);
    report.add(
        figure(name.clone())
            .in_rounds(
                median(changes),
                "the changes, a bare watch and one status patch per work and set",
                of_changes,
            )
            .floor(MAX_MILLIS, median(changes), "the baseline")
            .met_in_full(median(ours) <= MAX_MILLIS),
    );
    let of_messages = Ratio::of(messages, ours);
    report.add(
        figure(format!("{name}, beside the broker"))
            .in_rounds(
                median(messages),
                "as many bare messages, same run",
                of_messages,
            )
            .floor(
                MAX_OF_FLOOR * median(messages),
                median(changes),
                "the previous row's baseline",
            )
            .met_in_full(of_messages.median * MAX_OF_FLOOR >= 1.0),
    );
}
