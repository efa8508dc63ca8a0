//! The status of a rule converges, whatever happens to its writes.

use std::time::Duration;

use kube::Api;
use kube::api::{Patch, PatchParams};
use muster_api::rules::WatchRule;
use muster_testing::Fault;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::{RulesFixture, item};

async fn overwrite_status(world: &RulesFixture, status: Value) {
    let api: Api<WatchRule> = Api::namespaced(world.server.client(), "a");
    let patch = Patch::Merge(json!({"status": status}));
    let params = PatchParams::default();
    api.patch_status("maps", &params, &patch).await.unwrap();
}

#[actix::test]
async fn a_resolved_resource_leaves_the_status() {
    let world = RulesFixture::start().await;
    world.put("r", "one", json!([item(&["unknowns"])])).await;
    world.reason_is("r", "TypeUnknown").await;
    assert_eq!(world.status("r").await.unresolved.len(), 1);
    world.put("r", "one", json!([item(&["configmaps"])])).await;
    world.reason_is("r", "Watching").await;
    assert_eq!(world.status("r").await.unresolved, []);
    world.end().await;
}

#[actix::test]
async fn a_rule_without_events_loses_its_last_event_time() {
    let world = RulesFixture::with_maps().await;
    overwrite_status(&world, json!({"lastEventTime": "2026-01-01T00:00:00Z"})).await;
    world.put("maps", "one", json!([item(&["unknowns"])])).await;
    world.reason_is("maps", "TypeUnknown").await;
    assert_eq!(world.status("maps").await.last_event_time, None);
    world.end().await;
}

#[actix::test]
async fn a_slow_write_is_not_overtaken() {
    let world = RulesFixture::start().await;
    let delay = Duration::from_secs(8);
    world.gate.fail_next("/r/status", Fault::Slow(delay));
    world.put("r", "one", json!([item(&["unknowns"])])).await;
    world.reason_is("r", "TypeUnknown").await;
    let latest = world.status("r").await;
    sleep(delay).await;
    assert_eq!(world.status("r").await, latest);
    world.end().await;
}

#[actix::test]
async fn an_overwritten_status_is_repaired_once() {
    let world = RulesFixture::with_maps().await;
    world.write("a", "x", "1", json!({})).await;
    world.reason_is("maps", "Watching").await;
    let minute = Duration::from_secs(60);
    sleep(minute).await;
    let before = world.status("maps").await;

    world.gate.clear();
    overwrite_status(&world, json!({"types": 7})).await;
    sleep(minute).await;
    assert_eq!(world.status("maps").await, before);
    assert_eq!(world.gate.writes().len(), 1);
    world.end().await;
}

#[actix::test]
async fn a_failed_discovery_shows_only_the_message_of_the_server() {
    let world = RulesFixture::start().await;
    let down = Fault::Refused(503, "ServiceUnavailable", "down");
    world
        .gate
        .fail(move |_, path| (path == "/apis").then(|| down.clone()));
    world.put("r", "one", json!([item(&["configmaps"])])).await;
    world.reason_is("r", "Watching").await;
    assert_eq!(world.supervisor().await["discovery"], "down");
    world.end().await;
}
