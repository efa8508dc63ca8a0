//! Watch rules deliver cluster changes to a sink.

mod convergence;
mod everything;
mod fixtures;
mod repository;
mod restarts;
mod shutdown;
mod sinks;
mod yaml;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::fixtures::{RuleFixture, config_map, rule};
use crate::support::live::LIMIT;
use crate::support::{Story, World, eventually};

pub(crate) fn stories() -> Vec<Story> {
    let mut stories = on_each_backend![
        a_rule_delivers_changes_until_it_is_deleted,
        ten_rules_in_a_second_cost_one_update,
        a_type_that_comes_later_is_watched_then,
        rules_that_cannot_work_say_why_and_hold_up_nobody,
    ];
    stories.extend(shutdown::stories());
    stories.extend(convergence::stories());
    stories.extend(everything::stories());
    stories.extend(restarts::stories());
    stories.extend(sinks::stories());
    stories.extend(yaml::stories());
    stories
}

/// Unit tests check the latency on a paused clock.
async fn a_rule_delivers_changes_until_it_is_deleted(world: World) -> Result<()> {
    let ruled = RuleFixture::new(&world).await?;
    ruled.apply(&config_map("before", "1")).await?;
    let types = ["configmaps"];
    let before = ruled.served(&types).await?;
    ruled.create_rule(&rule("maps", &["configmaps"])).await?;
    ruled.reports_that("before", &["CREATE before 1"]).await?;
    ruled.row_is("maps", "maps file True Watching 1 1").await?;
    ruled.opens(&types, before, 1).await?;
    ruled.apply(&config_map("during", "1")).await?;
    ruled.apply(&config_map("during", "2")).await?;
    ruled.kubectl(&["label", "cm", "during", "x=y"]).await?;
    ruled.kubectl(&["delete", "cm", "during"]).await?;
    let reported = [
        "CREATE during 1",
        "UPDATE during 2",
        "UPDATE during 2",
        "DELETE during -",
    ];
    ruled.reports_that("during", &reported).await?;
    ruled
        .metrics_are(&[
            (
                "muster_rule_events_total",
                "operation=\"CREATE\",result=\"queued\"",
                2.0,
            ),
            (
                "muster_rule_events_total",
                "operation=\"UPDATE\",result=\"queued\"",
                2.0,
            ),
            (
                "muster_rule_events_total",
                "operation=\"DELETE\",result=\"queued\"",
                1.0,
            ),
            ("muster_rule_events_total", "result=\"missed\"", 0.0),
            ("muster_rule_deliveries_total", "result=\"error\"", 0.0),
            ("muster_rule_queue_depth", "sink=\"file\"", 0.0),
            ("muster_rule_queue_age_seconds", "sink=\"file\"", 0.0),
            // One signal for the initial list, and one for the rule.
            ("muster_rule_signals_total", "result=\"sent\"", 2.0),
            ("muster_rule_signal_depth", "", 0.0),
            ("muster_watch_manager_gvrs_active", "", 1.0),
            (
                "muster_watch_manager_update_duration_seconds_count",
                "",
                1.0,
            ),
        ])
        .await?;
    // A batch may have more than one event.
    for metric in [
        "muster_rule_deliveries_total",
        "muster_rule_delivery_latency_seconds_count",
    ] {
        let delivered = ruled.agent.metric(metric, "sink=\"file\"").await?;
        ensure!((0.5..=5.5).contains(&delivered), "{metric}: {delivered}");
    }
    // Other namespaces are ignored.
    let spoke = ruled.agent.spoke();
    let elsewhere = spoke.namespace().await?;
    let args = [
        "apply",
        "--server-side",
        "-n",
        elsewhere.as_str(),
        "-f",
        "-",
    ];
    let object = config_map("elsewhere", "1").to_string();
    spoke.kubectl_with_input(&args, &object).await?.ok()?;
    ruled.kubectl(&["delete", "wr", "maps"]).await?;
    ruled.opens(&types, before, 0).await?;
    let closed = [("muster_watch_manager_gvrs_active", "", 0.0)];
    ruled.metrics_are(&closed).await?;
    ruled.apply(&config_map("after", "1")).await?;
    // A recreated rule delivers the current objects, including those it missed.
    ruled.create_rule(&rule("again", &["configmaps"])).await?;
    ruled.reports_that("after", &["CREATE after 1"]).await?;
    ensure!(ruled.reported("elsewhere")?.is_empty());
    Ok(())
}

