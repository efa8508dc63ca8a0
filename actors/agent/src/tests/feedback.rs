//! Status feedback.

use muster_api::constants::{STATUS_FEEDBACK_SYNCED, WORK_APPLIED, WORK_AVAILABLE};
use muster_work::feedback::is_truncated;
use serde_json::{Value, json};

use super::*;

fn config(group: &str, resource: &str, name: &str, rules: Value) -> Value {
    let mut config = json!({
        "resourceIdentifier": {
            "group": group, "resource": resource, "namespace": "ns1", "name": name,
        },
    });
    config["feedbackRules"] = rules;
    config
}

fn well_known() -> Value {
    json!([{"type": "WellKnownStatus"}])
}

fn paths(paths: &[(&str, &str)]) -> Value {
    let paths: Vec<_> = paths
        .iter()
        .map(|(name, path)| json!({"name": name, "path": path}))
        .collect();
    json!([{"type": "JSONPaths", "jsonPaths": paths}])
}

fn with_configs(manifests: impl Into<Vec<Value>>, configs: impl Into<Vec<Value>>) -> Value {
    let mut spec = workload(manifests);
    spec["manifestConfigs"] = configs.into().into();
    spec
}

fn replicas(count: i64) -> Value {
    json!({
        "replicas": count, "readyReplicas": count, "availableReplicas": count,
        "updatedReplicas": count,
    })
}

#[actix::test]
async fn a_deployment_reports_its_replicas() {
    let world = AgentFixture::start().await;
    let configs = [config("apps", "deployments", "web", well_known())];
    world
        .create_work("w", with_configs([deployment("web")], configs))
        .await;
    world.settled("w").await;
    let status = json!({
        "replicas": 3, "readyReplicas": 2, "availableReplicas": 2, "updatedReplicas": 3,
    });
    world.set_status(deploy("web"), status).await;
    let expected = [
        ("ReadyReplicas", json!(2)),
        ("Replicas", json!(3)),
        ("AvailableReplicas", json!(2)),
    ];
    let work = world.work("w", |work| values(work, 0) == expected).await;
    assert_eq!(manifest_statuses(&work, STATUS_FEEDBACK_SYNCED), ["True"]);
    world.set_status(deploy("web"), replicas(3)).await;
    let expected = expected.map(|(name, _)| (name, json!(3)));
    world.work("w", |work| values(work, 0) == expected).await;
    world.end().await;
}

#[actix::test]
async fn a_path_to_a_list_fails_only_its_own_value() {
    let world = AgentFixture::start().await;
    let rules = paths(&[
        (
            "Available",
            r#".status.conditions[?(@.type=="Available")].status"#,
        ),
        ("wrong", ".status.conditions"),
    ]);
    let mut config = config("apps", "deployments", "*b", rules);
    config["resourceIdentifier"]["namespace"] = "*".into();
    world
        .create_work("w", with_configs([deployment("web")], [config]))
        .await;
    world.settled("w").await;
    let conditions = json!({"conditions": [{"type": "Available", "status": "True"}]});
    world.set_status(deploy("web"), conditions).await;
    let work = world
        .work("w", |work| {
            values(work, 0) == [("Available", json!("True"))]
        })
        .await;
    assert_eq!(manifest_statuses(&work, STATUS_FEEDBACK_SYNCED), ["False"]);
    let text = message(&work, 0, STATUS_FEEDBACK_SYNCED);
    assert_eq!(
        text,
        "Sync status feedback failed with error \
         the value for wrong is a list, but only a string, a boolean or a 64-bit integer can \
         be reported without the feature gate RawFeedbackJsonString"
    );
    assert!(
        has_condition(&work, WORK_APPLIED, "True") && has_condition(&work, WORK_AVAILABLE, "True")
    );
    world.end().await;
}

/// In the design for single-manifest events, `contentStatus` is the result of the rule named
/// `status`. It is reported even if raw JSON feedback is off.
#[actix::test]
async fn a_single_manifest_work_reports_the_status_of_its_object() {
    let world = AgentFixture::start().await;
    let rules = paths(&[("status", ".status")]);
    let configs = [config("apps", "deployments", "web", rules)];
    world
        .create_work("w", with_configs([deployment("web")], configs))
        .await;
    world.settled("w").await;
    let data_type = "io.open-cluster-management.works.v1alpha1.manifest";
    let annotations = json!({"cloudevents.open-cluster-management.io/datatype": data_type});
    let patch = json!({"metadata": {"annotations": annotations}});
    world.patch_work("w", patch).await;
    // kube-apiserver serializes unset timestamps as null.
    let condition = json!({
        "lastTransitionTime": null, "lastUpdateTime": null, "status": "True", "type": "Progressing",
    });
    let status = json!({"replicas": 3, "conditions": [condition]});
    world.set_status(deploy("web"), status.clone()).await;
    let work = world
        .work("w", |work| {
            values(work, 0)
                .iter()
                .any(|(name, value)| *name == "status" && value["replicas"] == 3)
        })
        .await;
    // kube-apiserver serializes unset timestamps as null.
    let mut reported = status;
    for time in ["lastTransitionTime", "lastUpdateTime"] {
        reported["conditions"][0][time] = Value::Null;
    }
    assert_eq!(values(&work, 0), [("status", reported)]);
    assert_eq!(manifest_statuses(&work, STATUS_FEEDBACK_SYNCED), ["True"]);
    world.end().await;
}

