//! Server-side apply, mainly the number of requests. The stories cover its semantics.

use serde_json::{Value, json};

use super::*;

#[allow(clippy::needless_pass_by_value, reason = "callers pass JSON literals")]
fn server_side(manifest: Value, settings: Value) -> Value {
    let mut spec = workload([manifest, config_map("second", json!({"a": "b"}))]);
    spec["manifestConfigs"] = json!([{
        "resourceIdentifier": {"group": "apps", "resource": "deployments",
            "namespace": "ns1", "name": "web"},
        "updateStrategy": {"type": "ServerSideApply", "serverSideApply": settings},
    }]);
    spec
}

fn with_replicas(replicas: i64) -> Value {
    let mut object = deployment("web");
    object["spec"]["replicas"] = replicas.into();
    object
}

/// Returns the number of writes to the Deployment.
fn writes(world: &AgentFixture) -> usize {
    let writes = world.spoke_gate.writes();
    let is_deployment = |path: &String| path.contains("/deployments/web");
    writes
        .iter()
        .filter(|(_, path)| is_deployment(path))
        .count()
}

/// Returns the number of reads of the Deployment: one per pass, and another if the apply fails.
fn reads(world: &AgentFixture) -> usize {
    let reads = world.spoke_gate.reads().into_iter();
    reads
        .filter(|(path, _)| path.contains("/deployments/web"))
        .map(|(_, count)| count)
        .sum()
}

#[actix::test]
async fn a_conflict_is_retried_once_per_pass_and_blocks_no_other_manifest() {
    let world = AgentFixture::start().await;
    world
        .create_work("w", server_side(with_replicas(1), json!({})))
        .await;
    world.settled("w").await;
    let other = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"namespace": "ns1", "name": "web"}, "spec": {"replicas": 5},
    });
    let applied = world.spoke.apply(deploy("web"), &other, "other", true);
    applied.await.unwrap();

    world
        .edit_work("w", server_side(with_replicas(3), json!({})))
        .await;
    let work = world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    assert_eq!(manifest_statuses(&work, WORK_APPLIED), ["False", "True"]);
    let text = message(&work, 0, WORK_APPLIED);
    assert!(
        text.contains("\"other\"") && text.contains(".spec.replicas"),
        "{text}"
    );

    // The repair of the other manager's change may be running at this very instant.
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.spoke_gate.clear();
    world.polls(4).await;
    let (writes, reads) = (writes(&world), reads(&world));
    assert!((2..=10).contains(&writes), "{writes} applies in four polls");
    assert_eq!(reads, 2 * writes, "each pass applies once");
    let live = world.get(deploy("web")).await.unwrap();
    assert_eq!(live["spec"]["replicas"], 5);
    world.end().await;
}

#[actix::test]
async fn an_idle_agent_applies_nothing_and_repairs_only_its_own_fields() {
    let world = AgentFixture::start().await;
    let settings = json!({"force": true, "ignoreFields": [
        {"condition": "OnSpokePresent", "jqPathExpressions": [".spec.replicas"]},
    ]});
    world
        .create_work("w", server_side(with_replicas(1), settings))
        .await;
    world.settled("w").await;
    world.spoke_gate.clear();
    world.polls(2).await;
    assert_eq!(world.spoke_gate.writes(), []);

    // Changes to ignored fields and to other managers' fields cause no apply.
    let foreign = |spec: Value| {
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "spec": spec,
            "metadata": {"namespace": "ns1", "name": "web", "labels": {"theirs": "1"}},
        })
    };
    let replicas = foreign(json!({"replicas": 7}));
    let applied = world.spoke.apply(deploy("web"), &replicas, "other", true);
    applied.await.unwrap();
    world.polls(2).await;
    assert_eq!(world.spoke_gate.writes(), []);

    let containers = json!([{"name": "c", "image": "example/drifted:1"}]);
    let image = json!({"replicas": 7, "template": {"spec": {"containers": containers}}});
    let applied = foreign(image);
    let applied = world.spoke.apply(deploy("web"), &applied, "other", true);
    applied.await.unwrap();
    let image = "/spec/template/spec/containers/0/image";
    let repaired = world
        .object(deploy("web"), |object| {
            object.and_then(|object| object.pointer(image)) == Some(&json!("example/web:1"))
        })
        .await
        .unwrap();
    assert_eq!(repaired["spec"]["replicas"], 7);
    assert_eq!(writes(&world), 1);
    world.end().await;
}

