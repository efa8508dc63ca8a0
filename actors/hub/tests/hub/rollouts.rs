//! Rollout strategies and pauses, tested through the hub API.

use muster_contract::annotations::ROLLOUT_STARTED_ANNOTATION;

use super::*;

impl Hub {
    /// Starts a hub with a set that rolls out to all clusters with `strategy`.
    async fn with_strategy(clusters: usize, strategy: Value) -> Self {
        let hub = Self::start(clusters).await;
        hub.create_placement("all", json!({})).await;
        let refs = json!([{"name": "all", "rolloutStrategy": strategy}]);
        hub.create_set(
            "web",
            &[],
            json!({"placementRefs": refs, "onFailure": "Wait"}),
        )
        .await;
        hub
    }

    async fn progressive(clusters: usize, body: Value) -> Self {
        Self::with_strategy(
            clusters,
            json!({"type": "Progressive", "progressive": body}),
        )
        .await
    }

    /// Reports the same conditions for the work of each cluster.
    async fn report_all(&self, clusters: &[&str], reported: &[(&str, &str)]) {
        for cluster in clusters {
            let works = self.works(cluster);
            let works = works.list(&ListParams::default()).await.unwrap();
            self.report(&works.items[0], reported, 1).await;
        }
    }

    async fn wait_for_condition(&self, kind: &str, expected: &str) -> ManifestWorkReplicaSetStatus {
        eventually(&format!("{kind} is {expected}"), || async {
            let status = self.status("web").await;
            let found = condition(&status, kind);
            if found == expected {
                Ok(status)
            } else {
                Err((found, status.message))
            }
        })
        .await
    }

    /// Waits until the hub has processed earlier changes, by creating the set `name` and waiting
    /// for its status.
    pub(super) async fn catch_up(&self, name: &str) {
        self.create_set(name, &["none"], json!({})).await;
        eventually("another set is reconciled", || async {
            let status = self.status(name).await;
            if status.conditions.is_empty() {
                Err(())
            } else {
                Ok(())
            }
        })
        .await;
    }
}

const SUCCEEDED: &[(&str, &str)] = &[
    ("Applied", "True"),
    ("Available", "True"),
    ("Progressing", "False"),
];
const FAILED: &[(&str, &str)] = &[
    ("Applied", "True"),
    ("Progressing", "True"),
    ("Degraded", "True"),
];

#[actix::test]
async fn max_concurrency_limits_the_clusters_in_progress() {
    let hub = Hub::progressive(6, json!({"maxConcurrency": 2})).await;
    hub.wait_for_works(&["c1", "c2"]).await;
    hub.wait_for_condition("PlacementRolledOut", "False Progressing")
        .await;
    hub.report_all(&["c1", "c2"], SUCCEEDED).await;
    hub.wait_for_works(&["c1", "c2", "c3", "c4"]).await;
    hub.wait_for_condition("PlacementRolledOut", "False Progressing")
        .await;
    hub.report_all(&["c3", "c4"], SUCCEEDED).await;
    let all = ["c1", "c2", "c3", "c4", "c5", "c6"];
    hub.wait_for_works(&all).await;
    hub.report_all(&["c5", "c6"], SUCCEEDED).await;
    hub.wait_for_condition("PlacementRolledOut", "True Complete")
        .await;
    let status = hub
        .wait_for_condition("Progressing", "False AllClustersReady")
        .await;
    assert_eq!(status.phase, Some(ReplicaSetPhase::Ready));

    // A new template restarts the rollout. Waiting clusters keep the old template.
    let before = hub.works("c3").list(&ListParams::default()).await.unwrap();
    hub.patch_set(
        "web",
        json!({"spec": {"manifestWorkTemplate": template("two")}}),
    )
    .await;
    eventually("two clusters have the new template", || async {
        let works = hub.all_works().await;
        let new = template("two")["workload"]["manifests"][0].clone();
        let is_updated =
            |work: &&ManifestWork| work.spec.workload.manifests[0].to_value().unwrap() == new;
        let actual: Vec<_> = works
            .iter()
            .filter(is_updated)
            .filter_map(ResourceExt::namespace)
            .collect();
        if actual == ["c1", "c2"] {
            Ok(())
        } else {
            Err(actual)
        }
    })
    .await;
    hub.catch_up("other").await;
    let after = hub.works("c3").list(&ListParams::default()).await.unwrap();
    assert_eq!(before.items[0].spec, after.items[0].spec);
    hub.wait_for_condition("Progressing", "True RollingOutToClusters")
        .await;
    eventually("two of six have the new template", || async {
        let summary = hub.status("web").await.summary;
        if (summary.total, summary.updated) == (6, 2) {
            Ok(())
        } else {
            Err(summary)
        }
    })
    .await;
    hub.stop().await;
}

