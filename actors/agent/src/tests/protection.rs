//! The data of protected sets.

use jiff::Timestamp;
use muster_contract::annotations::{
    CONSENT_ANNOTATION, PROTECT_DATA_LABEL, REMOVAL_ANNOTATION, ROLLBACK_ANNOTATION,
    TAKE_OVER_LABEL, TOOK_OVER_LABEL, UNDO_TAKEOVER_LABEL,
};
use muster_contract::consent::{Consent, Scope, key_of};

use super::apply::{CRD, crd_and_object};
use super::keeping::{SHOP, claim, in_shop, map, namespace, pvc};
use super::*;
use crate::client::kept;

fn applied(manifests: &[Value]) -> Value {
    with_default(workload(manifests), "ServerSideApply")
}

fn consent(scope: Scope, manifests: &[Value]) -> String {
    let keys: Vec<_> = manifests.iter().map(key_of).collect();
    Consent::new(scope, Timestamp::now(), &keys).to_string()
}

fn stateful_set(when_deleted: &str) -> Value {
    let mut object = deployment("db");
    object["kind"] = "StatefulSet".into();
    object["spec"]["volumeClaimTemplates"] =
        json!([{"metadata": {"name": "data"}, "spec": claim("data")["spec"]}]);
    object["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenDeleted": when_deleted});
    object
}

impl AgentFixture {
    async fn protected(&self, name: &str, manifests: &[Value]) {
        let set = MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        let labels = json!({set: format!("default.{name}"), PROTECT_DATA_LABEL: "true"});
        self.create_labelled(name, labels, applied(manifests)).await;
        self.settled(name).await;
    }

    async fn change(&self, name: &str, manifests: &[Value], annotations: Value) {
        let patch = json!({"metadata": {"annotations": annotations}, "spec": applied(manifests)});
        self.patch_work(name, patch).await;
        self.settled(name).await;
    }

    /// Deletes a work as its set would.
    async fn order_away(&self, name: &str, consent: Option<String>) {
        let mut annotations = json!({REMOVAL_ANNOTATION: "SetDeleted"});
        if let Some(consent) = consent {
            annotations[CONSENT_ANNOTATION] = consent.into();
        }
        let patch = json!({"metadata": {"annotations": annotations}});
        self.patch_work(name, patch).await;
        self.delete_work(name).await;
        self.work_gone(name).await;
    }

    /// Returns the entries of the list of kept objects as `name cause`.
    async fn kept(&self) -> Vec<String> {
        let all = kept::list(&self.spoke).await.unwrap().into_iter();
        let mut all: Vec<_> = all
            .map(|it| format!("{} {}", it.object.name, it.cause))
            .collect();
        all.sort();
        all
    }

    async fn put(&self, target: Target<'_>, object: &Value) -> Value {
        (self.spoke.apply(target, object, "kubectl", false).await).unwrap()
    }

    async fn uid(&self, target: Target<'_>) -> Value {
        self.get(target).await.expect("it exists")["metadata"]["uid"].take()
    }
}

#[actix::test]
async fn a_consent_covers_the_objects_and_the_change_that_it_names() {
    let world = AgentFixture::with_garbage_collector().await;
    let [a, b, c] = ["a", "b", "c"].map(claim);
    let all = [a.clone(), b.clone(), c.clone(), map("plain")];
    world.protected("w", &all).await;
    let uid = world.uid(pvc("b")).await;
    let yes = consent(Scope::Pruning, &[a, c.clone()]);
    let annotations = json!({CONSENT_ANNOTATION: yes});
    world.change("w", &[c, map("plain")], annotations).await;
    world.is_gone(pvc("a")).await;
    world.is_released(pvc("b")).await;

    world.order_away("w", None).await;
    world.is_gone(cm("plain")).await;
    world.is_released(pvc("c")).await;
    assert_eq!(world.kept().await, ["b ManifestRemoved", "c SetDeleted"]);

    world.protected("next", std::slice::from_ref(&b)).await;
    assert_eq!(world.uid(pvc("b")).await, uid);
    let yes = consent(Scope::Deletion, &[b]);
    world.order_away("next", Some(yes)).await;
    world.is_gone(pvc("b")).await;
    world.end().await;
}

#[actix::test]
async fn whatever_would_take_a_claim_with_it_is_data() {
    let world = AgentFixture::with_garbage_collector().await;
    let sts = target("apps", "statefulsets", "db");
    world.protected("w", &[stateful_set("Retain")]).await;
    world.order_away("w", None).await;
    world.is_gone(sts).await;

    let all = [stateful_set("Delete"), map("operator"), map("plain")];
    world.protected("w", &all).await;
    let owned = async |mut object: Value, owner: &str| {
        let uid = world.uid(cm(owner)).await;
        let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": owner, "uid": uid});
        object["metadata"]["ownerReferences"] = json!([owner]);
        object
    };
    let between = owned(map("between"), "operator").await;
    world.put(cm("between"), &between).await;
    let data = owned(claim("data"), "between").await;
    world.put(pvc("data"), &data).await;
    world.order_away("w", None).await;
    world.is_gone(cm("plain")).await;
    assert_eq!(world.kept().await, ["db SetDeleted", "operator SetDeleted"]);
    assert!(world.get(pvc("data")).await.is_some());
    world.end().await;
}

