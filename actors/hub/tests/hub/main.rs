//! Tests the hub against an API server. There are no agents; the tests write their status.
//!
//! The tests of work creation, deletion, status, placement changes and rollouts mirror upstream's.
//! Revisions, pauses and sweeps exist only in muster.

#![allow(
    clippy::unwrap_used,
    clippy::needless_pass_by_value,
    reason = "test helpers fail by panicking and take JSON literals by value"
)]

mod departures;
mod failing_writes;
mod large_placements;
mod late_responses;
mod leftovers;
mod many_placements;
mod ordering;
mod removals;
mod revisions;
mod rollouts;
mod scheduling;
mod status_budget;
mod sweep;

use std::collections::BTreeMap;
use std::time::Duration;

use actix::Addr;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::placement::{Placement, PlacementDecision};
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_api::replicaset::ReplicaSetPhase;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use muster_api::{conditions, constants as names};
use muster_hub::{HubDeps, HubSettings, PlacementResolver, ReplicaSets, register_cluster};
use muster_runtime::supervision::stop;
use muster_testing::{Fault, Gate, World, eventually};
use serde_json::{Value, json};

/// The options of a set that waits for each cluster, and takes a work as its agent reports it.
fn waiting() -> Value {
    json!({"onFailure": "Wait", "offlinePolicy": "Wait", "healthCheck": "Applied"})
}

/// The hub's controllers and their API server.
struct Hub {
    world: World,
    client: Client,
    deps: HubDeps,
    sets: Addr<ReplicaSets>,
    resolver: Addr<PlacementResolver>,
}

impl Hub {
    /// Starts a hub with clusters `c1`, `c2`, … labelled `env=prod`.
    async fn start(clusters: usize) -> Self {
        Self::start_with(clusters, Gate::default(), HubSettings::default()).await
    }

    /// Starts a hub whose controllers send their requests through `gate`.
    async fn start_with(clusters: usize, gate: Gate, settings: HubSettings) -> Self {
        let builder = muster_hub::share_specs(muster_apiserver::ApiServer::builder());
        let mut world = World::start_with(builder, muster_api::crds::hub()).await;
        world.gate = gate;
        let client = world.server.client();
        for n in 1..=clusters {
            let labels = [("env".to_owned(), "prod".to_owned())].into();
            register_cluster(&client, &format!("c{n}"), &labels)
                .await
                .unwrap();
        }
        let deps = HubDeps {
            client: world.gated_client(),
            io: world.io.clone(),
            registry: world.registry.clone(),
            health: world.health.clone(),
            agents: None,
            notifications: None,
            room: None,
            health_rules: [].into(),
            events: None,
            settings,
        };
        let resolver = PlacementResolver::start(deps.clone());
        let sets = ReplicaSets::start(deps.clone());
        Self {
            world,
            client,
            deps,
            sets,
            resolver,
        }
    }

    /// Stops the hub and checks that no actor or stream is left.
    async fn stop(self) {
        let limit = Duration::from_secs(10);
        assert!(stop(&self.sets, limit).await);
        assert!(stop(&self.resolver, limit).await);
        self.world.assert_quiet(limit).await;
        assert!(
            self.world.health.not_ready().is_empty(),
            "streams must end with their actors"
        );
        self.world.server.shutdown().await;
    }

    fn sets(&self) -> Api<ManifestWorkReplicaSet> {
        Api::namespaced(self.client.clone(), "default")
    }

    fn placements(&self) -> Api<Placement> {
        Api::namespaced(self.client.clone(), "default")
    }

    fn works(&self, cluster: &str) -> Api<ManifestWork> {
        Api::namespaced(self.client.clone(), cluster)
    }

    async fn all_works(&self) -> Vec<ManifestWork> {
        Api::all(self.client.clone())
            .list(&ListParams::default())
            .await
            .unwrap()
            .items
    }

