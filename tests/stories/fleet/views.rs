//! Checks that all views of a set tell one story, and that the clusters bear it out.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::history::Health;
use super::knowledge::{Knowledge, Member};
use super::outcomes::{all_catch_up, none_stays_broken};
use super::shape::Gate;
use super::site::Site;
use super::status::Status;
use super::terminal::Terminal;
use super::version::{NAME, Version};

/// Views can differ for a moment, so the caller repeats this until it succeeds.
pub(super) async fn agree(site: &Site, terminal: &Terminal, known: &Knowledge) -> Result<()> {
    let set = site.set().await?;
    let (status, works) = (Status::of(&set), site.versions().await?);
    let all = async {
        conditions(status)?;
        clusters(status, known)?;
        none_stays_broken(known)?;
        has_ended(status, known, &works)?;
        releases(status, site).await?;
        telemetry(&set, site, known).await?;
        cluster_page(site).await?;
        let history = Box::pin(documents(status, site, terminal)).await?;
        shows_the_works(site, known, &history, &works).await?;
        let tree = commands(status, terminal, known).await?;
        Box::pin(states_in_tree(&tree, site, known)).await
    };
    all.await.with_context(|| status.summary())
}

fn conditions(status: Status<'_>) -> Result<()> {
    let (phase, message) = (status.phase(), status.message());
    ensure!(!phase.is_empty(), "the set has no current status");
    ensure!(
        status.is("Ready") == (phase == "Ready"),
        "the condition Ready contradicts the phase"
    );
    ensure!(
        !status.is("Settled") || phase == "Failed",
        "the condition Settled contradicts the phase"
    );
    if status.reason() == "RolledBack" {
        ensure!(phase == "Failed", "the reason contradicts the phase");
        ensure!(
            message.contains("rolled back") || message.contains(" is incomplete in "),
            "the message has no rollback"
        );
    }
    Ok(())
}

fn clusters(status: Status<'_>, known: &Knowledge) -> Result<()> {
    let record = known.requested().context("the spec has no version")?;
    if known.is_suspended() {
        return Ok(());
    }
    for (id, member) in &known.members {
        let has_spec = member.version() == known.spec;
        if status.is("Ready") && !record.is_failed && member.is_needed_since(record.last_request) {
            ensure!(has_spec, "the set is ready, but c{id} runs another version");
        }
        if status.reason() == "RolledBack" && record.is_failed && !member.is_absent() {
            ensure!(!has_spec, "c{id} still runs the failed version");
        }
    }
    Ok(())
}

/// A release or a rollback must end if no cluster is busy, and nothing else holds it up.
fn has_ended(
    status: Status<'_>,
    known: &Knowledge,
    works: &BTreeMap<String, Version>,
) -> Result<()> {
    let members = || known.members.values();
    let has_fault = |it: &Member| it.sick.is_on() || it.stalled.is_on();
    let offline = members().filter(|it| it.offline.is_on()).count();
    // With two agents offline, a hub may suspect the release.
    if known.is_suspended() || members().any(has_fault) || offline > 1 {
        return Ok(());
    }
    let has = |member: &Member, health| member.stays.last().is_some_and(|it| it.health == health);
    if known.shape.has_deadline {
        let hangs = |it: &Member| {
            !it.is_absent() && it.version() == known.spec && has(it, Health::Starting)
        };
        ensure!(
            status.phase() == "Failed" || !members().any(hangs),
            "no deadline has failed the release"
        );
    }
    if !members().all(|it| it.stays.is_empty() || has(it, Health::Healthy)) {
        return Ok(());
    }
    ensure!(
        status.reason() != "RollingBack",
        "the rollback does not end, although every cluster is healthy"
    );
    for (id, member) in &known.members {
        let requested = member.version().map(|it| known.records[&it].last_request);
        let has_failed = member
            .stays
            .iter()
            .any(|it| !it.was_healthy || it.was_failing);
        let awaits_gate = member.stays.is_empty() && status.is_at_gate();
        ensure!(
            requested >= known.stable_since || member.is_absent() || has_failed || awaits_gate,
            "c{id} lacks the stable release"
        );
    }
    let shape = known.shape;
    let can_start = |it: &Member| !it.is_absent() && (it.canary.is_on() || !shape.has_canary);
    let is_at_gate = shape.gate == Some(Gate::Manual) && status.is_at_gate();
    ensure!(
        status.phase() != "Progressing" || is_at_gate || !members().any(can_start),
        "the release does not end, although every cluster is healthy"
    );
    // New values need a canary too.
    if members().any(can_start) {
        all_catch_up(status, known, works)?;
    }
    Ok(())
}