#[actix::test]
async fn invalid_settings_are_reported_and_nothing_is_applied() {
    let world = AgentFixture::lenient().await;
    let settings = json!({"fieldManager": "other-manager"});
    world
        .create_work("w", server_side(with_replicas(1), settings))
        .await;
    let work = world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    assert_eq!(
        message(&work, 0, WORK_APPLIED),
        "Failed to apply manifest: updateStrategy.serverSideApply.fieldManager: Invalid value: \
         \"other-manager\": must start with work-agent"
    );
    let expression = ".spec | nope(";
    let settings = json!({"ignoreFields": [
        {"condition": "OnSpokeChange", "jqPathExpressions": [expression]},
    ]});
    world
        .edit_work("w", server_side(with_replicas(1), settings))
        .await;
    let work = world
        .work("w", |work| {
            has_condition(work, WORK_APPLIED, "False")
                && message(work, 0, WORK_APPLIED).contains("ignoreFields")
        })
        .await;
    let manifest = &status(&work).resource_status.manifests[0];
    let applied = muster_api::conditions::find(&manifest.conditions, WORK_APPLIED).unwrap();
    assert_eq!(applied.reason, "AppliedManifestSSAIgnoreFieldError");
    assert!(world.get(deploy("web")).await.is_none());
    world.end().await;
}

/// Returns a spec with one ConfigMap and its update strategy.
fn with_strategy(strategy: &str, data: Value) -> Value {
    let mut spec = workload([config_map("cm1", data)]);
    spec["manifestConfigs"] = json!([{
        "resourceIdentifier": {"resource": "configmaps", "namespace": "ns1", "name": "cm1"},
        "updateStrategy": {"type": strategy},
    }]);
    spec
}

/// Applies each step, and checks that the object has exactly that data and a single owner.
async fn apply_steps(steps: &[(&str, Value)]) {
    let world = AgentFixture::start().await;
    for (step, (strategy, data)) in steps.iter().enumerate() {
        let spec = with_strategy(strategy, data.clone());
        if step == 0 {
            world.create_work("w", spec).await;
        } else {
            world.edit_work("w", spec).await;
        }
        world.settled("w").await;
        let live = world.get(cm("cm1")).await.unwrap();
        assert_eq!(live["data"], *data, "step {step}: {live:#}");
        let owners = live["metadata"]["ownerReferences"].as_array();
        assert_eq!(owners.map(Vec::len), Some(1), "step {step}: {live:#}");
    }
    world.spoke_gate.clear();
    world.polls(3).await;
    assert_eq!(world.spoke_gate.writes(), []);
    world.end().await;
}

#[actix::test]
async fn server_side_apply_removes_keys_written_by_an_update() {
    let steps = [
        ("Update", json!({"k": "1", "old": "1"})),
        ("ServerSideApply", json!({"k": "2"})),
    ];
    apply_steps(&steps).await;
}

#[actix::test]
async fn a_later_server_side_apply_removes_keys_written_by_an_update() {
    let steps = [
        ("Update", json!({"k": "1", "old": "1"})),
        ("ServerSideApply", json!({"k": "1", "old": "1"})),
        ("ServerSideApply", json!({"k": "2"})),
    ];
    apply_steps(&steps).await;
}

#[actix::test]
async fn an_update_removes_keys_written_by_server_side_apply() {
    let steps = [
        ("ServerSideApply", json!({"k": "1", "old": "1"})),
        ("Update", json!({"k": "2", "other": "1"})),
        ("Update", json!({"k": "2"})),
        ("ServerSideApply", json!({"k": "3", "back": "1"})),
        ("ServerSideApply", json!({"k": "3"})),
    ];
    apply_steps(&steps).await;
}

#[actix::test]
async fn returning_to_an_applied_manifest_removes_keys_added_by_an_update() {
    let steps = [
        ("ServerSideApply", json!({"k": "1"})),
        ("Update", json!({"k": "1", "new": "1"})),
        ("ServerSideApply", json!({"k": "1"})),
    ];
    apply_steps(&steps).await;
}

#[actix::test]
async fn fields_to_ignore_are_named_if_the_strategy_is_update() {
    let world = AgentFixture::start().await;
    let settings = json!({"ignoreFields": [
        {"condition": "OnSpokePresent", "jsonPaths": [".spec.replicas"]}]});
    let mut spec = server_side(with_replicas(1), settings);
    spec["manifestConfigs"][0]["updateStrategy"]["type"] = "Update".into();
    world.create_work("w", spec).await;
    let note = work_message(&world.settled("w").await, "OptionIgnored");
    assert!(note.contains("serverSideApply.ignoreFields"), "{note}");
    world.end().await;
}
