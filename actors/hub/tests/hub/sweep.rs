//! Recovery from lost watch events.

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

/// Lowers the resource version of a work, or of all works in a list.
fn lower_resource_versions(body: &mut Value) {
    if let Some(items) = body.get_mut("items").and_then(Value::as_array_mut) {
        for work in items {
            lower_resource_versions(work);
        }
    } else {
        body["metadata"]["resourceVersion"] = json!("1");
    }
}

/// After a restore from backup, the current state has a lower resource version than the cache.
#[actix::test]
async fn the_sweep_accepts_a_lower_resource_version() {
    let settings = HubSettings {
        self_check: Duration::from_millis(200),
        ..HubSettings::default()
    };
    let hub = Hub::start_with(1, Gate::default(), settings).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let works = hub.wait_for_works(&["c1"]).await;
    hub.wait_for_summary("web", 0, 1).await;
    hub.world.gate.mute_resource("manifestworks");
    hub.world.gate.fail(|method, path| {
        let reads = method == http::Method::GET && path.contains("manifestworks");
        reads.then_some(Fault::Rewritten(lower_resource_versions))
    });
    hub.report(&works[0], &[("Applied", "True"), ("Available", "True")], 1)
        .await;
    hub.wait_for_summary("web", 1, 1).await;
    hub.stop().await;
}

#[actix::test]
async fn the_sweep_recovers_from_lost_watch_events() {
    let settings = HubSettings {
        self_check: Duration::from_millis(200),
        ..HubSettings::default()
    };
    let hub = Hub::start_with(3, Gate::default(), settings).await;
    hub.create_placement("all", json!({})).await;
    hub.create_set("web", &["all"], json!({})).await;
    let works = hub.wait_for_works(&["c1", "c2", "c3"]).await;
    hub.wait_for_summary("web", 0, 3).await;
    hub.world.gate.mute_resource("manifestworks");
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
