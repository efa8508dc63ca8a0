//! Deletion of works and their objects.

use muster_api::constants::{WORK_APPLIED, WORK_DELETING};
use serde_json::{Value, json};

use super::apply::{CRD, crd_and_object};
use super::*;
use muster_testing::Warnings;

async fn add_finalizer(world: &AgentFixture, target: Target<'_>) {
    world
        .merge(target, json!({"metadata": {"finalizers": ["x.io/hold"]}}))
        .await;
}

async fn remove_finalizers(world: &AgentFixture, target: Target<'_>) {
    world
        .merge(target, json!({"metadata": {"finalizers": null}}))
        .await;
}

fn three_config_maps() -> Value {
    workload(["cm1", "cm2", "cm3"].map(|name| config_map(name, json!({}))))
}

#[actix::test]
async fn deleting_a_work_deletes_its_objects() {
    let world = AgentFixture::start().await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    world.delete_work("w").await;
    world.work_gone("w").await;
    assert!(world.get(cm("cm1")).await.is_none());
    assert!(world.record("w").await.is_none());
    world.end().await;
}

#[actix::test]
async fn a_partially_applied_work_is_fully_deleted() {
    let world = AgentFixture::start().await;
    let mut misplaced = config_map("cm1", json!({}));
    misplaced["metadata"]["namespace"] = "non-existent-namespace".into();
    let cm2 = config_map("cm2", json!({}));
    world.create_work("w", workload([misplaced, cm2])).await;
    world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    world.delete_work("w").await;
    world.work_gone("w").await;
    assert!(world.get(cm("cm2")).await.is_none());
    assert!(world.record("w").await.is_none());
    world.end().await;
}

#[actix::test]
async fn a_crd_and_its_object_are_deleted_together() {
    let world = AgentFixture::start().await;
    world.create_work("w", crd_and_object()).await;
    world.settled("w").await;
    world.delete_work("w").await;
    world.work_gone("w").await;
    assert!(world.get(CRD).await.is_none());
    assert!(world.record("w").await.is_none());
    world.end().await;
}

#[actix::test]
async fn a_pruned_object_stays_recorded_until_its_finalizer_is_removed() {
    let world = AgentFixture::start().await;
    world.create_work("w", three_config_maps()).await;
    world.settled("w").await;
    add_finalizer(&world, cm("cm1")).await;
    let rest = ["cm2", "cm3"].map(|name| config_map(name, json!({})));
    world.edit_work("w", workload(rest)).await;
    world.settled("w").await;
    let deleting = |object: Option<&Value>| {
        object.is_some_and(|object| object["metadata"]["deletionTimestamp"].is_string())
    };
    world.object(cm("cm1"), deleting).await;
    let all = ["configmaps/cm1", "configmaps/cm2", "configmaps/cm3"];
    assert_eq!(world.recorded("w").await, all, "recorded until it is gone");

    // Let the backoff grow.
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(world.recorded("w").await, all);
    remove_finalizers(&world, cm("cm1")).await;
    let started = tokio::time::Instant::now();
    eventually(|| world.recorded("w"), |names| names == &all[1..]).await;
    assert!(started.elapsed() <= Duration::from_secs(60));
    assert!(world.get(cm("cm1")).await.is_none());
    world.end().await;
}

#[actix::test]
async fn a_blocked_deletion_reports_its_blocker() {
    let world = AgentFixture::start().await;
    world.create_work("w", three_config_maps()).await;
    world.settled("w").await;
    for name in ["cm1", "cm2"] {
        add_finalizer(&world, cm(name)).await;
    }
    world.delete_work("w").await;
    let text = |work: &ManifestWork| {
        muster_api::conditions::find(&status(work).conditions, WORK_DELETING)
            .map(|condition| condition.message.clone())
            .unwrap_or_default()
    };
    let work = world
        .work("w", |work| has_condition(work, WORK_DELETING, "True"))
        .await;
    assert_eq!(
        text(&work),
        "ManifestWork is being deleted: waiting for configmaps ns1/cm1 (finalizer x.io/hold)"
    );
    assert!(
        world.get(cm("cm3")).await.is_none(),
        "objects without a finalizer are deleted"
    );
    assert!(world.record("w").await.is_some());

    remove_finalizers(&world, cm("cm1")).await;
    world.work("w", |work| text(work).contains("cm2")).await;
    assert_eq!(world.recorded("w").await, ["configmaps/cm2"]);
    remove_finalizers(&world, cm("cm2")).await;
    world.work_gone("w").await;
    assert!(world.record("w").await.is_none());
    world.end().await;
}

