//! What travels between a hub and its agent, as a third client of the broker sees it.

use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::fixture::{Edge, Hub, MAPS, WORKS, embedded, template, until, work};
use crate::support::live::LIMIT;
use crate::support::works::{values, work_condition};
use crate::support::{Rest, Servers, Story, within};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_single_manifest_returns_its_whole_status,
        a_waiting_deletion_names_its_generation,
    ]
}

async fn hub_of(edge: &Edge) -> Result<(Hub, Rest)> {
    let settings = embedded(&edge.dir.join("data")) + &edge.transport;
    let hub = Hub::start(edge.dir.join("hub"), &settings).await?;
    let rest = hub.rest().await?;
    rest.post("/api/v1/namespaces", &json!({"metadata": {"name": "edge"}}))
        .await?
        .created()?;
    Ok((hub, rest))
}

async fn a_single_manifest_returns_its_whole_status(servers: Arc<Servers>) -> Result<()> {
    let settings =
        "mqtt.dialect = 'enhancement'\nmqtt.single_manifests = true\nmqtt.presence = false";
    let edge = Edge::start(&servers, settings).await?;
    edge.broker
        .publisher()
        .args(["-r", "-t", "hello", "-m", "null"])
        .status()
        .await?;
    let mut subscriber = edge.broker.subscriber();
    let mut subscriber = subscriber
        .args(["-t", "#", "-F", "%t %P %p"])
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(subscriber.stdout.take().context("no stdout")?).lines();
    let mut wait_for = async |parts: &[&str]| loop {
        let line = within(LIMIT, &format!("{parts:?}"), lines.next_line()).await??;
        let line = line.context("the subscriber has ended")?;
        ensure!(!line.contains("presence"), "{line}");
        if parts.iter().all(|part| line.contains(part)) {
            return anyhow::Ok(());
        }
    };
    wait_for(&["hello"]).await?;
    let (_hub, rest) = hub_of(&edge).await?;

    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "default", "name": "web"},
        "spec": {"ports": [{"port": 80}]}});
    let mut spec = json!({"workload": {"manifests": [service]}, "manifestConfigs": [{
        "resourceIdentifier": {"resource": "services", "namespace": "default", "name": "web"},
        "feedbackScrapeType": "Watch",
        "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [{"name": "status", "path": ".status"}]}]}]});
    rest.post(WORKS, &work(&spec)).await?.created()?;
    wait_for(&[
        "v1alpha1.manifest.spec.create_request",
        r#"{"manifest":"#,
        "configOption",
    ])
    .await?;
    wait_for(&["v1alpha1.manifest.status.", "contentStatus"]).await?;
    // This is more than OCM's CRD allows.
    let message = "x".repeat(3000);
    let status = json!({"status": {"conditions": [{"type": "Up", "status": "True", "reason": "Up",
        "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
    edge.rest()
        .merge_patch("/api/v1/namespaces/default/services/web/status", &status)
        .await?
        .ok()?;
    let path = format!("{WORKS}/web");
    until(&rest, &path, |work| {
        values(work, 0).to_string().contains(&message)
    })
    .await?;

    // Options that name another object must not apply to this one.
    spec["manifestConfigs"][0]["resourceIdentifier"]["name"] = "other".into();
    rest.merge_patch(&path, &json!({"spec": spec}))
        .await?
        .ok()?;
    wait_for(&["v1alpha1.manifestbundle.spec.update_request"]).await?;
    rest.delete(&path).await?.ok()?;
    until(&rest, &path, |status| status["code"] == 404)
        .await
        .map(drop)
}

async fn a_waiting_deletion_names_its_generation(servers: Arc<Servers>) -> Result<()> {
    let edge = Edge::start(&servers, "").await?;
    let ((_hub, rest), path) = (hub_of(&edge).await?, format!("{WORKS}/web"));
    rest.post(WORKS, &work(&template("one"))).await?.created()?;
    edge.has("one").await?;
    let finalizers = |names: Value| json!({"metadata": {"finalizers": names}});
    let map = format!("{MAPS}/web");
    edge.rest()
        .merge_patch(&map, &finalizers(json!(["example.org/hold"])))
        .await?
        .ok()?;
    rest.delete(&path).await?.ok()?;
    let deleting = |work: &Value| work_condition(work, "Deleting").ok().cloned();
    let work = until(&rest, &path, |work| deleting(work).is_some()).await?;
    let condition = deleting(&work).unwrap_or_default();
    ensure!(work["metadata"]["generation"] == 2, "{work}");
    ensure!(
        condition["status"] == "True" && condition["observedGeneration"] == 2,
        "{work}"
    );
    edge.rest()
        .merge_patch(&map, &finalizers(Value::Null))
        .await?
        .ok()?;
    until(&rest, &path, |status| status["code"] == 404)
        .await
        .map(drop)
}
