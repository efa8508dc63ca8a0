//! Every view says what runs where, and a dialog acts on what it has shown.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{click, count, has_no_complaints, is, look_at, submit};
use crate::support::bed::{Bed, Setup};
use crate::support::browser::Browser;
use crate::support::live::LIMIT;
use crate::support::manifests::deployment;
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![releases_at_a_gate_show_in_every_view]
}

const MIXED: &str = "release 2 in 1 cluster, release 1 in 2";

async fn ship(bed: &Bed, flags: &str, image: &str) -> Result<()> {
    let line = format!("apply web -f - {flags}");
    let input = deployment("web", image).to_string();
    bed.exits(0, &line, &input).await.map(drop)
}

async fn json_of(bed: &Bed, line: &str) -> Result<Value> {
    let ended = bed.run(&format!("{line} -o json"), "").await?;
    Ok(ended.stdout.parse()?)
}

async fn releases_at_a_gate_show_in_every_view(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        agent_settings: "simulator.pace = '50ms'",
        ..Setup::default()
    };
    let mut bed = Bed::start(&servers, setup).await?;
    for cluster in ["east", "west"] {
        bed.register(cluster).await?;
        bed.start_agent(cluster).await?;
    }
    let namespace = bed.cluster().namespace().await?;
    let first =
        format!("--all-clusters --target-namespace {namespace} --canary name=edge --gate manual");
    ship(&bed, &first, "web:1").await?;
    bed.exits(0, "rollout status web --until-gate", "").await?;
    let fleet = json_of(&bed, "status --state behind").await?;
    ensure!(
        fleet["clusters"][1]["message"] == "set default/web has not arrived",
        "{fleet}"
    );
    let template = bed
        .kubectl("get mwrs web -o jsonpath={.status.rollout.template}", "")
        .await?;
    bed.kubectl(
        &format!("annotate mwrs web approved.muster.dev/canary={template}"),
        "",
    )
    .await?;
    bed.exits(0, "rollout status web", "").await?;
    ship(&bed, "", "web:2").await?;
    let line = bed.exits(0, "rollout status web --until-gate", "").await?;
    let expected = format!("{MIXED}; all healthy; waiting for approval");
    ensure!(line.contains(&expected), "{line}");
    scripts_get_the_same_facts(&bed).await?;
    the_view_has_what_the_page_shows(&bed).await?;

    let browser = servers.browser().await?;
    the_fleet_is_searched(&bed, &browser).await?;
    a_dialog_is_about_one_release(&bed, &browser).await?;
    a_removal_is_cancelled_as_shown(&bed, &browser).await?;
    a_short_hang_leaves_no_old_data(&bed, &browser).await?;
    a_failing_work_without_a_set_is_found(&bed, &browser).await?;
    has_no_complaints(&browser).await?;

    let silence = is(&browser, "#connection.lost", &["disconnected"]);
    let (frozen, shown) = tokio::join!(bed.hub()?.freeze(Duration::from_secs(20)), silence);
    frozen.and(shown)?;
    is(&browser, "#connection", &["live"]).await?;
    browser.close().await
}

