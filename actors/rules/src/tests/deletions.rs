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
use super::{area, catalog, list_finished, matched, route, route_in};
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

/// Returns the routes for one rule of the sink `git` in the namespace `ns`.
fn with_rule(items: &Value) -> SetRoutes {
    let rule = json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule",
        "metadata": {"namespace": "ns", "name": "rule"},
        "spec": {"destination": "git", "rules": items}});
    let rule = compile_watch_rule(&serde_json::from_value(rule).unwrap()).unwrap();
    let mut snapshot = RuleSnapshot::default();
    snapshot.rules.insert(rule.name.clone(), Arc::new(rule));
    SetRoutes {
        catalog: Arc::new(catalog()),
        catalog_settled: true,
        snapshot: Arc::new(snapshot),
        ..SetRoutes::default()
    }
}

fn git_sink(command: SetRoutes) -> (SinkRoutes, SinkBuffer) {
    let metrics = SinkMetrics::new("c1", &"git".into());
    let mut buffer = SinkBuffer::new(metrics, QueueCapacity::default(), Delivered::new());
    let mut routes = SinkRoutes::default();
    routes.set(command, "git", &mut buffer);
    (routes, buffer)
}

fn file((group, resource, namespace, name): (&str, &str, &str, &str)) -> Stored {
    Stored {
        key: ObjectKey {
            resource: Resource::new(group, "v1", resource),
            namespace: namespace.into(),
            name: name.into(),
        },
        labels: BTreeMap::new(),
        hash: None,
    }
}

/// Returns the names of the files that go.
fn removed(routes: &SinkRoutes, buffer: &mut SinkBuffer, stored: &[Stored]) -> Vec<String> {
    routes.delete_gone("git", stored, buffer);
    routes.delete_unselected("git", stored, buffer);
    let events = buffer.next_batch(10, 1 << 20);
    buffer.acknowledge_batch();
    let mut names: Vec<_> = events.iter().map(|it| it.key.name.to_string()).collect();
    names.sort();
    names
}

#[test]
fn files_go_if_their_type_is_gone_or_no_rule_selects_them() {
    let items = json!([{"apiGroups": ["", "example.io"], "resources": ["*"]},
        {"apiGroups": ["kept.io"], "resources": ["*"], "operations": ["CREATE"]}]);
    let (mut routes, mut buffer) = git_sink(with_rule(&items));
    assert!(routes.take_search());
    assert!(!routes.take_search());
    let files = [
        ("example.io", "widgets", "ns", "gone"),
        ("other.io", "widgets", "ns", "other-group"),
        ("kept.io", "widgets", "ns", "without-deletions"),
        ("", "configmaps", "ns", "selected"),
        ("", "pods", "ns", "excluded"),
        ("", "configmaps", "b", "elsewhere"),
        ("", "namespaces", "", "cluster-scoped"),
    ];
    let expected = [
        "cluster-scoped",
        "elsewhere",
        "excluded",
        "gone",
        "other-group",
    ];
    assert_eq!(removed(&routes, &mut buffer, &files.map(file)), expected);
}

#[test]
fn no_file_goes_that_an_unknown_or_invalid_rule_may_select() {
    let files = [("", "configmaps", "a", "x"), ("", "configmaps", "b", "y")].map(file);
    let (mut routes, mut buffer) = git_sink(SetRoutes::default());
    assert!(!routes.take_search());
    assert_eq!(removed(&routes, &mut buffer, &files), [""; 0]);
    for (namespace, expected) in [(None, vec![]), (Some("a"), vec!["y"])] {
        let (routes, mut buffer) = git_sink(SetRoutes {
            unplanned: [namespace.map(Arc::<str>::from)].into(),
            ..with_rule(&json!([{"resources": ["secrets"]}]))
        });
        assert_eq!(removed(&routes, &mut buffer, &files), expected);
    }
}

#[test]
fn a_file_with_other_labels_goes_only_after_all_its_areas_are_listed() {
    let items = json!([{"resources": ["configmaps"],
        "labelSelector": {"matchLabels": {"tier": "web"}}}]);
    let (routes, mut buffer) = git_sink(with_rule(&items));
    let files = ["old", "relabelled"].map(|name| file(("", "configmaps", "ns", name)));
    assert_eq!(removed(&routes, &mut buffer, &files), [""; 0]);
    let wide = route_in(Area {
        namespace: None,
        ..area()
    });
    buffer.add_area(&area());
    buffer.add_area(&wide.area);
    buffer.apply(&route(), 1, Observation::ListStarted);
    buffer.apply(&route(), 1, matched("relabelled", 1, 1));
    assert_eq!(buffer.next_batch(10, 1 << 20).len(), 1);
    buffer.acknowledge_batch();
    buffer.apply(&route(), 1, list_finished(&["old", "relabelled"]));
    assert_eq!(removed(&routes, &mut buffer, &files), [""; 0]);
    buffer.apply(&wide, 2, Observation::ListStarted);
    buffer.apply(&wide, 2, list_finished(&["old", "relabelled"]));
    assert_eq!(removed(&routes, &mut buffer, &files), ["old"]);
    // The rules of the area have changed.
    buffer.add_area(&area());
    assert_eq!(removed(&routes, &mut buffer, &files), [""; 0]);
}
