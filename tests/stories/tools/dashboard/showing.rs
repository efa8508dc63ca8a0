//! What the dashboard shows to anyone, of few clusters and of many.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use kube::Api;
use kube::api::PostParams;
use muster_api::cluster::ManagedCluster;
use serde_json::json;

use super::fixture::{click, count, has_no_complaints, is, look_at, submit, with};
use crate::stories::rollouts::rollout::{Fleet, config_map, deployment, placement, set};
use crate::support::agent::Agent;
use crate::support::{Backend, Servers, Story, World, client_of, within};

pub(super) fn stories() -> Vec<Story> {
    once![
        waves_and_failures_are_found_among_many_clusters,
        a_rollout_shows_as_it_goes,
        an_agent_alone_shows_what_it_has,
    ]
}

/// A value that would be markup if it were not escaped.
const MARKUP: &str = "<b id='evil'>bold</b>";

async fn a_rollout_shows_as_it_goes(servers: Arc<Servers>) -> Result<()> {
    let browser = servers.browser().await?;
    let world = World::new(Backend::Embedded, servers);
    let west = "[[clusters]]\nname = \"west\"\nsimulated = true";
    let fleet = Fleet::on(&world, west).await?;
    browser.open(&fleet.muster.url("/")).await?;
    is(&browser, "#connection", &["live"]).await?;
    is(&browser, "[data-key=Sets]", &["no sets yet"]).await?;

    fleet.create(&placement()).await?;
    let mut map = config_map("app");
    map["data"]["a"] = MARKUP.into();
    let mut web = set(&json!([map]));
    web["spec"]["manifestWorkTemplate"]["manifestConfigs"] = json!([{
        "resourceIdentifier": {
            "group": "", "resource": "configmaps", "namespace": "default", "name": "app"},
        "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [{"name": "a", "path": ".data.a"}]}],
        "feedbackScrapeType": "Watch"}]);
    fleet.create(&web).await?;
    let mut fine = set(&json!([config_map("fine")]));
    fine["metadata"]["name"] = "fine".into();
    fleet.create(&fine).await?;
    click(&browser, "a[href='#/sets/default/web']").await?;
    is(&browser, ".set", &["default/web", "ready", "2 succeeded"]).await?;
    let values = ["configmaps/default/app", &format!("{MARKUP} ×2")];
    is(&browser, ".feedback", &values).await?;

    // Failing sets are listed first, regardless of name.
    click(&browser, "a[href='#/sets']").await?;
    is(&browser, ".sets tbody tr", &["default/fine", "ready"]).await?;
    let wrong = json!({"apiVersion": "no.such/v1", "kind": "Thing",
        "metadata": {"namespace": "default", "name": "x"}});
    fleet.add_manifest(&wrong).await?;
    is(&browser, ".sets tbody tr", &["default/web"]).await?;
    look_at(&browser, "sets").await?;
    let typed = "it.value = 'fine'; it.dispatchEvent(new Event('input'))";
    with(&browser, "#filter", typed).await?;
    is(&browser, ".sets tbody tr", &["default/fine"]).await?;

    click(&browser, "a[href='#/process']").await?;
    click(&browser, "#check").await?;
    let findings = ["hub rights", "all are granted", "west: spoke"];
    is(&browser, "[data-key=Checks]", &findings).await?;
    is(&browser, ".tiles", &["Watches\n2/", "Failing streams\n0\n"]).await?;
    is(&browser, ".troubled", &["west/", "resource type \"Thing\""]).await?;
    look_at(&browser, "process").await?;

    has_no_complaints(&browser).await?;
    fleet.muster.kill().await?;
    is(&browser, "#connection.lost", &["disconnected since"]).await?;
    browser.close().await
}

async fn an_agent_alone_shows_what_it_has(servers: Arc<Servers>) -> Result<()> {
    let browser = servers.browser().await?;
    let world = World::new(Backend::Embedded, servers);
    let agent = Agent::start(&world).await?;
    let object = agent.config_map("app", json!({"a": "b"}));
    agent
        .applied("w", json!({"workload": {"manifests": [object]}}))
        .await?;
    browser.open(&agent.url("/")?).await?;
    is(&browser, "#process", &["agents"]).await?;
    is(&browser, ".tiles", &["Works on agents\n1\n"]).await?;
    is(&browser, ".agents", &[agent.name()]).await?;
    let rollouts = browser.run(&count("nav")).await?;
    ensure!(rollouts == "0", "an agent knows of no rollouts");
    has_no_complaints(&browser).await?;
    browser.close().await
}

