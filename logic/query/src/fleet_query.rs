//! The `FleetQuery` that a user creates on the hub.
//!
//! Its status holds one batch of answers. The next follows once the user has acknowledged that, so
//! none is lost and a slow reader fills no store.

use std::time::Duration;

use k8s_openapi::api::authentication::v1::UserInfo;
use kube::core::{ApiResource, GroupVersionKind};
use muster_contract::query::carrier::MAX_TIMEOUT;
use muster_contract::query::{Answer, Question};
use serde::{Deserialize, Serialize};

/// The API group.
pub const GROUP: &str = "muster.dev";
/// The resource.
pub const PLURAL: &str = "fleetqueries";
/// The most clusters of one query.
pub const MAX_CLUSTERS: usize = 10_000;
/// The hub ends a query whose spec has not changed for this long.
pub const IDLE_LIMIT: Duration = Duration::from_secs(30);
/// What admission says of a query in the name of another user.
pub const FOREIGN_USER: &str = "spec.user must be the user of the request";

/// Returns the type.
pub fn resource() -> ApiResource {
    let kind = GroupVersionKind::gvk(GROUP, "v1alpha1", "FleetQuery");
    ApiResource::from_gvk_with_plural(&kind, PLURAL)
}

/// The clusters to ask.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Clusters {
    /// Those with these names.
    Names(Vec<String>),
    /// Those that match this label selector, and are open to the user. Empty for all.
    Selector(String),
}

/// What the user writes.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// What to ask.
    pub question: Question,
    /// Whom to ask.
    pub clusters: Clusters,
    /// How long to wait for each cluster.
    pub timeout_seconds: u32,
    /// Who asks. Admission checks it.
    pub user: UserInfo,
    /// The number of the last batch that the user has read.
    #[serde(default)]
    pub acknowledged: u64,
    /// Changes while the user waits.
    #[serde(default)]
    pub renewals: u64,
}

impl Spec {
    /// Returns how long to wait for each cluster.
    pub fn timeout(&self) -> Duration {
        MAX_TIMEOUT.min(Duration::from_secs(self.timeout_seconds.into()))
    }
}

/// What the hub writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Batch {
    /// Counts the batches, from 1.
    pub sequence: u64,
    /// The number of clusters in the query.
    pub clusters: usize,
    /// Each cluster's name and answer. A later answer of a cluster replaces the earlier.
    pub answers: Vec<(String, Answer)>,
    /// Whether this is the last batch.
    pub is_last: bool,
    /// Why the query ends early, if it does.
    pub error: String,
}
