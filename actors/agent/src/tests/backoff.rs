//! The cost of a blocked work. Retries back off, even if the work was healthy earlier in the same
//! process. A relevant event ends the wait early.

use muster_api::constants::{WORK_APPLIED, WORK_DELETING};
use serde_json::json;

use super::*;
const MINUTE: Duration = Duration::from_secs(60);

/// Starts with a long poll interval, because polls would hide the cost of retries.
async fn start_agent() -> AgentFixture {
    AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await
}

async fn add_finalizer(world: &AgentFixture, name: &str) {
    let patch = json!({"metadata": {"finalizers": ["x.io/hold"]}});
    world.merge(cm(name), patch).await;
}

/// Lets the backoff grow, then measures for ten minutes. Returns the passes and requests per
/// minute, rounded up.
async fn per_minute(world: &AgentFixture) -> (u64, usize) {
    tokio::time::sleep(5 * MINUTE).await;
    world.hub_gate.clear();
    world.spoke_gate.clear();
    let before = passes(world).await;
    tokio::time::sleep(10 * MINUTE).await;
    let requests = world.hub_gate.requests().len() + world.spoke_gate.requests().len();
    let passes = passes(world).await - before;
    (passes.div_ceil(10), requests.div_ceil(10))
}

/// Returns the pass count of the only work.
async fn passes(world: &AgentFixture) -> u64 {
    let actors = world.deps.registry.report(Duration::from_secs(1)).await;
    let work = actors.iter().find(|actor| actor.role == "ManifestWork");
    work.and_then(|actor| actor.state["passes"].as_u64())
        .unwrap()
}

fn one_config_map() -> Value {
    workload([config_map("cm1", json!({}))])
}

#[actix::test]
async fn a_blocked_deletion_backs_off_and_resumes_when_unblocked() {
    let world = start_agent().await;
    world.create_work("w", one_config_map()).await;
    world.settled("w").await;
    add_finalizer(&world, "cm1").await;
    world.delete_work("w").await;
    let (passes, requests) = per_minute(&world).await;
    assert!(
        passes <= 2 && requests <= 6,
        "{passes} passes, {requests} requests per minute"
    );

    // Removing the record causes a watch event, and nothing is left to wait for.
    world
        .merge(cm("cm1"), json!({"metadata": {"finalizers": null}}))
        .await;
    let record = AgentFixture::record_name("w");
    let record = Target {
        version: "v1",
        namespace: "",
        ..target(
            "work.open-cluster-management.io",
            "appliedmanifestworks",
            &record,
        )
    };
    world
        .merge(record, json!({"metadata": {"finalizers": null}}))
        .await;
    world.work_gone_within(Duration::from_secs(1), "w").await;
    world.end().await;
}

#[actix::test]
async fn a_deletion_resumes_when_a_watched_object_is_gone() {
    let world = start_agent().await;
    let mut spec = one_config_map();
    spec["manifestConfigs"] = json!([{
        "resourceIdentifier": {"resource": "configmaps", "namespace": "ns1", "name": "cm1"},
        "feedbackScrapeType": "Watch",
    }]);
    world.create_work("w", spec).await;
    world.settled("w").await;
    add_finalizer(&world, "cm1").await;
    world.delete_work("w").await;
    let (passes, _) = per_minute(&world).await;
    assert!(passes <= 2, "{passes} passes per minute");
    world
        .merge(cm("cm1"), json!({"metadata": {"finalizers": null}}))
        .await;
    world.work_gone_within(Duration::from_secs(1), "w").await;
    world.end().await;
}

#[actix::test]
async fn blocked_pruning_backs_off() {
    let world = start_agent().await;
    world.create_work("w", one_config_map()).await;
    world.settled("w").await;
    add_finalizer(&world, "cm1").await;
    world
        .edit_work("w", workload([config_map("cm2", json!({}))]))
        .await;
    let (passes, requests) = per_minute(&world).await;
    assert!(
        passes <= 2 && requests <= 10,
        "{passes} passes, {requests} requests per minute"
    );
    world.end().await;
}

#[actix::test]
async fn discovery_of_a_missing_type_is_rate_limited() {
    let world = start_agent().await;
    let odd = json!({"apiVersion": "odd.example.io/v1", "kind": "Odd",
        "metadata": {"name": "o", "namespace": "ns1"}});
    world.create_work("w", workload([odd])).await;
    world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    let (passes, requests) = per_minute(&world).await;
    assert!(
        passes <= 16 && requests <= 20,
        "{passes} passes, {requests} requests per minute"
    );
    world.end().await;
}