async fn scripts_get_the_same_facts(bed: &Bed) -> Result<()> {
    let status = json_of(bed, "rollout status web --watch=false").await?;
    let releases = json!([{"release": 2, "clusters": 1, "healthy": 1}, {"release": 1, "clusters": 2, "healthy": 2}]);
    ensure!(
        status["releases"] == releases && status["waitsFor"] == "Approval",
        "{status}"
    );
    ensure!(
        status["release"] == 2 && status["failure"].is_null(),
        "{status}"
    );

    let fleet = json_of(bed, "status --state behind").await?;
    let lag = &fleet["clusters"][1]["behind"]["default/web"];
    ensure!(
        fleet["clusters"][2].is_null() && fleet["sets"][0]["releases"] == releases,
        "{fleet}"
    );
    ensure!(
        lag["release"] == 1 && lag["newest"] == 2 && lag["since"].is_string(),
        "{fleet}"
    );

    bed.exits(0, "rollout pause web --cluster west", "").await?;
    let fleet = json_of(bed, "status --state behind").await?;
    ensure!(fleet["clusters"][0]["state"] == "paused", "{fleet}");
    bed.exits(0, "rollout resume web --cluster west", "")
        .await?;
    bed.exits(0, "rollout status web --until-gate", "").await?;

    let history = json_of(bed, "rollout history web").await?;
    ensure!(status["history"] == history["releases"], "{status}");
    let first = &history["releases"][0];
    ensure!(
        first["images"] == json!(["web:1"]) && first["clusters"] == 2,
        "{history}"
    );
    ensure!(
        first["approvals"][0]["time"].is_string() && first["user"].is_string(),
        "{history}"
    );
    ensure!(first["approvals"][0]["user"] == first["user"], "{history}");

    let diff = json_of(bed, "diff web --timeout 0s").await?;
    ensure!(
        diff["diffs"][0]["clusters"] == json!(["east", "west"]),
        "{diff}"
    );
    let explained = bed.exits(0, "explain mwrs web", "").await?;
    ensure!(
        explained
            .lines()
            .next()
            .is_some_and(|it| it.contains(MIXED)),
        "{explained}"
    );
    ensure!(
        explained.contains("ManagedCluster east  behind"),
        "{explained}"
    );
    let works = "get manifestworks -n east -o jsonpath={.items[0].metadata.name}";
    let work = bed.kubectl(works, "").await?;
    let line = format!("explain work {} --cluster east", work.trim());
    let explained = bed.exits(0, &line, "").await?;
    ensure!(
        explained.starts_with("waiting: ManagedCluster east: it has release 1 of 2 (Behind)"),
        "{explained}"
    );
    eventually(LIMIT, "the time at which the gate was reached", || async {
        let name = "muster_mwrs_held_timestamp_seconds";
        let since = bed.hub()?.metric(name, "default/web").await?;
        ensure!(since > 0.0, "{name} is {since}");
        Ok(())
    })
    .await?;
    let labels = r#"set="default/web",reason="Approval""#;
    bed.hub()?
        .metric_is("muster_mwrs_waiting", labels, 1.0)
        .await
}

async fn the_view_has_what_the_page_shows(bed: &Bed) -> Result<()> {
    let affected = json!({"approve": ["east", "west"], "abort": ["edge"],
        "restore": {"1": ["edge"], "2": ["east", "west"]}});
    eventually(LIMIT, "the view of the set at its gate", || async {
        let overview: Value = bed.hub()?.get("/dashboard/overview").await?.1.parse()?;
        let view = &overview["actors"]["ReplicaSetAggregator"][0]["state"]["view"];
        ensure!(
            view["affected"] == affected && view["since"].is_string(),
            "{view}"
        );
        ensure!(
            view["clusterOffers"] == json!({"*": {"action": "freeze"}}),
            "{view}"
        );
        Ok(())
    })
    .await
}

async fn the_fleet_is_searched(bed: &Bed, browser: &Browser) -> Result<()> {
    let form = "[data-key=Matrix] form";
    let other = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "menu", "namespace": bed.cluster().namespace().await?}});
    bed.exits(
        0,
        "apply aside -f - -l name=edge --wait",
        &other.to_string(),
    )
    .await?;
    browser.open(&bed.hub()?.url("/#/matrix")).await?;
    submit(browser, form, &[("set", "aside")]).await?;
    is(browser, ".pages", &["1 cluster"]).await?;
    submit(browser, form, &[("set", ""), ("image", "WEB:2")]).await?;
    is(browser, ".pages", &["1 cluster"]).await?;
    is(browser, ".matrix tbody tr", &["edge", "r2"]).await?;
    let fields = [("image", ""), ("state", "behind"), ("name", "WEST")];
    submit(browser, form, &fields).await?;
    is(browser, ".matrix tbody tr", &["west", "r1, behind"]).await?;
    ensure!(browser.run(&count(".matrix thead th")).await? == "2");
    look_at(browser, "behind").await?;
    bed.exits(0, "delete aside", "").await?;

    click(browser, ".matrix tbody a").await?;
    is(
        browser,
        ".cluster",
        &["west", "behind", "waits at the gate canary"],
    )
    .await?;
    browser.run("history.back(); return ''").await?;
    is(browser, ".pages", &["1 cluster"]).await?;
    click(browser, "a[href='#/sets']").await?;
    is(browser, ".tiles", &["Waiting for you\n1"]).await?;
    is(browser, ".sets .detail", &[MIXED]).await.map(drop)
}