#[actix::test]
async fn a_recreated_work_is_applied_again() {
    let world = AgentFixture::start().await;
    world
        .create_work("w", workload([config_map("cm1", json!({"a": "1"}))]))
        .await;
    world.settled("w").await;
    let first = world.get(cm("cm1")).await.unwrap();
    world.delete_work("w").await;
    world.work_gone("w").await;
    world
        .create_work("w", workload([config_map("cm1", json!({"a": "2"}))]))
        .await;
    world.settled("w").await;
    let second = world.get(cm("cm1")).await.unwrap();
    assert_ne!(first["metadata"]["uid"], second["metadata"]["uid"]);
    assert_eq!(second["data"]["a"], "2");
    world.end().await;
}

#[actix::test]
async fn nothing_is_removed_before_the_first_apply() {
    let world = AgentFixture::start().await;
    world.create_work("w", three_config_maps()).await;
    world.settled("w").await;
    let uid = world.get(cm("cm1")).await.unwrap()["metadata"]["uid"].clone();
    assert!(stop(&world.agent, Duration::from_secs(10)).await);

    // Simulate a hub restored from backup: an older spec and no status.
    world
        .patch_work_status("w", json!({"conditions": null, "resourceStatus": null}))
        .await;
    let rest = ["cm2", "cm3"].map(|name| config_map(name, json!({})));
    world.edit_work("w", workload(rest)).await;
    world.hub_gate.fail(|method, path| {
        let status = method == "PATCH" && path.ends_with("/status");
        status.then_some(Fault::Refused(403, "Forbidden", "not yet"))
    });
    world.spoke_gate.clear();
    let agent = start(world.deps.clone());
    world.polls(3).await;
    let deletes = world
        .spoke_gate
        .writes()
        .into_iter()
        .filter(|(method, _)| method == "DELETE");
    assert_eq!(deletes.count(), 0);
    assert_eq!(world.get(cm("cm1")).await.unwrap()["metadata"]["uid"], uid);
    assert_eq!(
        world.recorded("w").await.len(),
        3,
        "remaining objects stay recorded"
    );

    // Pruning starts once the hub's status shows this spec as applied.
    world.hub_gate.allow();
    world.object(cm("cm1"), |object| object.is_none()).await;
    AgentFixture { agent, ..world }.end().await;
}

#[actix::test]
async fn an_object_recreated_by_another_client_is_kept() {
    let world = AgentFixture::start().await;
    world
        .create_work(
            "w",
            workload([config_map("cm1", json!({})), config_map("cm2", json!({}))]),
        )
        .await;
    world.settled("w").await;
    // Another client deletes and recreates the object between two polls.
    world.spoke_gate.fail(|method, path| {
        let applies = method == "POST" && path.ends_with("/configmaps");
        applies.then_some(Fault::Refused(403, "Forbidden", "not now"))
    });
    let uid = world.get(cm("cm1")).await.unwrap()["metadata"]["uid"].clone();
    world
        .spoke
        .delete(cm("cm1"), uid.as_str().unwrap(), None)
        .await
        .unwrap();
    let foreign = config_map("cm1", json!({"owner": "another client"}));
    let _: Value = world.spoke.create(cm("cm1"), &foreign).await.unwrap();
    world.delete_work("w").await;
    world.work_gone("w").await;
    let live = world.get(cm("cm1")).await.unwrap();
    assert_eq!(live["data"]["owner"], "another client");
    assert!(world.get(cm("cm2")).await.is_none());
    world.end().await;
}

#[actix::test]
async fn a_shared_object_is_deleted_with_its_last_work() {
    let world = AgentFixture::start().await;
    for name in ["w1", "w2"] {
        world
            .create_work(name, workload([config_map("cm1", json!({"a": "b"}))]))
            .await;
        world.settled(name).await;
    }
    let owners = |object: &Value| {
        let references = object["metadata"]["ownerReferences"].as_array().unwrap();
        let names = references
            .iter()
            .map(|reference| reference["name"].as_str().unwrap());
        names.map(str::to_owned).collect::<Vec<_>>()
    };
    let both = [
        AgentFixture::record_name("w1"),
        AgentFixture::record_name("w2"),
    ];
    assert_eq!(owners(&world.get(cm("cm1")).await.unwrap()), both);
    world.delete_work("w1").await;
    world.work_gone("w1").await;
    assert_eq!(owners(&world.get(cm("cm1")).await.unwrap()), both[1..]);
    world.delete_work("w2").await;
    world.work_gone("w2").await;
    assert!(world.get(cm("cm1")).await.is_none());
    world.end().await;
}