/// Rejects all ConfigMap requests, or only writes, and checks that retries back off.
async fn assert_backoff(code: u16, reason: &'static str, only_writes: bool) {
    let world = start_agent().await;
    world.spoke_gate.fail(move |method, path| {
        let affected = path.contains("configmaps") && (!only_writes || method != http::Method::GET);
        affected.then_some(Fault::Refused(code, reason, "no"))
    });
    world.create_work("w", one_config_map()).await;
    world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    let (passes, requests) = per_minute(&world).await;
    assert!(
        passes <= 3 && requests <= 12,
        "{passes} passes, {requests} requests per minute"
    );
    world.end().await;
}

#[actix::test]
async fn retries_back_off_for_a_forbidden_type() {
    assert_backoff(403, "Forbidden", false).await;
}

#[actix::test]
async fn retries_back_off_for_an_invalid_object() {
    assert_backoff(422, "Invalid", true).await;
}

#[actix::test]
async fn retries_back_off_on_server_errors() {
    assert_backoff(500, "InternalError", false).await;
}

/// A record changed by another client counts as changed in every pass, until one can read it.
#[actix::test]
async fn retries_back_off_for_a_changed_but_unreadable_record() {
    let world = start_agent().await;
    world.create_work("w", one_config_map()).await;
    world.settled("w").await;
    world.spoke_gate.fail(|_, path| {
        let refused = Fault::Refused(403, "Forbidden", "no");
        path.contains("/appliedmanifestworks/").then_some(refused)
    });
    let name = AgentFixture::record_name("w");
    let record = Target {
        version: "v1",
        namespace: "",
        ..target(
            "work.open-cluster-management.io",
            "appliedmanifestworks",
            &name,
        )
    };
    world
        .merge(record, json!({"metadata": {"labels": {"by": "others"}}}))
        .await;
    let (passes, requests) = per_minute(&world).await;
    assert!(
        passes <= 3 && requests <= 12,
        "{passes} passes, {requests} requests per minute"
    );
    world.end().await;
}

#[actix::test]
async fn retries_back_off_while_the_cluster_is_unreachable() {
    let world = start_agent().await;
    world.create_work("w", one_config_map()).await;
    world.settled("w").await;
    world.spoke_gate.fail(|_, _| Some(Fault::Broken));
    world
        .edit_work("w", workload([config_map("cm2", json!({}))]))
        .await;
    let (passes, requests) = per_minute(&world).await;
    assert!(
        passes <= 3 && requests <= 14,
        "{passes} passes, {requests} requests per minute"
    );
    world.end().await;
}

#[actix::test]
async fn retries_back_off_while_the_hub_is_unreachable() {
    let world = start_agent().await;
    world.create_work("w", one_config_map()).await;
    world.settled("w").await;
    // The change still arrives, but its status cannot be written.
    world
        .hub_gate
        .fail(|method, _| (method == http::Method::PATCH).then_some(Fault::Broken));
    world
        .edit_work("w", workload([config_map("cm2", json!({}))]))
        .await;
    world.object(cm("cm2"), |object| object.is_some()).await;
    world.hub_gate.fail(|_, _| Some(Fault::Broken));
    let (passes, requests) = per_minute(&world).await;
    assert!(
        passes <= 3 && requests <= 14,
        "{passes} passes, {requests} requests per minute"
    );
    world.end().await;
}

#[actix::test]
async fn retries_back_off_while_the_hub_rejects_the_finalizer() {
    let world = start_agent().await;
    world.hub_gate.fail(|method, _| {
        let refused = Fault::Refused(403, "Forbidden", "no");
        (method == http::Method::PATCH).then_some(refused)
    });
    world.create_work("w", one_config_map()).await;
    let (passes, requests) = per_minute(&world).await;
    assert!(
        passes <= 3 && requests <= 6,
        "{passes} passes, {requests} requests per minute"
    );
    assert!(
        world.get(cm("cm1")).await.is_none(),
        "nothing is applied without the finalizer"
    );
    world.end().await;
}

#[actix::test]
async fn a_deletion_backs_off_while_the_hub_rejects_patches() {
    let world = start_agent().await;
    world.create_work("w", one_config_map()).await;
    world.settled("w").await;
    world.hub_gate.fail(|method, _| {
        let refused = Fault::Refused(403, "Forbidden", "no");
        (method == http::Method::PATCH).then_some(refused)
    });
    world.delete_work("w").await;
    let (passes, requests) = per_minute(&world).await;
    assert!(
        passes <= 3 && requests <= 9,
        "{passes} passes, {requests} requests per minute"
    );
    world.hub_gate.allow();
    world.work_gone_within(MINUTE, "w").await;
    let deleting = |work: &ManifestWork| has_condition(work, WORK_DELETING, "True");
    let left = world.works().get_opt("w").await.unwrap();
    assert!(left.is_none_or(|work| !deleting(&work)));
    world.end().await;
}
