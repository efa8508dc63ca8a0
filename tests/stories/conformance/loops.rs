//! Failures stay isolated, and the agent recovers from them.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::support::agent::Agent;
use crate::support::live::state;
use crate::support::works::{manifest_condition, manifests, shows};
use crate::support::{Backend, Servers, Story, World, eventually, live::LIMIT};

pub(crate) fn stories() -> Vec<Story> {
    let mut stories = on_each_backend![
        a_corrected_spec_is_tried_at_once,
        what_happens_while_the_hub_is_away_is_caught_up_with,
        a_cluster_that_is_away_is_reported_and_found_again,
        its_own_status_gives_the_agent_nothing_to_do,
        secrets_are_in_no_log,
    ];
    stories.extend(once![a_broken_api_group_costs_its_own_kinds_only]);
    stories
}

fn map(agent: &Agent, name: &str) -> Value {
    manifests([agent.config_map(name, json!({"a": "b"}))])
}

async fn a_corrected_spec_is_tried_at_once(world: World) -> Result<()> {
    // No poll helps: only the change of the spec does.
    let agent = Agent::start_with(&world, &["--status-sync-interval=1h"]).await?;
    let mut bad = agent.config_map("cm1", json!({"a": "b"}));
    bad["data"] = json!({"no key/": "b"});
    agent.create("work", manifests([bad])).await?;
    let work = agent.shows("work", &[("Applied", "F")]).await?;
    let applied = manifest_condition(&work, 0, "Applied")?;
    let message = applied["message"].as_str().unwrap_or_default();
    ensure!(message.contains("data[no key/]"), "{applied}");
    agent.reconciles_again("work", 1).await?;

    let good = agent.config_map("cm1", json!({"a": "b"}));
    // The agent's unit tests check the timing on a paused clock.
    agent.edit("work", manifests([good])).await?;
    agent.settled("work").await?;
    Ok(())
}

async fn what_happens_while_the_hub_is_away_is_caught_up_with(world: World) -> Result<()> {
    let agent = Agent::start(&world).await?;
    for work in ["stays", "changes", "goes"] {
        agent.applied(work, map(&agent, work)).await?;
    }
    let stays = agent.cm("stays").get().await?;

    // First without a change, so that only the connection shows the outage.
    agent.hub_proxy().close();
    agent.says_ready(false).await?;
    agent.hub_proxy().reopen();
    agent.says_ready(true).await?;

    agent.hub_proxy().close();
    agent.work("goes").delete().await?;
    agent.edit("changes", map(&agent, "changed")).await?;
    agent.create("new", map(&agent, "new")).await?;
    // The agent keeps enforcing the last known works.
    agent.cm("stays").delete().await?;
    agent.cm("stays").appears().await?;
    agent.cm("goes").get().await?;
    agent.cm("new").is_absent().await?;

    agent.hub_proxy().reopen();
    agent.work("goes").disappears().await?;
    agent.cm("goes").is_absent().await?;
    agent.settled("changes").await?;
    agent.cm("changed").get().await?;
    agent.cm("changes").disappears().await?;
    agent.settled("new").await?;
    let now = agent.cm("stays").get().await?;
    ensure!(state(&stays) != state(&now), "it was recreated");
    Ok(())
}

async fn a_cluster_that_is_away_is_reported_and_found_again(world: World) -> Result<()> {
    let agent = Agent::start(&world).await?;
    agent.applied("work", map(&agent, "cm1")).await?;
    let before = agent.cm("cm1").get().await?;

    agent.spoke_proxy().close();
    let work = agent
        .shows("work", &[("Applied", "F"), ("Available", "U")])
        .await?;
    let available = manifest_condition(&work, 0, "Available")?;
    ensure!(
        available["reason"] == "FetchingResourceFailed",
        "{available}"
    );
    // A deletion waits for it, and says so.
    agent.create("goes", map(&agent, "cm2")).await?;
    agent.shows("goes", &[("Applied", "F")]).await?;
    agent.work("goes").delete().await?;
    agent
        .work("goes")
        .is("say that it waits", |work| {
            work["status"]["conditions"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|condition| condition["type"] == "Deleting" && condition["status"] == "True")
        })
        .await?;

    agent.spoke_proxy().reopen();
    agent.settled("work").await?;
    agent.work("goes").disappears().await?;
    let after = agent.cm("cm1").get().await?;
    ensure!(state(&before) == state(&after), "{before}\n{after}");
    agent.cm("cm2").is_absent().await
}

