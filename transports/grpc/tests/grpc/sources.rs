//! Sources, served as by Maestro.

use http_body_util::BodyExt;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use muster_api::work::ManifestWork;
use muster_cloudevents::work::{self, Form, WorkCodec};
use muster_cloudevents::{Action, Codec, Event, Stamp};
use muster_grpc::proto::SubscriptionRequest;
use serde_json::{Value, json};
use tonic::Code;
use tower::Service;

use crate::site::{BUNDLES, Events, Peer, Site, create, event, fails, fails_with, typed};
use crate::soon;
use crate::works::spec;

fn id(name: &str) -> String {
    work::uid("shop", "edge-a", name)
}

fn request(source: &str, action: Action, name: &str, version: i64, text: &str) -> Event {
    let deleted = (action == Action::DeleteRequest).then_some("2026-01-02T03:04:05Z");
    let work = json!({"spec": spec(text), "metadata": {"name": name, "namespace": "edge-a",
        "uid": id(name), "generation": version, "labels": {"app": name}, "deletionTimestamp": deleted}});
    work::encode_spec(Form::Bundles, Stamp::now(), source, action, &typed(work)).unwrap()
}

async fn subscribe(peer: &Peer, source: &str) -> Result<Events, tonic::Status> {
    peer.request(SubscriptionRequest {
        source: source.to_owned(),
        ..SubscriptionRequest::default()
    })
    .await
}

async fn get(peer: &Peer, path: &str) -> (u16, Value) {
    let request = http::Request::get(format!("https://hub/api/maestro/v1/resource-bundles{path}"));
    let response = soon(
        peer.0
            .clone()
            .call(request.body(tonic::body::Body::empty()).unwrap()),
    )
    .await
    .unwrap();
    let code = response.status().as_u16();
    (
        code,
        serde_json::from_slice(&response.collect().await.unwrap().to_bytes()).unwrap(),
    )
}

/// Row 42.
#[tokio::test]
async fn a_source_creates_follows_updates_and_deletes_a_work() {
    let site = Site::start().await;
    let (works, shop) = (
        Api::<ManifestWork>::namespaced(site.hub(), "edge-a"),
        site.peer("shop").await,
    );
    let mut statuses = subscribe(&shop, "shop").await.unwrap();
    let send = async |action, version, text| {
        shop.publish(request("shop", action, "web", version, text))
            .await
    };
    fails_with(
        send(Action::UpdateRequest, 0, "first").await,
        404,
        "not found",
    );
    send(Action::CreateRequest, 0, "first").await.unwrap();
    fails_with(
        send(Action::CreateRequest, 0, "first").await,
        409,
        "already exists",
    );
    send(Action::UpdateRequest, 1, "second").await.unwrap();
    let stale = "the resource version is not the latest, the latest version: 2";
    fails_with(send(Action::UpdateRequest, 1, "lost").await, 409, stale);
    assert_eq!(
        json!(works.get(&id("web")).await.unwrap().spec),
        spec("second")
    );
    send(Action::UpdateRequest, 0, "third").await.unwrap();

    let applied = json!({"status": {"conditions": [{"type": "Applied", "status": "True", "reason": "Done",
        "message": "", "observedGeneration": 2, "lastTransitionTime": "2026-01-02T03:04:05Z"}]}});
    works
        .patch_status(&id("web"), &PatchParams::default(), &Patch::Merge(applied))
        .await
        .unwrap();
    let seen = work::decode_status(&statuses.next().await).unwrap();
    assert_eq!(
        (seen.name_any(), seen.uid(), seen.metadata.generation),
        ("web".to_owned(), Some(id("web")), Some(2))
    );
    assert_eq!(
        (&*seen.labels()["app"], json!(seen.spec)),
        ("web", spec("third"))
    );

    let mut resync = event(&format!("{BUNDLES}.status.resync_request"), "").with_json("{}");
    resync.source = "shop".to_owned();
    shop.publish(resync).await.unwrap();
    assert_eq!(
        statuses.next().await.kind,
        format!("{BUNDLES}.status.resync_response")
    );
    for _ in 0..2 {
        send(Action::DeleteRequest, 1, "").await.unwrap();
    }
    let last = work::decode_status(&statuses.next().await).unwrap();
    assert!(WorkCodec(Form::Bundles).is_deleted(&last) && last.name_any() == "web");
}

#[tokio::test]
async fn a_source_reaches_only_its_own_works() {
    let site = Site::start().await;
    let works = Api::<ManifestWork>::namespaced(site.hub(), "edge-a");
    create(
        &works,
        &typed(json!({"metadata": {"name": id("hubs")}, "spec": spec("kept")})),
    )
    .await;
    let (shop, bank) = (site.peer("shop").await, site.peer("bank").await);
    let create = request("shop", Action::CreateRequest, "web", 0, "kept");
    fails(
        bank.publish(create.clone()).await,
        Code::PermissionDenied,
        "pub /sources/shop",
    );
    fails(
        subscribe(&bank, "shop").await,
        Code::PermissionDenied,
        "sub /sources/shop",
    );
    shop.publish(create).await.unwrap();
    for name in ["web", "hubs"] {
        fails_with(
            bank.publish(request("bank", Action::UpdateRequest, name, 0, "taken"))
                .await,
            404,
            "",
        );
        bank.publish(request("bank", Action::DeleteRequest, name, 0, ""))
            .await
            .unwrap();
        assert_eq!(get(&bank, &format!("/{}", id(name))).await.0, 404);
        assert_eq!(
            json!(works.get(&id(name)).await.unwrap().spec),
            spec("kept")
        );
    }
    assert_eq!(get(&bank, "?search=source%3D%27shop%27").await.0, 403);
    assert_eq!(
        get(&site.peer("wrong").await, "?search=source%3D%27shop%27")
            .await
            .0,
        401
    );
    let escaping = request("shop", Action::DeleteRequest, "web", 0, "").with("resourceid", "../x");
    fails_with(shop.publish(escaping).await, 400, "must be DNS names");
}

#[tokio::test]
async fn works_are_read_as_maestros_resource_bundles() {
    let site = Site::start().await;
    let shop = site.peer("shop").await;
    for name in ["a", "b", "c"] {
        shop.publish(request("shop", Action::CreateRequest, name, 0, "text"))
            .await
            .unwrap();
    }
    let (code, bundle) = get(&shop, &format!("/{}", id("b"))).await;
    assert_eq!(
        (code, &bundle["version"], &bundle["consumer_name"]),
        (200, &json!(1), &json!("edge-a"))
    );
    assert_eq!(
        (&bundle["metadata"]["uid"], &bundle["metadata"]["name"]),
        (&json!(id("b")), &json!("b"))
    );
    assert_eq!(bundle["manifests"], spec("text")["workload"]["manifests"]);
    let labelled = "+and+payload-%3E%27metadata%27-%3E%27labels%27-%3E%3E%27app%27in(%27b%27)";
    for (query, size, total) in [
        ("&size=2", 2, 3),
        ("&size=2&page=2", 1, 3),
        (labelled, 1, 1),
    ] {
        let (_, list) = get(&shop, &format!("?search=source%3D%27shop%27{query}")).await;
        assert_eq!(
            (&list["size"], &list["total"]),
            (&json!(size), &json!(total)),
            "{list}"
        );
    }
    for query in ["", "?search=1%3D1", "?search=source%3D%27shop%27&page=0"] {
        assert_eq!(get(&shop, query).await.0, 400, "{query}");
    }
}
