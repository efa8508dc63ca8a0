//! Changes of served types and versions, also across restarts, on a paused clock.

use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams,
};
use muster_api::rules::WatchRule;
use muster_apiserver::ApiServer;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::{Options, RulesFixture};

/// Returns the Widget CRD with these versions. The last is the storage version.
fn crd_of(versions: &[&str]) -> Value {
    let stored = versions.last();
    let version = |name| {
        json!({"name": name, "served": true, "storage": Some(name) == stored, "schema":
            {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}})
    };
    let versions: Vec<Value> = versions.iter().map(version).collect();
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.io"},
        "spec": {"group": "example.io", "scope": "Namespaced",
            "names": {"plural": "widgets", "singular": "widget", "kind": "Widget"},
            "versions": versions}})
}

pub(super) fn crd() -> Value {
    crd_of(&["v1"])
}

pub(super) fn crds(server: &ApiServer) -> Api<DynamicObject> {
    let gvk = GroupVersionKind::gvk("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    Api::all_with(server.client(), &ApiResource::from_gvk(&gvk))
}

fn widgets_in(server: &ApiServer, version: &str) -> Api<DynamicObject> {
    let gvk = GroupVersionKind::gvk("example.io", version, "Widget");
    Api::namespaced_with(server.client(), "a", &ApiResource::from_gvk(&gvk))
}

pub(super) fn widgets(server: &ApiServer) -> Api<DynamicObject> {
    widgets_in(server, "v1")
}

pub(super) async fn create(api: &Api<DynamicObject>, object: Value) {
    let object: DynamicObject = serde_json::from_value(object).unwrap();
    // A new CRD is served after a short delay.
    for _ in 0..100 {
        match api.create(&PostParams::default(), &object).await {
            Ok(_) => return,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
    panic!("not created: {object:?}");
}

pub(super) fn widget(name: &str) -> Value {
    json!({"apiVersion": "example.io/v1", "kind": "Widget",
        "metadata": {"name": name}, "data": {"a": "1"}})
}

pub(super) fn of_widgets() -> Value {
    json!([{"apiGroups": ["example.io"], "resources": ["widgets"]}])
}

#[actix::test]
async fn a_group_that_fails_at_startup_keeps_its_sink_state() {
    let folder = tempfile::tempdir().unwrap();
    let world = RulesFixture::start_as(Options::persistent(&folder, None)).await;
    let server = world.server.clone();
    create(&crds(&server), crd()).await;
    for name in ["w1", "w2"] {
        create(&widgets(&server), widget(name)).await;
    }
    world.put("widgets", "one", of_widgets()).await;
    world
        .expect_events("one", &["CREATE w1", "CREATE w2"])
        .await;
    world.end().await;
    let gone = widgets(&server);
    gone.delete("w1", &DeleteParams::default()).await.unwrap();

    let start = Options::persistent(&folder, Some(&server));
    start.gate.make_stale("example.io");
    let world = RulesFixture::start_as(start).await;
    world.reason_is("widgets", "DiscoveryFailed").await;
    // The state is kept for the whole outage.
    sleep(Duration::from_secs(300)).await;
    world.expect_events("one", &[]).await;
    world.gate.allow();
    world.expect_events("one", &["DELETE w1"]).await;
    world.reason_is("widgets", "Watching").await;
    world.end().await;
}

#[actix::test]
async fn a_slow_rule_list_is_not_treated_as_empty() {
    let folder = tempfile::tempdir().unwrap();
    let world = RulesFixture::start_as(Options::persistent(&folder, None)).await;
    let server = world.server.clone();
    for name in ["x", "y"] {
        world.write("a", name, "1", json!({})).await;
    }
    for n in 0..50 {
        let items = json!([{"resources": ["configmaps"]}]);
        world.put(&format!("r{n:02}"), "one", items).await;
    }
    world.expect_events("one", &["CREATE x", "CREATE y"]).await;
    world.end().await;

    for kind in ["/watchrules", "/clusterwatchrules"] {
        let start = Options::persistent(&folder, Some(&server));
        start.gate.slow_down(kind, Duration::from_secs(5));
        let world = RulesFixture::start_as(start).await;
        world.reason_is("r49", "Watching").await;
        let value = kind.len().to_string();
        world.write("a", "x", &value, json!({})).await;
        world.expect_events("one", &["UPDATE x"]).await;
        world.end().await;
    }
}

#[actix::test]
async fn unclaimed_restored_objects_are_forgotten() {
    let folder = tempfile::tempdir().unwrap();
    let world = RulesFixture::start_as(Options::persistent(&folder, None)).await;
    let server = world.server.clone();
    world.write("a", "x", "1", json!({})).await;
    world
        .put("maps", "one", json!([{"resources": ["configmaps"]}]))
        .await;
    world.expect_events("one", &["CREATE x"]).await;
    world.end().await;
    let rules: Api<WatchRule> = Api::namespaced(server.client(), "a");
    rules
        .delete("maps", &DeleteParams::default())
        .await
        .unwrap();

    let world = RulesFixture::start_as(Options::persistent(&folder, Some(&server))).await;
    sleep(Duration::from_secs(120)).await;
    world.expect_events("one", &[]).await;
    world
        .put("maps", "one", json!([{"resources": ["configmaps"]}]))
        .await;
    world.expect_events("one", &["CREATE x"]).await;
    world.end().await;
}

#[actix::test]
async fn a_namespace_that_went_with_its_rule_during_a_restart_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let world = RulesFixture::start_as(Options::persistent(&folder, None)).await;
    let server = world.server.clone();
    world.write("a", "x", "1", json!({})).await;
    world
        .put("maps", "one", json!([{"resources": ["configmaps"]}]))
        .await;
    world.expect_events("one", &["CREATE x"]).await;
    world.end().await;
    let params = DeleteParams::default();
    let rules: Api<WatchRule> = Api::namespaced(server.client(), "a");
    rules.delete("maps", &params).await.unwrap();
    let namespaces: Api<Namespace> = Api::all(server.client());
    namespaces.delete("a", &params).await.unwrap();

    let world = RulesFixture::start_as(Options::persistent(&folder, Some(&server))).await;
    world.expect_events("one", &["DELETE x"]).await;
    world.end().await;
}

/// Each object is deleted in the old version and created in the new one.
#[actix::test]
async fn objects_follow_the_preferred_version() {
    let world = RulesFixture::start().await;
    let server = world.server.clone();
    create(&crds(&server), crd_of(&["v1beta1"])).await;
    for name in ["w1", "w2"] {
        let mut widget = widget(name);
        widget["apiVersion"] = json!("example.io/v1beta1");
        create(&widgets_in(&server, "v1beta1"), widget).await;
    }
    world.put("widgets", "one", of_widgets()).await;
    let before = ["CREATE w1", "CREATE w2"];
    world.expect_events("one", &before).await;
    let patch = Patch::Merge(crd_of(&["v1beta1", "v1"]));
    let params = PatchParams::default();
    crds(&server)
        .patch("widgets.example.io", &params, &patch)
        .await
        .unwrap();
    let moves = ["DELETE w1", "CREATE w1", "DELETE w2", "CREATE w2"];
    world
        .expect_events("one", &[&before[..], &moves].concat())
        .await;
    let received = world.fake_sinks["one"].received.lock().unwrap().clone();
    let versions = received.iter().map(|event| event.key.resource.version());
    let expected = ["v1beta1", "v1beta1", "v1beta1", "v1", "v1beta1", "v1"];
    assert!(versions.eq(expected));
    // A rule may name both versions. The sink keeps the objects of one that is then dropped.
    let both = json!([{"apiGroups": ["example.io"], "apiVersions": ["v1beta1", "v1"],
        "resources": ["widgets"]}]);
    world.put("widgets", "one", both).await;
    let mut events = [&before[..], &moves, &before].concat();
    world.expect_events("one", &events).await;
    world.put("widgets", "one", of_widgets()).await;
    sleep(Duration::from_secs(100)).await;
    let gone = widgets(&server);
    gone.delete("w1", &DeleteParams::default()).await.unwrap();
    events.push("DELETE w1");
    world.expect_events("one", &events).await;
    world.end().await;
}

#[actix::test]
async fn objects_follow_the_preferred_version_across_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let world = RulesFixture::start_as(Options::persistent(&folder, None)).await;
    let server = world.server.clone();
    create(&crds(&server), crd_of(&["v1beta1"])).await;
    let mut old = widget("w1");
    old["apiVersion"] = json!("example.io/v1beta1");
    create(&widgets_in(&server, "v1beta1"), old).await;
    world.put("widgets", "one", of_widgets()).await;
    world.expect_events("one", &["CREATE w1"]).await;
    world.end().await;
    let patch = Patch::Merge(crd_of(&["v1beta1", "v1"]));
    let params = PatchParams::default();
    crds(&server)
        .patch("widgets.example.io", &params, &patch)
        .await
        .unwrap();
    let world = RulesFixture::start_as(Options::persistent(&folder, Some(&server))).await;
    world
        .expect_events("one", &["CREATE w1", "DELETE w1"])
        .await;
    let received = world.fake_sinks["one"].received.lock().unwrap().clone();
    let versions = received.iter().map(|event| event.key.resource.version());
    assert!(versions.eq(["v1", "v1beta1"]));
    world.end().await;
}
