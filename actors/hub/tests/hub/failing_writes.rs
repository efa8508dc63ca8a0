//! Retries when more works fail than a set may write at once.

use muster_testing::Wait;

use super::*;

const CLUSTERS: usize = 100;
/// Sorts after all other clusters.
const LAST: &str = "c99";

/// Starts a rollout on a paused clock. Only [`LAST`] has a namespace, and a write to any other
/// cluster takes `latency` to fail.
async fn start(latency: Duration) -> Hub {
    tokio::time::pause();
    let hub = Box::pin(Hub::start(0)).await;
    let clusters: Api<ManagedCluster> = Api::all(hub.client.clone());
    for n in 0..CLUSTERS - 1 {
        let cluster = json!({"metadata": {"name": format!("c{n}")},
            "spec": {"hubAcceptsClient": true}});
        let cluster = serde_json::from_value(cluster).unwrap();
        let params = PostParams::default();
        clusters.create(&params, &cluster).await.unwrap();
        let path = format!("/c{n}/manifestworks");
        hub.world.gate.slow_down(&path, latency);
    }
    let labels = BTreeMap::new();
    register_cluster(&hub.client, LAST, &labels).await.unwrap();
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    hub
}

/// Returns how often each failing cluster has been written to, in ascending order.
fn attempts(hub: &Hub) -> Vec<usize> {
    let prefix = "/apis/work.open-cluster-management.io/v1/namespaces";
    let paths = (0..CLUSTERS - 1).map(|n| format!("{prefix}/c{n}/manifestworks"));
    let mut counts: Vec<_> = paths.map(|it| hub.world.gate.request_count(&it)).collect();
    counts.sort_unstable();
    counts
}

#[actix::test]
async fn a_work_keeps_its_backoff_while_it_waits_for_a_slot() {
    let hub = Box::pin(start(Duration::from_secs(1))).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    // The first seven delays add up to more than a minute, even with the most jitter.
    let counts = attempts(&hub);
    assert!(counts.iter().all(|n| (5..=7).contains(n)), "{counts:?}");
    hub.stop().await;
}

#[actix::test]
async fn slow_failures_starve_neither_other_clusters_nor_each_other() {
    let hub = Box::pin(start(Duration::from_secs(5))).await;
    // Three rounds of 32 writes come before the last cluster.
    tokio::time::sleep(Duration::from_secs(19)).await;
    assert_eq!(hub.all_works().await.len(), 1);
    tokio::time::sleep(Duration::from_secs(30)).await;
    let counts = attempts(&hub);
    assert!(counts.iter().all(|n| (2..=4).contains(n)), "{counts:?}");
    hub.stop().await;
}

#[actix::test]
async fn an_error_is_reported_until_its_work_is_no_longer_wanted() {
    let hub = Box::pin(start(Duration::from_secs(1))).await;
    let wait = Wait::new(Duration::from_secs(60), Duration::from_millis(100));
    let shows_error = async |expected: bool| {
        let message = hub.status("web").await.message;
        let is_shown = message.contains("namespaces \"c0\" not found");
        (is_shown == expected).then_some(()).ok_or(message)
    };
    wait.eventually("the error shows", || shows_error(true))
        .await;
    for _ in 0..100 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        shows_error(true).await.unwrap();
    }
    let clusters: Api<ManagedCluster> = Api::all(hub.client.clone());
    let params = DeleteParams::default();
    clusters.delete("c0", &params).await.unwrap();
    wait.eventually("the error is gone", || shows_error(false))
        .await;
    hub.stop().await;
}
