//! Chooses the pod and the container that someone in an incident wants to see.

use muster_apimachinery::labels::selector_text;
use serde_json::Value;

const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Returns whether objects of this kind are pods, or select some.
pub fn has_pods(kind: &str) -> bool {
    [
        "Deployment",
        "StatefulSet",
        "DaemonSet",
        "ReplicaSet",
        "Job",
        "Pod",
    ]
    .contains(&kind)
}

/// Returns the label selector for the pods of a workload or a Service.
pub fn selector(workload: &Value) -> Option<String> {
    let selector = workload["spec"].get("selector").map(selector_text)?;
    (!selector.is_empty()).then_some(selector)
}

fn failing_container(pod: &Value) -> Option<&Value> {
    let lists = ["initContainerStatuses", "containerStatuses"].into_iter();
    let mut all = lists.flat_map(|key| pod["status"][key].as_array().into_iter().flatten());
    let is_failing =
        |it: &&Value| it["ready"] != true && it["state"]["terminated"]["exitCode"] != 0;
    all.find(is_failing)
}

/// Returns whether a pod is neither ready nor done.
pub fn is_failing(pod: &Value) -> bool {
    match pod["status"]["phase"].as_str() {
        Some("Succeeded") => false,
        Some("Running") => failing_container(pod).is_some(),
        _ => true,
    }
}

/// Orders pods by how much they have to tell: failing ones, by their restarts, and then the newest.
pub fn rank(pod: &Value) -> impl Ord + use<> {
    let restarts = failing_container(pod).and_then(|it| it["restartCount"].as_i64());
    let created = pod["metadata"]["creationTimestamp"].as_str();
    let is_staying = pod["metadata"]["deletionTimestamp"].is_null();
    (
        is_staying,
        is_failing(pod),
        restarts,
        created.map(str::to_owned),
    )
}

/// Returns the first container that fails, or else the one that kubectl takes.
pub fn container(pod: &Value) -> Option<&str> {
    let failing = failing_container(pod).and_then(|it| it["name"].as_str());
    failing
        .or_else(|| pod["metadata"]["annotations"][DEFAULT_CONTAINER].as_str())
        .or_else(|| pod["spec"]["containers"][0]["name"].as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(ready: bool, restarts: u32) -> Value {
        json!({"spec": {"containers": [{"name": "proxy"}, {"name": "app"}]},
            "status": {"phase": "Running",
                "initContainerStatuses": [{"name": "init", "state": {"terminated": {"exitCode": 0}}}],
                "containerStatuses": [{"name": "proxy", "ready": true},
                    {"name": "app", "ready": ready, "restartCount": restarts}]}})
    }

    #[test]
    fn the_container_that_fails_most_is_chosen() {
        let pods = [pod(true, 9), pod(false, 3), pod(false, 1)];
        assert_eq!(pods.iter().max_by_key(|it| rank(it)), Some(&pods[1]));
        assert_eq!(
            pods.each_ref().map(container)[..2],
            [Some("proxy"), Some("app")]
        );
    }
}