    async fn create_placement(&self, name: &str, spec: Value) {
        let placement = json!({
            "apiVersion": "cluster.open-cluster-management.io/v1beta1", "kind": "Placement",
            "metadata": {"namespace": "default", "name": name}, "spec": spec});
        let placement = serde_json::from_value(placement).unwrap();
        self.placements()
            .create(&PostParams::default(), &placement)
            .await
            .unwrap();
    }

    async fn create_set(&self, name: &str, placements: &[&str], extra_spec: Value) {
        let refs: Vec<Value> = placements
            .iter()
            .map(|name| json!({"name": name}))
            .collect();
        let mut set = json!({
            "apiVersion": "work.open-cluster-management.io/v1alpha1",
            "kind": "ManifestWorkReplicaSet",
            "metadata": {"namespace": "default", "name": name, "labels": {"team": "a"}},
            "spec": {"placementRefs": refs, "manifestWorkTemplate": template("one")}});
        for (key, value) in extra_spec.as_object().unwrap() {
            set["spec"][key] = value.clone();
        }
        let set = serde_json::from_value(set).unwrap();
        self.sets()
            .create(&PostParams::default(), &set)
            .await
            .unwrap();
    }

    async fn patch_set(&self, name: &str, patch: Value) {
        self.sets()
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .unwrap();
    }

    async fn status(&self, name: &str) -> ManifestWorkReplicaSetStatus {
        self.sets()
            .get(name)
            .await
            .unwrap()
            .status
            .unwrap_or_default()
    }

    /// Waits until each of `clusters` has exactly one work and no other works exist.
    async fn wait_for_works(&self, clusters: &[&str]) -> Vec<ManifestWork> {
        eventually("works are in the expected clusters", || async {
            let works = self.all_works().await;
            let mut actual: Vec<String> = works.iter().filter_map(ResourceExt::namespace).collect();
            actual.sort();
            if actual == clusters {
                Ok(works)
            } else {
                Err(actual)
            }
        })
        .await
    }

