//! The order in which the manifests of a work are applied.

use muster_contract::manifest::{ManifestError, ParsedManifest};

/// Rank of a kind that is not listed.
const OTHER_RANK: u32 = 1000;

/// Rank of a manifest that could not be parsed.
const UNPARSED_RANK: u32 = 1001;

/// Kinds grouped so that dependencies come first (`ocm`:
/// `pkg/work/spoke/controllers/manifestcontroller`, the apply reconciler). The API group is
/// ignored.
const RANKS: [&[&str]; 7] = [
    &[
        "PriorityClass",
        "Namespace",
        "CustomResourceDefinition",
        "StorageClass",
        "PersistentVolume",
        "PodSecurityPolicy",
    ],
    &["ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"],
    &[
        "NetworkPolicy",
        "ResourceQuota",
        "LimitRange",
        "PodDisruptionBudget",
        "ServiceAccount",
    ],
    &["Secret", "ConfigMap", "PersistentVolumeClaim"],
    &["Service"],
    &[
        "DaemonSet",
        "Pod",
        "ReplicationController",
        "ReplicaSet",
        "Deployment",
        "HorizontalPodAutoscaler",
        "StatefulSet",
        "Job",
        "CronJob",
    ],
    &[
        "APIService",
        "MutatingWebhookConfiguration",
        "ValidatingWebhookConfiguration",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionPolicyBinding",
    ],
];

/// Returns the rank of a kind. Lower ranks are applied first.
pub fn kind_rank(kind: &str) -> u32 {
    (0..)
        .zip(RANKS)
        .find(|(_, kinds)| kinds.contains(&kind))
        .map_or(OTHER_RANK, |(rank, _)| rank)
}

/// Returns the manifests' indexes in apply order: by rank, then by position. Manifests that failed
/// to parse are included last, so that their errors are reported.
pub fn apply_order(manifests: &[Result<ParsedManifest, ManifestError>]) -> Vec<usize> {
    let rank = |position: &usize| match &manifests[*position] {
        Ok(manifest) => kind_rank(manifest.gvk().kind),
        Err(_) => UNPARSED_RANK,
    };
    let mut order: Vec<usize> = (0..manifests.len()).collect();
    order.sort_by_key(rank);
    order
}