#[actix::test]
async fn an_object_that_gets_another_owner_during_its_deletion_stays() {
    let world = AgentFixture::start().await;
    let spec = || workload([config_map("cm1", json!({"a": "b"}))]);
    world.create_work("w1", spec()).await;
    world.settled("w1").await;
    let uid = world.get(cm("cm1")).await.unwrap()["metadata"]["uid"].clone();
    world.spoke_gate.fail(|method, path| {
        (method == http::Method::DELETE && path.ends_with("/cm1")).then_some(Fault::Held)
    });
    world.delete_work("w1").await;
    world.spoke_gate.wait_for_held().await;
    world.create_work("w2", spec()).await;
    world.settled("w2").await;
    world.spoke_gate.release();
    world.work_gone("w1").await;
    assert_eq!(world.get(cm("cm1")).await.unwrap()["metadata"]["uid"], uid);
    world.end().await;
}

#[actix::test]
async fn orphaned_objects_are_kept() {
    let world = AgentFixture::start().await;
    let spec = |names: &[&str]| {
        let objects: Vec<_> = names
            .iter()
            .map(|name| config_map(name, json!({})))
            .collect();
        let mut spec = workload(objects);
        spec["deleteOption"] = json!({
            "propagationPolicy": "SelectivelyOrphan",
            "selectivelyOrphans": {"orphaningRules": [
                {"group": "", "resource": "configmaps", "namespace": "ns1", "name": "a"},
            ]},
        });
        spec
    };
    world.create_work("w", spec(&["a", "b"])).await;
    world.settled("w").await;
    world.edit_work("w", spec(&["b"])).await;
    world.settled("w").await;
    eventually(|| world.recorded("w"), |names| names == &["configmaps/b"]).await;
    world.delete_work("w").await;
    world.work_gone("w").await;
    let kept = world.get(cm("a")).await.unwrap();
    let references = &kept["metadata"]["ownerReferences"];
    assert!(
        references.as_array().is_none_or(Vec::is_empty),
        "{references}"
    );
    assert!(world.get(cm("b")).await.is_none());
    world.end().await;
}

#[actix::test]
async fn a_deleted_record_is_recreated_and_owns_its_objects() {
    let world = AgentFixture::start().await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    let old = world.record("w").await.unwrap();
    crate::client::applied_work::delete(&world.spoke, &old)
        .await
        .unwrap();
    let is_new = |record: &Option<AppliedManifestWork>| {
        record
            .as_ref()
            .is_some_and(|record| record.metadata.uid != old.metadata.uid)
    };
    let new = eventually(|| world.record("w"), is_new).await.unwrap();
    let owned = |object: Option<&Value>| {
        let uid = object.map(|object| &object["metadata"]["ownerReferences"][0]["uid"]);
        uid.is_some_and(|uid| uid.as_str() == new.metadata.uid.as_deref())
    };
    world.object(cm("cm1"), owned).await;
    world.end().await;
}

#[actix::test]
async fn nothing_is_removed_while_a_manifest_cannot_be_resolved() {
    let world = AgentFixture::start().await;
    world.create_work("w", three_config_maps()).await;
    world.settled("w").await;
    let [widget, crd] =
        [0, 1].map(|index| crd_and_object()["workload"]["manifests"][index].clone());
    world
        .edit_work("w", workload([config_map("cm1", json!({})), widget]))
        .await;
    world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    world.polls(3).await;
    assert!(
        world.get(cm("cm2")).await.is_some(),
        "the unknown kind may be a rename of it"
    );
    assert_eq!(world.recorded("w").await.len(), 3);

    let _: Value = world.spoke.create(CRD, &crd).await.unwrap();
    world.settled("w").await;
    world.object(cm("cm2"), |object| object.is_none()).await;
    let names = ["configmaps/cm1", "guestbooks/guestbook1"];
    eventually(|| world.recorded("w"), |recorded| recorded == &names).await;
    world.end().await;
}

#[actix::test]
async fn a_deletion_sends_one_request_per_pass_to_an_unresponsive_cluster() {
    let world = AgentFixture::start().await;
    world.create_work("w", three_config_maps()).await;
    world.settled("w").await;
    world
        .spoke_gate
        .fail(|_, path| path.contains("/configmaps/").then_some(Fault::Silent));
    let started = tokio::time::Instant::now();
    world.delete_work("w").await;
    let deleting = |work: &ManifestWork| has_condition(work, WORK_DELETING, "True");
    // Allow for two timeouts: a poll that may be in flight, and one request of the deletion.
    world
        .work_within(Duration::from_secs(80), "w", deleting)
        .await;
    assert!(
        started.elapsed() < Duration::from_secs(70),
        "{:?}",
        started.elapsed()
    );
    world.spoke_gate.allow();
    world.work_gone_within(Duration::from_secs(90), "w").await;
    world.end().await;
}

