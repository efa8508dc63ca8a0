//! Deletion of objects, and shutdown.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use muster_watchrules::rule_events::{ObjectKey, QueueCapacity, State};
use muster_watchrules::watch_plan::Resource;
use muster_watchrules::watch_rules::{RuleSnapshot, compile_watch_rule};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::cluster::{MAPS_OF_A, RulesFixture, item};
use super::{catalog, list_finished, route_in};
use crate::metrics::SinkMetrics;
use crate::observation::Observation;
use crate::sink_buffer::SinkBuffer;
use crate::sink_routes::{SetRoutes, SinkRoutes};
use crate::sinks::Stored;
use crate::state_file::Delivered;
use muster_informers::Area;

/// Later changes, relists and the removal of its finalizers produce no events.
#[actix::test]
async fn a_terminating_object_counts_as_deleted() {
    let world = RulesFixture::with_maps().await;
    let api: Api<ConfigMap> = Api::namespaced(world.server.client(), "a");
    let merge = async |name: &str, metadata: Value| {
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        api.patch(name, &PatchParams::default(), &patch)
            .await
            .unwrap();
    };
    for name in ["x", "stays"] {
        world.write("a", name, "1", json!({})).await;
    }
    merge("x", json!({"finalizers": ["a.io/wait"]})).await;
    let mut events = vec!["CREATE x", "CREATE stays"];
    world.expect_events("one", &events).await;
    api.delete("x", &DeleteParams::default()).await.unwrap();
    events.push("DELETE x");
    world.expect_events("one", &events).await;

    merge("x", json!({"labels": {"a": "b"}})).await;
    let opened = world.gate.opened();
    world.put("other", "two", json!([item(&["secrets"])])).await;
    world.reason_is("other", "Watching").await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(world.gate.opened() - opened, 2, "both areas were listed");
    merge("x", json!({"finalizers": null})).await;
    // A new object with the same name is created again.
    assert!(api.get_opt("x").await.unwrap().is_none());
    world.expect_events("one", &events).await;
    world.write("a", "x", "1", json!({})).await;
    events.push("CREATE x");
    world.expect_events("one", &events).await;
    world.end().await;
}

#[actix::test]
async fn deleting_a_collection_delivers_one_deletion_per_object() {
    let world = RulesFixture::with_maps().await;
    for name in ["x", "y", "z"] {
        world.write("a", name, "1", json!({"tier": "web"})).await;
    }
    world.write("a", "stays", "1", json!({})).await;
    let mut events = vec!["CREATE x", "CREATE y", "CREATE z", "CREATE stays"];
    world.expect_events("one", &events).await;
    let api: Api<ConfigMap> = Api::namespaced(world.server.client(), "a");
    let web = ListParams::default().labels("tier=web");
    api.delete_collection(&DeleteParams::default(), &web)
        .await
        .unwrap();
    events.extend(["DELETE x", "DELETE y", "DELETE z"]);
    world.expect_events("one", &events).await;
    world.write("a", "stays", "2", json!({})).await;
    events.push("UPDATE stays");
    world.expect_events("one", &events).await;
    world.end().await;
}

/// Covers an informer's list, a relist and discovery.
#[actix::test]
async fn shutdown_does_not_wait_for_the_api_server() {
    for (part, late) in [(MAPS_OF_A, false), (MAPS_OF_A, true), ("/apis", true)] {
        let world = RulesFixture::start().await;
        if late {
            world
                .put("maps", "one", json!([item(&["configmaps"])]))
                .await;
            world.reason_is("maps", "Watching").await;
        }
        world.gate.slow_down(part, Duration::from_secs(3_600));
        let asked = world.gate.request_count(part);
        let deletions = json!([{"resources": ["configmaps"], "operations": ["DELETE"]}]);
        world.put("maps", "one", deletions).await;
        sleep(Duration::from_secs(5)).await;
        assert!(
            world.gate.request_count(part) > asked,
            "{part} is asked for"
        );
        let before = Instant::now();
        world.end().await;
        assert!(before.elapsed() < Duration::from_secs(6), "{part}");
    }
}