    /// Reports conditions for the work's current generation, as an agent would.
    async fn report(&self, work: &ManifestWork, reported: &[(&str, &str)], ready: i64) {
        let generation = work.metadata.generation;
        let conditions: Vec<Value> = reported
            .iter()
            .map(|(kind, status)| {
                json!({"type": kind, "status": status, "observedGeneration": generation,
                    "reason": "Test", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"})
            })
            .collect();
        let patch = json!({"status": {"conditions": conditions, "resourceStatus": {"manifests": [{
            "resourceMeta": {"ordinal": 0, "group": "", "version": "v1", "kind": "ConfigMap",
                "resource": "configmaps", "name": "cm", "namespace": "default"},
            "conditions": [],
            "statusFeedback": {"values": [
                {"name": "Ready", "fieldValue": {"type": "Integer", "integer": ready}}]}}]}}});
        self.works(&work.namespace().unwrap())
            .patch_status(
                &work.name_any(),
                &PatchParams::default(),
                &Patch::Merge(patch),
            )
            .await
            .unwrap();
    }
}

fn template(value: &str) -> Value {
    json!({"workload": {"manifests": [{
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "cm"}, "data": {"key": value}}]}})
}

fn condition(status: &ManifestWorkReplicaSetStatus, kind: &str) -> String {
    conditions::find(&status.conditions, kind)
        .map_or_else(String::new, |c| format!("{} {}", c.status, c.reason))
}

#[actix::test]
async fn every_selected_cluster_gets_a_labelled_work() {
    let hub = Hub::start(3).await;
    hub.create_set("web", &["all"], json!({})).await;
    let status = eventually("a missing placement is reported", || async {
        let status = hub.status("web").await;
        let verified = condition(&status, "PlacementVerified");
        if verified == "False PlacementDecisionNotFound" {
            Ok(status)
        } else {
            Err(verified)
        }
    })
    .await;
    assert_eq!(status.message, "placement all does not exist");
    assert_eq!(status.phase, None);

    hub.create_placement("all", json!({})).await;
    for work in hub.wait_for_works(&["c1", "c2", "c3"]).await {
        let label = |key: &str| work.labels().get(key).map(String::as_str);
        assert_eq!(
            label(names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY),
            Some("default.web")
        );
        assert_eq!(
            label(names::MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY),
            Some("all")
        );
        assert_eq!(label("team"), Some("a"));
        assert_eq!(
            work.spec.workload.manifests[0].to_value().unwrap(),
            template("one")["workload"]["manifests"][0]
        );
    }
    let summary = eventually("the summary counts three", || async {
        let summary = hub.status("web").await.summary;
        if summary.updated == 3 {
            Ok(summary)
        } else {
            Err(summary)
        }
    })
    .await;
    assert_eq!(
        (summary.total, summary.desired_total, summary.applied),
        (3, 3, 0)
    );
    let placement = hub.placements().get("all").await.unwrap().status.unwrap();
    assert_eq!(placement.number_of_selected_clusters, 3);
    let decisions: Api<PlacementDecision> = Api::namespaced(hub.client.clone(), "default");
    let decision = decisions.get("all-decision-1").await.unwrap();
    assert_eq!(decision.labels()[names::PLACEMENT_LABEL], "all");
    hub.stop().await;
}

#[actix::test]
async fn a_cluster_that_leaves_loses_its_work() {
    let hub = Hub::start(3).await;
    hub.create_placement(
        "prod",
        json!({"predicates": [{"requiredClusterSelector":
        {"labelSelector": {"matchLabels": {"env": "prod"}}}}]}),
    )
    .await;
    hub.create_set("web", &["prod"], json!({})).await;
    hub.wait_for_works(&["c1", "c2", "c3"]).await;
    register_cluster(
        &hub.client,
        "c2",
        &BTreeMap::from([("env".into(), "dev".into())]),
    )
    .await
    .unwrap();
    hub.wait_for_works(&["c1", "c3"]).await;
    eventually("the summary counts two", || async {
        let summary = hub.status("web").await.summary;
        if (summary.total, summary.desired_total) == (2, 2) {
            Ok(())
        } else {
            Err(summary)
        }
    })
    .await;
    hub.stop().await;
}

/// A cluster and its works are deleted while the hub is down.
#[actix::test]
async fn a_cluster_deleted_during_downtime_is_not_counted() {
    let mut hub = Hub::start(3).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let wait_for_total = async |hub: &Hub, total: i64| {
        eventually("the summary counts them", || async {
            let summary = hub.status("web").await.summary;
            if (summary.total, summary.desired_total) == (total, total) {
                Ok(())
            } else {
                Err(summary)
            }
        })
        .await;
    };
    hub.wait_for_works(&["c1", "c2", "c3"]).await;
    wait_for_total(&hub, 3).await;
    assert!(stop(&hub.sets, Duration::from_secs(10)).await);
    let clusters: Api<ManagedCluster> = Api::all(hub.client.clone());
    clusters
        .delete("c2", &DeleteParams::default())
        .await
        .unwrap();
    hub.works("c2")
        .delete_collection(&DeleteParams::default(), &ListParams::default())
        .await
        .unwrap();
    hub.wait_for_works(&["c1", "c3"]).await;
    hub.sets = ReplicaSets::start(hub.deps.clone());
    wait_for_total(&hub, 2).await;
    hub.wait_for_works(&["c1", "c3"]).await;
    hub.stop().await;
}

#[actix::test]
async fn template_changes_are_applied_and_manual_edits_reverted() {
    let hub = Hub::start(2).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let works = hub.wait_for_works(&["c1", "c2"]).await;
    hub.patch_set(
        "web",
        json!({"spec": {"manifestWorkTemplate": template("two")}}),
    )
    .await;
    let value_in = async |cluster: &str| {
        let work = hub.works(cluster).get(&works[0].name_any()).await.unwrap();
        work.spec.workload.manifests[0].to_value().unwrap()["data"]["key"].clone()
    };
    let settled = async |what| {
        eventually(what, || async {
            let seen = (value_in("c1").await, value_in("c2").await);
            if seen == (json!("two"), json!("two")) {
                Ok(())
            } else {
                Err(seen)
            }
        })
        .await;
    };
    settled("both works carry the new template").await;
    let edit = json!({"spec": template("edited by hand")});
    hub.works("c1")
        .patch(
            &works[0].name_any(),
            &PatchParams::default(),
            &Patch::Merge(edit),
        )
        .await
        .unwrap();
    settled("the manual edit is reverted").await;
    hub.stop().await;
}

#[actix::test]
async fn status_follows_what_works_report() {
    let hub = Hub::start(1).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], waiting()).await;
    let work = hub.wait_for_works(&["c1"]).await.remove(0);
    let until = async |what: &str, expected: [i64; 4]| {
        eventually(what, || async {
            let status = hub.status("web").await;
            let s = status.summary;
            let seen = [s.applied, s.available, s.degraded, s.progressing];
            if s.total == 1 && seen == expected {
                Ok(status)
            } else {
                Err(s)
            }
        })
        .await
    };
    let status = until("nothing is reported yet", [0, 0, 0, 0]).await;
    assert_eq!(
        condition(&status, "PlacementRolledOut"),
        "False Progressing"
    );

    hub.report(
        &work,
        &[
            ("Applied", "True"),
            ("Available", "True"),
            ("Progressing", "False"),
        ],
        3,
    )
    .await;
    let status = until("the work is available", [1, 1, 0, 0]).await;
    assert_eq!(condition(&status, "PlacementRolledOut"), "True Complete");
    assert_eq!(condition(&status, "ManifestworkApplied"), "True AsExpected");
    assert_eq!(condition(&status, "Ready"), "True AllClustersAvailable");
    assert_eq!(condition(&status, "Progressing"), "False AllClustersReady");
    assert_eq!(status.phase, Some(ReplicaSetPhase::Ready));
    assert_eq!(status.feedback[0].values[0].sum, Some(3));
    assert_eq!(
        status.placements_summary[0].available_decision_groups,
        "1 (1 / 1 clusters applied)"
    );

    let failing = [
        ("Applied", "True"),
        ("Available", "False"),
        ("Progressing", "True"),
        ("Degraded", "True"),
    ];
    hub.report(&work, &failing, 1).await;
    let status = until("the work is degraded", [1, 0, 1, 1]).await;
    assert_eq!(
        condition(&status, "PlacementRolledOut"),
        "False Progressing"
    );
    assert_eq!(status.phase, Some(ReplicaSetPhase::Failed));
    assert_eq!(
        status.message,
        "Degraded is True, on cluster c1; ManifestWorks available in 0/1 clusters, 1 degraded"
    );

    // The set's message includes the apply error.
    let (generation, since) = (work.metadata.generation, "2026-01-01T00:00:00Z");
    let text = "Failed to apply manifest work: 1 of 1 failed, first: Widget w: no such type";
    let conditions = json!([{"type": "Applied", "status": "False", "reason": "R", "message": text,
        "observedGeneration": generation, "lastTransitionTime": since}]);
    let patch = Patch::Merge(json!({"status": {"conditions": conditions}}));
    hub.works("c1")
        .patch_status(&work.name_any(), &PatchParams::default(), &patch)
        .await
        .unwrap();
    let status = until("the work is not applied", [0, 0, 1, 0]).await;
    assert_eq!(status.phase, Some(ReplicaSetPhase::Failed));
    assert_eq!(condition(&status, "Progressing"), "False ClustersFailed");
    assert_eq!(
        status.message,
        format!("{text}, on cluster c1; ManifestWorks available in 0/1 clusters, 1 failed")
    );
    hub.stop().await;
}