#[actix::test]
async fn a_work_replaced_at_once_is_applied_by_a_new_actor() {
    let world = AgentFixture::start().await;
    for round in 0..5 {
        let n = round.to_string();
        let work = world
            .create_work("w", workload([config_map("cm1", json!({ "n": n }))]))
            .await;
        let settled = world.settled("w").await;
        assert_eq!(settled.metadata.uid, work.metadata.uid);
        assert_eq!(world.get(cm("cm1")).await.unwrap()["data"]["n"], n.as_str());
        // Force the deletion, so that the work can be recreated immediately.
        world
            .patch_work("w", json!({"metadata": {"finalizers": null}}))
            .await;
        world.delete_work("w").await;
    }
    world.end().await;
}

const GEARS: Target<'static> = Target {
    group: "apiextensions.k8s.io",
    version: "v1",
    resource: "customresourcedefinitions",
    namespace: "",
    name: "gears.example.org",
};

fn gears(alpha_is_served: bool, v1_is_served: bool) -> Value {
    let schema = json!({"openAPIV3Schema": {
        "type": "object", "x-kubernetes-preserve-unknown-fields": true,
    }});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "gears.example.org"},
        "spec": {
            "group": "example.org", "scope": "Namespaced",
            "names": {"kind": "Gear", "plural": "gears", "singular": "gear", "listKind": "GearList"},
            "versions": [
                {"name": "v1alpha1", "served": alpha_is_served, "storage": false, "schema": schema},
                {"name": "v1", "served": v1_is_served, "storage": true, "schema": schema},
            ],
        },
    })
}

async fn serve(world: &AgentFixture, alpha: bool, v1: bool) {
    let spec = gears(alpha, v1)["spec"].clone();
    world.merge(GEARS, json!({ "spec": spec })).await;
}

/// Starts with a work that has applied a `v1alpha1` Gear.
async fn with_a_gear() -> AgentFixture {
    let world = AgentFixture::start().await;
    let _: Value = world.spoke.create(GEARS, &gears(true, true)).await.unwrap();
    let gear = json!({"apiVersion": "example.org/v1alpha1", "kind": "Gear",
        "metadata": {"namespace": "ns1", "name": "g"}});
    world.create_work("w", workload([gear])).await;
    world.settled("w").await;
    world
}

fn gear() -> Target<'static> {
    target("example.org", "gears", "g")
}

#[actix::test]
async fn an_object_is_deleted_through_another_version_if_its_own_is_not_served() {
    let world = with_a_gear().await;
    serve(&world, false, true).await;
    // The manifest can no longer be applied, but its object must be kept.
    world
        .work("w", |work| has_condition(work, WORK_APPLIED, "False"))
        .await;
    world.polls(3).await;
    assert!(world.get(gear()).await.is_some());
    assert_eq!(world.recorded("w").await, ["gears/g"]);
    world.delete_work("w").await;
    world.work_gone("w").await;
    assert!(world.get(gear()).await.is_none());
    assert!(world.record("w").await.is_none());
    world.end().await;
}

#[actix::test]
async fn deletion_waits_while_no_version_is_served() {
    let world = with_a_gear().await;
    serve(&world, false, false).await;
    world.delete_work("w").await;
    let waits = |work: &ManifestWork| {
        let conditions = &status(work).conditions;
        muster_api::conditions::find(conditions, WORK_DELETING).is_some_and(|deleting| {
            deleting
                .message
                .ends_with("waiting for gears.example.org ns1/g (no version of it is served)")
        })
    };
    world.work("w", waits).await;
    serve(&world, false, true).await;
    world.work_gone_within(Duration::from_secs(60), "w").await;
    assert!(world.get(gear()).await.is_none());
    world.end().await;
}

#[actix::test]
async fn an_object_counts_as_deleted_once_its_crd_is_deleted() {
    let world = with_a_gear().await;
    let definition = world.get(GEARS).await.unwrap();
    let uid = definition["metadata"]["uid"].as_str().unwrap();
    world.spoke.delete(GEARS, uid, None).await.unwrap();
    world.object(GEARS, |definition| definition.is_none()).await;
    world.delete_work("w").await;
    world.work_gone("w").await;
    assert!(world.record("w").await.is_none());
    world.end().await;
}

#[actix::test]
async fn an_unserved_object_with_a_forbidden_crd_is_skipped_with_a_warning() {
    let warnings = Warnings::listen();
    let world = with_a_gear().await;
    serve(&world, false, false).await;
    world.spoke_gate.fail(|_, path| {
        let forbidden = Fault::Refused(403, "Forbidden", "no");
        path.contains("/customresourcedefinitions/")
            .then_some(forbidden)
    });
    world.delete_work("w").await;
    world.work_gone("w").await;
    let logged = warnings.of("assuming the object is gone").concat();
    assert!(logged.contains("gears.example.org ns1/g"), "{logged}");
    world.end().await;
}
