//! An application in several works, and its hooks.

use muster_api::constants::{
    MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as SET_LABEL, WORK_DELETING,
};
use muster_contract::annotations::{
    EPOCH_ANNOTATION, HOOKS_LABEL, KEEP_ANNOTATION, NO_HOOKS_ANNOTATION, PART_LABEL,
    RELEASED_ANNOTATION, REMOVAL_ANNOTATION, ROLLOUT_STARTED_ANNOTATION,
};
use muster_contract::parts::Header;
use muster_contract::reasons::REASON_HELD_AFTER_RESTORE;
use muster_work::lineage::MISSING_ANNOTATION;

use super::jobs::{annotated, job, run};
use super::*;

const NAMES: [&str; 2] = ["w", "w-part-1"];

fn hook(object: Value, events: &str) -> Value {
    annotated(object, "helm.sh/hook", events)
}

impl AgentFixture {
    /// Writes one of two works as the hub does.
    async fn write_part(&self, position: usize, revision: &str, manifests: Vec<Value>) {
        let header = Header {
            position,
            count: 1,
            revision: revision.to_owned(),
        };
        let (name, mut spec) = (NAMES[position], workload(manifests));
        spec["manifestConfigs"] = json!([header.entry()]);
        if self.works().get_opt(name).await.unwrap().is_some() {
            let written = json!({"annotations": {ROLLOUT_STARTED_ANNOTATION: revision}});
            self.patch_work(name, json!({"metadata": written, "spec": spec}))
                .await;
        } else {
            let mut labels = json!({SET_LABEL: "default.app", HOOKS_LABEL: "Helm"});
            if position > 0 {
                labels[PART_LABEL] = "1".into();
            }
            self.create_labelled(name, labels, spec).await;
        }
    }

    async fn uid_of(&self, name: &str) -> Value {
        self.get(cm(name)).await.unwrap()["metadata"]["uid"].take()
    }

    async fn delete_parts(&self) {
        for name in NAMES.into_iter().rev() {
            let order = json!({"metadata": {"annotations": {REMOVAL_ANNOTATION: "SetDeleted"}}});
            self.patch_work(name, order).await;
            self.delete_work(name).await;
        }
    }
}

#[actix::test]
async fn an_object_keeps_its_uid_in_another_part_and_hooks_run_once_for_all() {
    let mut world = AgentFixture::start().await;
    let map = |name, version| config_map(name, json!({"version": version}));
    let migrate = || hook(job("migrate", "same"), "post-install,pre-upgrade");
    let password = |value| hook(map("password", value), "pre-install");
    world
        .write_part(
            0,
            "1",
            vec![migrate(), map("moves", "1"), map("leaves", "1")],
        )
        .await;
    world
        .work("w", |it| has_condition(it, "Assembled", "True"))
        .await;
    assert_eq!(world.get(cm("moves")).await, None, "a part is missing");
    world
        .write_part(1, "1", vec![password("first"), map("stays", "1")])
        .await;
    world.object(run("migrate"), |it| it.is_some()).await;
    assert!(
        world.get(cm("stays")).await.is_some(),
        "it runs after all parts"
    );
    world.finish("migrate", "same", true).await;
    world.settled("w").await;
    let uids = [world.uid_of("moves").await, world.uid_of("password").await];

    world
        .write_part(0, "2", vec![password("second"), map("stays", "2")])
        .await;
    world.restart().await;
    world
        .write_part(1, "2", vec![migrate(), map("moves", "2")])
        .await;
    world
        .object(run("migrate"), |it| {
            it.is_some_and(|it| it["status"]["conditions"].is_null())
        })
        .await;
    assert_eq!(
        world.get(cm("stays")).await.unwrap()["data"]["version"],
        "1"
    );
    world.finish("migrate", "same", true).await;
    world.settled("w").await;
    world.settled("w-part-1").await;
    assert_eq!(
        [world.uid_of("moves").await, world.uid_of("password").await],
        uids
    );
    assert_eq!(
        world.get(cm("password")).await.unwrap()["data"]["version"],
        "first"
    );
    assert_eq!(world.get(cm("leaves")).await, None);
    assert_eq!(
        world.recorded("w").await,
        ["configmaps/password", "configmaps/stays"]
    );
    assert_eq!(
        world.recorded("w-part-1").await,
        ["configmaps/moves", "jobs/migrate"]
    );
    world.end().await;
}

#[actix::test]
async fn delete_hooks_surround_the_removal_of_all_parts_and_a_failed_one_stops_it() {
    for has_succeeded in [true, false] {
        let world = AgentFixture::start().await;
        let map = |name| config_map(name, json!({}));
        world
            .write_part(
                0,
                "1",
                vec![hook(job("sweep", "a"), "post-delete"), map("a")],
            )
            .await;
        world
            .write_part(
                1,
                "1",
                vec![hook(job("backup", "a"), "pre-delete"), map("b")],
            )
            .await;
        world.settled("w-part-1").await;
        world.delete_parts().await;
        world.object(run("backup"), |it| it.is_some()).await;
        assert!(world.get(cm("b")).await.is_some());
        world.finish("backup", "a", has_succeeded).await;
        if has_succeeded {
            world.object(run("sweep"), |it| it.is_some()).await;
            assert_eq!(
                [world.get(cm("a")).await, world.get(cm("b")).await],
                [None, None]
            );
            world.finish("sweep", "a", true).await;
        } else {
            world
                .work("w", |it| {
                    work_message(it, WORK_DELETING).contains("--no-hooks")
                })
                .await;
            assert!(world.get(cm("a")).await.is_some());
            let skip = json!({"metadata": {"annotations": {NO_HOOKS_ANNOTATION: "true"}}});
            world.patch_work("w", skip).await;
        }
        for name in NAMES {
            world.work_gone(name).await;
            assert!(world.record(name).await.is_none());
        }
        for gone in [cm("a"), cm("b"), run("backup"), run("sweep")] {
            assert_eq!(world.get(gone).await, None);
        }
        world.end().await;
        tokio::time::resume();
    }
}