/// Sets the status of a ManagedCluster's `Available` condition.
async fn set_availability(hub: &Hub, cluster: &str, status: &str) {
    let clusters: Api<muster_api::cluster::ManagedCluster> = Api::all(hub.client.clone());
    let conditions = json!([{"type": "ManagedClusterConditionAvailable", "status": status,
        "reason": "R", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    let patch = Patch::Merge(json!({"status": {"conditions": conditions}}));
    clusters
        .patch_status(cluster, &PatchParams::default(), &patch)
        .await
        .unwrap();
}

#[actix::test]
async fn an_unavailable_cluster_counts_as_unknown() {
    let hub = Hub::start(2).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], waiting()).await;
    for work in hub.wait_for_works(&["c1", "c2"]).await {
        hub.report(&work, &[("Applied", "True"), ("Available", "True")], 1)
            .await;
    }
    let wait_for_message = async |expected: &str| {
        eventually("the set has the expected message", || async {
            let status = hub.status("web").await;
            if status.message == expected {
                Ok(status)
            } else {
                Err(status.message)
            }
        })
        .await
    };
    wait_for_message("ManifestWorks available in 2/2 clusters").await;
    for unavailable in ["Unknown", "False"] {
        set_availability(&hub, "c2", unavailable).await;
        let status = wait_for_message(
            "ManifestWorks available in 1/2 clusters, unknown in 1: the agent of c2 has been \
             offline since 2026-01-01T00:00:00Z",
        )
        .await;
        assert_eq!(status.summary.available, 1);
        assert_eq!(condition(&status, "Progressing"), "True AgentAway");
        assert_eq!(condition(&status, "Ready"), "False NotAllClustersAvailable");
        set_availability(&hub, "c2", "True").await;
        wait_for_message("ManifestWorks available in 2/2 clusters").await;
    }
    hub.stop().await;
}

/// Returns a gate that responds with 403 to every request for ManagedClusters.
fn without_clusters() -> Gate {
    let gate = Gate::default();
    gate.fail(|_, path| {
        let forbidden = Fault::Refused(403, "Forbidden", "access denied");
        path.contains("/managedclusters").then_some(forbidden)
    });
    gate
}

#[actix::test]
async fn rollouts_work_without_permission_to_read_clusters() {
    // The resolver cannot read clusters either, so the test writes the decisions.
    let hub = Hub::start_with(1, without_clusters(), HubSettings::default()).await;
    hub.create_placement("all", json!({})).await;
    let labels = json!({"cluster.open-cluster-management.io/placement": "all",
        "cluster.open-cluster-management.io/decision-group-index": "0"});
    let decision = json!({"apiVersion": "cluster.open-cluster-management.io/v1beta1",
        "kind": "PlacementDecision",
        "metadata": {"namespace": "default", "name": "all-1", "labels": labels}});
    let decisions: Api<PlacementDecision> = Api::namespaced(hub.client.clone(), "default");
    decisions
        .create(
            &PostParams::default(),
            &serde_json::from_value(decision).unwrap(),
        )
        .await
        .unwrap();
    let status = json!({"status": {"decisions": [{"clusterName": "c1", "reason": ""}]}});
    decisions
        .patch_status("all-1", &PatchParams::default(), &Patch::Merge(status))
        .await
        .unwrap();
    let selected = json!({"status": {"numberOfSelectedClusters": 1}});
    hub.placements()
        .patch_status("all", &PatchParams::default(), &Patch::Merge(selected))
        .await
        .unwrap();
    hub.create_set("web", &["all"], json!({})).await;
    hub.wait_for_works(&["c1"]).await;
    hub.stop().await;
}

#[actix::test]
async fn an_idle_hub_writes_nothing() {
    let hub = Hub::start(2).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let works = hub.wait_for_works(&["c1", "c2"]).await;
    for work in &works {
        hub.report(work, &[("Applied", "True"), ("Available", "True")], 1)
            .await;
    }
    eventually("the set is ready", || async {
        let status = hub.status("web").await;
        if status.phase == Some(ReplicaSetPhase::Ready) {
            Ok(())
        } else {
            Err(status.message)
        }
    })
    .await;
    let writes = || {
        let stats = hub.world.server.stats();
        ["create", "update", "patch", "delete"].map(|verb| stats.count_verb(verb))
    };
    let before = writes();
    // Repeating the report changes nothing, so it causes no watch event and no write.
    for work in &works {
        hub.report(work, &[("Applied", "True"), ("Available", "True")], 1)
            .await;
    }
    // Once a later set has a status, the hub has caught up.
    hub.create_set("other", &["none"], json!({})).await;
    eventually("the other set has a status", || async {
        let message = hub.status("other").await.message;
        let revisions = hub.history("other").await;
        if message.is_empty() || revisions.is_empty() {
            Err((message, revisions))
        } else {
            Ok(())
        }
    })
    .await;
    let after = writes();
    // Two reports, and the other set's creation, revision, finalizer, release and status. Nothing for `web`.
    assert_eq!(after[0] - before[0], 2);
    assert_eq!(after[2] - before[2], 5, "{before:?} {after:?}");
    hub.stop().await;
}

#[actix::test]
async fn an_idle_hub_rarely_wakes_up() {
    tokio::time::pause();
    let hub = Hub::start(2).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    hub.wait_for_works(&["c1", "c2"]).await;
    let runtime = tokio::runtime::Handle::current().metrics();
    let before = runtime.worker_park_count(0);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let wakeups = runtime.worker_park_count(0) - before;
    assert!(wakeups < 300, "{wakeups} in a minute");
    hub.stop().await;
}

#[actix::test]
async fn a_decision_that_is_deleted_or_relabelled_is_restored() {
    let hub = Hub::start(1).await;
    hub.create_placement("all", json!({})).await;
    let decisions: Api<PlacementDecision> = Api::namespaced(hub.client.clone(), "default");
    let of_placement = ListParams::default().labels(&format!("{}=all", names::PLACEMENT_LABEL));
    let restored = || {
        eventually("the placement has a decision", || async {
            let list = decisions.list(&of_placement).await.unwrap();
            let written = list.iter().find(|decision| decision.status.is_some());
            written.map(ResourceExt::name_any).ok_or(list)
        })
    };
    let params = DeleteParams::default();
    decisions.delete(&restored().await, &params).await.unwrap();
    let patch = Patch::Merge(json!({"metadata": {"labels": {names::PLACEMENT_LABEL: "other"}}}));
    let (name, params) = (restored().await, PatchParams::default());
    decisions.patch(&name, &params, &patch).await.unwrap();
    restored().await;
    hub.stop().await;
}

#[actix::test]
async fn another_placement_takes_over() {
    let hub = Hub::start(3).await;
    hub.create_placement("one", json!({"numberOfClusters": 1}))
        .await;
    hub.create_placement("two", json!({"numberOfClusters": 2}))
        .await;
    hub.create_set("web", &["one"], json!({})).await;
    hub.wait_for_works(&["c1"]).await;
    hub.patch_set("web", json!({"spec": {"placementRefs": [{"name": "two"}]}}))
        .await;
    for work in hub.wait_for_works(&["c1", "c2"]).await {
        assert_eq!(
            work.labels()[names::MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY],
            "two"
        );
    }
    hub.stop().await;
}

/// Replaces the finalizers of every work.
async fn set_finalizers(hub: &Hub, finalizers: &[&str]) {
    for work in hub.all_works().await {
        let patch = json!({"metadata": {"finalizers": finalizers}});
        hub.works(&work.namespace().unwrap())
            .patch(
                &work.name_any(),
                &PatchParams::default(),
                &Patch::Merge(patch),
            )
            .await
            .unwrap();
    }
}

#[actix::test]
async fn foreground_deletion_waits_for_the_works_and_reports_them() {
    let hub = Hub::start(2).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set(
        "web",
        &["all"],
        json!({"cascadeDeletionPolicy": "Foreground"}),
    )
    .await;
    hub.wait_for_works(&["c1", "c2"]).await;
    set_finalizers(&hub, &["test/hold"]).await;
    hub.sets()
        .delete("web", &DeleteParams::default())
        .await
        .unwrap();
    let wait_for_message = async |expected: &str| {
        eventually("the status names what it waits for", || async {
            let message = hub.status("web").await.message;
            if message.contains(expected) {
                Ok(())
            } else {
                Err(message)
            }
        })
        .await;
    };
    wait_for_message("deletion waits for 2 ManifestWorks, first c1/web-").await;
    // The second work reports what blocks its deletion, as an agent would.
    let works = hub.works("c2").list(&ListParams::default()).await.unwrap();
    let name = works.items[0].name_any();
    let deleting = json!({"type": "Deleting", "status": "True", "reason": "WorkDeleting",
        "message": "waits for configmaps default/cm with finalizer test/hold",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let patch = Patch::Merge(json!({"status": {"conditions": [deleting]}}));
    hub.works("c2")
        .patch_status(&name, &PatchParams::default(), &patch)
        .await
        .unwrap();
    wait_for_message(&format!(
        "deletion waits for 2 ManifestWorks, first c2/{name}: waits for configmaps default/cm with \
         finalizer test/hold"
    ))
    .await;
    set_finalizers(&hub, &[]).await;
    eventually("the set is deleted after its works", || async {
        match (
            hub.sets().get_opt("web").await.unwrap(),
            hub.all_works().await.len(),
        ) {
            (None, 0) => Ok(()),
            (set, works) => Err((set.is_some(), works)),
        }
    })
    .await;
    hub.stop().await;
}

#[actix::test]
async fn a_refused_deletion_is_retried_after_the_values_of_its_cluster_change() {
    let hub = Hub::start(1).await;
    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "m"},
        "data": {"env": "${cluster.labels['env']}"}});
    let template = json!({"workload": {"manifests": [manifest]}});
    let spec = json!({"substitute": true, "manifestWorkTemplate": template});
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], spec).await;
    hub.wait_for_works(&["c1"]).await;
    let gate = &hub.world.gate;
    gate.fail(|method, path| {
        let is_refused = method.as_str() == "DELETE" && path.contains("/manifestworks/");
        is_refused.then_some(Fault::Refused(403, "Forbidden", "access denied"))
    });
    let params = DeleteParams::default();
    hub.sets().delete("web", &params).await.unwrap();
    eventually("the set reports the refusal", || async {
        let message = hub.status("web").await.message;
        message
            .contains("access denied")
            .then_some(())
            .ok_or(message)
    })
    .await;

    gate.fail(|_, _| None);
    let clusters: Api<ManagedCluster> = Api::all(hub.client.clone());
    let patch = Patch::Merge(json!({"metadata": {"labels": {"env": "test"}}}));
    let params = PatchParams::default();
    clusters.patch("c1", &params, &patch).await.unwrap();
    hub.wait_for_works(&[]).await;
    hub.stop().await;
}