async fn ten_rules_in_a_second_cost_one_update(world: World) -> Result<()> {
    let ruled = RuleFixture::new(&world).await?;
    let types = ["configmaps", "limitranges", "services"];
    let served = ruled.served(&types).await?;
    ruled.create_rule(&rule("first", &["configmaps"])).await?;
    ruled
        .row_is("first", "first file True Watching 1 0")
        .await?;
    // Plans that changed something: one that finds nothing to do may follow the first rule.
    let counted = || {
        let label = "result=\"applied\",trigger=\"rule\"";
        let updates = "muster_watch_manager_updates_total";
        ruled.agent.metric(updates, label)
    };
    let before = counted().await?;
    let items: Vec<Value> = (0..10)
        .map(|n| {
            let mut rule = rule(&format!("r{n}"), &types);
            rule["metadata"]["namespace"] = json!(ruled.agent.name());
            rule
        })
        .collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    let began = Instant::now();
    ruled.apply(&list).await?;
    // On a slow machine, creating the rules can take longer than the maximum debounce delay.
    let most = 1.0 + (began.elapsed().as_secs_f64() / 2.0).floor();
    for n in 0..10 {
        let name = format!("r{n}");
        eventually(LIMIT, "the rule to be watched", || async {
            let row = ruled.kubectl(&["get", "wr", &name, "--no-headers"]).await?;
            ensure!(row.contains("True   Watching"), "{row}");
            Ok(())
        })
        .await?;
    }
    let after = counted().await?;
    let updates = after - before;
    ensure!(
        (0.5..=most + 0.5).contains(&updates),
        "{updates} updates, at most {most}"
    );
    // Those that were replaced are closed.
    ruled.opens(&types, served, 3).await
}

async fn a_type_that_comes_later_is_watched_then(world: World) -> Result<()> {
    let ruled = RuleFixture::new(&world).await?;
    let group = format!("{}.example.com", ruled.agent.name());
    let mut later = rule("later", &["widgets"]);
    later["spec"]["rules"][0]["apiGroups"] = json!([group]);
    ruled.create_rule(&later).await?;
    ruled
        .row_is("later", "later file False TypeUnknown 0 0")
        .await?;
    let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("widgets.{group}")},
        "spec": {"group": group, "scope": "Namespaced",
            "names": {"plural": "widgets", "singular": "widget", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema":
                {"openAPIV3Schema": {"type": "object",
                    "x-kubernetes-preserve-unknown-fields": true}}}]}});
    ruled.apply(&crd).await?;
    let widget = json!({"apiVersion": format!("{group}/v1"), "kind": "Widget",
        "metadata": {"name": "w1"}, "data": {"a": "1"}});
    eventually(LIMIT, "the type to be served", || async {
        ruled.apply(&widget).await
    })
    .await?;
    ruled.reports_that("w1", &["CREATE w1 1"]).await?;
    ruled
        .row_is("later", "later file True Watching 1 1")
        .await?;
    let crd = format!("widgets.{group}");
    ruled
        .agent
        .spoke()
        .kubectl(&["delete", "crd", &crd])
        .await?
        .ok()?;
    ruled
        .reports_that("w1", &["CREATE w1 1", "DELETE w1 -"])
        .await
}

async fn rules_that_cannot_work_say_why_and_hold_up_nobody(world: World) -> Result<()> {
    let ruled = RuleFixture::new(&world).await?;
    ruled.create_rule(&rule("good", &["configmaps"])).await?;
    let mut nowhere = rule("nowhere", &["configmaps"]);
    nowhere["spec"]["destination"] = json!("nowhere");
    ruled.apply(&nowhere).await?;
    ruled.apply(&rule("pods", &["pods"])).await?;
    let mut wrong = rule("wrong", &["configmaps"]);
    wrong["spec"]["rules"][0]["labelSelector"] =
        json!({"matchExpressions": [{"key": "a", "operator": "Near", "values": ["b"]}]});
    ruled.apply(&wrong).await?;
    for (name, row) in [
        ("nowhere", "nowhere nowhere False UnknownDestination 1 0"),
        ("pods", "pods file False Excluded 0 0"),
        ("wrong", "wrong file False InvalidRule 0 0"),
    ] {
        ruled.row_is(name, row).await?;
    }
    let unresolved = "muster_watch_manager_unresolved";
    ruled
        .metrics_are(&[(unresolved, "reason=\"Excluded\"", 1.0)])
        .await?;
    let message = ruled.message_of("nowhere").await?;
    ensure!(
        message == "spec.destination: the agent has no sink \"nowhere\"; it has: file",
        "{message}"
    );
    let message = ruled.message_of("wrong").await?;
    ensure!(message.contains("labelSelector"), "{message}");
    ruled.apply(&config_map("seen", "1")).await?;
    ruled.reports_that("seen", &["CREATE seen 1"]).await?;
    for (name, cause) in [
        ("good", "ok: WatchRule "),
        (
            "nowhere",
            "failed: Sink nowhere: spec.destination: the agent has no sink \"nowhere\"",
        ),
        ("pods", "failed: Resource pods: "),
        ("wrong", "failed: WatchRule "),
    ] {
        ruled.explains(name, cause).await?;
    }
    Ok(())
}