/// Returns the content of a state file.
fn delivered(resource: &Resource, objects: &[(&str, &str)]) -> Vec<(ObjectKey, State)> {
    let of = |(namespace, name): &(&str, &str)| {
        let key = ObjectKey {
            resource: resource.clone(),
            namespace: (*namespace).into(),
            name: (*name).into(),
        };
        let state = State {
            uid: "u".into(),
            version: 1,
            hash: [1; 32],
            on_delete: ["ns/rule".into()].into(),
        };
        (key, state)
    };
    objects.iter().map(of).collect()
}

#[test]
fn an_empty_list_deletes_only_the_objects_of_its_area() {
    let maps = Resource::new("", "v1", "configmaps");
    let secrets = Resource::new("", "v1", "secrets");
    let of = |resource: &Resource, namespace: Option<&str>| Area {
        resource: resource.clone(),
        namespace: namespace.map(Into::into),
    };
    let lists_nothing = |area: &Area| {
        let metrics = SinkMetrics::new("c1", &"log".into());
        let mut restored = delivered(&maps, &[("a", "x"), ("b", "y")]);
        restored.extend(delivered(&secrets, &[("a", "s")]));
        let mut buffer = SinkBuffer::new(
            metrics,
            QueueCapacity::default(),
            restored.into_iter().collect(),
        );
        // The other type is subscribed too, but not listed yet.
        buffer.add_area(&of(&secrets, None));
        buffer.add_area(area);
        let route = route_in(area.clone());
        buffer.apply(&route, 1, Observation::ListStarted);
        buffer.apply(&route, 1, list_finished(&[]));
        let events = buffer.next_batch(10, 1 << 20);
        let events = events.iter();
        let mut events: Vec<String> = events
            .map(|event| {
                format!(
                    "{} {}/{}",
                    event.operation, event.key.namespace, event.key.name
                )
            })
            .collect();
        events.sort();
        events
    };
    assert_eq!(lists_nothing(&of(&maps, Some("a"))), ["DELETE a/x"]);
    assert_eq!(lists_nothing(&of(&maps, Some("c"))), [""; 0]);
    let all = ["DELETE a/x", "DELETE b/y"];
    assert_eq!(lists_nothing(&of(&maps, None)), all);
}

#[test]
fn the_objects_of_a_type_that_is_gone_are_deleted_if_a_rule_selects_them() {
    let rule = json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule",
        "metadata": {"namespace": "a", "name": "rule"},
        "spec": {"destination": "git",
            "rules": [{"apiGroups": ["", "example.io"], "resources": ["*"]}]}});
    let rule = compile_watch_rule(&serde_json::from_value(rule).unwrap()).unwrap();
    let mut snapshot = RuleSnapshot::default();
    snapshot.rules.insert(rule.name.clone(), Arc::new(rule));
    let command = SetRoutes {
        catalog: Arc::new(catalog()),
        catalog_settled: true,
        snapshot: Arc::new(snapshot),
        ..SetRoutes::default()
    };
    let metrics = SinkMetrics::new("c1", &"git".into());
    let mut buffer = SinkBuffer::new(metrics, QueueCapacity::default(), Delivered::new());
    let mut routes = SinkRoutes::default();
    routes.set(command, "git", &mut buffer);
    assert!(routes.take_search().is_some());
    assert!(routes.take_search().is_none());

    let files = [
        ("example.io", "widgets", "a", "gone"),
        ("example.io", "widgets", "b", "elsewhere"),
        ("other.io", "widgets", "a", "unselected"),
        ("", "configmaps", "a", "served"),
        ("", "pods", "a", "excluded"),
        ("", "configmaps", "b", "abandoned"),
    ];
    let stored = files.map(|(group, resource, namespace, name)| Stored {
        key: ObjectKey {
            resource: Resource::new(group, "v1", resource),
            namespace: namespace.into(),
            name: name.into(),
        },
        labels: BTreeMap::new(),
        hash: None,
    });
    routes.delete_gone("git", &stored, &mut buffer);
    // The objects of served types that no rule selects go if the cluster lacks them.
    routes.delete_unselected("git", stored.to_vec(), &mut buffer);
    let events = buffer.next_batch(10, 1 << 20);
    let names: Vec<&str> = events.iter().map(|it| &*it.key.name).collect();
    assert_eq!(names, ["gone", "abandoned"]);
}