#[actix::test]
async fn background_deletion_does_not_wait_and_terminating_works_are_not_adopted() {
    let hub = Hub::start(1).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    hub.wait_for_works(&["c1"]).await;
    set_finalizers(&hub, &["test/hold"]).await;
    hub.sets()
        .delete("web", &DeleteParams::default())
        .await
        .unwrap();
    eventually("the set is deleted immediately", || async {
        let set = hub.sets().get_opt("web").await.unwrap();
        if set.is_none() { Ok(()) } else { Err(()) }
    })
    .await;
    let terminating = hub.all_works().await.remove(0);
    assert!(terminating.metadata.deletion_timestamp.is_some());

    hub.create_set("web", &["all"], json!({})).await;
    let status = eventually("the new set has a status", || async {
        let status = hub.status("web").await;
        if status.message.is_empty() {
            Err(())
        } else {
            Ok(status)
        }
    })
    .await;
    assert_eq!(status.summary.total, 0, "a terminating work does not count");
    set_finalizers(&hub, &[]).await;
    eventually("a new work takes its place", || async {
        let works = hub.all_works().await;
        let new = works.iter().any(|work| work.uid() != terminating.uid());
        if works.len() == 1 && new {
            Ok(())
        } else {
            Err(works.len())
        }
    })
    .await;
    hub.stop().await;
}

