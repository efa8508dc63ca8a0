//! A test bed that answers queries, and objects to ask for.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::stories::teams::fixture::Site;
use crate::support::bed::Setup;
use crate::support::live::LIMIT;
use crate::support::{Servers, eventually};

const QUERIES: &str = "/apis/muster.dev/v1alpha1/fleetqueries";

/// Starts a hub that serves queries, and an agent that answers them.
pub(super) async fn start(servers: &Servers, setup: Setup<'_>) -> Result<Site> {
    let setup = Setup {
        hub_settings: &format!("hub.queries = true\n{}", setup.hub_settings),
        agent_settings: "agent.queries = 'all'",
        ..setup
    };
    let site = Site::start(servers, setup).await?;
    // Kubernetes needs a moment for the CRD and the admission policy.
    eventually(LIMIT, "a first answer", || {
        site.bed.exits(0, "get nodes --cluster edge", "")
    })
    .await?;
    Ok(site)
}

pub(super) fn deployment(name: &str, image: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": {
            "metadata": {"labels": {"app": name}},
            "spec": {"containers": [{"name": "main", "image": image}]}}}})
}

pub(super) fn map(name: &str, text: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"text": text}})
}

/// Runs a Deployment on the cluster, and returns its pod once that has a status.
pub(super) async fn run_pod(site: &Site, name: &str, image: &str) -> Result<Value> {
    let namespace = &site.namespace;
    let all = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
    let object = deployment(name, image);
    site.bed.live(&all, name).create(&object).await?;
    pod_of(site, name).await
}

pub(super) async fn pod_of(site: &Site, name: &str) -> Result<Value> {
    let pods = site.bed.live(
        &format!("/api/v1/namespaces/{}", site.namespace),
        &format!("pods?labelSelector=app={name}"),
    );
    let has_status = |it: &Value| it["items"][0]["status"]["containerStatuses"].is_array();
    Ok(pods.is("start", has_status).await?["items"][0].take())
}

pub(super) fn has(text: &str, parts: &[&str]) -> Result<()> {
    ensure!(
        parts.iter().all(|part| text.contains(part)),
        "not all of {parts:?} in\n{text}"
    );
    Ok(())
}

/// Waits until the hub has no query, and no work that carries one.
pub(super) async fn nothing_is_left(site: &Site) -> Result<()> {
    let carriers =
        "/apis/work.open-cluster-management.io/v1/manifestworks?labelSelector=muster.dev/query";
    eventually(LIMIT, "the queries to leave nothing", || async {
        for path in [QUERIES, carriers] {
            let left = site.rest.get(path).await?.ok()?;
            ensure!(left["items"] == json!([]), "{left}");
        }
        Ok(())
    })
    .await
}
