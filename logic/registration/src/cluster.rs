//! The acceptance, taints and cleanup of a ManagedCluster.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use muster_api::cluster::{ManagedCluster, Taint, TaintEffect};
use muster_api::constants::{
    MANAGED_CLUSTER_CONDITION_AVAILABLE, MANAGED_CLUSTER_CONDITION_HUB_ACCEPTED,
    MANAGED_CLUSTER_CONDITION_JOINED, MANAGED_CLUSTER_TAINT_UNAVAILABLE,
    MANAGED_CLUSTER_TAINT_UNREACHABLE,
};
use muster_api::{Condition, Time, conditions as read};
use muster_contract::annotations::{PROTECT_DATA_LABEL, REMOVAL_ANNOTATION};
use muster_contract::conditions::{Status, new};

use crate::names::{AUTO_ACCEPTED_ON, annotation};

/// Annotation on a work: from 0 to 100. A deleted cluster's works go in this order.
const CLEANUP_PRIORITY: &str = "open-cluster-management.io/cleanup-priority";

/// Returns the conditions of a cluster.
pub fn conditions(cluster: &ManagedCluster) -> &[Condition] {
    cluster
        .status
        .as_ref()
        .map_or(&[], |status| &status.conditions)
}

/// Returns whether an object has a finalizer.
pub fn has_finalizer(metadata: &ObjectMeta, finalizer: &str) -> bool {
    metadata
        .finalizers
        .iter()
        .flatten()
        .any(|name| name == finalizer)
}

/// Returns whether an agent has ever reported for the cluster.
pub fn has_joined(cluster: &ManagedCluster) -> bool {
    read::is_true(conditions(cluster), MANAGED_CLUSTER_CONDITION_JOINED)
}

/// Returns whether the hub has ever granted the cluster its rights, or tried to. Unlike the
/// metadata, this is nothing that the cluster's creator can claim.
pub fn was_granted(cluster: &ManagedCluster) -> bool {
    read::find(conditions(cluster), MANAGED_CLUSTER_CONDITION_HUB_ACCEPTED).is_some()
}

/// Returns whether a cluster has lost its acceptance, as opposed to still waiting for it.
pub fn is_denied(cluster: &ManagedCluster) -> bool {
    !cluster.spec.hub_accepts_client && was_granted(cluster)
}

/// Returns whether the cluster is accepted, or was before it was denied.
pub fn was_accepted(cluster: &ManagedCluster) -> bool {
    cluster.spec.hub_accepts_client
        || was_granted(cluster)
        || annotation(&cluster.metadata, AUTO_ACCEPTED_ON).is_some()
}

/// What the hub has done about `spec.hubAcceptsClient`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acceptance<'a> {
    /// The agent has its rights.
    Accepted,
    /// The agent has lost its rights.
    Denied,
    /// Granting the rights failed with this message.
    Failed(&'a str),
}

impl Acceptance<'_> {
    /// Returns the condition, with upstream's reason and message.
    pub fn condition(self, now: Timestamp) -> Condition {
        let (status, reason, message) = match self {
            Self::Accepted => (
                Status::True,
                "HubClusterAdminAccepted",
                "Accepted by hub cluster admin",
            ),
            Self::Denied => (
                Status::False,
                "HubClusterAdminDenied",
                "Denied by hub cluster admin",
            ),
            Self::Failed(message) => (Status::False, "Error", message),
        };
        new(
            MANAGED_CLUSTER_CONDITION_HUB_ACCEPTED,
            status,
            reason,
            message,
            None,
            now,
        )
    }
}