#[actix::test]
async fn a_missing_namespace_is_reported_and_does_not_block_other_clusters() {
    let hub = Hub::start(2).await;
    // A ManagedCluster without a namespace, as if the namespace had been deleted.
    let orphan = json!({"apiVersion": "cluster.open-cluster-management.io/v1",
        "kind": "ManagedCluster", "metadata": {"name": "c3"}, "spec": {"hubAcceptsClient": true}});
    let clusters: Api<muster_api::cluster::ManagedCluster> = Api::all(hub.client.clone());
    clusters
        .create(
            &PostParams::default(),
            &serde_json::from_value(orphan).unwrap(),
        )
        .await
        .unwrap();
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    hub.wait_for_works(&["c1", "c2"]).await;
    let message = eventually("the status names the cluster and the error", || async {
        let message = hub.status("web").await.message;
        if message.contains("c3") {
            Ok(message)
        } else {
            Err(message)
        }
    })
    .await;
    assert!(
        message.ends_with("; cluster c3: namespaces \"c3\" not found"),
        "{message}"
    );
    register_cluster(&hub.client, "c3", &BTreeMap::new())
        .await
        .unwrap();
    hub.wait_for_works(&["c1", "c2", "c3"]).await;
    eventually("the message recovers", || async {
        let message = hub.status("web").await.message;
        if message.contains("c3") {
            Err(message)
        } else {
            Ok(())
        }
    })
    .await;
    hub.stop().await;
}

