//! A hub that shares specs, and gives their outlines to its source.

use muster_apiserver::SharedSpecs;
use muster_contract::hash::{sha256, text_digest};
use muster_contract::outline::Digests;

use super::*;

const SHARED: SharedSpecs = SharedSpecs {
    resource: "manifestworks.work.open-cluster-management.io",
    outline: |spec| {
        let (hash, text) = (sha256(spec.as_bytes()), text_digest(spec));
        let stand_in = Digests { hash, text }.stand_in(&[]);
        Some(json!({"workload": {"manifests": [stand_in]}}).to_string())
    },
    origin: |_| None,
    generated_label: None,
};

/// Returns a client that counts the requests for one work whose response has the whole spec.
fn counting(client: Client, count: Arc<AtomicUsize>) -> Client {
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        if request.uri().path().contains("/manifestworks/")
            && !request.headers().contains_key("muster-outline")
        {
            count.fetch_add(1, Ordering::Relaxed);
        }
        let client = client.clone();
        async move { client.send(request).await }
    });
    Client::new(service, "default")
}

#[tokio::test(start_paused = true)]
async fn a_shared_spec_is_read_once_and_reaches_each_agent_whole() {
    let builder = muster_workclient::work_store(Storage::Memory).share_specs(SHARED);
    let (bus, api) = (Loopback::new(), builder.build().await.unwrap());
    let reads = Arc::new(AtomicUsize::new(0));
    let _hub = Hub::start(&bus, counting(api.client(), Arc::clone(&reads))).await;
    let (mut edges, mut counts) = (Vec::new(), Vec::new());
    for cluster in CLUSTERS {
        edges.push(Edge::start(&bus, cluster, None).await);
        let there = on_hub(&api, cluster);
        // The status repeats the manifests that the agent has got.
        create(&there, "one", &"a".repeat(3_000)).await;
        until(&there, "applied", |works| is_done(&works["one"])).await;
        change(&there, "one", json!({"spec": spec(&"b".repeat(3_000))})).await;
        until(&there, "applied again", |works| is_done(&works["one"])).await;
        counts.push(reads.load(Ordering::Relaxed));
    }
    assert!(counts[0] >= 2 && counts[1] == counts[0], "{counts:?}");
}