#[actix::test]
async fn a_container_goes_only_if_nothing_is_left_in_it() {
    let world = AgentFixture::with_garbage_collector().await;
    let [object, crd] = [0, 1].map(|at| crd_and_object()["workload"]["manifests"][at].clone());
    let all = [namespace(), crd, in_shop(map("own"))];
    world.protected("w", &all).await;
    world.order_away("w", None).await;
    world.is_gone(SHOP).await;
    world.is_gone(CRD).await;

    world.protected("w", &all).await;
    let (resource, group) = CRD.name.split_once('.').unwrap();
    let guestbook = Target {
        namespace: "shop",
        ..target(group, resource, "guestbook1")
    };
    world.put(guestbook, &in_shop(object)).await;
    let yes = consent(Scope::Deletion, &[namespace()]);
    world.order_away("w", Some(yes)).await;
    world.is_released(SHOP).await;
    world.is_released(CRD).await;
    world.event("Kept", "guestbooks (1): guestbook1").await;
    world.end().await;
}

#[actix::test]
async fn a_rollback_takes_its_fields_back_from_an_object_of_someone_else() {
    let world = AgentFixture::with_garbage_collector().await;
    let with = |name, data| config_map(name, data);
    let before = world.put(cm("added"), &map("added")).await;
    world.put(cm("changed"), &map("changed")).await;
    // This holds in a set that is not protected, too.
    world
        .create_in_set("app", "w", applied(&[map("own")]))
        .await;
    world.settled("w").await;
    let failed = [
        map("own"),
        map("new"),
        with("added", json!({"team": "x"})),
        with("changed", json!({"a": "x"})),
    ];
    world.change("w", &failed, json!({})).await;
    let rollback = json!({ROLLBACK_ANNOTATION: "true"});
    world.change("w", &[map("own")], rollback).await;
    world.is_gone(cm("new")).await;
    world.is_released(cm("added")).await;
    world.is_released(cm("changed")).await;
    let after = world.get(cm("added")).await.unwrap();
    assert_eq!(after["data"], before["data"]);
    assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    assert!(
        after["metadata"]["annotations"]
            .as_object()
            .is_none_or(serde_json::Map::is_empty)
    );
    assert_eq!(world.get(cm("changed")).await.unwrap()["data"]["a"], "x");
    world.end().await;
}

#[actix::test]
async fn a_rollback_undoes_a_takeover_or_names_the_object() {
    let world = AgentFixture::with_garbage_collector().await;
    let db = target("", "secrets", "db");
    let secret = |value: &str| {
        json!({"apiVersion": "v1", "kind": "Secret",
            "metadata": {"namespace": "ns1", "name": "db"}, "data": {"a": value}})
    };
    world.put(cm("theirs"), &map("theirs")).await;
    world.put(db, &secret("b2xk")).await;
    world.protected("w", &[map("own")]).await;
    let takeover = json!({"metadata": {"labels": {TAKE_OVER_LABEL: "true"}}});
    world.patch_work("w", takeover).await;
    let ours = config_map("theirs", json!({"a": "x", "new": "y"}));
    let failed = [map("own"), ours, secret("bmV3")];
    world.change("w", &failed, json!({})).await;
    assert_eq!(world.get(cm("theirs")).await.unwrap()["data"]["a"], "x");

    let rollback = json!({ROLLBACK_ANNOTATION: "true"});
    world.change("w", &[map("own")], rollback).await;
    world.is_released(cm("theirs")).await;
    world.is_released(db).await;
    let after = world.get(cm("theirs")).await.unwrap();
    assert_eq!(after["data"], json!({"a": "b"}));
    let released = json!({"muster.dev/origin": "released"});
    let is_foreign = |it: Option<&Value>| it.unwrap()["metadata"]["annotations"] == released;
    world.object(cm("theirs"), is_foreign).await;
    let named = |work: &ManifestWork| work_message(work, "NotRestored");
    world
        .work("w", |it| named(it).contains(" in secrets ns1/db:"))
        .await;
    assert!(!world.get(db).await.unwrap().to_string().contains("b2xk"));

    let repair = json!({"metadata": {"annotations": {"muster.dev/before-takeover": null}}});
    world.merge(db, repair).await;
    world.polls(1).await;
    world.work("w", |it| named(it).is_empty()).await;
    assert!(world.get(db).await.is_some());
    world.end().await;
}

