//! The root schema of each kind.
//!
//! kube's own schemas are disabled. They would turn every serde default into a CRD default, and
//! generating them takes a fifth of a hub's start.

use kube::core::crd::CustomResourceExt;
use schemars::JsonSchema;
use serde_json::{Value, json};

use crate::schema::structural;
use crate::{cluster, cluster_set, placement, replicaset, rules, set, work};

/// A kind whose CRD [`definition`](crate::crds::definition) can build.
pub trait Kind: CustomResourceExt {
    /// Returns the structural schema of its objects.
    fn schema() -> Value;
}

fn with_status<Status: JsonSchema>(description: &str) -> Value {
    let mut root = json!({"type": "object", "description": description});
    root["properties"]["status"] = structural::<Status>();
    root
}

fn with_spec<Spec: JsonSchema, Status: JsonSchema>(description: &str) -> Value {
    let mut root = with_status::<Status>(description);
    root["properties"]["spec"] = structural::<Spec>();
    root
}

fn with_required_spec<Spec: JsonSchema, Status: JsonSchema>(description: &str) -> Value {
    let mut root = with_spec::<Spec, Status>(description);
    root["required"] = json!(["spec"]);
    root
}

impl Kind for work::ManifestWork {
    fn schema() -> Value {
        with_spec::<work::ManifestWorkSpec, work::ManifestWorkStatus>(
            "A set of Kubernetes objects to apply to one managed cluster. It lives on the hub, in \
             the namespace named after that cluster, where the agent of the cluster finds it.",
        )
    }
}

impl Kind for work::AppliedManifestWork {
    fn schema() -> Value {
        with_spec::<work::AppliedManifestWorkSpec, work::AppliedManifestWorkStatus>(
            "Records on the managed cluster which objects a ManifestWork of a hub has put there. \
             Its name is the hub hash, a hyphen and the name of the work. Applied objects are \
             owned by it, so deleting it removes them.",
        )
    }
}

impl Kind for set::ManifestWorkReplicaSet {
    fn schema() -> Value {
        let mut root = with_spec::<
            set::ManifestWorkReplicaSetSpec,
            replicaset::ManifestWorkReplicaSetStatus,
        >(
            "Gives every cluster that its placements select a ManifestWork made from a template, \
             keeps these works up to date as template and placements change, and sums up their \
             status.",
        );
        // kstatus, and so Flux, takes an object without a status for healthy.
        root["properties"]["status"]["default"] = json!({"observedGeneration": -1});
        root
    }
}

impl Kind for placement::Placement {
    fn schema() -> Value {
        with_required_spec::<placement::PlacementSpec, placement::PlacementStatus>(
            "Selects managed clusters by their labels, claims, taints and scores. The clusters \
             selected are listed in PlacementDecision objects that carry the placement's name as \
             a label.",
        )
    }
}

impl Kind for placement::PlacementDecision {
    fn schema() -> Value {
        with_status::<placement::PlacementDecisionStatus>(
            "Lists clusters that a placement has selected. Labels name the placement and the \
             decision group.",
        )
    }
}

impl Kind for cluster::ManagedCluster {
    fn schema() -> Value {
        with_spec::<cluster::ManagedClusterSpec, cluster::ManagedClusterStatus>(
            "A cluster that the hub manages. Its name is also the name of the hub namespace that \
             holds the cluster's works.",
        )
    }
}

impl Kind for cluster_set::ManagedClusterSet {
    fn schema() -> Value {
        with_spec::<cluster_set::ManagedClusterSetSpec, cluster_set::ClusterSetStatus>(
            "A group of managed clusters that placements can choose from.",
        )
    }
}

impl Kind for cluster_set::ManagedClusterSetBinding {
    fn schema() -> Value {
        with_required_spec::<cluster_set::ManagedClusterSetBindingSpec, cluster_set::ClusterSetStatus>(
            "Binds a ManagedClusterSet to a namespace. muster's placements do not require one.",
        )
    }
}

impl Kind for rules::WatchRule {
    fn schema() -> Value {
        with_required_spec::<rules::WatchRuleSpec, rules::WatchRuleStatus>(
            "Selects objects in its namespace whose changes the agent hands to a sink.",
        )
    }
}

impl Kind for rules::ClusterWatchRule {
    fn schema() -> Value {
        with_required_spec::<rules::ClusterWatchRuleSpec, rules::WatchRuleStatus>(
            "Selects objects of the whole cluster, with or without a namespace, whose changes the \
             agent hands to a sink.",
        )
    }
}
