//! Registration objects.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::events::v1::Event as KubeEvent;
use kube::api::DeleteParams;
use kube::{Api, ResourceExt};
use muster_cloudevents::Event;
use muster_cloudevents::extension::{DELETION_TIMESTAMP, RESOURCE_ID, RESOURCE_VERSION};
use muster_registration::liveness;
use serde::Serialize;
use serde_json::json;
use tonic::Code;

use crate::site::{BOOTSTRAP, Site, create, event, fails, fails_with};

const LEASES: &str = "coordination.k8s.io.v1.leases";
const EVENTS: &str = "events.k8s.io.v1.events";
const CLUSTERS: &str = "cluster.open-cluster-management.io.v1.managedclusters";

fn write(data_type: &str, action: &str, object: &impl Serialize) -> Event {
    let event = event(&format!("{data_type}.spec.{action}_request"), "edge-a");
    event.with_json(serde_json::to_vec(object).unwrap())
}

async fn lease(site: &Site, cluster: &str) -> (Api<Lease>, Lease) {
    let leases = Api::namespaced(site.hub(), cluster);
    let lease = create(&leases, &liveness::lease(cluster, jiff::Timestamp::now())).await;
    (leases, lease)
}

/// Rows 19, 21 and 28.
#[tokio::test]
async fn an_agent_follows_and_renews_its_lease() {
    let site = Site::start().await;
    let ((leases, mut first), _other) =
        (lease(&site, "edge-a").await, lease(&site, "edge-b").await);
    let (uid, peer) = (first.uid().unwrap(), site.peer("edge-a").await);
    let mut events = peer.subscribe(LEASES, "edge-a").await.unwrap();
    let listed = events.next().await;
    assert_eq!(
        serde_json::from_slice::<Lease>(&listed.data).unwrap().uid(),
        first.uid()
    );

    let version = listed.require_integer(RESOURCE_VERSION).unwrap();
    peer.resync(LEASES, "edge-a", &[(&uid, version), ("unknown", 1)])
        .await
        .unwrap();
    let gone = events.next().await;
    assert_eq!(gone.get(RESOURCE_ID), Some("unknown"));
    assert!(gone.get(DELETION_TIMESTAMP).is_some() && gone.data.is_empty());
    peer.resync(LEASES, "edge-a", &[]).await.unwrap();
    assert_eq!(events.next().await.data, listed.data);

    first.spec.get_or_insert_default().lease_transitions = Some(1);
    peer.publish(write(LEASES, "update", &first)).await.unwrap();
    assert_eq!(
        events.next().await.kind,
        format!("{LEASES}.spec.update_request")
    );
    fails_with(
        peer.publish(write(LEASES, "update", &first)).await,
        409,
        "has been modified",
    );
    leases
        .delete(&first.name_any(), &DeleteParams::default())
        .await
        .unwrap();
    let deleted = events.next().await;
    assert_eq!(
        (deleted.get(RESOURCE_ID), deleted.data.len()),
        (Some(&*uid), 0)
    );
}

/// Row 36.
#[tokio::test]
async fn an_object_must_be_of_the_cluster_that_was_authorized() {
    let site = Site::start().await;
    let (_, foreign) = lease(&site, "edge-b").await;
    let (agent, bootstrap) = (site.peer("edge-a").await, site.peer(BOOTSTRAP).await);
    let text = "is not of cluster edge-a";
    fails(
        agent.publish(write(LEASES, "update", &foreign)).await,
        Code::PermissionDenied,
        text,
    );
    let other = json!({"metadata": {"name": "edge-b"}});
    for data_type in [
        CLUSTERS,
        "certificates.k8s.io.v1.certificatesigningrequests",
    ] {
        fails(
            bootstrap.publish(write(data_type, "create", &other)).await,
            Code::PermissionDenied,
            text,
        );
    }
    let escaping = json!({"metadata": {"namespace": "edge-a", "name": "../../edge-b/leases/x"}});
    fails_with(
        agent.publish(write(LEASES, "update", &escaping)).await,
        400,
        "metadata.name",
    );
    fails_with(
        agent.publish(write(LEASES, "update", &"text")).await,
        400,
        "invalid type",
    );
    fails(
        bootstrap.subscribe(LEASES, "edge-a").await,
        Code::PermissionDenied,
        "watch leases",
    );
}

/// Row 24.
#[tokio::test]
async fn events_are_created_and_counted_but_not_listed() {
    let site = Site::start().await;
    let (peer, time) = (site.peer("edge-a").await, "2026-01-02T03:04:05.000000Z");
    let mut object = json!({"metadata": {"namespace": "edge-a", "name": "joined.1"}, "eventTime": time,
        "reason": "Joined", "action": "Join", "type": "Normal", "reportingController": "agent",
        "reportingInstance": "a", "regarding": {"namespace": "edge-a"}});
    peer.publish(write(EVENTS, "update", &object))
        .await
        .unwrap();
    peer.publish(write(EVENTS, "create", &object))
        .await
        .unwrap();
    object["series"] = json!({"count": 2, "lastObservedTime": time});
    object["reason"] = json!("Ignored");
    peer.publish(write(EVENTS, "update", &object))
        .await
        .unwrap();
    let stored: KubeEvent = Api::namespaced(site.hub(), "edge-a")
        .get("joined.1")
        .await
        .unwrap();
    assert_eq!(
        (stored.series.unwrap().count, stored.reason.unwrap()),
        (2, "Joined".to_owned())
    );
    fails(
        peer.resync(EVENTS, "edge-a", &[]).await,
        Code::PermissionDenied,
        "list events",
    );
    fails_with(
        site.peer(site.admin())
            .await
            .resync(EVENTS, "edge-a", &[])
            .await,
        405,
        "only be published",
    );
}

#[tokio::test]
async fn a_resync_request_cannot_list_any_number_of_objects() {
    let site = Site::start().await;
    let peer = site.peer(BOOTSTRAP).await;
    let known = vec![("a-made-up-uid", 1); 2_000];
    fails_with(
        peer.resync(CLUSTERS, "new", &known).await,
        400,
        "over 65536 bytes",
    );
}
