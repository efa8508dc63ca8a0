//! Conditions that a work derives from its objects.

use muster_api::constants::WORK_COMPLETE;

use super::*;

const JOB: Target<'static> = Target {
    group: "batch",
    version: "v1",
    resource: "jobs",
    namespace: "ns1",
    name: "once",
};

#[allow(clippy::needless_pass_by_value, reason = "callers pass JSON literals")]
fn with_rule(mut spec: Value, resource: (&str, &str, &str), rule: Value) -> Value {
    let (group, resource, name) = resource;
    spec["manifestConfigs"] = json!([{
        "resourceIdentifier": {
            "group": group, "resource": resource, "namespace": "ns1", "name": name,
        },
        "conditionRules": [rule],
    }]);
    spec
}

fn complete_by_data() -> Value {
    json!({
        "type": "CEL", "condition": "Complete",
        "celExpressions": ["has(object.data.complete) && object.data.complete == 'true'"],
    })
}

/// Returns a spec that is complete once its ConfigMap has `complete: "true"`.
fn completable_spec() -> Value {
    let objects = workload([config_map("cm1", json!({"a": "b"}))]);
    with_rule(objects, ("", "configmaps", "cm1"), complete_by_data())
}

fn job() -> Value {
    json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": "once", "namespace": "ns1"},
        "spec": {"template": {"spec": {
            "restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}],
        }}},
    })
}

#[actix::test]
async fn a_rule_marks_a_work_complete() {
    let world = AgentFixture::start().await;
    let spec = completable_spec();
    world.create_work("w", spec.clone()).await;
    let work = world.settled("w").await;
    assert_eq!(manifest_statuses(&work, WORK_COMPLETE), ["False"]);
    // Another client marks the object complete. This is also drift, but must not be reverted.
    world
        .merge(cm("cm1"), json!({"data": {"complete": "true"}}))
        .await;
    world
        .work("w", |work| has_condition(work, WORK_COMPLETE, "True"))
        .await;
    let mut spec_complete = spec;
    // A complete object is no longer written, even after drift or another change of the spec.
    world
        .merge(cm("cm1"), json!({"data": {"a": "drift"}}))
        .await;
    spec_complete["deleteOption"] = json!({"ttlSecondsAfterFinished": 600});
    world.edit_work("w", spec_complete.clone()).await;
    world
        .work("w", |work| has_condition(work, WORK_COMPLETE, "True"))
        .await;
    world.polls(2).await;
    let live = world.get(cm("cm1")).await.unwrap();
    assert_eq!(live["data"]["a"], "drift");
    // A change of its own manifest is applied.
    spec_complete["workload"]["manifests"][0]["data"] = json!({"a": "edited", "complete": "true"});
    world.edit_work("w", spec_complete.clone()).await;
    world.settled("w").await;
    assert_eq!(world.get(cm("cm1")).await.unwrap()["data"]["a"], "edited");
    world
        .merge(cm("cm1"), json!({"data": {"a": "drift"}}))
        .await;
    // Without the rule, the work is reconciled again.
    spec_complete["manifestConfigs"] = json!([]);
    world.edit_work("w", spec_complete).await;
    world
        .object(cm("cm1"), |object| object.unwrap()["data"]["a"] == "edited")
        .await;
    let work = world.settled("w").await;
    let conditions = &status(&work).resource_status.manifests[0].conditions;
    assert!(muster_api::conditions::find(conditions, WORK_COMPLETE).is_none());
    world.end().await;
}

/// The object becomes complete while a repair of another field is in flight.
#[actix::test]
async fn an_object_that_completes_during_a_repair_stays_complete() {
    let world = AgentFixture::start().await;
    let spec = completable_spec();
    world.create_work("w", spec).await;
    world.settled("w").await;
    let (in_flight, mut repair) = tokio::sync::mpsc::unbounded_channel();
    world.spoke_gate.fail(move |method, _| {
        (method == http::Method::PUT).then(|| {
            in_flight.send(()).unwrap();
            Fault::Slow(Duration::from_secs(1))
        })
    });
    world
        .merge(cm("cm1"), json!({"data": {"a": "drift"}}))
        .await;
    repair.recv().await.unwrap();
    world
        .merge(cm("cm1"), json!({"data": {"complete": "true"}}))
        .await;
    world
        .work("w", |work| has_condition(work, WORK_COMPLETE, "True"))
        .await;
    let live = world.get(cm("cm1")).await.unwrap();
    assert_eq!(live["data"], json!({"a": "drift", "complete": "true"}));
    world.end().await;
}

