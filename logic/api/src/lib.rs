//! Kubernetes API types that muster shares with Open Cluster Management (OCM).
//!
//! | Module | API group and version | Kinds |
//! |---|---|---|
//! | [`work`] | `work.open-cluster-management.io/v1` | ManifestWork, AppliedManifestWork |
//! | [`set`], [`replicaset`], [`set_options`] | `work.open-cluster-management.io/v1alpha1` | ManifestWorkReplicaSet |
//! | [`rollout`] | embedded in ManifestWorkReplicaSet | rollout strategies |
//! | [`placement`] | `cluster.open-cluster-management.io/v1beta1` | Placement, PlacementDecision |
//! | [`cluster`] | `cluster.open-cluster-management.io/v1` | ManagedCluster |
//! | [`cluster_set`] | `cluster.open-cluster-management.io/v1beta2` | ManagedClusterSet, ManagedClusterSetBinding |
//! | [`rules`] | `rules.muster.dev/v1alpha1` | WatchRule, ClusterWatchRule: muster's own |
//!
//! The crate also provides [`constants`], helpers for [`conditions`], and the [`crds`]. It does no
//! I/O.
//!
//! # Compatibility with Go
//!
//! Field names and meanings are OCM's. Objects written by Go survive a round trip:
//!
//! - A field without `omitempty` in Go is always written. An empty list is written as `[]` where Go
//!   writes `null`, and both are accepted.
//! - An optional struct that Go cannot leave out (`omitempty` has no effect on Go structs) is an
//!   `Option`, so that `{}` and absence both survive. `workload`, `resourceStatus`,
//!   `statusFeedback` and `rolloutStrategy` are plain and always written, as Go does.
//! - A field with a default in the CRD has that default here, and is always written, so that an
//!   object compares equal before and after the API server filled the default in.
//!
//! - OCM's CRDs, except Placement, allow objects without `spec`, so those kinds use serde's
//!   container default. kube's derive rejects serde attributes unless they are conditional, hence
//!   `attr = "cfg_attr(all(), serde(default))"`.
//!
//! # Enumerations
//!
//! Unknown values are kept in an `Unrecognized` variant and written back unchanged. A newer API
//! server may have more values, and one such object must not break the decoding of a whole list. A
//! controller that needs the value reports an error for that object. The CRD schema lists only the
//! known values.

#![warn(clippy::missing_errors_doc)]
#![allow(
    clippy::doc_markdown,
    reason = "field docs become CRD descriptions, where OCM's names carry no backticks"
)]

#[macro_use]
mod string_enum;

pub mod agent_user;
pub mod blockers;
pub mod cluster;
pub mod cluster_set;
pub mod conditions;
pub mod constants;
pub mod crds;
pub mod identity;
mod kinds;
pub mod metadata;
pub mod placement;
pub mod replicaset;
pub mod rollout;
pub mod rules;
mod schema;
pub mod set;
pub mod set_options;
pub mod work;

pub use identity::{ClusterName, ResourceId, SourceId, WorkName};
pub use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};

/// Reads JSON `null` as the type's default.
///
/// Go encodes a nil slice without `omitempty` as `null`. API servers drop such nulls, event
/// payloads carry them.
///
/// # Errors
///
/// Fails if the value is neither null nor a `T`.
pub fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Default + serde::Deserialize<'de>,
{
    let value = <Option<T> as serde::Deserialize>::deserialize(deserializer)?;
    Ok(value.unwrap_or_default())
}
