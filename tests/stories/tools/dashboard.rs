//! The dashboard, in a real browser.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use kube::Api;
use kube::api::PostParams;
use muster_api::cluster::ManagedCluster;
use serde_json::json;

use crate::stories::rollouts::rollout::{Fleet, config_map, deployment, placement, set};
use crate::support::agent::Agent;
use crate::support::browser::Browser;
use crate::support::{Backend, Servers, Story, World, client_of, within};

pub(crate) fn stories() -> Vec<Story> {
    once![
        a_rollout_shows_as_it_goes,
        an_agent_alone_shows_what_it_has,
        waves_and_failures_are_found_among_many_clusters
    ]
}

/// A value that would be markup if it were not escaped.
const MARKUP: &str = "<b id='evil'>bold</b>";

/// The text of the first element of a selector; empty if there is none.
fn text(selector: &str) -> String {
    format!("return document.querySelector({selector:?})?.innerText ?? ''")
}

/// A string, because the browser returns one.
fn count(selector: &str) -> String {
    format!("return String(document.querySelectorAll({selector:?}).length)")
}

async fn is(browser: &Browser, selector: &str, wanted: &[&str]) -> Result<()> {
    let what = format!("{wanted:?} at {selector}");
    let seen = |text: &str| wanted.iter().all(|part| text.contains(part));
    browser.shows(&what, &text(selector), seen).await?;
    Ok(())
}