/// A `manifest` event does not name the resource, and an irregular plural cannot be guessed.
#[actix::test]
async fn options_of_a_single_manifest_work_apply_without_a_resource_name() {
    let world = AgentFixture::start().await;
    world.create_work("w", workload([deployment("web")])).await;
    world.settled("w").await;
    let data_type = "io.open-cluster-management.works.v1alpha1.manifest";
    let option = json!({
        "resourceIdentifier": {"resource": "", "name": ""},
        "feedbackRules": paths(&[("name", ".metadata.name")]),
    });
    let patch = json!({
        "metadata": {"annotations": {"cloudevents.open-cluster-management.io/datatype": data_type}},
        "spec": {"manifestConfigs": [option]},
    });
    world.patch_work("w", patch).await;
    let work = world.work("w", |work| !values(work, 0).is_empty()).await;
    assert_eq!(values(&work, 0), [("name", json!("web"))]);
    world.end().await;
}

#[actix::test]
async fn a_kind_without_well_known_status_is_reported() {
    let world = AgentFixture::start().await;
    let account = json!({
        "apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"namespace": "ns1", "name": "sa"},
    });
    let configs = [
        config("apps", "deployments", "web", well_known()),
        config("", "serviceaccounts", "sa", well_known()),
    ];
    world
        .create_work("w", with_configs([deployment("web"), account], configs))
        .await;
    let work = world.settled("w").await;
    assert_eq!(
        manifest_statuses(&work, STATUS_FEEDBACK_SYNCED),
        ["True", "True"]
    );
    assert_eq!(values(&work, 1), []);
    assert_eq!(
        message(&work, 1, STATUS_FEEDBACK_SYNCED),
        "/v1, Kind=ServiceAccount has no well-known status values"
    );
    world.end().await;
}

/// The agent's limit for values can be higher than that of the hub's ManifestWork CRD.
#[actix::test]
async fn a_value_rejected_by_the_hub_does_not_hide_the_others() {
    let world = AgentFixture::with(|settings| {
        settings.feedback.raw_json = true;
        settings.feedback.max_json_raw_bytes = 4096;
    })
    .await;
    let small: Vec<String> = (0..9).map(|n| n.to_string()).collect();
    let mut data: serde_json::Map<String, Value> =
        small.iter().map(|n| (format!("k{n}"), json!(n))).collect();
    data.insert("long".to_owned(), json!("x".repeat(2_000)));
    let names: Vec<(String, String)> = small
        .iter()
        .map(|n| (format!("v{n}"), format!(".data.k{n}")))
        .collect();
    let mut json_paths: Vec<(&str, &str)> = names
        .iter()
        .map(|(name, path)| (&**name, &**path))
        .collect();
    json_paths.insert(4, ("all", ".data"));
    let configs = [config("", "configmaps", "cm", paths(&json_paths))];
    world
        .create_work("w", with_configs([config_map("cm", data.into())], configs))
        .await;
    let work = world
        .work("w", |work| {
            has_condition(work, WORK_APPLIED, "True") && values(work, 0).len() == 9
        })
        .await;
    assert_eq!(manifest_statuses(&work, STATUS_FEEDBACK_SYNCED), ["False"]);
    let text = message(&work, 0, STATUS_FEEDBACK_SYNCED);
    assert!(
        text.starts_with(
            "Sync status feedback failed with error the hub rejected the value for all: Too long"
        ),
        "{text}"
    );
    assert!(has_condition(&work, WORK_APPLIED, "True"));
    // Later polls remember the rejection and write nothing.
    let version = world.settled("w").await.metadata.resource_version;
    let writes = world.hub_gate.writes().len();
    tokio::time::sleep(POLL * 5).await;
    assert_eq!(world.settled("w").await.metadata.resource_version, version);
    assert_eq!(world.hub_gate.writes().len(), writes);
    // The value is reported once it fits.
    let short = json!({"k0": "0"});
    world
        .edit_work(
            "w",
            with_configs(
                [config_map("cm", short)],
                [config("", "configmaps", "cm", paths(&json_paths))],
            ),
        )
        .await;
    let work = world
        .work("w", |work| {
            values(work, 0).iter().any(|(name, _)| *name == "all")
        })
        .await;
    assert_eq!(manifest_statuses(&work, STATUS_FEEDBACK_SYNCED), ["True"]);
    world.end().await;
}

