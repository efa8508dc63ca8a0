//! The Pod that shows why a workload fails. In a real cluster, too, only Pods say that.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

use crate::failure::Failure;

pub(crate) struct FailingPod {
    api: Api<Pod>,
    name: String,
    /// With the hash of its template.
    shown: Option<(Failure, String)>,
}

impl FailingPod {
    pub(crate) fn new(client: Client, workload: &DynamicObject) -> Self {
        Self {
            api: Api::namespaced(client, &workload.namespace().unwrap_or_default()),
            name: format!(
                "{}-{:.5}",
                workload.name_any(),
                workload.uid().unwrap_or_default()
            ),
            shown: None,
        }
    }

    /// Creates, replaces or deletes the Pod.
    pub(crate) async fn show(
        &mut self,
        kind: &str,
        workload: &Value,
        failure: Option<Failure>,
        hash: &str,
    ) {
        let spec = &workload["spec"];
        let wanted = spec["replicas"]
            .as_i64()
            .or(spec["completions"].as_i64())
            .unwrap_or(1);
        let failure =
            failure.filter(|f| *f == Failure::NodeLost || i64::from(f.ready_at_most()) < wanted);
        let failure = failure.map(|failure| (failure, hash.to_owned()));
        if failure != self.shown
            && let Err(error) = self.replace(kind, workload, failure).await
        {
            tracing::debug!(pod = self.name, %error, "failed to write a failing pod");
        }
    }

    async fn replace(
        &mut self,
        kind: &str,
        workload: &Value,
        failure: Option<(Failure, String)>,
    ) -> kube::Result<()> {
        if self.shown.take().is_some() {
            self.api
                .delete(&self.name, &DeleteParams::default())
                .await?;
        }
        let Some((failure, hash)) = failure else {
            return Ok(());
        };
        let (metadata, template) = (&workload["metadata"], &workload["spec"]["template"]);
        let first = &template["spec"]["containers"][0];
        let container = json!({"name": first["name"], "image": first["image"]});
        // The items of a list lack `apiVersion` and `kind`.
        let api_version = if kind == "Job" { "batch/v1" } else { "apps/v1" };
        let mut labels = template["metadata"]["labels"].clone();
        match kind {
            "Deployment" => labels["pod-template-hash"] = hash.clone().into(),
            "StatefulSet" => {
                labels["controller-revision-hash"] =
                    format!("{}-{hash}", metadata["name"].as_str().unwrap_or_default()).into();
            }
            _ => {}
        }
        let pod = Patch::Apply(json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": self.name, "labels": labels,
                "ownerReferences": [{"apiVersion": api_version, "kind": kind,
                    "name": metadata["name"], "uid": metadata["uid"]}]},
            "spec": {"containers": [container]},
            "status": status(failure, container, template["spec"]["restartPolicy"] != "Never"),
        }));
        let params = PatchParams::apply("muster-simulator").force();
        self.api.patch(&self.name, &params, &pod).await?;
        self.api.patch_status(&self.name, &params, &pod).await?;
        self.shown = Some((failure, hash));
        Ok(())
    }
}

/// Returns what a kubelet reports. `restarts` is whether it restarts a container that has failed.
fn status(failure: Failure, mut container: Value, restarts: bool) -> Value {
    let exit = json!({"terminated": {"reason": "Error", "exitCode": 1}});
    let mut status =
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}]});
    container["state"] = json!({"running": {}});
    match failure {
        Failure::ImagePull => {
            let message = format!("Back-off pulling image {}", container["image"]);
            container["state"] =
                json!({"waiting": {"reason": "ImagePullBackOff", "message": message}});
            status["phase"] = json!("Pending");
        }
        Failure::CrashAfter(_) if !restarts => {
            container["state"] = exit;
            status["phase"] = json!("Failed");
        }
        Failure::CrashAfter(_) => {
            container["state"] = json!({"waiting": {"reason": "CrashLoopBackOff"}});
            container["lastState"] = exit;
            container["restartCount"] = json!(3);
        }
        Failure::NodeLost => status["reason"] = json!("NodeLost"),
        Failure::NeverReady | Failure::Flapping => {}
    }
    status["containerStatuses"] = json!([container]);
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_container_that_is_restarted_crashes_in_a_loop() {
        for (restarts, phase, exit) in [(true, "Running", "lastState"), (false, "Failed", "state")]
        {
            let status = status(Failure::CrashAfter(0), json!({}), restarts);
            let container = &status["containerStatuses"][0];
            assert_eq!(status["phase"], phase);
            assert_eq!(container[exit]["terminated"]["exitCode"], 1);
            assert_eq!(container["state"]["waiting"].is_object(), restarts);
        }
    }
}
