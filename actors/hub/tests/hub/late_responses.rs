//! Write responses that arrive after newer watch events.

use http::Method;

use super::*;

fn creates_work(method: &Method, path: &str) -> bool {
    method == Method::POST && path.ends_with("/c1/manifestworks")
}

/// Reports a status for the only work, and waits until the hub has counted it.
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
    let hub = Hub::start(1).await;
    let gate = &hub.world.gate;
    gate.fail(|method, path| creates_work(method, path).then_some(Fault::HeldResponse));
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    gate.wait_for_held().await;
    report(&hub.client).await;
    gate.allow();
    gate.release();
    eventually("the response arrives", || async {
        let mut log = gate.log().into_iter();
        let creation = log.find(|request| creates_work(&request.method, &request.path));
        creation.unwrap().code.ok_or("no response")
    })
    .await;
    // After two more sets, the hub has handled the response and written any resulting status.
    hub.catch_up("other").await;
    hub.catch_up("another").await;
    let status = hub.status("web").await;
    assert_eq!(status.phase, Some(ReplicaSetPhase::Ready), "{status:?}");
    hub.stop().await;
}

#[actix::test]
async fn a_late_response_to_a_deletion_does_not_protect_the_next_work() {
    let hub = Hub::start(1).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({"protectData": false}))
        .await;
    hub.wait_for_works(&["c1"]).await;
    let select = async |clusters: u32| {
        let patch = Patch::Merge(json!({"spec": {"numberOfClusters": clusters}}));
        let (placements, params) = (hub.placements(), PatchParams::default());
        placements.patch("all", &params, &patch).await.unwrap();
    };
    let gate = &hub.world.gate;
    gate.fail(|method, path| {
        let deletes_work = method == Method::DELETE && path.contains("/manifestworks/");
        deletes_work.then_some(Fault::HeldResponse)
    });
    select(0).await;
    gate.wait_for_held().await;
    hub.wait_for_works(&[]).await;
    hub.catch_up("other").await;
    gate.allow();
    gate.release();

    for (clusters, expected) in [(1, &["c1"][..]), (0, &[])] {
        select(clusters).await;
        hub.wait_for_works(expected).await;
    }
    hub.stop().await;
}

#[actix::test]
async fn a_late_response_does_not_hide_a_deletion() {
    let hub = Hub::start(1).await;
    let gate = &hub.world.gate;
    gate.fail(|method, path| creates_work(method, path).then_some(Fault::HeldResponse));
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    gate.wait_for_held().await;
    report(&hub.client).await;
    let (name, params) = (hub.all_works().await[0].name_any(), DeleteParams::default());
    hub.works("c1").delete(&name, &params).await.unwrap();
    eventually("the hub has seen the deletion", || async {
        let summary = hub.status("web").await.summary;
        (summary.total == 0).then_some(()).ok_or(summary)
    })
    .await;
    gate.allow();
    gate.release();

    hub.wait_for_works(&["c1"]).await;
    hub.stop().await;
}