#[actix::test]
async fn exceeding_max_failures_stops_the_rollout() {
    let hub = Hub::progressive(3, json!({"maxConcurrency": 2, "maxFailures": 1})).await;
    hub.wait_for_works(&["c1", "c2"]).await;
    hub.report_all(&["c1", "c2"], FAILED).await;
    let status = hub.wait_for_condition("Progressing", "True Paused").await;
    assert_eq!(
        status.message,
        "Degraded is True, on cluster c1; ManifestWorks available in 0/3 clusters, 2 degraded; \
         stopped: 2 clusters failed, first \
         c1, and maxFailures allows 1"
    );
    assert_eq!(status.phase, Some(ReplicaSetPhase::Failed));
    assert_eq!(
        condition(&status, "PlacementRolledOut"),
        "False Progressing"
    );
    hub.catch_up("other").await;
    hub.wait_for_works(&["c1", "c2"]).await;
    hub.stop().await;
}

/// A timer ends the soak; no watch event is needed.
#[actix::test]
async fn the_next_cluster_starts_after_the_soak() {
    let hub = Hub::progressive(2, json!({"maxConcurrency": 1, "minSuccessTime": "1s"})).await;
    hub.wait_for_works(&["c1"]).await;
    hub.report_all(&["c1"], SUCCEEDED).await;
    let status = hub.wait_for_condition("Progressing", "True Paused").await;
    let paused = conditions::find(&status.conditions, "Progressing").unwrap();
    assert_eq!(
        paused.message,
        "Rollout is paused to wait for progressive rules"
    );
    hub.wait_for_works(&["c1", "c2"]).await;
    let started_at = async |cluster| {
        let works = hub
            .works(cluster)
            .list(&ListParams::default())
            .await
            .unwrap();
        let started = &works.items[0].annotations()[ROLLOUT_STARTED_ANNOTATION];
        started.parse::<jiff::Timestamp>().unwrap()
    };
    let between = started_at("c2")
        .await
        .duration_since(started_at("c1").await);
    assert!(between >= jiff::SignedDuration::from_secs(1), "{between}");
    hub.stop().await;
}

#[actix::test]
async fn the_next_cluster_starts_after_the_progress_deadline() {
    let body = json!({"maxConcurrency": 1, "maxFailures": 1, "progressDeadline": "1s"});
    let hub = Hub::progressive(2, body).await;
    hub.wait_for_works(&["c1"]).await;
    hub.report_all(&["c1"], FAILED).await;
    hub.wait_for_works(&["c1", "c2"]).await;
    hub.report_all(&["c2"], SUCCEEDED).await;
    let status = eventually("one cluster is available", || async {
        let status = hub.status("web").await;
        if status.summary.available == 1 {
            Ok(status)
        } else {
            Err(status)
        }
    })
    .await;
    assert_eq!(
        condition(&status, "PlacementRolledOut"),
        "False Progressing"
    );
    assert!(
        status.message.ends_with("; timed out in 1, first c1"),
        "{}",
        status.message
    );
    hub.stop().await;
}

