//! Whether an agent that has not joined can send heartbeats.
//!
//! Its credentials come from elsewhere. They may cover only works, or be those of OCM's registration
//! agent, whose lease must keep meaning that this agent is alive.

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::PostParams;
use kube::{Api, Client};
use muster_api::cluster::ManagedCluster;
use muster_contract::lease;
use muster_kubeclient::api_text::text;
use muster_registration::names::{self, LEASE};
use muster_registration::rbac::CLUSTER_GROUP;

const LEASE_GROUP: &str = "coordination.k8s.io";

/// Why an agent sends no heartbeats.
#[derive(Debug, thiserror::Error)]
pub enum Ineligible {
    /// A verb on a resource is forbidden.
    #[error("the agent may not {0} {1} on the hub")]
    Forbidden(&'static str, &'static str),
    /// There is nothing to report on.
    #[error("the hub has no accepted ManagedCluster of this name")]
    NoCluster,
    /// No muster agent has written the lease.
    #[error("the cluster's lease belongs to a registration agent")]
    ForeignLease,
    /// A request failed.
    #[error("request to the hub failed: {}", text(.0))]
    Api(#[from] kube::Error),
}

/// Checks that the agent can keep the lease of `cluster`. Sends no request that would be forbidden,
/// so it leaves no denials in an audit log.
///
/// # Errors
///
/// Returns the first blocker.
pub async fn check_eligibility(hub: &Client, cluster: &str) -> Result<(), Ineligible> {
    require(hub, cluster, "get", "leases").await?;
    require(hub, cluster, "get", "managedclusters").await?;
    let clusters: Api<ManagedCluster> = Api::all(hub.clone());
    let found = clusters.get_opt(cluster).await?;
    if !found.is_some_and(|found| found.spec.hub_accepts_client) {
        return Err(Ineligible::NoCluster);
    }
    let leases: Api<Lease> = Api::namespaced(hub.clone(), cluster);
    match leases.get_opt(LEASE).await? {
        Some(lease) if names::annotation(&lease.metadata, lease::AGENT_VERSION).is_none() => {
            return Err(Ineligible::ForeignLease);
        }
        Some(_) => {}
        None => require(hub, cluster, "create", "leases").await?,
    }
    require(hub, cluster, "update", "leases").await?;
    require(hub, cluster, "patch", "managedclusters/status").await
}

async fn require(
    hub: &Client,
    cluster: &str,
    verb: &'static str,
    path: &'static str,
) -> Result<(), Ineligible> {
    let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
    let (group, namespace, name) = match resource {
        "leases" => (LEASE_GROUP, Some(cluster), LEASE),
        _ => (CLUSTER_GROUP, None, cluster),
    };
    let mut review = SelfSubjectAccessReview::default();
    review.spec.resource_attributes = Some(ResourceAttributes {
        group: Some(group.to_owned()),
        resource: Some(resource.to_owned()),
        subresource: Some(subresource.to_owned()),
        verb: Some(verb.to_owned()),
        namespace: namespace.map(str::to_owned),
        name: (verb != "create").then(|| name.to_owned()),
        ..ResourceAttributes::default()
    });
    let reviews: Api<SelfSubjectAccessReview> = Api::all(hub.clone());
    let review = reviews.create(&PostParams::default(), &review).await?;
    let is_allowed = review.status.is_some_and(|status| status.allowed);
    is_allowed
        .then_some(())
        .ok_or(Ineligible::Forbidden(verb, path))
}
