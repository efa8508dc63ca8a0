//! `cluster.open-cluster-management.io/v1beta2`: ManagedClusterSet and ManagedClusterSetBinding.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{LabelSelector, null_as_default, schema};

/// Which clusters belong to a set.
#[derive(CustomResource, JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "cluster.open-cluster-management.io",
    version = "v1beta2",
    kind = "ManagedClusterSet",
    plural = "managedclustersets",
    shortname = "mclset",
    shortname = "mclsets",
    doc = "A group of managed clusters.",
    schema = "disabled",
    status = "ClusterSetStatus",
    derive = "Default",
    attr = "cfg_attr(all(), serde(default))",
    printcolumn = r#"{"name":"Empty","type":"string","description":"Whether the set has no cluster","jsonPath":".status.conditions[?(@.type==\"ClusterSetEmpty\")].status"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
pub struct ManagedClusterSetSpec {
    /// Selects the clusters of the set.
    #[serde(default)]
    pub cluster_selector: ClusterSetSelector,
}

/// Selects the clusters of a set.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSetSelector {
    /// How clusters are selected.
    #[serde(default)]
    pub selector_type: SelectorType,

    /// The selector for the type LabelSelector. An empty one selects all clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::label_selector")]
    pub label_selector: Option<LabelSelector>,
}

string_enum! {
    /// How the clusters of a set are selected.
    pub enum SelectorType {
        /// Their label `cluster.open-cluster-management.io/clusterset` names the set.
        ExclusiveClusterSetLabel = "ExclusiveClusterSetLabel",
        /// They match `labelSelector`.
        LabelSelector = "LabelSelector",
    }
    default ExclusiveClusterSetLabel
}

/// Which set is bound to a namespace.
#[derive(CustomResource, JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "cluster.open-cluster-management.io",
    version = "v1beta2",
    kind = "ManagedClusterSetBinding",
    plural = "managedclustersetbindings",
    shortname = "mclsetbinding",
    shortname = "mclsetbindings",
    namespaced,
    doc = "Binds a ManagedClusterSet to a namespace.",
    schema = "disabled",
    status = "ClusterSetStatus",
    derive = "Default",
    attr = "cfg_attr(all(), serde(default))"
)]
#[serde(rename_all = "camelCase")]
pub struct ManagedClusterSetBindingSpec {
    /// Name of the ManagedClusterSet.
    pub cluster_set: String,
}

/// The status of a set or of a binding.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterSetStatus {
    /// ClusterSetEmpty for a set, and Bound for a binding.
    #[serde(default, deserialize_with = "null_as_default")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}