#[actix::test]
async fn an_invalid_strategy_is_reported_and_creates_no_works() {
    let hub = Hub::progressive(2, json!({"maxConcurrency": 1, "minSuccessTime": "soon"})).await;
    let status = hub
        .wait_for_condition("PlacementVerified", "False NotAsExpected")
        .await;
    let error = "placement all: rolloutStrategy.progressive.minSuccessTime: time: invalid duration \
               \"soon\"";
    assert!(status.message.ends_with(error), "{}", status.message);
    assert!(hub.all_works().await.is_empty());
    hub.patch_set("web", json!({"spec": {"placementRefs": [{"name": "all"}]}}))
        .await;
    hub.wait_for_works(&["c1", "c2"]).await;
    hub.stop().await;
}

#[actix::test]
async fn a_pause_stops_work_writes_but_not_status_updates() {
    let hub = Hub::with_strategy(2, json!({"type": "All"})).await;
    hub.wait_for_works(&["c1", "c2"]).await;
    let annotate = async |value: Value| {
        let annotations = json!({names::PAUSED_ANNOTATION: value});
        hub.patch_set("web", json!({"metadata": {"annotations": annotations}}))
            .await;
    };
    annotate(json!("true")).await;
    hub.wait_for_condition("Progressing", "True Paused").await;
    // Neither a new template nor a deleted work causes a write.
    hub.patch_set(
        "web",
        json!({"spec": {"manifestWorkTemplate": template("two")}}),
    )
    .await;
    let works = hub.works("c1").list(&ListParams::default()).await.unwrap();
    let name = works.items[0].name_any();
    hub.works("c1")
        .delete(&name, &DeleteParams::default())
        .await
        .unwrap();
    let status = eventually("the deletion is reported", || async {
        let status = hub.status("web").await;
        if status.summary.total == 1 {
            Ok(status)
        } else {
            Err(status)
        }
    })
    .await;
    assert_eq!(
        status.message,
        "release 1 in 1 cluster, none in 1; 0 healthy; paused by annotation muster.dev/paused"
    );
    hub.catch_up("other").await;
    let works = hub.wait_for_works(&["c2"]).await;
    assert_eq!(
        works[0].spec.workload.manifests[0].to_value().unwrap(),
        template("one")["workload"]["manifests"][0]
    );
    annotate(Value::Null).await;
    for work in hub.wait_for_works(&["c1", "c2"]).await {
        eventually("the works have the new template", || async {
            let now = hub
                .works(&work.namespace().unwrap())
                .get(&work.name_any())
                .await
                .unwrap();
            let manifest = now.spec.workload.manifests[0].to_value().unwrap();
            if manifest == template("two")["workload"]["manifests"][0] {
                Ok(())
            } else {
                Err(manifest)
            }
        })
        .await;
    }
    hub.stop().await;
}

#[actix::test]
async fn a_paused_cluster_is_skipped_while_the_others_continue() {
    let hub = Hub::start(3).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set(
        "web",
        &[],
        json!({"onFailure": "Wait", "offlinePolicy": "Wait", "placementRefs": [{"name": "none"}]}),
    )
    .await;
    let annotations = json!({names::PAUSED_CLUSTERS_ANNOTATION: " c2, c9"});
    hub.patch_set(
        "web",
        json!({"metadata": {"annotations": annotations}, "spec": {"placementRefs": [{"name": "all"}]}}),
    )
    .await;
    hub.wait_for_works(&["c1", "c3"]).await;
    hub.report_all(&["c1", "c3"], SUCCEEDED).await;
    let status = hub.wait_for_condition("Progressing", "True Paused").await;
    assert!(
        status.message.ends_with("; paused in 1 cluster, first c2"),
        "{}",
        status.message
    );
    hub.patch_set("web", json!({"metadata": {"annotations": null}}))
        .await;
    hub.wait_for_works(&["c1", "c2", "c3"]).await;
    hub.stop().await;
}

