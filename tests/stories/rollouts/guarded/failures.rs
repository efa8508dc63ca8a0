//! A template that hurts a cluster stops there, and goes back if the set asks for that.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use axum::http::{HeaderMap, StatusCode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::fixture::{LIMIT, fleet, guarded};
use crate::stories::rollouts::rollout::{Fleet, deployment};
use crate::support::{Story, World, eventually, within};

pub(super) fn stories() -> Vec<Story> {
    on_each_backend![
        each_failure_stops_at_the_first_cluster_and_is_rolled_back,
        a_workload_that_stays_unready_passes_unless_health_is_checked,
        a_stop_survives_a_restart_until_it_is_retried_or_aborted,
        milestones_are_posted_with_a_signature,
        server_side_apply_is_previewed_and_rolled_back_at_once,
    ]
}

const FAILURE: &str =
    "/spec/workload/manifests/0/spec/template/metadata/annotations/simulator.muster.dev~1failure";

fn failing(failure: &str) -> Value {
    let mut manifest = deployment(2);
    manifest["spec"]["template"]["metadata"]["annotations"] =
        json!({"simulator.muster.dev/failure": failure});
    manifest["spec"]["template"]["spec"]["containers"][0]["image"] = failure.into();
    manifest
}

async fn each_failure_stops_at_the_first_cluster_and_is_rolled_back(world: World) -> Result<()> {
    let fleet = fleet(&world, "").await?;
    let options = json!({"healthCheck": "WellKnown", "onFailure": "Rollback"});
    fleet.create(&guarded(&deployment(2), &options)).await?;
    fleet.is_ready().await?;
    let mut never_ready = failing("never-ready");
    never_ready["spec"]["progressDeadlineSeconds"] = 1.into();
    let job = json!({"apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"namespace": "default", "name": "migrate", "annotations": {"simulator.muster.dev/failure": "never-ready"}},
        "spec": {"template": {"spec": {"restartPolicy": "Never",
            "containers": [{"name": "migrate", "image": "migrate"}]}}}});
    for (manifest, cause) in [
        (
            failing("image-pull"),
            "Deployment default/web: ImagePullBackOff",
        ),
        (failing("crash-after-1"), "exited with code 1"),
        (never_ready, "ProgressDeadlineExceeded"),
        (job, "Job default/migrate: BackoffLimitExceeded"),
    ] {
        let drops_workload = manifest["kind"] == "Job";
        fleet.roll_to(manifest).await?;
        if drops_workload {
            let approve = || fleet.exits(0, "rollout approve web --removal");
            eventually(LIMIT, "the brake", approve).await?;
        }
        let set = fleet.reaches("Stalled", "RolledBack", cause).await?;
        let message = set["status"]["message"].as_str().unwrap_or_default();
        ensure!(
            message.starts_with("rolled back to revision 1: ") && message.contains(cause),
            "{message}"
        );
        fleet.each_has(FAILURE, json!([null, null, null])).await?;
    }
    // The first cluster got each bad template once, and the others got none.
    fleet
        .each_has("/metadata/generation", json!([9, 1, 1]))
        .await?;
    fleet
        .prints(3, "rollout status web", "rolled back to revision 1")
        .await?;
    fleet
        .prints(0, "explain mwrs web", "rolled back to revision 1")
        .await?;
    eventually(LIMIT, "the failed revisions to be marked", || async {
        let history = fleet.exits(0, "rollout history web").await?;
        ensure!(history.matches("(failed)").count() == 4, "{history}");
        Ok(())
    })
    .await?;
    fleet.roll_to(deployment(3)).await?;
    let set = fleet.is_ready().await?;
    ensure!(!set["status"].to_string().contains("Stalled"), "{set}");
    Ok(())
}

