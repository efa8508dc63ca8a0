//! The order in which the objects of an application are applied.

use muster_contract::hook_events;
use muster_contract::manifest::Gvk;
use serde_json::Value;

/// Kinds that pods or other objects need, first.
const EARLY: [&str; 18] = [
    "Namespace",
    "CustomResourceDefinition",
    "PriorityClass",
    "NetworkPolicy",
    "ResourceQuota",
    "LimitRange",
    "ServiceAccount",
    "Secret",
    "ConfigMap",
    "StorageClass",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "ClusterRole",
    "ClusterRoleBinding",
    "Role",
    "RoleBinding",
    "Service",
    "IngressClass",
];
const WORKLOADS: [&str; 7] = [
    "DaemonSet",
    "Pod",
    "ReplicaSet",
    "Deployment",
    "StatefulSet",
    "Job",
    "CronJob",
];
/// These send requests to pods that may not run yet, and so would block other objects.
const LATE: [&str; 3] = [
    "APIService",
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
];

/// When an object is applied. Hooks have their weight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Definitions,
    PreHook(i64),
    Ordinary,
    PostHook(i64),
}

impl Phase {
    /// Returns `None` for a hook that muster does not run, such as a test.
    pub(super) fn of(object: &Value) -> Option<Self> {
        let weight = object["metadata"]["annotations"]["helm.sh/hook-weight"].as_str();
        // Helm also takes an invalid weight as 0.
        let weight = weight.and_then(|it| it.parse().ok()).unwrap_or(0);
        let events = hook_events::events(object);
        let runs_at = |wanted: [&str; 2]| wanted.iter().any(|it| events.contains(it));
        let phase = if hook_events::written(object).is_none() {
            Self::Ordinary
        } else if runs_at(["pre-install", "pre-upgrade"]) {
            Self::PreHook(weight)
        } else if runs_at(["post-install", "post-upgrade"]) {
            Self::PostHook(weight)
        } else if runs_at(["pre-rollback", "pre-delete"]) {
            Self::PreHook(weight)
        } else if runs_at(["post-rollback", "post-delete"]) {
            Self::PostHook(weight)
        } else {
            return None;
        };
        let Gvk { group, kind, .. } = Gvk::of(object);
        Some(match (group, kind) {
            ("", "Namespace") | ("apiextensions.k8s.io", "CustomResourceDefinition") => {
                Self::Definitions
            }
            _ => phase,
        })
    }
}

/// Returns the position of a kind within a phase. Custom kinds follow the operators that serve them.
pub(super) fn rank(kind: &str) -> usize {
    let mut all = EARLY.iter().chain(&WORKLOADS).chain(&[""]).chain(&LATE);
    let found = all.position(|it| *it == kind);
    found.unwrap_or(EARLY.len() + WORKLOADS.len())
}
