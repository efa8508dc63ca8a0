//! The rate at which a placement's decisions are rewritten.

use tokio::time::Instant;

use super::*;

#[derive(Clone, Copy)]
enum Change {
    NewCluster,
    EditedSpec,
}

/// Adds a cluster and then makes a `second` change, while each status write takes `latency` seconds.
/// Returns how much longer the second change takes to show than the first, in whole seconds.
async fn delay(clusters: usize, spec: Value, latency: u64, second: Change) -> u64 {
    tokio::time::pause();
    let hub = Box::pin(Hub::start(clusters)).await;
    let selects = async |count: usize| {
        let wait = muster_testing::Wait::new(Duration::from_secs(600), Duration::from_millis(25));
        wait.eventually("the clusters are selected", || async {
            let status = json!(hub.placements().get("all").await.unwrap().status);
            let is_done = status["numberOfSelectedClusters"] == count;
            is_done.then_some(()).ok_or(status)
        })
        .await;
    };
    hub.create_placement("all", spec).await;
    selects(clusters).await;
    let latency = Duration::from_secs(latency);
    hub.world.gate.slow_down("placements/all/status", latency);
    let mut took = Vec::new();
    for (added, change) in [(1, Change::NewCluster), (2, second)] {
        let started = Instant::now();
        match change {
            Change::NewCluster => {
                register_cluster(&hub.client, &format!("new-{added}"), &BTreeMap::new())
                    .await
                    .unwrap();
                selects(clusters + added).await;
            }
            Change::EditedSpec => {
                let edit = Patch::Merge(json!({"spec": {"numberOfClusters": 1}}));
                let params = PatchParams::default();
                hub.placements().patch("all", &params, &edit).await.unwrap();
                selects(1).await;
            }
        }
        took.push(started.elapsed());
    }
    hub.stop().await;
    tokio::time::resume();
    (took[1].saturating_sub(took[0]) + Duration::from_millis(500)).as_secs()
}

#[actix::test]
async fn a_large_placement_pauses_in_proportion_to_its_writes() {
    for (latency, pause) in [(1, 3), (10, 5)] {
        let delay = Box::pin(delay(101, json!({}), latency, Change::NewCluster));
        assert_eq!(delay.await, pause, "writes of {latency} s");
    }
}

#[actix::test]
async fn a_small_placement_with_several_groups_does_not_pause() {
    let spec = json!({"decisionStrategy": {"groupStrategy": {"clustersPerDecisionGroup": 1}}});
    assert_eq!(Box::pin(delay(3, spec, 1, Change::NewCluster)).await, 0);
}

#[actix::test]
async fn an_edit_of_a_large_placement_does_not_wait_for_its_pause() {
    let delay = Box::pin(delay(101, json!({}), 1, Change::EditedSpec));
    assert_eq!(delay.await, 0);
}