async fn a_workload_that_stays_unready_passes_unless_health_is_checked(world: World) -> Result<()> {
    let fleet = fleet(&world, "health_check = \"WellKnown\"").await?;
    fleet
        .create(&guarded(
            &failing("image-pull"),
            &json!({"healthCheck": "Applied"}),
        ))
        .await?;
    fleet.is_ready().await?;
    fleet
        .patch(
            "web",
            &json!([{"op": "remove", "path": "/spec/healthCheck"}]),
        )
        .await?;
    fleet
        .reaches("Ready", "NotAllClustersAvailable", "ImagePullBackOff")
        .await?;
    // These may recover by themselves, so they take the set's readiness without stalling it.
    let is_unready = async |text: &str| {
        eventually(LIMIT, text, || async {
            let (all, mut set) = tokio::try_join!(
                fleet.each("/status/conditions"),
                fleet.get(&["mwrs", "web"])
            )?;
            let status = set["status"].take();
            ensure!(all[0].to_string().contains(text), "{all}");
            ensure!(status["phase"] == "Progressing", "{status}");
            Ok(())
        })
        .await
    };
    // A cluster that is still on its way to one release keeps its slot from the next.
    let limit = "/spec/placementRefs/0/rolloutStrategy/progressive/maxConcurrency";
    fleet.put(limit, json!(3)).await?;
    fleet.roll_to(failing("node-lost")).await?;
    is_unready("NodeLost").await?;
    // It is unready for one pace at a time, which has to outlast a probe.
    let mut flapping = failing("flapping");
    flapping["metadata"]["annotations"]["simulator.muster.dev/pace"] = "1500ms".into();
    fleet.roll_to(flapping).await?;
    eventually(LIMIT, "the first cluster to have been healthy", || async {
        let failures = fleet.each(FAILURE).await?;
        ensure!(failures[1] == "flapping", "{failures}");
        Ok(())
    })
    .await?;
    is_unready("1 of 2 pods are available").await
}

async fn a_stop_survives_a_restart_until_it_is_retried_or_aborted(world: World) -> Result<()> {
    let fleet = fleet(&world, "").await?;
    // The annotations are for hubs with OCM's CRD.
    let mut set = guarded(&deployment(2), &json!({}));
    set["metadata"]["annotations"] =
        json!({"muster.dev/healthCheck": "WellKnown", "muster.dev/onFailure": "Stop"});
    fleet.create(&set).await?;
    fleet.is_ready().await?;
    fleet
        .prints(1, "rollout abort web", "the rollout has finished")
        .await?;
    fleet
        .prints(1, "rollout retry web", "not marked as failed")
        .await?;
    fleet.roll_to(failing("image-pull")).await?;
    fleet
        .reaches("Stalled", "RolloutFailed", "ImagePullBackOff")
        .await?;
    let record = async |fleet: &Fleet| {
        let set = fleet.get(&["mwrs", "web"]).await?;
        anyhow::Ok(set["metadata"]["annotations"]["muster.dev/failed"].clone())
    };
    let first = eventually(LIMIT, "the failure to be recorded", || async {
        Some(record(&fleet).await?)
            .filter(Value::is_string)
            .context("no record")
    })
    .await?;

    let fleet = fleet.restart().await?;
    fleet
        .reaches("Stalled", "RolloutFailed", "ImagePullBackOff")
        .await?;
    ensure!(
        record(&fleet).await? == first,
        "the failure was recorded again"
    );
    fleet.prints(0, "rollout retry web", "retried").await?;
    eventually(LIMIT, "the cluster to fail the template again", || async {
        let second = record(&fleet).await?;
        ensure!(second.is_string() && second != first, "{second}");
        Ok(())
    })
    .await?;
    fleet
        .prints(0, "rollout retry web --failed", "retried")
        .await?;
    fleet
        .reaches("Progressing", "Paused", "1 cluster failed")
        .await?;
    ensure!(
        record(&fleet).await?.is_null(),
        "the cluster got no new deadline"
    );
    fleet
        .each_has(FAILURE, json!(["image-pull", null, null]))
        .await?;

    fleet.prints(0, "rollout abort web", "aborted").await?;
    fleet
        .reaches("Stalled", "RolledBack", "revision 1: aborted by ")
        .await?;
    fleet.each_has(FAILURE, json!([null, null, null])).await?;
    fleet.prints(0, "rollout undo web", "revision 1").await?;
    fleet.is_ready().await?;

    fleet.prints(0, "rollout restart web", "restarted").await?;
    // The set is still ready until the hub has seen the restart.
    eventually(LIMIT, "every cluster to restart", || async {
        let stamps = fleet
            .each("/spec/workload/manifests/0/spec/template/metadata/annotations")
            .await?;
        ensure!(
            stamps.to_string().matches("restartedAt").count() == 3,
            "{stamps}"
        );
        Ok(())
    })
    .await?;
    fleet.is_ready().await.map(drop)
}