#[actix::test]
async fn an_unowned_work_with_the_same_name_is_left_alone() {
    let hub = Hub::start(1).await;
    hub.create_placement("all", json!({})).await;
    // A user's work with the name that the set will choose.
    let name = muster_fleet::replicaset::work_name("default", "web", "all");
    let foreign = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"namespace": "c1", "name": name}, "spec": template("theirs")});
    let foreign: ManifestWork = serde_json::from_value(foreign).unwrap();
    hub.works("c1")
        .create(&PostParams::default(), &foreign)
        .await
        .unwrap();
    hub.create_set("web", &["all"], json!({})).await;
    eventually("the conflict is reported", || async {
        let message = hub.status("web").await.message;
        let expected =
            format!("ManifestWork c1/{name} exists and does not belong to this replica set");
        if message.contains(&expected) {
            Ok(())
        } else {
            Err(message)
        }
    })
    .await;
    hub.sets()
        .delete("web", &DeleteParams::default())
        .await
        .unwrap();
    eventually("the set is deleted", || async {
        let set = hub.sets().get_opt("web").await.unwrap();
        if set.is_none() { Ok(()) } else { Err(()) }
    })
    .await;
    let work = hub.works("c1").get(&name).await.unwrap();
    assert_eq!(work.spec, foreign.spec);
    assert!(work.labels().is_empty());
    hub.stop().await;
}

#[actix::test]
async fn a_bad_placement_keeps_its_clusters_and_names_the_field() {
    let hub = Hub::start(2).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    hub.wait_for_works(&["c1", "c2"]).await;
    let bad = json!({"spec": {"predicates": [{"requiredClusterSelector": {"labelSelector":
        {"matchExpressions": [{"key": "env", "operator": "Like", "values": ["x"]}]}}}]}});
    hub.placements()
        .patch("all", &PatchParams::default(), &Patch::Merge(bad))
        .await
        .unwrap();
    let text = eventually("the placement reports the error", || async {
        let status = hub
            .placements()
            .get("all")
            .await
            .unwrap()
            .status
            .unwrap_or_default();
        let found = conditions::find(&status.conditions, names::PLACEMENT_CONDITION_MISCONFIGURED);
        match found {
            Some(condition) if condition.status == "True" => Ok(condition.message.clone()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    assert!(
        text.starts_with("spec.predicates[0].requiredClusterSelector.labelSelector"),
        "{text}"
    );
    hub.wait_for_works(&["c1", "c2"]).await;
    hub.stop().await;
}
