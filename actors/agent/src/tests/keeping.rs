//! What stays on the cluster when its manifest, its work or its record goes.

use muster_api::constants::WORK_DELETING;
use muster_contract::annotations::{HANDOVER_LABEL, ROLLBACK_ANNOTATION};
use muster_contract::dry_run::DryRun;
use muster_work::preview::{Manifests, Preview};

use super::apply::{CRD, crd_and_object};
use super::*;

pub(super) fn namespace() -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
}

pub(super) const SHOP: Target<'static> = Target {
    group: "",
    version: "v1",
    resource: "namespaces",
    namespace: "",
    name: "shop",
};

pub(super) fn in_shop(mut object: Value) -> Value {
    object["metadata"]["namespace"] = "shop".into();
    object
}

pub(super) fn claim(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"namespace": "ns1", "name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

pub(super) fn pvc(name: &str) -> Target<'_> {
    target("", "persistentvolumeclaims", name)
}

pub(super) fn map(name: &str) -> Value {
    config_map(name, json!({"a": "b"}))
}

impl AgentFixture {
    pub(super) async fn is_released(&self, target: Target<'_>) {
        let is_released = |live: Option<&Value>| {
            let metadata = &live.expect("it stays")["metadata"];
            assert!(metadata["deletionTimestamp"].is_null(), "{metadata}");
            metadata["ownerReferences"][0].is_null()
        };
        self.object(target, is_released).await;
    }

    pub(super) async fn is_gone(&self, target: Target<'_>) {
        self.object(target, |live| live.is_none()).await;
    }
}

#[actix::test]
async fn a_container_stays_while_a_work_wants_something_inside() {
    let world = AgentFixture::with_garbage_collector().await;
    let [object, crd] = [0, 1].map(|at| crd_and_object()["workload"]["manifests"][at].clone());
    let all = workload([namespace(), crd, in_shop(map("own"))]);
    world.create_work("w", all).await;
    world.settled("w").await;
    world.create_work("other", workload([object])).await;
    world.settled("other").await;

    world.edit_work("w", workload([in_shop(map("own"))])).await;
    world.is_released(SHOP).await;
    world.is_released(CRD).await;
    let work = world
        .work("w", |it| has_condition(it, "Kept", "True"))
        .await;
    for why in [
        "namespaces shop, because work w needs it for ConfigMap own",
        "because work other needs it for ",
    ] {
        assert!(work_message(&work, "Kept").contains(why), "{work:?}");
        world.event("Kept", why).await;
    }
    world.end().await;
}

#[actix::test]
async fn the_namespace_of_a_deleted_set_waits_for_its_other_parts() {
    let world = AgentFixture::with_garbage_collector().await;
    for (name, manifest) in [("w", namespace()), ("w-part-1", in_shop(map("a")))] {
        world.create_in_set("app", name, workload([manifest])).await;
        world.settled(name).await;
    }
    world.delete_work("w").await;
    let waits = |it: &_| work_message(it, WORK_DELETING).contains("work w-part-1 needs it");
    world.work("w", waits).await;
    world.delete_work("w-part-1").await;
    world.work_gone("w").await;
    world.is_gone(SHOP).await;
    world.event("WorkDeleted", "deleted namespaces shop").await;
    world.end().await;
}

#[actix::test]
async fn adopted_and_annotated_objects_outlive_their_work_and_so_does_their_namespace() {
    for strategy in ["Update", "CreateOnly", "ServerSideApply"] {
        let world = AgentFixture::with_garbage_collector().await;
        let spec = |manifests: &[Value]| with_default(workload(manifests), strategy);
        world.create_work("w", spec(&[map("plain")])).await;
        world.settled("w").await;
        // It is no older than the record.
        let _: Value = world
            .spoke
            .create(pvc("theirs"), &claim("theirs"))
            .await
            .unwrap();
        let mut kept = in_shop(map("kept"));
        kept["metadata"]["annotations"] = json!({"helm.sh/resource-policy": "keep"});
        let all = [
            claim("theirs"),
            claim("ours"),
            namespace(),
            kept,
            map("plain"),
        ];
        world.edit_work("w", spec(&all)).await;
        world.settled("w").await;
        world.delete_work("w").await;
        world.work_gone("w").await;
        world.is_released(pvc("ours")).await;
        world.is_gone(cm("plain")).await;
        world.is_released(pvc("theirs")).await;
        world.is_released(SHOP).await;
        world
            .is_released(Target {
                namespace: "shop",
                ..cm("kept")
            })
            .await;
        world
            .event("Kept", "ns1/theirs, because muster did not create it")
            .await;
        world.end().await;
        tokio::time::resume();
    }
}

#[actix::test]
async fn an_orphan_option_counts_even_if_no_pass_has_applied_it() {
    let mut world = AgentFixture::with_garbage_collector().await;
    world.create_work("w", workload([map("a")])).await;
    world.settled("w").await;
    assert!(stop(&world.agent, Duration::from_secs(10)).await);
    let orphan = json!({"spec": {"deleteOption": {"propagationPolicy": "Orphan"}}});
    world.patch_work("w", orphan).await;
    world.delete_work("w").await;
    world.agent = start(world.deps.clone());
    world.work_gone("w").await;
    world.is_released(cm("a")).await;
    world.end().await;
}