async fn milestones_are_posted_with_a_signature(world: World) -> Result<()> {
    let (sender, mut posts) = mpsc::unbounded_channel();
    // The first request fails, so `started` only arrives if it is retried.
    let is_up = Arc::new(AtomicBool::new(false));
    let take = async move |headers: HeaderMap, body: String| {
        if is_up.swap(true, Ordering::Relaxed) && sender.send((headers, body)).is_ok() {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (address, key) = (listener.local_addr()?, tempfile::NamedTempFile::new()?);
    let routes = axum::Router::new().route("/hook", axum::routing::post(take));
    tokio::spawn(axum::serve(listener, routes).into_future());
    std::fs::write(&key, format!("whsec_{}\n", STANDARD.encode("secret")))?;
    let settings = format!(
        "notify_url = \"http://{address}/hook\"\nnotify_key_file = {:?}",
        key.path().display().to_string()
    );
    let fleet = fleet(&world, &settings).await?;
    let mut expect = async |wanted: &str| {
        within(LIMIT, wanted, async {
            while let Some((headers, body)) = posts.recv().await {
                let header = |name| {
                    headers
                        .get(name)
                        .and_then(|it| it.to_str().ok())
                        .unwrap_or_default()
                };
                let signed = format!(
                    "{}.{}.{body}",
                    header("webhook-id"),
                    header("webhook-timestamp")
                );
                let signature = hmac::sign(
                    &hmac::Key::new(hmac::HMAC_SHA256, b"secret"),
                    signed.as_bytes(),
                );
                ensure!(
                    header("webhook-signature") == format!("v1,{}", STANDARD.encode(signature))
                );
                let event: Value = serde_json::from_str(&body)?;
                ensure!(
                    event["specversion"] == "1.0" && event["data"]["name"] == "web",
                    "{event}"
                );
                if event["type"] == format!("dev.muster.rollout.{wanted}") {
                    break;
                }
            }
            Ok(())
        })
        .await
    };
    let options = json!({"healthCheck": "WellKnown", "onFailure": "Rollback",
        "gates": [{"type": "Manual", "after": "canary"}]});
    fleet.create(&guarded(&deployment(1), &options)).await?;
    expect("started").await??;
    expect("gate").await??;
    fleet.exits(0, "rollout approve web").await?;
    expect("done").await??;
    fleet.roll_to(failing("image-pull")).await?;
    for milestone in ["started", "failed", "rolled-back"] {
        expect(milestone).await??;
    }
    Ok(())
}

async fn server_side_apply_is_previewed_and_rolled_back_at_once(world: World) -> Result<()> {
    let fleet = fleet(&world, "").await?;
    let options =
        json!({"healthCheck": "WellKnown", "onFailure": "Rollback", "rollbackOrder": "AtOnce"});
    let mut set = guarded(&deployment(2), &options);
    set["spec"]["placementRefs"] = json!([{"name": "all"}]);
    set["spec"]["manifestWorkTemplate"]["manifestConfigs"][0]["updateStrategy"] =
        json!({"type": "ServerSideApply"});
    fleet.create(&set).await?;
    fleet.is_ready().await?;

    // The simulator fails the Deployment for as long as it has this annotation.
    let mut bad = deployment(3);
    bad["metadata"]["annotations"] = json!({"simulator.muster.dev/failure": "image-pull"});
    set["spec"]["manifestWorkTemplate"]["workload"]["manifests"][0] = bad.clone();
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, set.to_string())?;
    let diff = fleet
        .exits(1, &format!("diff mwrs web -f {}", file.path().display()))
        .await?;
    ensure!(
        diff.starts_with("in 3 clusters (a, b, simulated):") && diff.contains("+ spec.replicas: 3"),
        "{diff}"
    );
    fleet.roll_to(bad).await?;
    let set = fleet
        .reaches("Stalled", "RolledBack", "ImagePullBackOff")
        .await?;
    ensure!(set["status"]["summary"]["degraded"] == 0, "{set}");
    fleet
        .each_has("/spec/workload/manifests/0/spec/replicas", json!([2, 2, 2]))
        .await
}