#[actix::test]
async fn a_completed_job_is_not_recreated_after_deletion() {
    let world = AgentFixture::start().await;
    let rule = json!({"type": "WellKnownConditions", "condition": "Complete"});
    let spec = with_rule(workload([job()]), ("batch", "jobs", "once"), rule);
    world.create_work("w", spec.clone()).await;
    world.settled("w").await;
    let done = json!({"conditions": [
        {"type": "SuccessCriteriaMet", "status": "True"}, {"type": "Complete", "status": "True"},
    ]});
    world.set_status(JOB, done).await;
    world
        .work("w", |work| has_condition(work, WORK_COMPLETE, "True"))
        .await;
    let uid = world.get(JOB).await.unwrap()["metadata"]["uid"].clone();
    world
        .spoke
        .delete(JOB, uid.as_str().unwrap(), None)
        .await
        .unwrap();
    world.object(JOB, |job| job.is_none()).await;
    world.polls(3).await;
    assert!(world.get(JOB).await.is_none());
    // Not even a new generation runs it again.
    let mut edited = spec;
    edited["deleteOption"] = json!({"propagationPolicy": "Orphan"});
    world.edit_work("w", edited).await;
    let work = world
        .work("w", |work| {
            has_condition(work, WORK_COMPLETE, "True") && has_condition(work, WORK_APPLIED, "True")
        })
        .await;
    assert_eq!(manifest_statuses(&work, WORK_COMPLETE), ["True"]);
    world.polls(2).await;
    assert!(world.get(JOB).await.is_none());
    world.end().await;
}

#[actix::test]
async fn a_deleted_object_has_unknown_conditions_and_no_feedback() {
    let world = AgentFixture::start().await;
    let _: Value = world
        .spoke
        .create(cm("cm1"), &config_map("cm1", json!({"a": "b"})))
        .await
        .unwrap();
    let rule = json!({
        "type": "CEL", "condition": "Fine", "celExpressions": ["object.data.a == 'b'"],
    });
    let mut spec = with_rule(
        workload([config_map("cm1", json!({}))]),
        ("", "configmaps", "cm1"),
        rule,
    );
    spec["manifestConfigs"][0]["updateStrategy"] = json!({"type": "ReadOnly"});
    spec["manifestConfigs"][0]["feedbackRules"] = json!([{
        "type": "JSONPaths", "jsonPaths": [{"name": "a", "path": ".data.a"}],
    }]);
    world.create_work("w", spec).await;
    let work = world.settled("w").await;
    assert_eq!(manifest_statuses(&work, "Fine"), ["True"]);
    assert_eq!(values(&work, 0), [("a", json!("b"))]);
    let uid = world.get(cm("cm1")).await.unwrap()["metadata"]["uid"].clone();
    world
        .spoke
        .delete(cm("cm1"), uid.as_str().unwrap(), None)
        .await
        .unwrap();
    let work = world
        .work("w", |work| has_condition(work, "Fine", "Unknown"))
        .await;
    assert_eq!(message(&work, 0, "Fine"), "the object does not exist");
    assert_eq!(values(&work, 0), []);
    assert_eq!(
        message(&work, 0, "StatusFeedbackSynced"),
        "Sync status feedback failed with error the object does not exist"
    );
    world.hub_gate.clear();
    world.polls(2).await;
    assert_eq!(world.hub_gate.writes(), [], "reported only once");
    world.end().await;
}

#[actix::test]
async fn a_well_known_rule_judges_the_object_that_it_names() {
    let world = AgentFixture::start().await;
    let rule = json!({"type": "WellKnownConditions", "condition": "Progressing"});
    let objects = workload([deployment("web"), deployment("other")]);
    world
        .create_work(
            "w",
            with_rule(objects, ("apps", "deployments", "web"), rule),
        )
        .await;
    let work = world.settled("w").await;
    let judged = status(&work).resource_status.manifests.iter();
    let judged = judged.map(|it| it.conditions.iter().any(|it| it.type_ == "Progressing"));
    assert_eq!(judged.collect::<Vec<_>>(), [true, false]);
}

#[actix::test]
async fn a_kustomization_is_done_with_the_present_revision_of_its_source() {
    let world = AgentFixture::start().await;
    let types = [
        (
            "kustomize.toolkit.fluxcd.io",
            "Kustomization",
            "kustomizations",
        ),
        (
            "source.toolkit.fluxcd.io",
            "GitRepository",
            "gitrepositories",
        ),
    ];
    let crds = types.map(|(group, kind, plural)| json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {"group": group, "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}));
    world.create_work("crds", workload(crds)).await;
    let mut spec = workload(types.map(|(group, kind, _)| json!({
        "apiVersion": format!("{group}/v1"), "kind": kind, "metadata": {"name": "app", "namespace": "ns1"},
        "spec": {"sourceRef": {"kind": "GitRepository", "name": "app"}}})));
    spec["manifestConfigs"] = json!([muster_contract::entries::health_request()]);
    world.create_work("w", spec).await;
    world
        .work("w", |it| has_condition(it, "Applied", "True"))
        .await;
    let [follower, source] = types.map(|(group, _, plural)| target(group, plural, "app"));
    let ready = |revision: &str| {
        json!({"observedGeneration": 1, "lastAppliedRevision": revision,
        "artifact": {"revision": revision}, "conditions": [{"type": "Ready", "status": "True"}]})
    };
    for revision in ["v1", "v2"] {
        world.set_status(source, ready(revision)).await;
        let is_behind =
            |it: &ManifestWork| manifest_statuses(it, "Progressing") == ["True", "False"];
        world.work("w", is_behind).await;
        world.set_status(follower, ready(revision)).await;
        world
            .work("w", |it| has_condition(it, "Progressing", "False"))
            .await;
    }
}