async fn a_dialog_is_about_one_release(bed: &Bed, browser: &Browser) -> Result<()> {
    let bind = "create clusterrolebinding oncall --clusterrole=cluster-admin --serviceaccount=default:oncall";
    for line in ["create serviceaccount oncall", bind] {
        bed.kubectl(line, "").await?;
    }
    let token = bed.kubectl("create token oncall", "").await?;
    click(browser, "#login").await?;
    submit(browser, "dialog form", &[("token", token.trim())]).await?;
    is(browser, "#user", &["Log out"]).await?;
    click(browser, ".sets a").await?;
    click(browser, ".set [data-action=approve]").await?;
    is(
        browser,
        "dialog",
        &["release 2", "east, west", "--release 2"],
    )
    .await?;

    ship(bed, "", "web:3").await?;
    is(browser, "dialog", &["release 2", "has changed"]).await?;
    ensure!(browser.run(&count("#confirm")).await? == "0");
    click(browser, "dialog .buttons button").await?;
    bed.exits(0, "rollout status web --until-gate", "").await?;
    is(
        browser,
        ".set",
        &["at a gate", "release 3 (web:3) in 1 cluster"],
    )
    .await?;
    submit(browser, "form.compare", &[]).await?;
    is(browser, ".diff .removed", &["web:1"]).await?;
    look_at(browser, "mixed").await?;

    // The canary returns to the release that has got through it, and a pause takes the undo away.
    ship(bed, "", "crash:4").await?;
    is(
        browser,
        ".set",
        &[
            "rolled back",
            "release 3 (web:3) in 1 cluster, release 1 (web:1) in 2",
        ],
    )
    .await?;
    let status = json_of(bed, "rollout status web --watch=false").await?;
    ensure!(status["failure"]["cluster"] == "edge", "{status}");
    is(browser, ".set .actions", &["Undo to 1"]).await?;
    submit(browser, ".explain form", &[("state", "behind")]).await?;
    is(browser, ".explain", &["Matching: 2 clusters"]).await?;
    is(browser, ".explain li li .chip", &["behind"]).await?;
    click(browser, "a[href='#/clusters']").await?;
    is(browser, ".fleet", &["lacks the newest release"]).await?;
    browser.run("history.back(); return ''").await?;
    is(browser, ".set .actions", &["Undo to 1"]).await?;
    bed.exits(0, "rollout pause web", "").await?;
    bed.exits(1, "rollout undo web", "").await?;
    eventually(LIMIT, "no undo to be offered", || async {
        ensure!(browser.run(&count("[data-action=undo]")).await? == "0");
        Ok(())
    })
    .await
}

async fn a_removal_is_cancelled_as_shown(bed: &Bed, browser: &Browser) -> Result<()> {
    bed.exits(0, "rollout resume web", "").await?;
    ship(bed, "-l name!=west", "web:3").await?;
    click(browser, ".set [data-action=approve-removal]").await?;
    is(browser, "dialog", &["1 of 3 clusters", "Clusters: west"]).await?;
    ship(bed, "-l name=edge", "web:3").await?;
    is(browser, "dialog", &["1 of 3 clusters", "has changed"]).await?;
    ensure!(browser.run(&count("#confirm")).await? == "0");
    click(browser, "dialog .buttons button").await?;

    is(browser, ".set", &["2 of 3 clusters"]).await?;
    click(browser, ".set [data-action=abort-removal]").await?;
    is(browser, "dialog", &["Clusters: east, west"]).await?;
    click(browser, "#confirm").await?;
    is(browser, ".set", &["at a gate", "release 1 (web:1) in 2"]).await?;
    ensure!(browser.run(&count("[data-action$=-removal]")).await? == "0");
    Ok(())
}

/// The page reads again after ten times as long as a slow hub takes, which would outlast this wait.
async fn a_short_hang_leaves_no_old_data(bed: &Bed, browser: &Browser) -> Result<()> {
    click(browser, "a[href='#/matrix']").await?;
    is(browser, ".matrix", &["web:3"]).await?;
    bed.hub()?.freeze(Duration::from_secs(9)).await?;
    ship(bed, "", "web:5").await?;
    is(browser, ".matrix", &["web:5"]).await.map(drop)
}

async fn a_failing_work_without_a_set_is_found(bed: &Bed, browser: &Browser) -> Result<()> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "menu", "namespace": "missing"}});
    let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": "menu", "namespace": "west"},
        "spec": {"workload": {"manifests": [map]}}});
    bed.kubectl("apply -f -", &work.to_string()).await?;
    click(browser, "a[href='#/clusters']").await?;
    submit(browser, "[data-key=Clusters] form", &[("state", "failed")]).await?;
    let row = ["west", "failed", "menu"];
    is(browser, ".fleet tbody tr", &row).await.map(drop)
}
