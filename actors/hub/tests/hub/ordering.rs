//! Sets with parts, and sets that depend on each other.

use k8s_openapi::api::apps::v1::ControllerRevision;
use muster_contract::annotations::HANDOVER_LABEL;

use super::*;

const READY: &[(&str, &str)] = &[("Applied", "True"), ("Available", "True")];

fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": "default", "name": name}})
}

fn manifests(work: &ManifestWork) -> Vec<Value> {
    let manifests = work.spec.workload.manifests.iter();
    manifests.map(|it| it.to_value().unwrap()).collect()
}

impl Hub {
    fn parts(&self) -> Api<ControllerRevision> {
        Api::namespaced(self.client.clone(), "default")
    }

    async fn create_part(&self, name: &str, objects: &[&str]) {
        let manifests: Vec<_> = objects.iter().map(|it| config_map(it)).collect();
        let part = json!({"metadata": {"name": name, "labels": {names::PART_OF_LABEL: "default.web"}},
            "revision": 0, "data": {"manifests": manifests}});
        let part = serde_json::from_value(part).unwrap();
        self.parts()
            .create(&PostParams::default(), &part)
            .await
            .unwrap();
    }

    /// Waits until the works of c1 have these objects, such as `a b, c`.
    async fn wait_for_objects(&self, expected: &str) -> Vec<ManifestWork> {
        eventually(&format!("the works have {expected}"), || async {
            let works = self.all_works().await;
            let names = |work| {
                let names = manifests(work).into_iter();
                let names = names.map(|it| it["metadata"]["name"].as_str().unwrap().to_owned());
                names.collect::<Vec<_>>().join(" ")
            };
            let actual = works.iter().map(names).collect::<Vec<_>>().join(", ");
            if actual == expected {
                Ok(works)
            } else {
                Err(actual)
            }
        })
        .await
    }

    /// Reports that all objects of a work exist.
    async fn report_objects(&self, work: &ManifestWork) {
        let condition = |kind| {
            json!({"type": kind, "status": "True", "observedGeneration": work.metadata.generation,
                "reason": "Test", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"})
        };
        let conditions = ["Applied", "Available"].map(condition);
        let entry = |(ordinal, manifest): (usize, Value)| {
            json!({"conditions": conditions, "resourceMeta": {"ordinal": ordinal, "version": "v1",
                "kind": "ConfigMap", "resource": "configmaps", "namespace": "default",
                "name": manifest["metadata"]["name"]}})
        };
        let entries: Vec<_> = manifests(work).into_iter().enumerate().map(entry).collect();
        let status = json!({"conditions": conditions, "resourceStatus": {"manifests": entries}});
        let (works, patch) = (self.works("c1"), Patch::Merge(json!({"status": status})));
        works
            .patch_status(&work.name_any(), &PatchParams::default(), &patch)
            .await
            .unwrap();
    }
}

#[actix::test]
async fn an_object_that_moves_between_parts_always_has_a_work() {
    let hub = Hub::start(1).await;
    let spec = |first: &[&str], part| {
        let manifests: Vec<_> = first.iter().map(|it| config_map(it)).collect();
        json!({"onFailure": "Wait", "healthCheck": "Applied", "parts": [part], "manifestWorkTemplate": {"workload": {"manifests": manifests}}})
    };
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], spec(&["a", "b"], "one"))
        .await;
    let status = hub.says("web", "nothing is written: parts[0]: ").await;
    assert!(
        status.message.contains("\"one\" not found"),
        "{}",
        status.message
    );
    hub.create_part("one", &["c"]).await;
    hub.report_objects(&hub.wait_for_objects("a b").await[0])
        .await;
    hub.report_objects(&hub.wait_for_objects("a b, c").await[1])
        .await;
    hub.says("web", "available in 1/1").await;

