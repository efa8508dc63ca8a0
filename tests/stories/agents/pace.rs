//! An agent without a configured rate, on a small API server.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::support::live::LIMIT;
use crate::support::muster::Muster;
use crate::support::works::{manifests, work_condition};
use crate::support::{Cluster, Servers, Story, eventually, install_definitions};

pub(crate) fn stories() -> Vec<Story> {
    once![a_second_client_of_a_small_server_is_not_starved]
}

const FLOWS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
const WORKS: usize = 60;

/// Gives the users `agent` and `neighbour` three seats to share, and short queues.
async fn shrink(cluster: &Cluster) -> Result<()> {
    let users = ["agent", "neighbour"];
    let level = json!({"metadata": {"name": "small"}, "spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": {"type": "Queue",
            "queuing": {"queues": 64, "handSize": 2, "queueLengthLimit": 2}}}}});
    let all = json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"],
        "clusterScope": true});
    let schema = json!({"metadata": {"name": "small"}, "spec": {"matchingPrecedence": 2,
        "priorityLevelConfiguration": {"name": "small"}, "distinguisherMethod": {"type": "ByUser"},
        "rules": [{"resourceRules": [all],
            "subjects": users.map(|name| json!({"kind": "User", "user": {"name": name}}))}]}});
    let binding = json!({"metadata": {"name": "small"},
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": users.map(|name| json!({"kind": "User", "name": name}))});
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    for (path, object) in [
        (format!("{FLOWS}/prioritylevelconfigurations"), level),
        (format!("{FLOWS}/flowschemas"), schema),
        (bindings.to_owned(), binding),
    ] {
        cluster.rest().post(&path, &object).await?.created()?;
    }
    Ok(())
}

/// Sums a metric of the server's priority and fairness for that level.
async fn count(cluster: &Cluster, what: &str) -> Result<u64> {
    let request = http::Request::get("/metrics").body(Vec::new())?;
    let text = cluster.client().request_text(request).await?;
    let name = format!("apiserver_flowcontrol_{what}_requests_total");
    let own = |it: &&str| it.starts_with(&name) && it.contains("priority_level=\"small\"");
    let lines = text.lines().filter(own);
    Ok(lines
        .filter_map(|it| it.rsplit(' ').next()?.parse::<u64>().ok())
        .sum())
}

async fn a_second_client_of_a_small_server_is_not_starved(servers: Arc<Servers>) -> Result<()> {
    let server = servers.own_api_server().await?;
    let (cluster, dir) = (server.cluster(), tempfile::tempdir()?);
    install_definitions(cluster).await?;
    shrink(cluster).await?;
    let (name, rest) = (cluster.namespace().await?, cluster.rest());
    let neighbour = rest.acting("Impersonate-User", "neighbour");
    let own = format!("/api/v1/namespaces/{name}");
    eventually(LIMIT, "the server to be small", || async {
        neighbour.get(&own).await?.ok()?;
        ensure!(count(cluster, "dispatched").await? > 0);
        Ok(())
    })
    .await?;
    let works = format!("/apis/work.open-cluster-management.io/v1/namespaces/{name}/manifestworks");
    for index in 0..WORKS {
        let metadata = json!({"namespace": name, "name": format!("w{index}")});
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": metadata, "spec": manifests([map])});
        rest.post(&works, &work).await?.created()?;
    }

    let settings = format!(
        "hub.kubeconfig = '{}'\nagent.workers = 30\nclusters = [{{ name = '{name}', kubeconfig = '{}' }}]",
        cluster.kubeconfig().display(),
        cluster.kubeconfig_as("agent", dir.path())?.display()
    );
    let agent = Muster::start(dir.path(), "agent", &settings).await?;
    let is_applied =
        |it: &&Value| work_condition(it, "Applied").is_ok_and(|it| it["status"] == "True");
    let applied = eventually(LIMIT, "all works", || async {
        let all = rest.get(&works).await?.ok()?;
        let all = all["items"].as_array().context("no list")?;
        ensure!(all.iter().filter(is_applied).count() == WORKS);
        Ok(())
    });
    let asking = async {
        loop {
            neighbour.get(&own).await?.ok()?;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        applied = applied => applied?,
        refused = asking => return refused,
    }
    ensure!(
        count(cluster, "rejected").await? > 0,
        "the server was not busy"
    );
    agent.kill().await
}