/// Adds a cluster without a namespace, which it would need only for works.
async fn add_cluster(clusters: &Api<ManagedCluster>, index: usize) -> Result<()> {
    let mut cluster = ManagedCluster::default();
    cluster.metadata.name = Some(format!("c{index}"));
    cluster.metadata.labels = Some([("rack".to_owned(), format!("r{}", index / 2))].into());
    cluster.spec.hub_accepts_client = true;
    let (what, params) = (format!("the hub to create c{index}"), PostParams::default());
    within(
        Duration::from_secs(180),
        &what,
        clusters.create(&params, &cluster),
    )
    .await??;
    Ok(())
}

/// Only the canary has an agent. It fails, so the other clusters wait.
async fn waves_and_failures_are_found_among_many_clusters(servers: Arc<Servers>) -> Result<()> {
    let browser = servers.browser().await?;
    let world = World::new(Backend::Embedded, servers);
    let canary = "[[clusters]]\nname = \"west\"\nsimulated = true\nlabels = { canary = \"yes\" }";
    let fleet = Fleet::on(&world, canary).await?;
    let mut placement = placement();
    placement["spec"] = json!({"decisionStrategy": {"groupStrategy": {"decisionGroups": [
        {"groupName": "canary", "groupClusterSelector": {
            "labelSelector": {"matchLabels": {"canary": "yes"}}}}]}}});
    let mut manifest = deployment(3);
    manifest["metadata"]["annotations"] = json!({"simulator.muster.dev/failure": "crash-after-2",
        "simulator.muster.dev/pace": "300ms"});
    let mut web = set(&json!([manifest]));
    web["spec"]["healthCheck"] = "WellKnown".into();
    web["spec"]["placementRefs"][0]["rolloutStrategy"] = json!({"type": "ProgressivePerGroup"});
    fleet.create(&web).await?;

    let (hub, mut known) = (&Api::all(client_of(&fleet.hub).await?), 2);
    for (clusters, rest) in [(3, "2"), (10_000, "9,999")] {
        let added = stream::iter(known..clusters).map(|index| add_cluster(hub, index));
        added.buffer_unordered(16).try_collect::<Vec<_>>().await?;
        if std::mem::replace(&mut known, clusters) == 2 {
            fleet.create(&placement).await?;
        }
        let page = fleet.muster.url("/#/sets/default/web");
        browser.open(&page).await?;
        let phases = ["1 failed", &format!("{rest} waiting")];
        is(&browser, ".set .legend", &phases).await?;
        is(&browser, ".waves", &["all/canary", rest]).await?;
        let cause = ["Deployment default/web on west", "exited with code 1"];
        is(&browser, ".set .failing", &cause).await?;
        // The replicas that are ready are no failure.
        let plot = "figure + figure[data-kind=progressing]";
        is(&browser, plot, &["deployments/web"]).await?;
        let (last, rack) = (clusters - 1, (clusters - 1) / 2);
        let (last, rack) = (format!("c{last}"), format!("rack=r{rack}"));
        for (state, labels, expected) in [
            ("", &*rack, ["Matching: ", &last]),
            ("failed", "", ["Matching: 1 cluster", "exited with code 1"]),
        ] {
            let fields = [("state", state), ("labels", labels)];
            submit(&browser, ".explain form", &fields).await?;
            is(&browser, ".explain", &expected).await?;
        }
        look_at(&browser, &format!("failed-{clusters}")).await?;

        click(&browser, "a[href='#/matrix']").await?;
        let worst = ["west", "r1, failed", "web:1"];
        is(&browser, ".matrix tbody tr", &worst).await?;
        look_at(&browser, &format!("matrix-{clusters}")).await?;
        click(&browser, "a[href='#/clusters']").await?;
        is(&browser, ".fleet tbody tr", &["west", "failed"]).await?;
        look_at(&browser, &format!("clusters-{clusters}")).await?;
        if clusters > 3 {
            click(&browser, "#next").await?;
            is(&browser, ".pages", &["51 to 100"]).await?;
            let focused = browser.run("return document.activeElement.id").await?;
            ensure!(focused == "next", "{focused}");
        }
        submit(&browser, "[data-key=Clusters] form", &[("labels", &rack)]).await?;
        click(&browser, &format!("a[href='#/clusters/{last}']")).await?;
        is(&browser, ".cluster", &[&last, &rack]).await?;
    }
    has_no_complaints(&browser).await?;
    browser.close().await
}