#[actix::test]
async fn lists_are_reported_as_json_when_allowed() {
    let world = AgentFixture::with(|settings| settings.feedback.raw_json = true).await;
    let rules = paths(&[("conditions", ".status.conditions")]);
    let configs = [config("apps", "deployments", "web", rules)];
    world
        .create_work("w", with_configs([deployment("web")], configs))
        .await;
    world.settled("w").await;
    let conditions = json!([{"status": "True", "type": "Available"}]);
    world
        .set_status(deploy("web"), json!({ "conditions": conditions }))
        .await;
    // kube-apiserver serializes unset timestamps as null.
    let reported = json!([{
        "lastTransitionTime": null, "lastUpdateTime": null, "status": "True", "type": "Available",
    }]);
    let work = world
        .work("w", |work| {
            values(work, 0) == [("conditions", reported.clone())]
        })
        .await;
    assert_eq!(manifest_statuses(&work, STATUS_FEEDBACK_SYNCED), ["True"]);
    world.end().await;
}

#[actix::test]
async fn a_daemon_set_reports_its_pod_counts() {
    let world = AgentFixture::start().await;
    let mut daemons = deployment("ds1");
    daemons["kind"] = "DaemonSet".into();
    daemons["spec"].as_object_mut().unwrap().remove("replicas");
    let configs = [config("apps", "daemonsets", "ds1", well_known())];
    world
        .create_work("w", with_configs([daemons], configs))
        .await;
    world.settled("w").await;
    let ds1 = target("apps", "daemonsets", "ds1");
    for (ready, available) in [(2, 2), (3, 3)] {
        let status = json!({
            "numberReady": ready, "desiredNumberScheduled": 3, "numberAvailable": available,
            "currentNumberScheduled": 3, "numberMisscheduled": 0,
        });
        world.set_status(ds1, status).await;
        let expected = [
            ("NumberReady", json!(ready)),
            ("DesiredNumberScheduled", json!(3)),
            ("NumberAvailable", json!(available)),
        ];
        world.work("w", |work| values(work, 0) == expected).await;
    }
    world.end().await;
}

#[actix::test]
async fn wildcard_rules_apply_to_several_objects() {
    let world = AgentFixture::start().await;
    let mut rules = well_known();
    let path = paths(&[("name", ".metadata.name")]);
    rules.as_array_mut().unwrap().push(path[0].clone());
    let mut config = config("apps", "deployments", "deploy*", rules);
    config["resourceIdentifier"]["namespace"] = "*".into();
    let objects = [deployment("deploy1"), deployment("deploy2")];
    world
        .create_work("w", with_configs(objects, [config]))
        .await;
    world.settled("w").await;
    world.set_status(deploy("deploy1"), replicas(3)).await;
    world.set_status(deploy("deploy2"), replicas(4)).await;
    let expected = |count: i64, name: &'static str| {
        [
            ("ReadyReplicas", json!(count)),
            ("Replicas", json!(count)),
            ("AvailableReplicas", json!(count)),
            ("name", json!(name)),
        ]
    };
    let work = world
        .work("w", |work| {
            values(work, 0) == expected(3, "deploy1") && values(work, 1) == expected(4, "deploy2")
        })
        .await;
    assert_eq!(
        manifest_statuses(&work, STATUS_FEEDBACK_SYNCED),
        ["True", "True"]
    );
    world.end().await;
}

#[actix::test]
async fn the_first_matching_rules_win() {
    let world = AgentFixture::start().await;
    let configs = [
        config(
            "apps",
            "deployments",
            "deploy1",
            paths(&[("first", ".metadata.name")]),
        ),
        config(
            "apps",
            "deployments",
            "deploy*",
            paths(&[("second", ".metadata.name")]),
        ),
    ];
    let objects = [deployment("deploy1"), deployment("deploy2")];
    world.create_work("w", with_configs(objects, configs)).await;
    let work = world.settled("w").await;
    assert_eq!(values(&work, 0), [("first", json!("deploy1"))]);
    assert_eq!(values(&work, 1), [("second", json!("deploy2"))]);
    world.end().await;
}

#[actix::test]
async fn a_cluster_scoped_object_reports_feedback() {
    let world = AgentFixture::start().await;
    let namespace = json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ns2"},
    });
    let mut config = config(
        "",
        "namespaces",
        "ns2",
        paths(&[("phase", ".status.phase"), ("name", ".metadata.name")]),
    );
    config["resourceIdentifier"]["namespace"] = "".into();
    config["feedbackScrapeType"] = "Watch".into();
    world
        .create_work("w", with_configs([namespace], [config]))
        .await;
    let work = world.settled("w").await;
    assert_eq!(
        values(&work, 0),
        [("phase", json!("Active")), ("name", json!("ns2"))]
    );
    world.end().await;
}