    hub.create_part("two", &["b", "c"]).await;
    let limit = json!({"annotations": {names::REVISION_HISTORY_LIMIT_ANNOTATION: "0"}});
    hub.patch_set(
        "web",
        json!({"metadata": limit, "spec": spec(&["a", "z"], "two")}),
    )
    .await;
    let first = hub.wait_for_objects("a z b, c").await.remove(0);
    let stub = json!(first.spec.manifest_configs[0]);
    assert_eq!(stub["resourceIdentifier"]["name"], "b");
    assert_eq!(stub["updateStrategy"]["type"], "ReadOnly");
    hub.report_objects(&first).await;
    hub.report_objects(&hub.wait_for_objects("a z b, b c").await[1])
        .await;
    let first = hub.wait_for_objects("a z, b c").await.remove(0);
    assert!(!first.labels().contains_key(HANDOVER_LABEL));
    hub.report_objects(&first).await;
    hub.says("web", "available in 1/1").await;

    let is_gone = async |name| {
        eventually("an unused part is deleted", || async {
            hub.parts()
                .get_opt(name)
                .await
                .unwrap()
                .map_or(Ok(()), |_| Err(name))
        })
        .await;
    };
    is_gone("one").await;
    assert!(hub.parts().get_opt("two").await.unwrap().is_some());
    hub.sets()
        .delete("web", &DeleteParams::default())
        .await
        .unwrap();
    hub.wait_for_objects("").await;
    is_gone("two").await;
    hub.stop().await;
}

#[actix::test]
async fn a_set_with_invalid_or_missing_parts_holds_back_only_the_sets_that_share_an_object() {
    let hub = Hub::start(1).await;
    let spec = |name: &str| json!({"manifestWorkTemplate": {"workload": {"manifests": [config_map(name)]}}});
    hub.create_placement("all", json!({})).await;
    for name in ["old", "other"] {
        hub.create_set(name, &["all"], spec(name)).await;
    }
    hub.wait_for_works(&["c1", "c1"]).await;
    hub.create_part("invalid", &["old", "a${1}"]).await;
    let mut large = spec("a");
    large["substitute"] = true.into();
    large["parts"] = json!(["invalid"]);
    hub.create_set("web", &["all"], large).await;
    hub.says("web", "nothing is written: substitute: ").await;

    let delete = DeleteParams::default();
    for name in ["old", "other"] {
        hub.sets().delete(name, &delete).await.unwrap();
    }
    hub.says(
        "old",
        "to arrive there, which also has ConfigMap default/old",
    )
    .await;
    hub.wait_for_objects("old").await;

    hub.patch_set("web", json!({"spec": {"parts": ["missing"]}}))
        .await;
    hub.wait_for_works(&[]).await;
    hub.stop().await;
}

#[actix::test]
async fn a_set_follows_its_dependency_cluster_by_cluster_and_leaves_before_it() {
    let hub = Hub::start(2).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({"dependsOn": ["db"]}))
        .await;
    hub.says(
        "web",
        "waiting for set db, which does not exist, in 2 clusters",
    )
    .await;
    hub.create_set("db", &["all"], json!({})).await;
    let works = hub.wait_for_works(&["c1", "c2"]).await;
    hub.report(&works[1], READY, 1).await;
    hub.wait_for_works(&["c1", "c2", "c2"]).await;
    hub.says(
        "web",
        "waiting for set db to be healthy, in 1 cluster, first c1",
    )
    .await;

    let delete = DeleteParams::default();
    hub.sets().delete("db", &delete).await.unwrap();
    hub.says("db", "the removal from c2 waits for set web")
        .await;
    hub.wait_for_works(&["c2", "c2"]).await;
    hub.sets().delete("web", &delete).await.unwrap();
    hub.wait_for_works(&[]).await;
    hub.stop().await;
}

#[actix::test]
async fn a_cycle_is_named_on_all_its_sets_until_it_is_broken() {
    let hub = Hub::start(1).await;
    hub.create_placement("all", json!({})).await;
    for (name, needs) in [("a", "b"), ("b", "c"), ("c", "a")] {
        hub.create_set(name, &["all"], json!({"dependsOn": [needs]}))
            .await;
    }
    hub.says("a", "dependsOn: a cycle: a → b → c → a").await;
    hub.says("b", "dependsOn: a cycle: b → c → a → b").await;
    hub.patch_set("c", json!({"spec": {"dependsOn": null}}))
        .await;
    hub.report(&hub.wait_for_works(&["c1"]).await[0], READY, 1)
        .await;
    hub.wait_for_works(&["c1", "c1"]).await;
    hub.says("a", "waiting for set b to be healthy").await;
    hub.stop().await;
}