async fn its_own_status_gives_the_agent_nothing_to_do(world: World) -> Result<()> {
    // No polls, so only the first pass should run.
    let agent = Agent::start_with(&world, &["--status-sync-interval=1h"]).await?;
    agent.applied("work", map(&agent, "cm1")).await?;
    let passes = agent.metric("muster_agent_reconciles_total", "").await?;
    for round in 0..10 {
        let other = json!({"type": "Other", "status": "True", "reason": "Because",
            "message": format!("round {round}"), "lastTransitionTime": "2026-01-02T03:04:05Z"});
        let work = agent.work("work").get().await?;
        let mut conditions = work["status"]["conditions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        conditions.retain(|condition| condition["type"] != "Other");
        conditions.push(other);
        agent
            .work("work")
            .set_status(json!({ "conditions": conditions }))
            .await?;
    }
    // The next work is seen after all of that.
    agent.applied("marker", map(&agent, "cm2")).await?;
    let of_marker = 3.0;
    let more = agent.metric("muster_agent_reconciles_total", "").await? - passes;
    ensure!(more <= of_marker, "{more} passes");
    let work = agent.work("work").get().await?;
    shows(&work, "Applied", "T")?;
    let others = work["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    let others = others.filter(|condition| condition["message"] == "round 9");
    ensure!(others.count() == 1, "conditions of others stay: {work}");
    Ok(())
}

async fn secrets_are_in_no_log(world: World) -> Result<()> {
    let agent = Agent::start(&world).await?;
    let secret = |name: &str, text: &str| {
        json!({"apiVersion": "v1", "kind": "Secret",
            "metadata": {"namespace": agent.name(), "name": name}, "stringData": {"token": text}})
    };
    // One that is applied; one that the server refuses, for its key and for its namespace.
    let mut bad_key = secret("bad-key", "");
    bad_key["stringData"] = json!({"no key/": "yellow-canary-2"});
    let mut nowhere = secret("nowhere", "yellow-canary-3");
    nowhere["metadata"]["namespace"] = "non-existent-namespace".into();
    let mut spec = manifests([secret("good", "yellow-canary-1"), bad_key, nowhere]);
    let path = json!({"type": "JSONPaths", "jsonPaths": [
        {"name": "token", "path": ".data.token"}]});
    let rules = json!({"feedbackRules": [path]});
    spec["manifestConfigs"] = json!([agent.configure("", "secrets", "*", rules)]);
    agent.create("work", spec).await?;
    let work = agent
        .shows(
            "work",
            &[("Applied", "TFF"), ("StatusFeedbackSynced", "F--")],
        )
        .await?;
    agent.reconciles_again("work", 1).await?;
    let log = agent.log()?;
    let span = format!("cluster{{name={}}}:work{{name=work}}:", agent.name());
    let failure = log
        .lines()
        .find(|line| line.contains("reconcile failed, retrying"));
    ensure!(failure.is_some_and(|line| line.contains(&span)), "{log}");
    let status = work["status"].to_string();
    // As text, and as base64 without what depends on its end.
    for text in ["yellow-canary", "eWVsbG93LWNhbmFy"] {
        ensure!(!log.contains(text), "{log}");
        ensure!(!status.contains(text), "{status}");
    }
    Ok(())
}

/// Only a real server has aggregated APIs.
async fn a_broken_api_group_costs_its_own_kinds_only(servers: Arc<Servers>) -> Result<()> {
    let world = World::new(Backend::Real, servers);
    // The broken group would affect discovery in other stories.
    let spoke = world.own_cluster().await?;
    let spoke = spoke.cluster().clone();
    let service = json!({"namespace": "default", "name": "nobody"});
    let api = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": "v1.metrics.example.io"},
        "spec": {"group": "metrics.example.io", "version": "v1", "service": service,
            "insecureSkipTLSVerify": true, "groupPriorityMinimum": 1000, "versionPriority": 15}});
    let rest = spoke.rest();
    rest.post("/apis/apiregistration.k8s.io/v1/apiservices", &api)
        .await?
        .created()?;
    eventually(LIMIT, "the group to be broken", || async {
        let answer = rest.get("/apis/metrics.example.io/v1").await?;
        ensure!(answer.code == 503, "{answer:?}");
        Ok(())
    })
    .await?;

    let mut agent = Agent::between(&world, world.hub().await?, spoke.clone(), &[]).await?;
    agent.run().await?;
    let broken = json!({"apiVersion": "metrics.example.io/v1", "kind": "Gauge",
        "metadata": {"namespace": agent.name(), "name": "gauge"}});
    let both = manifests([broken, agent.config_map("cm1", json!({"a": "b"}))]);
    agent.create("work", both).await?;
    let work = agent
        .shows("work", &[("Applied", "FT"), ("Available", "UT")])
        .await?;
    let applied = manifest_condition(&work, 0, "Applied")?;
    ensure!(applied["message"] != Value::Null, "{applied}");
    agent.applied("other", map(&agent, "cm2")).await?;
    // A removed object may belong to the broken group, so it stays until that is known.
    agent.work("other").delete().await?;
    agent.work("other").disappears().await?;
    agent.cm("cm2").is_absent().await
}
