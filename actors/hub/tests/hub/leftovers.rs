//! What an interrupted `muster apply` has left on the hub.

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use muster_fleet::application::STAGED_LABEL;

use super::*;

#[actix::test]
async fn only_staged_objects_that_nothing_uses_are_collected() {
    let settings = HubSettings {
        self_check: Duration::from_millis(100),
        ..HubSettings::default()
    };
    let hub = Hub::start_with(1, Gate::default(), settings).await;
    // The name says who uses an object. `foreign` is not from `muster apply`.
    let options =
        json!({"parts": ["used"], "secretRefs": [{"name": "used", "target": {"name": "db"}}]});
    hub.create_set("web", &["used"], options).await;
    let parts: Api<ControllerRevision> = Api::namespaced(hub.client.clone(), "default");
    let secrets: Api<Secret> = Api::namespaced(hub.client.clone(), "default");
    let (placements, params) = (hub.placements(), PostParams::default());
    let revision = json!({"revision": 1, "data": {"spec": {"parts": ["earlier"]}},
        "metadata": {"name": "revision", "labels": {names::REPLICA_SET_REVISION_LABEL: "default.other"}}});
    let revision = serde_json::from_value(revision).unwrap();
    parts.create(&params, &revision).await.unwrap();
    for name in ["used", "earlier", "foreign", "left"] {
        let label = if name == "foreign" {
            "other"
        } else {
            STAGED_LABEL
        };
        let metadata = json!({"name": name, "labels": {label: "true"}});
        let part = json!({"metadata": metadata, "revision": 0, "data": {"manifests": []}});
        parts
            .create(&params, &serde_json::from_value(part).unwrap())
            .await
            .unwrap();
        let secret = serde_json::from_value(json!({"metadata": metadata})).unwrap();
        secrets.create(&params, &secret).await.unwrap();
        let placement = serde_json::from_value(json!({"metadata": metadata, "spec": {}})).unwrap();
        placements.create(&params, &placement).await.unwrap();
    }
    let exists = async |name| {
        [
            parts.get_opt(name).await.unwrap().is_some(),
            secrets.get_opt(name).await.unwrap().is_some(),
            placements.get_opt(name).await.unwrap().is_some(),
        ]
    };
    eventually("the leftovers are gone", || async {
        let left = exists("left").await;
        (left == [false; 3]).then_some(()).ok_or(left)
    })
    .await;
    assert_eq!(exists("used").await, [true; 3]);
    assert_eq!(exists("foreign").await, [true; 3]);
    // A revision has snapshots of its Secrets, and no placement.
    assert_eq!(exists("earlier").await, [true, false, false]);
    hub.stop().await;
}