/// The status, its message, the metrics and the dashboard name the same releases and the same wait.
async fn releases(status: Status<'_>, site: &Site) -> Result<()> {
    let overview: Value = serde_json::from_str(&site.hub()?.get("/dashboard/overview").await?.1)?;
    let clusters = &overview["actors"]["ReplicaSetAggregator"][0]["state"]["clusters"];
    let counts = list(&status.0["releases"]);
    for count in counts {
        let all = clusters.as_array().into_iter().flatten();
        let listed = all
            .filter(|it| it["runs"] == count["release"] && it["isUnconfirmed"] != true)
            .count();
        ensure!(
            count["clusters"] == listed,
            "the dashboard has {clusters}, and the status {count}"
        );
        let phrase = format!("release {} in {listed}", count["release"]);
        ensure!(
            counts.len() == 1 || status.message().contains(&phrase),
            "the message lacks {phrase}"
        );
    }
    let reason = status.0["waitsFor"].as_str();
    let waits = site
        .hub()?
        .metric("muster_mwrs_waiting", reason.unwrap_or_default())
        .await?;
    ensure!(
        (waits > 0.0) == reason.is_some(),
        "muster_mwrs_waiting is {waits} for {reason:?}"
    );
    Ok(())
}

/// The dashboard's list of clusters has the states and the releases of the set's page.
async fn cluster_page(site: &Site) -> Result<()> {
    let (hub, id) = (site.hub()?, format!("default/{NAME}"));
    let overview: Value = serde_json::from_str(&hub.get("/dashboard/overview").await?.1)?;
    let page: Value = serde_json::from_str(&hub.get("/dashboard/clusters").await?.1)?;
    let clusters = &overview["actors"]["ReplicaSetAggregator"][0]["state"]["clusters"];
    for cluster in list(clusters) {
        let row = list(&page["clusters"])
            .iter()
            .find(|it| it["name"] == cluster["name"]);
        let cell = row.map_or(&Value::Null, |it| &it["sets"][&id]);
        ensure!(
            cell["state"] == cluster["state"] && cell["runs"] == cluster["runs"],
            "the list of clusters has {cell}, and the set {cluster}"
        );
    }
    Ok(())
}

/// The release that the dashboard shows for a cluster has the version that is in its work.
async fn shows_the_works(
    site: &Site,
    known: &Knowledge,
    history: &Value,
    works: &BTreeMap<String, Version>,
) -> Result<()> {
    let overview: Value = serde_json::from_str(&site.hub()?.get("/dashboard/overview").await?.1)?;
    let clusters = &overview["actors"]["ReplicaSetAggregator"][0]["state"]["clusters"];
    for cluster in list(clusters) {
        let version = works.get(cluster["name"].as_str().unwrap_or_default());
        let runs = &cluster["runs"];
        // A set that has lost its record or its history may not know a release, or its images.
        let release = list(history).iter().find(|it| it["number"] == *runs);
        let images = list(release.map_or(&Value::Null, |it| &it["images"]));
        let is_right = match version {
            None => runs.is_null(),
            Some(_) if runs.is_null() => known.stable_since.is_none(),
            Some(it) => images.is_empty() || images.contains(&Value::from(it.to_string())),
        };
        ensure!(
            is_right,
            "a work has {version:?}, but the dashboard has {cluster}, with {images:?}"
        );
    }
    Ok(())
}

/// An empty list may be absent.
fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[][..], Vec::as_slice)
}

/// The JSON of the commands has the releases and the wait of the status. Returns the history.
async fn documents(status: Status<'_>, site: &Site, terminal: &Terminal) -> Result<Value> {
    let mut history = Value::Null;
    let of_set = format!("rollout status {NAME} --watch=false");
    for (command, path) in [(of_set.as_str(), ""), ("status", "/sets/0")] {
        let line = format!("muster {command} -o json");
        let ended = terminal.run(&line).await?;
        let document: Value = serde_json::from_str(&ended.stdout).unwrap_or_default();
        let agrees = document.pointer(path).is_some_and(|it| {
            it["name"] == NAME
                && list(&it["releases"]) == list(&status.0["releases"])
                && it["waitsFor"] == status.0["waitsFor"]
        });
        ensure!(agrees, "{line}: {ended:?}");
        if path.is_empty() {
            history.clone_from(&document["history"]);
        } else {
            start_of_hold(&document["sets"][0], site).await?;
        }
    }
    Ok(history)
}

