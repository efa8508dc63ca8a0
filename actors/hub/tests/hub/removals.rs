//! Mistakes with placements and namespaces, and the brake for mass removal.

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use muster_contract::annotations::PROTECT_DATA_LABEL;
use muster_contract::conditions::notes::EXTENSIONS;
use muster_fleet::replicaset::{Peaks, RemovalRules, pending_removal};

use super::*;

const ALL: [&str; 3] = ["c1", "c2", "c3"];

impl Hub {
    /// Starts a hub whose deselections do not have to settle, so that no mistake is hidden by that.
    async fn rolled_out() -> Self {
        let removal = RemovalRules {
            settle: Duration::ZERO,
            ..RemovalRules::default()
        };
        let settings = HubSettings {
            removal,
            ..HubSettings::default()
        };
        let hub = Self::start_with(3, Gate::default(), settings).await;
        hub.create_placement("all", json!({})).await;
        hub.create_set("web", &["all"], json!({})).await;
        hub.wait_for_works(&ALL).await;
        hub
    }

    async fn work_uids(&self) -> Vec<Option<String>> {
        self.all_works()
            .await
            .iter()
            .map(ResourceExt::uid)
            .collect()
    }

    pub(super) async fn says(&self, set: &str, expected: &str) -> ManifestWorkReplicaSetStatus {
        eventually(&format!("the message has {expected:?}"), || async {
            let status = self.status(set).await;
            if status.message.contains(expected) {
                Ok(status)
            } else {
                Err(status.message)
            }
        })
        .await
    }

    async fn select(&self, env: &str) {
        let selector = json!({"labelSelector": {"matchLabels": {"env": env}}});
        let patch = json!({"spec": {"predicates": [{"requiredClusterSelector": selector}]}});
        let (placements, params) = (self.placements(), PatchParams::default());
        placements
            .patch("all", &params, &Patch::Merge(patch))
            .await
            .unwrap();
    }
}

#[actix::test]
async fn works_survive_a_recreated_a_misspelt_and_another_placement() {
    let hub = Hub::rolled_out().await;
    hub.patch_set("web", json!({"spec": {"massRemoval": {"percent": 100}}}))
        .await;
    let uids = hub.work_uids().await;
    for _ in 0..5 {
        hub.placements()
            .delete("all", &DeleteParams::default())
            .await
            .unwrap();
        hub.says("web", "placement all does not exist").await;
        hub.create_placement("all", json!({})).await;
        hub.says("web", "available in 0/3").await;
    }
    hub.patch_set("web", json!({"spec": {"placementRefs": [{"name": "al"}]}}))
        .await;
    hub.says("web", "3 clusters stay until placement al has decisions")
        .await;
    hub.create_placement("al", json!({})).await;
    eventually("the works belong to the new placement", || async {
        let status = hub.status("web").await;
        let own = status.placements_summary.iter().find(|it| it.name == "al");
        own.filter(|it| it.summary.updated == 3)
            .map(drop)
            .ok_or(status.message)
    })
    .await;
    assert_eq!(hub.work_uids().await, uids);
    hub.stop().await;
}

#[actix::test]
async fn a_mass_removal_waits_across_a_restart_until_it_is_undone_or_approved() {
    let mut hub = Hub::rolled_out().await;
    let uids = hub.work_uids().await;
    hub.select("prdo").await;
    hub.says("web", "will be removed from 3 of 3 clusters")
        .await;
    hub.select("prod").await;
    let status = hub.says("web", "available in 0/3").await;
    assert_eq!(pending_removal(&status), None);

    hub.select("prdo").await;
    let status = hub
        .says("web", "will be removed from 3 of 3 clusters")
        .await;
    let announced = pending_removal(&status).unwrap().last_transition_time.0;
    assert!(stop(&hub.sets, Duration::from_secs(10)).await);
    hub.sets = ReplicaSets::start(hub.deps.clone());
    hub.patch_set(
        "web",
        json!({"spec": {"massRemoval": {"requireApproval": true}}}),
    )
    .await;
    let status = hub.says("web", "happens once it is approved").await;
    assert_eq!(
        pending_removal(&status).unwrap().last_transition_time.0,
        announced
    );
    assert_eq!(hub.work_uids().await, uids);

    let approval = json!({names::REMOVAL_APPROVAL_ANNOTATION: announced.to_string()});
    hub.patch_set("web", json!({"metadata": {"annotations": approval}}))
        .await;
    hub.wait_for_works(&[]).await;
    hub.stop().await;
}

#[actix::test]
async fn a_mass_removal_goes_ahead_after_its_delay() {
    let hub = Hub::rolled_out().await;
    hub.patch_set("web", json!({"spec": {"massRemoval": {"delay": "1s", "requireApproval": false}, "protectData": false}}))
        .await;
    hub.select("prdo").await;
    hub.wait_for_works(&[]).await;
    hub.stop().await;
}

