//! The rate at which a placement's decisions are rewritten.

use tokio::time::Instant;

use super::*;

/// Returns how much longer the second of two new clusters takes to be selected than the first.
async fn delay_of_second_change(clusters: usize, latency: Duration) -> Duration {
    tokio::time::pause();
    let hub = Hub::start(clusters).await;
    let selects = async |count: usize| {
        let wait = muster_testing::Wait::new(Duration::from_secs(600), Duration::from_millis(25));
        wait.eventually("the clusters are selected", || async {
            let status = json!(hub.placements().get("all").await.unwrap().status);
            let is_done = status["numberOfSelectedClusters"] == count;
            is_done.then_some(()).ok_or(status)
        })
        .await;
    };
    hub.create_placement("all", json!({})).await;
    selects(clusters).await;
    hub.world.gate.slow_down("placements/all/status", latency);
    let mut took = Vec::new();
    for added in 1..=2 {
        let (started, name) = (Instant::now(), format!("new-{added}"));
        register_cluster(&hub.client, &name, &BTreeMap::new())
            .await
            .unwrap();
        selects(clusters + added).await;
        took.push(started.elapsed());
    }
    hub.stop().await;
    tokio::time::resume();
    took[1].saturating_sub(took[0])
}

#[actix::test]
async fn a_large_placement_pauses_in_proportion_to_its_writes() {
    for (clusters, latency, pause) in [(3, 1, 0), (101, 1, 3), (101, 10, 5)] {
        let [latency, pause] = [latency, pause].map(Duration::from_secs);
        let delay = Box::pin(delay_of_second_change(clusters, latency)).await;
        assert!(
            delay.abs_diff(pause) < Duration::from_secs(1),
            "{clusters} clusters, writes of {latency:?}: paused for {delay:?}"
        );
    }
}
