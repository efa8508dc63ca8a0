//! The floors of an agent: the requests that it cannot do without, and nothing else.

use anyhow::Result;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use kube::Client;
use kube::api::{Patch, PatchParams, PostParams, Request, WatchEvent, WatchParams};
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_kubeclient::EventReader;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;
use tokio::sync::watch;

use super::fixtures;

/// The work that [`relay`] reports to, and the namespace of all works here.
pub const WORK: &str = "bare";
pub const NAMESPACE: &str = "default";

const WORK_API: &str = "/apis/work.open-cluster-management.io/v1";
/// Works that are handled at a time.
const CONCURRENCY: usize = 16;

fn deployments(namespace: &str) -> Request {
    Request::new(format!("/apis/apps/v1/namespaces/{namespace}/deployments"))
}

fn works() -> Request {
    Request::new(format!("{WORK_API}/namespaces/{NAMESPACE}/manifestworks"))
}

/// Sends a watch request. A floor must not use kube's reader, which is slower than muster's.
pub async fn watch_events<K: DeserializeOwned + Send + 'static>(
    client: &Client,
    request: http::Request<Vec<u8>>,
) -> Result<BoxStream<'static, kube::Result<WatchEvent<K>>>> {
    let reader = EventReader::open(client, request).await?;
    let next = |mut reader: EventReader| async { Some((reader.next().await?, reader)) };
    Ok(stream::unfold(reader, next).boxed())
}

/// Counts the events of a watch that `handle` acts on, after it has done so.
async fn for_each_event<K, F>(
    client: &Client,
    objects: &Request,
    seen: watch::Sender<usize>,
    mut handle: impl FnMut(WatchEvent<K>) -> Option<F> + Send + 'static,
) -> Result<()>
where
    K: Clone + DeserializeOwned + Send + 'static,
    F: Future<Output = kube::Result<()>> + Send + 'static,
{
    // From version 0, existing objects arrive as added.
    let request = objects.watch(&WatchParams::default().disable_bookmarks(), "0")?;
    let events = watch_events::<K>(client, request).await?;
    let handled = events.filter_map(move |event| {
        let handled = event.map(&mut handle).transpose();
        std::future::ready(handled.map(|handled| async { handled?.await }))
    });
    let results = handled.buffer_unordered(CONCURRENCY);
    tokio::spawn(results.for_each(move |result| {
        match result {
            Ok(()) => seen.send_modify(|seen| *seen += 1),
            Err(error) => eprintln!("bare agent: {error}"),
        }
        std::future::ready(())
    }));
    Ok(())
}

async fn send(
    client: &Client,
    request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
) -> kube::Result<()> {
    let request = request.map_err(kube::Error::BuildRequest)?;
    client.request_text(request).await.map(drop)
}

/// Receives the Deployments of a namespace and their changes.
pub async fn receive(spoke: &Client, namespace: &str, seen: watch::Sender<usize>) -> Result<()> {
    let skip = |_: WatchEvent<IgnoredAny>| Some(async { Ok(()) });
    for_each_event(spoke, &deployments(namespace), seen, skip).await
}

/// Patches the status of one work for each change of a Deployment.
pub async fn relay(
    hub: Client,
    spoke: &Client,
    namespace: &str,
    seen: watch::Sender<usize>,
) -> Result<()> {
    let patch = Patch::Merge(json!({"status": fixtures::event_status(1)}));
    let report = move |event: WatchEvent<IgnoredAny>| {
        let is_added = matches!(event, WatchEvent::Added(_));
        let request = works().patch_subresource("status", WORK, &PatchParams::default(), &patch);
        let hub = hub.clone();
        Some(async move {
            if is_added {
                Ok(())
            } else {
                send(&hub, request).await
            }
        })
    };
    for_each_event(spoke, &deployments(namespace), seen, report).await
}

#[derive(Clone, Deserialize)]
struct Named {
    metadata: Name,
}

#[derive(Clone, Deserialize)]
struct Name {
    name: String,
}

/// Makes the five requests that OCM's protocol needs for each new work. It adds the finalizer,
/// creates a record and a Deployment, adds the Deployment to the record, and reports a status.
pub async fn deliver(hub: &Client, spoke: Client, seen: watch::Sender<usize>) -> Result<()> {
    const NAME: &str = "NAME";
    let record = json!({"apiVersion": "work.open-cluster-management.io/v1",
        "kind": "AppliedManifestWork", "metadata": {"name": NAME},
        "spec": {"hubHash": "other", "agentID": "other", "manifestWorkName": NAME}});
    let bodies = [record, fixtures::manifest(NAME, NAMESPACE)].map(|body| body.to_string());
    let [finalizer, status] = [
        json!({"metadata": {"finalizers": [MANIFEST_WORK_FINALIZER]}}),
        json!({"status": fixtures::event_status(1)}),
    ]
    .map(Patch::Merge);
    let reporter = hub.clone();
    let apply = move |event: WatchEvent<Named>| {
        let WatchEvent::Added(work) = event else {
            return None;
        };
        let (name, params) = (work.metadata.name, PatchParams::default());
        let finalizer = works().patch(&name, &params, &finalizer);
        let status = works().patch_subresource("status", &name, &params, &status);
        let [record, object] = bodies
            .each_ref()
            .map(|body| body.replace(NAME, &name).into_bytes());
        let (hub, spoke) = (reporter.clone(), spoke.clone());
        Some(async move {
            send(&hub, finalizer).await?;
            let records = Request::new(format!("{WORK_API}/appliedmanifestworks"));
            send(&spoke, records.create(&PostParams::default(), record)).await?;
            send(
                &spoke,
                deployments(NAMESPACE).create(&PostParams::default(), object),
            )
            .await?;
            let applied = Patch::Merge(json!({"status": {"appliedResources": [{"group": "apps",
                "version": "v1", "resource": "deployments", "namespace": NAMESPACE, "name": name}]}}));
            send(
                &spoke,
                records.patch_subresource("status", &name, &params, &applied),
            )
            .await?;
            send(&hub, status).await
        })
    };
    for_each_event(hub, &works(), seen, apply).await
}
