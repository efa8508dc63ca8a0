//! Deeply nested objects and schemas.

use muster_api::constants::MANIFEST_APPLIED;
use serde_json::json;

use super::*;

fn nested(depth: usize) -> Value {
    (0..depth).fold(json!(1), |below, _| json!({"properties": {"p": below}}))
}

/// Returns a CRD that accepts any fields.
fn schemaless_crd() -> Value {
    let schema = json!({"openAPIV3Schema": {
        "type": "object", "x-kubernetes-preserve-unknown-fields": true,
    }});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "odds.odd.example.io"},
        "spec": {
            "group": "odd.example.io", "scope": "Namespaced",
            "names": {"kind": "Odd", "plural": "odds", "singular": "odd", "listKind": "OddList"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    })
}

/// Returns a CRD whose schema is nested `depth` levels deep.
fn deep_crd(depth: usize) -> Value {
    let mut schema = json!({"type": "integer"});
    for _ in 0..depth {
        schema = json!({"type": "object", "properties": {"p": schema}});
    }
    let mut definition = schemaless_crd();
    definition["metadata"]["name"] = "deeps.odd.example.io".into();
    definition["spec"]["names"] =
        json!({"kind": "Deep", "plural": "deeps", "singular": "deep", "listKind": "DeepList"});
    definition["spec"]["versions"][0]["schema"] = json!({ "openAPIV3Schema": schema });
    definition
}

/// Checks that comparing a deep CRD with its manifest terminates, whether the agent created or
/// adopted it.
async fn apply_restart_and_delete(adopted: bool) {
    let name = "deeps.odd.example.io";
    let deep = Target {
        namespace: "",
        ..target("apiextensions.k8s.io", "customresourcedefinitions", name)
    };
    let mut world = AgentFixture::start().await;
    if adopted {
        let _: Value = world.spoke.create(deep, &deep_crd(40)).await.unwrap();
    }
    world.create_work("w", workload([deep_crd(40)])).await;
    world.settled("w").await;
    world.restart().await;
    world.polls(2).await;
    world.settled("w").await;
    world.delete_work("w").await;
    world.work_gone("w").await;
    assert_eq!(world.get(deep).await.is_some(), adopted);
    world.end().await;
}

#[actix::test]
async fn a_deep_crd_survives_an_agent_restart() {
    apply_restart_and_delete(false).await;
}

#[actix::test]
async fn an_existing_deep_crd_is_adopted() {
    apply_restart_and_delete(true).await;
}

#[actix::test]
async fn an_object_nested_too_deeply_fails_only_its_manifest() {
    let world = AgentFixture::start().await;
    let odd = |name: &str| {
        json!({"apiVersion": "odd.example.io/v1", "kind": "Odd",
            "metadata": {"name": name, "namespace": "ns1"}})
    };
    let spec = workload([
        schemaless_crd(),
        odd("flat"),
        odd("deep"),
        config_map("cm1", json!({})),
    ]);
    world.create_work("w", spec).await;
    world.settled("w").await;
    // The embedded server cannot parse an object this deep, so fake the response.
    world.spoke_gate.fail(|method, path| {
        let read = *method == http::Method::GET && path.ends_with("/odds/deep");
        read.then_some(Fault::Body(deep_body()))
    });
    world.cause_pass("w").await;
    let failed = |work: &ManifestWork| manifest_statuses(work, MANIFEST_APPLIED)[2] == "False";
    let work = world.work("w", failed).await;
    assert_eq!(
        manifest_statuses(&work, MANIFEST_APPLIED),
        ["True", "True", "False", "True"]
    );
    let text = message(&work, 2, MANIFEST_APPLIED);
    assert!(text.contains("recursion limit exceeded"), "{text}");
    world.spoke_gate.allow();
    world.settled("w").await;
    world.end().await;
}

fn deep_body() -> String {
    let spec = nested(100).to_string();
    format!(r#"{{"apiVersion":"odd.example.io/v1","kind":"Odd","metadata":{{}},"spec":{spec}}}"#)
}