#[actix::test]
async fn a_takeover_is_undone_without_a_new_spec_as_often_as_it_is_tried() {
    let world = AgentFixture::with_garbage_collector().await;
    world.put(cm("theirs"), &map("theirs")).await;
    let set = MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
    let labels = json!({set: "default.w", PROTECT_DATA_LABEL: "true", TAKE_OVER_LABEL: "true"});
    let manifests = [map("own"), config_map("theirs", json!({"a": "x"}))];
    (world.create_labelled("w", labels, applied(&manifests))).await;
    let label = |value: Value| json!({"metadata": {"labels": {UNDO_TAKEOVER_LABEL: value}}});
    let is_undone =
        |it: &ManifestWork| work_message(it, WORK_APPLIED).ends_with("earlier values again");
    for _ in 0..2 {
        world.settled("w").await;
        assert_eq!(world.get(cm("theirs")).await.unwrap()["data"]["a"], "x");
        world.patch_work("w", label(json!("true"))).await;
        world.work("w", is_undone).await;
        world.is_released(cm("theirs")).await;
        assert_eq!(world.get(cm("theirs")).await.unwrap()["data"]["a"], "b");
        assert!(world.get(cm("own")).await.is_some());
        world.patch_work("w", label(Value::Null)).await;
    }
    world.settled("w").await;
    world.end().await;
}

#[actix::test]
async fn an_undo_restores_what_only_the_release_after_the_takeover_has_changed() {
    let world = AgentFixture::with_garbage_collector().await;
    world.put(cm("theirs"), &map("theirs")).await;
    let set = MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
    let labels = json!({set: "default.w", PROTECT_DATA_LABEL: "true", TAKE_OVER_LABEL: "true"});
    (world.create_labelled("w", labels, applied(&[map("theirs")]))).await;
    world.settled("w").await;
    let ended = json!({"metadata": {"labels": {TAKE_OVER_LABEL: null, TOOK_OVER_LABEL: "true"}}});
    world.patch_work("w", ended).await;
    let failed = [config_map("theirs", json!({"a": "x"}))];
    world.change("w", &failed, json!({})).await;
    assert_eq!(world.get(cm("theirs")).await.unwrap()["data"]["a"], "x");

    let undo = json!({"metadata": {"labels": {UNDO_TAKEOVER_LABEL: "true"}}});
    world.patch_work("w", undo).await;
    world.is_released(cm("theirs")).await;
    assert_eq!(world.get(cm("theirs")).await.unwrap()["data"]["a"], "b");
    world.end().await;
}

impl AgentFixture {
    /// Takes over a claim as it is, and a ConfigMap with another value.
    async fn take_over(&self) {
        self.put(cm("theirs"), &map("theirs")).await;
        self.put(pvc("data"), &claim("data")).await;
        let set = MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        let labels = json!({set: "default.w", PROTECT_DATA_LABEL: "true", TAKE_OVER_LABEL: "true"});
        let manifests = [claim("data"), config_map("theirs", json!({"a": "x"}))];
        (self.create_labelled("w", labels, applied(&manifests))).await;
        self.settled("w").await;
    }
}

#[actix::test]
async fn what_a_failed_takeover_has_given_back_outlasts_a_later_adoption() {
    let world = AgentFixture::with_garbage_collector().await;
    world.take_over().await;
    let undo = json!({"metadata": {"labels": {UNDO_TAKEOVER_LABEL: "true"}}});
    world.patch_work("w", undo).await;
    let is_undone =
        |it: &ManifestWork| work_message(it, WORK_APPLIED).ends_with("earlier values again");
    world.work("w", is_undone).await;
    world.order_away("w", None).await;
    let data = world.get(pvc("data")).await.unwrap();
    assert_eq!(
        data["metadata"]["annotations"]["muster.dev/origin"],
        "released"
    );

    world.protected("next", &[map("theirs")]).await;
    world.order_away("next", None).await;
    assert_eq!(world.get(cm("theirs")).await.unwrap()["data"]["a"], "b");
    world.end().await;
}

#[actix::test]
async fn a_deletion_undoes_a_failed_takeover_that_the_agent_has_missed() {
    let mut world = AgentFixture::with_garbage_collector().await;
    world.take_over().await;
    assert!(stop(&world.agent, Duration::from_secs(10)).await);
    let metadata = json!({"labels": {UNDO_TAKEOVER_LABEL: "true"},
        "annotations": {REMOVAL_ANNOTATION: "SetDeleted"}});
    world.patch_work("w", json!({"metadata": metadata})).await;
    world.delete_work("w").await;
    world.agent = start(world.deps.clone());
    world.work_gone("w").await;
    let after = world.get(cm("theirs")).await.expect("it stays");
    assert_eq!(after["data"]["a"], "b");
    world.end().await;
}

