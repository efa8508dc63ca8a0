//! The floors of an agent: the requests that it cannot do without, and nothing else.

use anyhow::Result;
use futures::StreamExt;
use kube::Client;
use kube::api::{Patch, PatchParams, PostParams, Request, WatchEvent, WatchParams};
use serde::de::IgnoredAny;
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

/// Counts the events of a watch after handling each, without looking at its object.
async fn for_each_event<F>(
    client: &Client,
    objects: &Request,
    seen: watch::Sender<usize>,
    mut handle: impl FnMut(bool) -> F + Send + 'static,
) -> Result<()>
where
    F: Future<Output = kube::Result<()>> + Send + 'static,
{
    // From version 0, existing objects arrive as added.
    let request = objects.watch(&WatchParams::default().disable_bookmarks(), "0")?;
    let events = client.request_events::<IgnoredAny>(request).await?;
    let handled = events.map(move |event| {
        let handled = event.map(|event| handle(matches!(event, WatchEvent::Added(_))));
        async { handled?.await }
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
    for_each_event(spoke, &deployments(namespace), seen, |_| async { Ok(()) }).await
}

/// Patches the status of one work for each change of a Deployment.
pub async fn relay(
    hub: Client,
    spoke: &Client,
    namespace: &str,
    seen: watch::Sender<usize>,
) -> Result<()> {
    let patch = Patch::Merge(json!({"status": fixtures::event_status(1)}));
    let report = move |is_added: bool| {
        let request = works().patch_subresource("status", WORK, &PatchParams::default(), &patch);
        let hub = hub.clone();
        async move {
            if is_added {
                Ok(())
            } else {
                send(&hub, request).await
            }
        }
    };
    for_each_event(spoke, &deployments(namespace), seen, report).await
}

/// Makes three requests to the cluster for each new work: it creates a record and a Deployment, and
/// adds the Deployment to the record.
pub async fn deliver(hub: &Client, spoke: Client, seen: watch::Sender<usize>) -> Result<()> {
    const NAME: &str = "NAME";
    let record = json!({"apiVersion": "work.open-cluster-management.io/v1",
        "kind": "AppliedManifestWork", "metadata": {"name": NAME},
        "spec": {"hubHash": "other", "agentID": "other", "manifestWorkName": NAME}});
    let bodies = [record, fixtures::manifest(NAME, NAMESPACE)].map(|body| body.to_string());
    let mut number = 0;
    let apply = move |_| {
        number += 1;
        let name = format!("bare-{number}");
        let [record, object] = bodies
            .each_ref()
            .map(|body| body.replace(NAME, &name).into_bytes());
        let spoke = spoke.clone();
        async move {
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
                records.patch_subresource("status", &name, &PatchParams::default(), &applied),
            )
            .await
        }
    };
    for_each_event(hub, &works(), seen, apply).await
}
