//! Tells the failures of a template from those that it has found on the cluster.
//!
//! A template that only repairs a ConfigMap leaves a crashing pod in its back-off for minutes. Such
//! a failure counts again once it recurs. Only the API server's times are compared, since the
//! clocks of the agent and the node differ.

use std::collections::BTreeSet;

use serde_json::Value;

use super::custom::names_generation;
use super::object::Object;
use super::state::Health;
use crate::protection::is_custom;
use muster_contract::manifest::Gvk;

/// What was already failing when a template arrived.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inherited(BTreeSet<String>);

impl Inherited {
    /// Collects the object's last [`own_failure`], and the pods of its last template.
    pub fn new(own: Option<String>, pods: &[Value]) -> Self {
        Self(pods.iter().map(Object).map(attempt).chain(own).collect())
    }

    /// Returns whether a pod has started no container since.
    pub(super) fn has_pod(&self, pod: Object<'_>) -> bool {
        self.0.contains(&attempt(pod))
    }

    /// Turns an inherited failure in the object's own status into a wait.
    pub fn excuse(&self, object: &Value, health: Health) -> Health {
        match own_failure(object, &health) {
            Some(failure) if self.0.contains(&failure) || has_older_status(object) => {
                health.inherited()
            }
            _ => health,
        }
    }
}

/// Returns whether the status of a custom resource names no generation, and is older than its spec.
fn has_older_status(object: &Value) -> bool {
    let written = |field: &str| {
        let all = Object(object).items("/metadata/managedFields");
        let writers = all.filter(|it| it.0["fieldsV1"][field].is_object());
        writers.map(|it| it.text("/time")).max()
    };
    is_custom(Gvk::of(object).group)
        && !names_generation(Object(object))
        && written("f:status").is_some_and(|status| Some(status) < written("f:spec"))
}

/// Identifies a failure in an object's own status, unless it is final, like that of a Job.
pub fn own_failure(object: &Value, health: &Health) -> Option<String> {
    let (Health::Failed(text), gvk) = (health, Gvk::of(object)) else {
        return None;
    };
    match (gvk.group, gvk.kind) {
        // The text names the ReplicaSet.
        ("apps", "Deployment") => Some(text.to_string()),
        ("", "Pod") if object["status"]["phase"] != "Failed" => {
            Some(format!("{text} {}", attempt(Object(object))))
        }
        ("" | "batch", _) => None,
        // It may still be the status of the earlier generation.
        _ if !names_generation(Object(object)) => Some(text.to_string()),
        _ => Some(format!("{text} {}", object["metadata"]["generation"])),
    }
}

/// Identifies a pod, and how often its containers have started.
fn attempt(pod: Object<'_>) -> String {
    let restarts = pod
        .containers()
        .filter_map(|it| it.integer("/restartCount"));
    let restarts = restarts.fold(0, i64::saturating_add);
    let (name, uid) = (pod.text("/metadata/name"), pod.text("/metadata/uid"));
    format!("{name} {uid} {restarts}")
}