#[actix::test]
async fn an_object_of_someone_else_goes_with_the_set_only_after_a_takeover() {
    let world = AgentFixture::with_garbage_collector().await;
    for (name, release) in [("theirs", "other"), ("helm", "w"), ("flag", "")] {
        let mut object = map(name);
        object["metadata"]["annotations"] =
            json!({"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": "ns1"});
        world.put(cm(name), &object).await;
    }
    world.protected("w", &[map("theirs"), map("helm")]).await;
    let yes = consent(Scope::Deletion, &[map("theirs")]);
    world.order_away("w", Some(yes)).await;
    assert_eq!(world.kept().await, ["helm SetDeleted", "theirs SetDeleted"]);

    world.protected("x", &[map("flag")]).await;
    let takeover = json!({"metadata": {"labels": {TAKE_OVER_LABEL: "true"}}});
    world.patch_work("x", takeover).await;
    world.polls(1).await;
    world.order_away("x", None).await;
    world.is_gone(cm("flag")).await;
    world.end().await;
}

#[actix::test]
async fn a_rollback_leaves_a_crd_at_its_newer_schema() {
    let world = AgentFixture::with_garbage_collector().await;
    let old = [crd_and_object()["workload"]["manifests"][1].clone()];
    let mut new = old.clone();
    new[0]["spec"]["names"]["shortNames"] = json!(["gb"]);
    world.protected("w", &old).await;
    world.change("w", &new, json!({})).await;
    let rollback = json!({ROLLBACK_ANNOTATION: "true"});
    world.change("w", &old, rollback).await;
    let live = world.get(CRD).await.unwrap();
    assert_eq!(live["spec"]["names"]["shortNames"], json!(["gb"]));
    world.end().await;
}

#[actix::test]
async fn a_work_that_is_deleted_by_hand_takes_nothing_with_it() {
    let spoke = ApiServer::builder().garbage_collection(GarbageCollection::default());
    let grace = |it: &mut AgentSettings| it.eviction_grace = Duration::from_secs(600);
    let mut world = AgentFixture::build_on(spoke, grace, muster_api::crds::hub(), None).await;
    let all = [claim("data"), map("plain")];
    world.protected("w", &all).await;
    let before = (
        world.get(cm("plain")).await,
        world.record("w").await.unwrap(),
    );
    world.delete_work("w").await;
    world.work_gone("w").await;
    world.protected("w", &all).await;
    assert_eq!(world.get(cm("plain")).await, before.0);
    let record = world.record("w").await.unwrap();
    assert_eq!(record.metadata.uid, before.1.metadata.uid);

    // If the set does not write the work again, the eviction keeps the objects.
    world.delete_work("w").await;
    world.work_gone("w").await;
    let name = AgentFixture::record_name("w");
    let long_ago = json!({"evictionStartTime": "2020-01-01T00:00:00Z"});
    let record = crate::client::spoke::Target::record(&name);
    world.polls(1).await;
    world.set_status(record, long_ago).await;
    world.restart().await;
    world.is_released(cm("plain")).await;
    world.is_released(pvc("data")).await;
    assert_eq!(world.kept().await, ["data WorkLost", "plain WorkLost"]);
    world.end().await;
}

#[actix::test]
async fn the_annotation_protects_a_claim_from_the_work_that_has_it_last() {
    let world = AgentFixture::with_garbage_collector().await;
    world.protected("w", &[claim("data")]).await;
    world.create_work("plain", applied(&[claim("data")])).await;
    world.settled("plain").await;
    world.order_away("w", None).await;
    world.delete_work("plain").await;
    world.work_gone("plain").await;
    world.is_released(pvc("data")).await;
    world.end().await;
}

#[actix::test]
async fn an_object_that_another_work_is_about_to_own_keeps_its_uid() {
    let mut world = AgentFixture::with_garbage_collector().await;
    world.protected("shop", &[map("a")]).await;
    let uid = world.uid(cm("a")).await;
    assert!(stop(&world.agent, Duration::from_secs(10)).await);
    let order = json!({"metadata": {"annotations": {REMOVAL_ANNOTATION: "SetDeleted"}}});
    world.patch_work("shop", order).await;
    world.delete_work("shop").await;
    let many: Vec<_> = (0..30)
        .map(|it| map(&format!("0-{it}")))
        .chain([map("a")])
        .collect();
    world.create_in_set("store", "store", applied(&many)).await;
    world.agent = start(world.deps.clone());
    world.work_gone("shop").await;
    world.settled("store").await;
    assert_eq!(world.uid(cm("a")).await, uid);
    world.end().await;
}