#[actix::test]
async fn pruning_waits_for_health_and_a_rollback_releases_data_at_once() {
    let world = AgentFixture::with_garbage_collector().await;
    let spec = |manifests: &[Value]| {
        let mut spec = workload(manifests);
        spec["manifestConfigs"] = json!([muster_contract::entries::health_request()]);
        spec
    };
    world
        .create_work("w", spec(&[deployment("web"), map("old"), claim("data")]))
        .await;
    world.settled("w").await;
    let rollback = json!({"metadata": {"annotations": {ROLLBACK_ANNOTATION: "true"}},
        "spec": spec(&[deployment("web")])});
    world.patch_work("w", rollback).await;
    world.is_released(pvc("data")).await;
    world.polls(3).await;
    let work = world.settled("w").await;
    assert!(work_message(&work, "PruningDeferred").ends_with("configmaps ns1/old"));
    assert!(world.get(cm("old")).await.is_some());

    let available = json!({"type": "Available", "status": "True"});
    let progressed =
        json!({"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable"});
    let ready = json!({"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1,
        "readyReplicas": 1, "availableReplicas": 1, "conditions": [available, progressed]});
    world.set_status(deploy("web"), ready).await;
    world.is_gone(cm("old")).await;
    world
        .work("w", |it| work_message(it, "PruningDeferred").is_empty())
        .await;
    world
        .event("RolledBack", "deleted configmaps ns1/old")
        .await;
    world.end().await;
}

#[actix::test]
async fn objects_stay_when_their_record_or_its_crd_is_deleted() {
    let world = AgentFixture::with_garbage_collector().await;
    let spec = with_default(workload([map("a")]), "ServerSideApply");
    world.create_in_set("app", "w", spec).await;
    world.settled("w").await;
    let uid = world.get(cm("a")).await.unwrap()["metadata"]["uid"].clone();
    let client = world.spoke_world.server.client();
    for params in [
        Some(DeleteParams::background()),
        Some(DeleteParams::foreground()),
        None,
    ] {
        let old = world.record("w").await.unwrap().metadata;
        if let Some(params) = params {
            let records = Api::<AppliedManifestWork>::all(client.clone());
            records.delete(&old.name.unwrap(), &params).await.unwrap();
        } else {
            let name = "appliedmanifestworks.work.open-cluster-management.io";
            let definitions = Api::<CustomResourceDefinition>::all(client.clone());
            definitions
                .delete(name, &DeleteParams::default())
                .await
                .unwrap();
        }
        let has_new_owner = |live: Option<&Value>| {
            let live = live.expect("it stays");
            assert_eq!(live["metadata"]["uid"], uid);
            let owners = muster_work::ownership::references_of(live);
            let mut records = owners.iter().filter(|it| it.kind == "AppliedManifestWork");
            owners.len() == 2 && records.any(|it| Some(&it.uid) != old.uid.as_ref())
        };
        world.object(cm("a"), has_new_owner).await;
        eventually(|| world.recorded("w"), |all| all == &["configmaps/a"]).await;
    }
    world.delete_work("w").await;
    world.work_gone("w").await;
    assert!(world.get(cm("a")).await.is_none());
    world.end().await;
}

#[actix::test]
async fn a_stub_keeps_its_object_and_holds_nothing_up() {
    let world = AgentFixture::with_garbage_collector().await;
    world.create_in_set("app", "w", workload([map("a")])).await;
    world.settled("w").await;
    let before = world.get(cm("a")).await;
    let stub = |name| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": "ns1", "name": name}});
    let spec = with_default(workload([stub("a"), stub("never-applied")]), "ReadOnly");
    let labels = json!({HANDOVER_LABEL: "true"});
    world
        .patch_work("w", json!({"metadata": {"labels": labels}, "spec": spec}))
        .await;
    world.settled("w").await;
    world.polls(2).await;
    assert_eq!(world.get(cm("a")).await, before);
    world.edit_work("w", workload([map("b")])).await;
    world.is_gone(cm("a")).await;
    world.end().await;
}

#[actix::test]
async fn a_preview_says_what_would_be_deleted_and_what_kept() {
    let world = AgentFixture::with_garbage_collector().await;
    let _: Value = world
        .spoke
        .create(pvc("theirs"), &claim("theirs"))
        .await
        .unwrap();
    let old = workload([namespace(), in_shop(map("a")), claim("theirs")]);
    world.create_in_set("app", "w", old.clone()).await;
    world.settled("w").await;
    let old = Manifests::of(&old);
    let preview = async |name: &str, spec: Value| {
        let (new, mut wrapped) = (Manifests::of(&spec), DryRun::wrap(&spec, &[]));
        new.removals(&old, "default.app").add_to(&mut wrapped);
        world.create_work(name, wrapped).await;
        let work = world
            .work(name, |it| has_condition(it, "Complete", "True"))
            .await;
        Preview::default()
            .with_dry_run(&new, status(&work))
            .unwrap()
    };

    let nothing = preview("nothing", workload([])).await;
    let expected = json!({
        "ConfigMap shop/a": "delete",
        "Namespace shop": "delete\n- with configmaps (1): a",
        "PersistentVolumeClaim ns1/theirs": "keep, because muster did not create it"});
    assert_eq!(json!(nothing.changes), expected);
    assert!(nothing.data.iter().eq(["Namespace shop"]));

    let mut spec = crd_and_object();
    let mut misspelt = in_shop(map("b"));
    misspelt["dta"] = json!({});
    spec["workload"]["manifests"]
        .as_array_mut()
        .unwrap()
        .push(misspelt);
    let Preview {
        changes,
        errors,
        warnings,
        ..
    } = preview("other", spec).await;
    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(
        changes["Namespace shop"].to_string(),
        "keep, because the set needs it for ConfigMap b"
    );
    assert!(
        changes["Guestbook.my.domain ns1/guestbook1"]
            .to_string()
            .starts_with("create")
    );
    assert_eq!(warnings["ConfigMap shop/b"], "unknown field \"dta\"");
    assert!(world.get(SHOP).await.is_some() && world.get(CRD).await.is_none());
    world.end().await;
}