#[actix::test]
async fn a_manifest_keeps_its_object_although_the_agent_never_applied_that() {
    let world = AgentFixture::start().await;
    let map = |name| config_map(name, json!({}));
    world.write_part(0, "1", vec![map("a")]).await;
    world.write_part(1, "1", vec![map("b")]).await;
    world.settled("w-part-1").await;
    // The first work never gets this revision.
    world
        .write_part(1, "2", vec![annotated(map("b"), KEEP_ANNOTATION, "true")])
        .await;
    world.delete_parts().await;
    world.work_gone("w").await;
    assert_eq!(world.get(cm("a")).await, None);
    assert!(world.get(cm("b")).await.unwrap()["metadata"]["ownerReferences"].is_null());
    world.end().await;
}

#[actix::test]
async fn a_surplus_part_that_is_deleted_waits_for_the_application_to_prune() {
    let world = AgentFixture::start().await;
    let map = |name| config_map(name, json!({}));
    world.write_part(0, "1", vec![map("a")]).await;
    world.write_part(1, "1", vec![map("b")]).await;
    world.settled("w-part-1").await;
    world
        .edit_work(
            "w",
            workload([hook(job("migrate", "a"), "pre-upgrade"), map("a")]),
        )
        .await;
    world.object(run("migrate"), |it| it.is_some()).await;
    let order = json!({"metadata": {"annotations": {REMOVAL_ANNOTATION: "PartRemoved"}}});
    world.patch_work("w-part-1", order).await;
    world.delete_work("w-part-1").await;
    world.polls(2).await;
    assert!(world.get(cm("b")).await.is_some());
    let leaving = r#"[["v1","ConfigMap","ns1","b"]]"#;
    world
        .work("w", |it| work_message(it, "Leaving") == leaving)
        .await;
    world.finish("migrate", "a", true).await;
    world.work_gone("w-part-1").await;
    assert_eq!(world.get(cm("b")).await, None);
    world.end().await;
}

#[actix::test]
async fn no_delete_hook_hits_a_workload_that_a_failed_takeover_leaves() {
    let world = AgentFixture::start().await;
    let _: Value = world
        .spoke
        .create(deploy("web"), &deployment("web"))
        .await
        .unwrap();
    let hooks = vec![
        hook(job("migrate", "a"), "pre-upgrade"),
        hook(job("drop", "a"), "pre-delete"),
    ];
    world.write_part(0, "1", hooks).await;
    world.write_part(1, "1", vec![deployment("web")]).await;
    world.finish("migrate", "a", false).await;
    world
        .work("w", |it| has_condition(it, WORK_APPLIED, "False"))
        .await;
    world.delete_parts().await;
    // A hook would hold the work, because nothing finishes it.
    world.work_gone("w").await;
    assert!(world.get(deploy("web")).await.is_some());
    world.end().await;
}

/// Ships a release after a restore, with the only workload in the other part or in none.
async fn release_after_restore(moves: bool) {
    let world = AgentFixture::start().await;
    let map = |name| config_map(name, json!({}));
    world.write_part(0, "1", vec![deployment("web")]).await;
    world.write_part(1, "1", vec![map("a")]).await;
    world.object(deploy("web"), |it| it.is_some()).await;
    world.object(cm("a"), |it| it.is_some()).await;
    let is_recorded = |it: &Vec<String>| !it.is_empty();
    eventually(|| world.recorded("w"), is_recorded).await;

    world.write_part(0, "2", vec![map("a"), map("b")]).await;
    let restored = json!({EPOCH_ANNOTATION: "0@2026-01-01T00:00:00Z",
            RELEASED_ANNOTATION: "2026-01-02T00:00:00Z"});
    let restored = json!({"metadata": {"annotations": restored}});
    world.patch_work("w", restored).await;
    let second = if moves { deployment("web") } else { map("c") };
    world.write_part(1, "2", vec![second]).await;
    if moves {
        world.object(cm("b"), |it| it.is_some()).await;
    } else {
        let is_held = |it: &ManifestWork| {
            let mut all = it.status.iter().flat_map(|it| &it.conditions);
            all.any(|it| it.reason == REASON_HELD_AFTER_RESTORE)
        };
        world.work("w", is_held).await;
    }
    assert!(world.get(deploy("web")).await.is_some());
    world.end().await;
}

#[actix::test]
async fn a_release_after_a_restore_may_move_a_workload_to_another_part() {
    Box::pin(release_after_restore(true)).await;
}

#[actix::test]
async fn a_release_after_a_restore_that_drops_the_workload_is_held() {
    Box::pin(release_after_restore(false)).await;
}

#[actix::test]
async fn a_work_that_has_only_seemed_missing_is_not_held() {
    let world = AgentFixture::start().await;
    world.write_part(0, "1", vec![deployment("db")]).await;
    world.write_part(1, "1", Vec::new()).await;
    let is_recorded = |it: &Vec<String>| !it.is_empty();
    eventually(|| world.recorded("w"), is_recorded).await;

    world.write_part(0, "2", vec![deployment("sql")]).await;
    let name = AgentFixture::record_name("w");
    let missing =
        json!({"metadata": {"annotations": {MISSING_ANNOTATION: "2026-01-01T00:00:00Z"}}});
    world.merge(Target::record(&name), missing).await;
    world.write_part(1, "2", Vec::new()).await;
    world.object(deploy("sql"), |it| it.is_some()).await;
    world.end().await;
}