/// `muster detach` pauses a cluster, removes its works and deletes it. Its placements follow later.
#[actix::test]
async fn a_paused_cluster_gets_no_work_when_it_is_deleted() {
    let mut hub = Hub::start(2).await;
    let clusters: Api<ManagedCluster> = Api::all(hub.client.clone());
    let pause = json!({"metadata": {"annotations": {names::PAUSED_ANNOTATION: "true"}}});
    let (pause, params) = (Patch::Merge(pause), PatchParams::default());
    clusters.patch("c1", &params, &pause).await.unwrap();
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], waiting()).await;
    hub.says("web", "paused in 1 cluster").await;
    assert!(stop(&hub.resolver, Duration::from_secs(10)).await);
    let deleted = clusters.delete("c1", &DeleteParams::default()).await;
    deleted.unwrap();
    // The hub sees this after the deletion.
    clusters.patch("c2", &params, &pause).await.unwrap();
    hub.says("web", "paused in 2 clusters").await;
    hub.wait_for_works(&["c2"]).await;

    register_cluster(&hub.client, "c1", &BTreeMap::new())
        .await
        .unwrap();
    hub.wait_for_works(&["c1", "c2"]).await;
    hub.resolver = PlacementResolver::start(hub.deps.clone());
    hub.stop().await;
}

#[actix::test]
async fn a_cluster_that_is_paused_for_all_sets_is_left_alone() {
    let hub = Hub::start(2).await;
    let clusters: Api<ManagedCluster> = Api::all(hub.client.clone());
    let pause = async |value: Value| {
        let annotations = json!({"metadata": {"annotations": {names::PAUSED_ANNOTATION: value}}});
        clusters
            .patch("c1", &PatchParams::default(), &Patch::Merge(annotations))
            .await
            .unwrap();
    };
    pause(json!("true")).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], waiting()).await;
    hub.wait_for_works(&["c2"]).await;
    eventually("the pause is reported", || async {
        let status = hub.status("web").await;
        let paused = status.message.ends_with("; paused in 1 cluster, first c1");
        if paused && status.summary.total == 1 {
            Ok(())
        } else {
            Err(status)
        }
    })
    .await;
    hub.wait_for_works(&["c2"]).await;
    pause(json!("false")).await;
    hub.wait_for_works(&["c1", "c2"]).await;
    hub.stop().await;
}

/// Waits until the set records the pauses of these clusters, and returns their times.
async fn holds_of(hub: &Hub, keys: &[&str]) -> serde_json::Map<String, Value> {
    let mut tries = 0;
    loop {
        tries += 1;
        assert!(
            tries < 1_000,
            "the set does not record the pauses of {keys:?}"
        );
        let set = hub.sets().get("web").await.unwrap();
        let all = set.metadata.annotations.unwrap_or_default();
        let text = all
            .get("muster.dev/held-since")
            .map_or("{}", String::as_str);
        let holds: serde_json::Map<String, Value> = serde_json::from_str(text).unwrap();
        if holds.keys().map(String::as_str).eq(keys.iter().copied()) {
            return holds;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[actix::test]
async fn the_hub_records_when_each_pause_has_begun() {
    let hub = Hub::with_strategy(2, json!({"type": "All"})).await;
    hub.annotate(names::PAUSED_CLUSTERS_ANNOTATION, json!("c2,c9"))
        .await;
    let first = holds_of(&hub, &["c2"]).await;
    hub.annotate(names::PAUSED_ANNOTATION, json!("true")).await;
    assert_eq!(holds_of(&hub, &["*", "c2"]).await["c2"], first["c2"]);
    hub.annotate(names::PAUSED_ANNOTATION, Value::Null).await;
    hub.annotate(names::PAUSED_CLUSTERS_ANNOTATION, Value::Null)
        .await;
    holds_of(&hub, &[]).await;
    hub.stop().await;
}
