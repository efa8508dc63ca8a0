//! Recovery from lost watch events.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt, TryStreamExt};
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use kube::client::Body;

use super::*;

impl Hub {
    /// Waits until the summary of a set has these numbers.
    async fn wait_for_summary(&self, set: &str, available: i64, updated: i64) {
        let what = format!("{available} available, {updated} updated");
        eventually(&what, || async {
            let summary = self.status(set).await.summary;
            if (summary.available, summary.updated) == (available, updated) {
                Ok(())
            } else {
                Err(summary)
            }
        })
        .await;
    }
}

/// Returns a client whose work watches drop all events while `dropping` is set.
fn lossy_client(client: &Client, dropping: &Arc<AtomicBool>) -> Client {
    let (client, dropping) = (client.clone(), Arc::clone(dropping));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, dropping) = (client.clone(), Arc::clone(&dropping));
        async move {
            let uri = request.uri().to_string();
            let response = client.send(request).await?;
            let (parts, body) = response.into_parts();
            if !(uri.contains("manifestworks?") && uri.contains("watch=true")) {
                return Ok::<_, kube::Error>(Response::from_parts(parts, body.boxed_unsync()));
            }
            let delivered = body.into_data_stream().filter(move |_| {
                let delivered = !dropping.load(Ordering::SeqCst);
                async move { delivered }
            });
            let frames = delivered.map_ok(http_body::Frame::data);
            let body = StreamBody::new(frames).boxed_unsync();
            Ok(Response::from_parts(parts, body))
        }
    });
    Client::new(service, "default")
}

/// Returns a client that reads works with lower resource versions once `restored` is set, as after
/// a restore from backup.
fn restored_client(client: &Client, restored: &Arc<AtomicBool>) -> Client {
    let (client, restored) = (client.clone(), Arc::clone(restored));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, restored) = (client.clone(), Arc::clone(&restored));
        async move {
            let uri = request.uri().to_string();
            let read = request.method() == http::Method::GET
                && uri.contains("manifestworks")
                && !uri.contains("watch=true");
            let response = client.send(request).await?;
            let (parts, body) = response.into_parts();
            if !(read && restored.load(Ordering::SeqCst)) {
                return Ok::<_, kube::Error>(Response::from_parts(parts, body.boxed_unsync()));
            }
            let bytes = body.collect().await?.to_bytes();
            let mut read: Value = serde_json::from_slice(&bytes).unwrap_or_default();
            for work in match read.get_mut("items").and_then(Value::as_array_mut) {
                Some(items) => items.iter_mut().collect(),
                None => vec![&mut read],
            } {
                work["metadata"]["resourceVersion"] = json!("1");
            }
            let body = http_body_util::Full::from(read.to_string());
            let body = body.map_err(|never| match never {}).boxed_unsync();
            Ok(Response::from_parts(parts, body))
        }
    });
    Client::new(service, "default")
}

/// After a restore from backup, the current state has a lower resource version than the cache.
#[actix::test]
async fn the_sweep_accepts_a_lower_resource_version() {
    let restored = Arc::new(AtomicBool::new(false));
    let settings = HubSettings {
        self_check: Duration::from_millis(200),
        ..HubSettings::default()
    };
    let wrap_client =
        |client: &Client| restored_client(&lossy_client(client, &restored), &restored);
    let hub = Hub::start_with(1, wrap_client, settings).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let works = hub.wait_for_works(&["c1"]).await;
    hub.wait_for_summary("web", 0, 1).await;
    restored.store(true, Ordering::SeqCst);
    hub.report(&works[0], &[("Applied", "True"), ("Available", "True")], 1)
        .await;
    hub.wait_for_summary("web", 1, 1).await;
    hub.stop().await;
}

#[actix::test]
async fn the_sweep_recovers_from_lost_watch_events() {
    let dropping = Arc::new(AtomicBool::new(false));
    let settings = HubSettings {
        self_check: Duration::from_millis(200),
        ..HubSettings::default()
    };
    let hub = Hub::start_with(3, |client| lossy_client(client, &dropping), settings).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let works = hub.wait_for_works(&["c1", "c2", "c3"]).await;
    hub.wait_for_summary("web", 0, 3).await;
    dropping.store(true, Ordering::SeqCst);
    // Delete one work, report a status for the second and change the spec of the third.
    let names: Vec<String> = works.iter().map(ResourceExt::name_any).collect();
    hub.works("c1")
        .delete(&names[0], &DeleteParams::default())
        .await
        .unwrap();
    hub.report(&works[1], &[("Applied", "True"), ("Available", "True")], 1)
        .await;
    let other = Patch::Merge(json!({"spec": template("other")}));
    hub.works("c3")
        .patch(&names[2], &PatchParams::default(), &other)
        .await
        .unwrap();
    hub.wait_for_works(&["c1", "c2", "c3"]).await;
    eventually("the status is counted and the spec is repaired", || async {
        let summary = hub.status("web").await.summary;
        let work = hub.works("c3").get(&names[2]).await.unwrap();
        let manifest = work.spec.workload.manifests[0].to_value().unwrap();
        if summary.available == 1 && manifest == template("one")["workload"]["manifests"][0] {
            Ok(())
        } else {
            Err((summary, manifest))
        }
    })
    .await;
    hub.stop().await;
}