/// The row of a paused, frozen or rolled back set in `muster status` has the time of the dashboard.
async fn start_of_hold(row: &Value, site: &Site) -> Result<()> {
    let overview: Value = serde_json::from_str(&site.hub()?.get("/dashboard/overview").await?.1)?;
    let view = &overview["actors"]["ReplicaSetAggregator"][0]["state"]["view"];
    let states = [
        "paused",
        "frozen",
        "rolling-back",
        "rolled-back",
        "rollback-incomplete",
    ];
    let is_held = states.iter().any(|it| view["state"] == *it);
    ensure!(
        !is_held || row["since"] == view["since"],
        "muster status has {row}, and the dashboard {view}"
    );
    Ok(())
}

/// Each cluster in the tree of `muster explain` has the state of the dashboard, unless the tree knows
/// of something worse.
async fn states_in_tree(tree: &str, site: &Site, known: &Knowledge) -> Result<()> {
    const STATES: [&str; 6] = ["ok", "behind", "waiting", "paused", "unknown", "failed"];
    if known.is_suspended() {
        return Ok(());
    }
    let rank = |word: &str| STATES.iter().position(|it| *it == word);
    let overview: Value = serde_json::from_str(&site.hub()?.get("/dashboard/overview").await?.1)?;
    let clusters = &overview["actors"]["ReplicaSetAggregator"][0]["state"]["clusters"];
    for cluster in list(clusters) {
        let text = |field: &str| cluster[field].as_str().unwrap_or_default();
        let state = text("state");
        // The other failures depend on what the hub remembers, which the command cannot rebuild.
        if state == "failed" && text("phase") != "failed" {
            continue;
        }
        let start = format!("─ ManagedCluster {}  ", text("name"));
        for rest in tree.split(&start).skip(1) {
            let word: String = rest.chars().take_while(char::is_ascii_lowercase).collect();
            let is_own = ["waiting", "unknown", "failed"].contains(&word.as_str());
            ensure!(
                word == state || is_own && rank(&word) > rank(state),
                "the dashboard has {cluster}, and muster explain {word}:\n{tree}"
            );
        }
    }
    Ok(())
}

async fn telemetry(set: &Value, site: &Site, known: &Knowledge) -> Result<()> {
    let record = set["metadata"]["annotations"]["muster.dev/release"].as_str();
    let record: Value = serde_json::from_str(record.unwrap_or("null"))?;
    let status = Status::of(set);
    let (hub, set) = (site.hub()?, format!(r#"set="default/{NAME}""#));
    for phase in ["Ready", "Failed"] {
        let labels = format!(r#"{set},phase="{phase}""#);
        let value = hub.metric("muster_mwrs_phase", &labels).await?;
        ensure!(
            (value > 0.0) == (status.phase() == phase),
            "muster_mwrs_phase is {value} for {phase}"
        );
    }
    let overview: Value = serde_json::from_str(&hub.get("/dashboard/overview").await?.1)?;
    let row = &overview["actors"]["ReplicaSetAggregator"][0]["state"]["status"];
    ensure!(row["phase"] == status.phase(), "the dashboard has {row}");
    // An undo, or a restart of the stable manifests, is a release whose clusters succeed.
    if known.is_suspended() || status.reason() != "RolledBack" || record["state"] != "Failed" {
        return Ok(());
    }
    // An agent that is offline may have a work that it has not applied.
    let may_have_spec = |it: &&Member| it.version() == known.spec || it.offline.is_on();
    let most = u32::try_from(known.members.values().filter(may_have_spec).count())?;
    let labels = format!(r#"{set},state="succeeded""#);
    let succeeded = hub.metric("muster_mwrs_clusters", &labels).await?;
    ensure!(
        succeeded <= f64::from(most),
        "muster_mwrs_clusters counts {succeeded} as succeeded, but {most} run the version"
    );
    Ok(())
}

/// Returns the whole tree of `muster explain`.
async fn commands(status: Status<'_>, terminal: &Terminal, known: &Knowledge) -> Result<String> {
    let line = format!("muster rollout status {NAME} --watch=false");
    let ended = terminal.run(&line).await?;
    let is_right = match status.phase() {
        "Failed" => ended.code == Some(3),
        phase => ended.code == Some(0) && ended.stdout.contains("rolled out") == (phase == "Ready"),
    };
    ensure!(is_right, "{line}: {ended:?}");
    let line = format!("muster explain mwrs {NAME} -o wide");
    let ended = terminal.run(&line).await?;
    let says_failed = ended.stdout.starts_with("failed");
    // It also shows the failure of a cluster that the release has gone on without.
    let is_left_failing =
        |it: &Member| it.is_absent() && it.stays.last().is_some_and(|it| it.was_failing);
    let is_right = match status.phase() {
        "Failed" => says_failed,
        "Ready" => !says_failed || known.members.values().any(is_left_failing),
        _ => true,
    };
    ensure!(
        is_right && ended.code == Some(0),
        "muster explain: {ended:?}"
    );
    Ok(ended.stdout)
}