#[actix::test]
async fn an_invalid_path_is_reported_and_values_are_removed_with_their_rules() {
    let world = AgentFixture::start().await;
    let bad = paths(&[("bad", ".spec["), ("name", ".metadata.name")]);
    let configs = [config("", "configmaps", "cm1", bad)];
    let manifest = || config_map("cm1", json!({}));
    world
        .create_work("w", with_configs([manifest()], configs))
        .await;
    let work = world.settled("w").await;
    assert_eq!(values(&work, 0), [("name", json!("cm1"))]);
    let text = message(&work, 0, STATUS_FEEDBACK_SYNCED);
    assert!(
        text.contains("failed to parse json path .spec[ of bad"),
        "{text}"
    );

    world.edit_work("w", workload([manifest()])).await;
    let work = world.settled("w").await;
    assert_eq!(values(&work, 0), []);
    assert_eq!(manifest_statuses(&work, STATUS_FEEDBACK_SYNCED), ["True"]);
    world.end().await;
}

#[actix::test]
async fn secret_data_stays_on_the_cluster() {
    let world = AgentFixture::start().await;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"namespace": "ns1", "name": "s"}, "stringData": {"token": "hunter2"},
    });
    let rules = paths(&[("token", ".data.token"), ("name", ".metadata.name")]);
    let configs = [config("", "secrets", "s", rules)];
    world
        .create_work("w", with_configs([secret], configs))
        .await;
    let work = world.settled("w").await;
    assert_eq!(values(&work, 0), [("name", json!("s"))]);
    assert_eq!(manifest_statuses(&work, STATUS_FEEDBACK_SYNCED), ["False"]);
    let text = serde_json::to_string(status(&work)).unwrap();
    assert!(
        !text.contains("hunter2") && !text.contains("aHVudGVyMg"),
        "{text}"
    );
    world.end().await;
}

fn refuse_the_next_status_as_too_large(world: &AgentFixture) {
    let mut fault = Some(Fault::Refused(413, "RequestEntityTooLarge", "too large"));
    world
        .hub_gate
        .fail(move |_, path| fault.take_if(|_| path.ends_with("/status")));
}

#[actix::test]
async fn an_oversized_status_is_sent_again_without_its_large_values() {
    let world = AgentFixture::start().await;
    refuse_the_next_status_as_too_large(&world);
    let object = config_map("cm", json!({"large": "x".repeat(500), "small": "x"}));
    let rules = paths(&[("large", ".data.large"), ("small", ".data.small")]);
    let configs = [config("", "configmaps", "cm", rules)];
    world
        .create_work("w", with_configs([object], configs))
        .await;
    let work = world.settled("w").await;
    assert_eq!(values(&work, 0), [("small", json!("x"))]);
    assert_eq!(manifest_statuses(&work, STATUS_FEEDBACK_SYNCED), ["False"]);
    assert!(!is_truncated(&status(&work).conditions));
    world.end().await;
}

#[actix::test]
async fn an_oversized_status_without_large_values_is_truncated() {
    let world = AgentFixture::start().await;
    refuse_the_next_status_as_too_large(&world);
    let objects = ["a", "b", "c", "d", "e"].map(|name| config_map(name, json!({"k": "v"})));
    world.create_work("w", workload(objects.clone())).await;
    let work = world.settled("w").await;
    assert_eq!(manifest_statuses(&work, WORK_APPLIED), ["True"; 2]);
    assert!(is_truncated(&status(&work).conditions));
    world.polls(1).await;
    world.hub_gate.clear();
    world.polls(3).await;
    assert_eq!(world.hub_gate.writes(), []);

    let observed = crate::pass::work_status::observe(status(&work), &[], 1, jiff::Timestamp::MAX);
    assert_eq!(&observed, status(&work), "a watch event changes nothing");

    world.edit_work("w", workload(&objects[..4])).await;
    let work = world.settled("w").await;
    assert_eq!(manifest_statuses(&work, WORK_APPLIED), ["True"; 4]);
    assert!(!is_truncated(&status(&work).conditions));
    world.end().await;
}

#[actix::test]
async fn a_watch_event_does_not_move_an_old_status_to_a_new_generation() {
    let world = AgentFixture::start().await;
    let spec = workload([config_map("a", json!({}))]);
    world.create_work("w", spec).await;
    let work = world.settled("w").await;
    let observed = crate::pass::work_status::observe(status(&work), &[], 2, jiff::Timestamp::MAX);
    assert_eq!(&observed, status(&work));
    world.end().await;
}