#[actix::test]
async fn deleting_the_namespace_of_a_set_is_announced_and_deleting_the_set_is_not() {
    let hub = Hub::rolled_out().await;
    let namespaces: Api<Namespace> = Api::all(hub.client.clone());
    let (create, delete) = (PostParams::default(), DeleteParams::default());
    let team = serde_json::from_value(json!({"metadata": {"name": "team"}})).unwrap();
    namespaces.create(&create, &team).await.unwrap();
    let (sets, placements) = (
        Api::namespaced(hub.client.clone(), "team"),
        Api::namespaced(hub.client.clone(), "team"),
    );
    let set = ManifestWorkReplicaSet {
        metadata: kube::api::ObjectMeta {
            name: Some("web".into()),
            ..Default::default()
        },
        spec: hub.sets().get("web").await.unwrap().spec,
        status: None,
    };
    let placement = Placement::new("all", hub.placements().get("all").await.unwrap().spec);
    hub.sets().delete("web", &delete).await.unwrap();
    hub.wait_for_works(&[]).await;

    placements.create(&create, &placement).await.unwrap();
    sets.create(&create, &set).await.unwrap();
    hub.wait_for_works(&ALL).await;
    let uids = hub.work_uids().await;
    namespaces.delete("team", &delete).await.unwrap();
    // This server has no namespace controller to do that.
    sets.delete("web", &delete).await.unwrap();
    let removal = eventually("the removal is announced", || async {
        let status = sets.get("web").await.unwrap().status.unwrap_or_default();
        pending_removal(&status).cloned().ok_or(status.message)
    })
    .await;
    assert!(removal.message.contains("its namespace is being deleted"));
    assert_eq!(hub.work_uids().await, uids);
    let approval = json!({names::REMOVAL_APPROVAL_ANNOTATION: removal.last_transition_time});
    let patch = Patch::Merge(json!({"metadata": {"annotations": approval}}));
    sets.patch("web", &PatchParams::default(), &patch)
        .await
        .unwrap();
    hub.wait_for_works(&[]).await;
    hub.stop().await;
}

#[actix::test]
async fn removals_add_up_across_a_restart() {
    let mut hub = Hub::rolled_out().await;
    let leave = async |hub: &Hub, cluster| {
        let clusters: Api<ManagedCluster> = Api::all(hub.client.clone());
        let params = DeleteParams::default();
        clusters.delete(cluster, &params).await.unwrap();
    };
    leave(&hub, "c1").await;
    hub.wait_for_works(&ALL[1..]).await;
    eventually("the set remembers its size", || async {
        let annotations = hub.sets().get("web").await.unwrap().metadata.annotations;
        let is_stored = Peaks::read(annotations.as_ref()) != Peaks::default();
        is_stored.then_some(()).ok_or(annotations)
    })
    .await;
    assert!(stop(&hub.sets, Duration::from_secs(10)).await);
    hub.sets = ReplicaSets::start(hub.deps.clone());
    leave(&hub, "c2").await;
    hub.wait_for_works(&ALL[2..]).await;
    leave(&hub, "c3").await;
    hub.says("web", "it has left 2 clusters within an hour")
        .await;
    hub.wait_for_works(&ALL[2..]).await;
    hub.stop().await;
}

#[actix::test]
async fn deleting_the_crd_of_the_sets_is_announced() {
    let hub = Hub::rolled_out().await;
    let uids = hub.work_uids().await;
    let crds: Api<CustomResourceDefinition> = Api::all(hub.client.clone());
    let name = "manifestworkreplicasets.work.open-cluster-management.io";
    crds.delete(name, &DeleteParams::default()).await.unwrap();
    hub.says("web", "the CRD of the sets is being deleted")
        .await;
    assert_eq!(hub.work_uids().await, uids);
    hub.stop().await;
}

#[actix::test]
async fn data_is_orphaned_for_as_long_as_an_agent_ignores_the_protection() {
    let hub = Hub::start(1).await;
    let manifest = |kind: &str, name: &str| json!({"apiVersion": "v1", "kind": kind, "metadata": {"namespace": "a", "name": name}});
    let with_claim = |claim| {
        let manifests = [
            manifest("PersistentVolumeClaim", "staying"),
            manifest("PersistentVolumeClaim", claim),
        ];
        json!({"protectData": true, "manifestWorkTemplate": {"workload": {"manifests": manifests}}})
    };
    let orphans = async |expected: Value| {
        eventually("the work has these orphaning rules", || async {
            let work = hub.wait_for_works(&["c1"]).await.remove(0);
            let option = json!(work.spec.delete_option);
            let is_right = option["selectivelyOrphans"]["orphaningRules"] == expected;
            is_right.then_some(work).ok_or(option)
        })
        .await
    };
    let marker = json!({"group": "muster.dev", "resource": "standins", "namespace": "", "name": "for-other-agents"});
    let one = |name| json!({"group": "", "resource": "persistentvolumeclaims", "namespace": "a", "name": name});
    let rule = |name| json!([marker, one("staying"), one(name)]);
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], with_claim("first")).await;
    let applied = [("Applied", "True"), ("Available", "True")];
    hub.report(&orphans(rule("first")).await, &applied, 1).await;
    hub.says("web", "available in 1/1").await;

    hub.patch_set("web", json!({"spec": with_claim("second")}))
        .await;
    let work = orphans(rule("second")).await;
    let mut conditions = Vec::new();
    let (generation, now) = (work.metadata.generation.unwrap(), jiff::Timestamp::now());
    EXTENSIONS.set(&mut conditions, PROTECT_DATA_LABEL, generation, now);
    let mut applied = conditions[0].clone();
    (applied.type_, applied.status) = ("Applied".into(), "True".into());
    conditions.push(applied);
    let patch = Patch::Merge(json!({"status": {"conditions": conditions}}));
    let (works, params) = (hub.works("c1"), PatchParams::default());
    works
        .patch_status(&work.name_any(), &params, &patch)
        .await
        .unwrap();
    orphans(Value::Null).await;
    hub.stop().await;
}