/// Returns the taints that reflect a cluster's availability, or `None` if it has them already. The
/// taints of users are kept.
pub fn taints(cluster: &ManagedCluster, now: Timestamp) -> Option<Vec<Taint>> {
    let wanted = match read::status(conditions(cluster), MANAGED_CLUSTER_CONDITION_AVAILABLE) {
        read::TRUE => None,
        read::FALSE => Some(MANAGED_CLUSTER_TAINT_UNAVAILABLE),
        _ => Some(MANAGED_CLUSTER_TAINT_UNREACHABLE),
    };
    let is_hubs = |taint: &Taint| {
        [
            MANAGED_CLUSTER_TAINT_UNAVAILABLE,
            MANAGED_CLUSTER_TAINT_UNREACHABLE,
        ]
        .contains(&&*taint.key)
            && taint.value.is_empty()
            && taint.effect == TaintEffect::NoSelect
    };
    let mut taints = cluster.spec.taints.clone();
    taints.retain(|taint| !is_hubs(taint) || Some(&*taint.key) == wanted);
    if let Some(key) = wanted.filter(|_| !taints.iter().any(is_hubs)) {
        taints.push(Taint {
            key: key.to_owned(),
            value: String::new(),
            effect: TaintEffect::NoSelect,
            time_added: Some(Time(now)),
        });
    }
    (taints != cluster.spec.taints).then_some(taints)
}

/// Returns whether a work must outlast the deletion of its cluster. A protected one is removed by its
/// set, which has a brake, or by `muster detach`.
///
/// Differs from upstream, which deletes every work of a deleted cluster.
pub fn awaits_removal_order(work: &ObjectMeta) -> bool {
    let label = work
        .labels
        .as_ref()
        .and_then(|it| it.get(PROTECT_DATA_LABEL));
    label.is_some_and(|it| it == "true") && annotation(work, REMOVAL_ANNOTATION).is_none()
}

/// Returns the cleanup priority of a work. A missing or invalid one is 0, which goes first.
pub fn cleanup_priority(work: &ObjectMeta) -> u8 {
    let priority = annotation(work, CLEANUP_PRIORITY).and_then(|text| text.parse().ok());
    priority.filter(|priority| *priority <= 100).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn taints_follow_availability_and_keep_those_of_users() {
        let now = Timestamp::UNIX_EPOCH;
        let spec = json!({"spec": {"taints": [{"key": "mine", "effect": "NoSelect"}]}});
        let mut cluster: ManagedCluster = serde_json::from_value(spec).unwrap();
        for (status, expected) in [
            (None, &["mine", MANAGED_CLUSTER_TAINT_UNREACHABLE][..]),
            (
                Some(Status::False),
                &["mine", MANAGED_CLUSTER_TAINT_UNAVAILABLE],
            ),
            (
                Some(Status::Unknown),
                &["mine", MANAGED_CLUSTER_TAINT_UNREACHABLE],
            ),
            (Some(Status::True), &["mine"]),
        ] {
            let available = |status| {
                new(
                    MANAGED_CLUSTER_CONDITION_AVAILABLE,
                    status,
                    "R",
                    "",
                    None,
                    now,
                )
            };
            cluster.status.get_or_insert_default().conditions =
                Vec::from_iter(status.map(available));
            cluster.spec.taints = taints(&cluster, now).unwrap();
            let keys: Vec<_> = cluster
                .spec
                .taints
                .iter()
                .map(|taint| &*taint.key)
                .collect();
            assert_eq!(keys, expected);
            assert_eq!(taints(&cluster, Timestamp::MAX), None);
        }
    }

    #[test]
    fn only_a_protected_work_without_a_cause_outlasts_its_cluster() {
        for (label, annotation, expected) in [
            ("true", "other", true),
            ("true", REMOVAL_ANNOTATION, false),
            ("false", "other", false),
        ] {
            let work =
                json!({"labels": {PROTECT_DATA_LABEL: label}, "annotations": {annotation: "x"}});
            let work = serde_json::from_value(work).unwrap();
            assert_eq!(awaits_removal_order(&work), expected, "{work:?}");
        }
    }

    #[test]
    fn an_invalid_cleanup_priority_is_zero() {
        for (text, expected) in [("7", 7), ("100", 100), ("101", 0), ("-1", 0), ("x", 0)] {
            let work = serde_json::from_value(json!({"annotations": {CLEANUP_PRIORITY: text}}));
            assert_eq!(cleanup_priority(&work.unwrap()), expected, "{text}");
        }
    }
}
