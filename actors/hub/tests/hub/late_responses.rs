//! Write responses that arrive after newer watch events.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use http::{Method, Request};
use kube::client::Body;

use super::*;

/// Returns a client that delays the response to a work's creation until the work has a status and
/// the hub has counted the work.
fn delaying_client(client: &Client, responded: &Arc<AtomicBool>) -> Client {
    let (client, responded) = (client.clone(), Arc::clone(responded));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, responded) = (client.clone(), Arc::clone(&responded));
        async move {
            let creates = request.method() == Method::POST
                && request.uri().path().ends_with("/c1/manifestworks");
            let response = client.send(request).await?;
            if creates {
                report(&client).await;
                responded.store(true, Ordering::SeqCst);
            }
            Ok::<_, kube::Error>(response)
        }
        .boxed()
    });
    Client::new(service, "default")
}

async fn report(client: &Client) {
    let works: Api<ManifestWork> = Api::namespaced(client.clone(), "c1");
    let work = works
        .list(&ListParams::default())
        .await
        .unwrap()
        .items
        .remove(0);
    let condition = |kind: &str| {
        json!({"type": kind, "status": "True", "observedGeneration": 1, "reason": "R",
            "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"})
    };
    let status = json!({"status": {"conditions": [condition("Applied"), condition("Available")]}});
    works
        .patch_status(
            &work.name_any(),
            &PatchParams::default(),
            &Patch::Merge(status),
        )
        .await
        .unwrap();
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(client.clone(), "default");
    eventually("the hub has counted the work", || async {
        let summary = sets
            .get("web")
            .await
            .unwrap()
            .status
            .unwrap_or_default()
            .summary;
        if summary.available == 1 {
            Ok(())
        } else {
            Err(summary)
        }
    })
    .await;
}

#[actix::test]
async fn a_late_response_does_not_overwrite_a_newer_watch_event() {
    let responded = Arc::new(AtomicBool::new(false));
    let hub = Hub::start_with(
        1,
        |client| delaying_client(client, &responded),
        HubSettings::default(),
    )
    .await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    eventually("the response arrives", || async {
        if responded.load(Ordering::SeqCst) {
            Ok(())
        } else {
            Err(())
        }
    })
    .await;
    // After two more sets, the hub has handled the response and written any resulting status.
    hub.catch_up("other").await;
    hub.catch_up("another").await;
    let status = hub.status("web").await;
    assert_eq!(status.phase, Some(ReplicaSetPhase::Ready), "{status:?}");
    hub.stop().await;
}