async fn a_rollout_shows_as_it_goes(servers: Arc<Servers>) -> Result<()> {
    let browser = servers.browser().await?;
    let world = World::new(Backend::Embedded, servers);
    let west = "[[clusters]]\nname = \"west\"\nsimulated = true";
    let fleet = Fleet::on(&world, west).await?;
    browser.prefers("light").await?;
    browser.open(&fleet.muster.url("/")).await?;
    is(&browser, "#connection", &["live"]).await?;
    is(&browser, "section[data-key=Rollouts]", &["No replica sets"]).await?;

    browser
        .run("document.querySelector('#check').click()")
        .await?;
    let findings = ["hub rights", "all are granted", "west: spoke"];
    is(&browser, "section[data-key=Checks]", &findings).await?;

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
    is(&browser, ".set .title", &["default/web", "Ready"]).await?;
    is(&browser, ".set .legend", &["succeeded 2"]).await?;
    let values = ["configmaps/default/app", &format!("{MARKUP} ×2")];
    is(&browser, ".set .feedback", &values).await?;
    is(
        &browser,
        ".tiles",
        &["Clusters\n2\n", "Watches\n2/", "Failing streams\n0\n"],
    )
    .await?;
    let squares = |many: &'static str| {
        let browser = &browser;
        async move {
            let squares = count(".cells .succeeded");
            browser.shows(many, &squares, |seen| seen == many).await
        }
    };
    squares("2").await?;
    for (name, many) in [("west", "1"), ("", "2")] {
        let typed = format!(
            "const filter = document.querySelector('#filter'); filter.value = '{name}'; \
             filter.dispatchEvent(new Event('input'))"
        );
        browser.run(&typed).await?;
        squares(many).await?;
    }

    // Failing sets are listed first, regardless of name.
    let mut fine = set(&json!([config_map("fine")]));
    fine["metadata"]["name"] = "fine".into();
    fleet.create(&fine).await?;
    is(&browser, ".set .title", &["default/fine", "Ready"]).await?;
    let wrong = json!({"apiVersion": "no.such/v1", "kind": "Thing",
        "metadata": {"namespace": "default", "name": "x"}});
    fleet.add_manifest(&wrong).await?;
    is(
        &browser,
        ".set .clusters",
        &["west", "not applied", "simulated"],
    )
    .await?;
    is(&browser, ".set", &["muster explain mwrs web -n default"]).await?;
    is(
        &browser,
        ".set:nth-of-type(2) .title",
        &["default/fine", "Ready"],
    )
    .await?;
    is(&browser, ".troubled", &["west/", "resource type \"Thing\""]).await?;

    let background = "return getComputedStyle(document.body).backgroundColor";
    let light = browser.run(background).await?;
    ensure!(
        browser.screenshot("dashboard-light").await? > 20_000,
        "an empty picture"
    );
    browser.prefers("dark").await?;
    let dark = browser.run(background).await?;
    ensure!(light != dark, "{light} also where dark is preferred");
    browser.screenshot("dashboard-dark").await?;
    let wide = "return String(document.documentElement.scrollWidth - innerWidth)";
    for width in [1280, 390] {
        browser.resize(width, 900).await?;
        let over: i64 = browser.shows("all", wide, |_| true).await?.parse()?;
        ensure!(over <= 0, "{over} pixels wider than a window of {width}");
    }
    let hidden = "return String([...document.querySelectorAll('.scroll')]\
        .filter((part) => part.scrollWidth > part.clientWidth).length)";
    ensure!(browser.run(hidden).await? == "0", "a table does not fit");
    browser.screenshot("dashboard-narrow").await?;

    let evil = browser.run(&count("#evil")).await?;
    ensure!(evil == "0", "a value has become a part of the page");
    let complaints = browser.complaints().await?;
    ensure!(complaints.is_empty(), "{complaints:#?}");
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
    let rollouts = browser.run(&count("section[data-key=Rollouts]")).await?;
    ensure!(rollouts == "0", "an agent knows of no rollouts");
    let complaints = browser.complaints().await?;
    ensure!(complaints.is_empty(), "{complaints:#?}");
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
    browser.open(&fleet.muster.url("/")).await?;

    let (hub, mut known) = (&Api::all(client_of(&fleet.hub).await?), 2);
    for (clusters, rest) in [(3, "2"), (200, "199"), (10_000, "9,999")] {
        let added = stream::iter(known..clusters).map(|index| add_cluster(hub, index));
        added.buffer_unordered(16).try_collect::<Vec<_>>().await?;
        if std::mem::replace(&mut known, clusters) == 2 {
            fleet.create(&placement).await?;
        }
        is(
            &browser,
            ".set .legend",
            &["failed 1", &format!("waiting {rest}")],
        )
        .await?;
        is(&browser, ".waves", &["all/canary", rest]).await?;
        is(
            &browser,
            ".timeline",
            &["Clusters: up to", "deployments/web Replicas", "failed"],
        )
        .await?;
        let last = format!("c{}", clusters - 1);
        for (state, labels, expected) in [
            (
                "failed",
                String::new(),
                ["Matching: 1 cluster", "exited with code 1"],
            ),
            (
                "waiting",
                format!("rack=r{}", (clusters - 1) / 2),
                ["Matching: ", &last],
            ),
            (
                "",
                String::new(),
                ["ManifestWorkReplicaSet default/web", "ManagedCluster west"],
            ),
        ] {
            let script = format!(
                "const form = document.querySelector('.explain form'); form.state.value = '{state}'; \
                 form.labels.value = '{labels}'; form.requestSubmit()"
            );
            browser.run(&script).await?;
            is(&browser, ".explain", &expected).await?;
        }
        is(
            &browser,
            ".tree ul ul li",
            &["failed", "ManagedCluster west"],
        )
        .await?;
        for (width, scheme) in [(1280, "light"), (1280, "dark"), (390, "dark")] {
            browser.resize(width, 1400).await?;
            browser.prefers(scheme).await?;
            let wide = "return String(document.documentElement.scrollWidth > innerWidth)";
            ensure!(
                browser.run(wide).await? == "false",
                "wider than a window of {width}"
            );
            browser
                .screenshot(&format!("waves-{clusters}-{width}-{scheme}"))
                .await?;
        }
        let nodes: usize = browser.shows("all", &count("*"), |_| true).await?.parse()?;
        ensure!(nodes < 6_000, "{nodes} elements for {clusters} clusters");
    }
    let complaints = browser.complaints().await?;
    ensure!(complaints.is_empty(), "{complaints:#?}");
    browser.close().await
}
