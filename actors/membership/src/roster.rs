//! Reads the clusters of the fleet, with their leases and pending requests.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::constants::{
    MANAGED_CLUSTER_CONDITION_AVAILABLE, MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED,
};
use muster_api::{Condition, conditions};
use muster_kubeclient::list_each;
use muster_registration::request::AgentRequest;
use muster_registration::{cluster, liveness, names};
use serde::Serialize;

/// One cluster. The fields from its lease are the agent's own claims.
#[derive(Debug, Default, Serialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "independent facts, printed as JSON"
)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// Its name.
    pub name: String,
    /// Whether the hub accepts it.
    pub accepted: bool,
    /// Whether an agent has ever reported.
    pub joined: bool,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// Its condition of availability.
    pub available: Option<Condition>,
    /// Whether the agent's clock is too far from the hub's.
    pub clock_out_of_sync: bool,
    /// By how much, if the hub has recorded it.
    pub clock_difference: Option<String>,
    /// The version of its API server.
    pub kubernetes_version: Option<String>,
    /// The last heartbeat, by the agent's clock. A clock that is out of sync gives none.
    pub last_seen: Option<Timestamp>,
    /// The agent's version.
    pub agent_version: Option<String>,
    /// Whether the agent is of an earlier release than this program.
    pub behind: bool,
    /// The key ID of the CA that signed the agent's certificate.
    pub certificate_issuer: Option<String>,
    /// When that certificate expires.
    pub certificate_expiry: Option<Timestamp>,
    /// The names of its requests that wait for an administrator.
    pub pending_requests: Vec<String>,
}

impl Entry {
    fn new(cluster: &ManagedCluster) -> Self {
        let all = cluster::conditions(cluster);
        let version = cluster
            .status
            .as_ref()
            .and_then(|status| status.version.as_ref());
        Self {
            name: cluster.name_any(),
            accepted: cluster.spec.hub_accepts_client,
            joined: cluster::has_joined(cluster),
            deleting: cluster.metadata.deletion_timestamp.is_some(),
            available: conditions::find(all, MANAGED_CLUSTER_CONDITION_AVAILABLE).cloned(),
            clock_out_of_sync: conditions::is_false(all, MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED),
            clock_difference: conditions::find(all, MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED)
                .and_then(liveness::clock_difference)
                .map(str::to_owned),
            kubernetes_version: version.map(|version| version.kubernetes.clone()),
            ..Self::default()
        }
    }

    fn add_lease(&mut self, lease: &Lease) {
        let annotation = |key| names::annotation(&lease.metadata, key);
        self.last_seen =
            liveness::renewed(lease).filter(|_| self.joined && !self.clock_out_of_sync);
        self.agent_version = annotation(names::AGENT_VERSION).map(str::to_owned);
        let release = annotation(names::AGENT_RELEASE).and_then(|it| it.parse().ok());
        self.behind = self.agent_version.is_some() && release < Some(names::RELEASE);
        self.certificate_issuer = annotation(names::CERTIFICATE_ISSUER).map(str::to_owned);
        self.certificate_expiry =
            annotation(names::CERTIFICATE_EXPIRY).and_then(|time| time.parse().ok());
    }
}

/// Returns all clusters, sorted by name.
///
/// # Errors
///
/// Fails if clusters, leases or certificate requests cannot be listed.
pub async fn read(client: &Client) -> kube::Result<Vec<Entry>> {
    let mut entries = BTreeMap::new();
    let add =
        |cluster: ManagedCluster| drop(entries.insert(cluster.name_any(), Entry::new(&cluster)));
    list_each(&Api::all(client.clone()), &ListParams::default(), add).await?;
    let params = ListParams::default().fields(&format!("metadata.name={}", names::LEASE));
    let add = |lease: Lease| {
        if let Some(entry) = entries.get_mut(&lease.namespace().unwrap_or_default()) {
            entry.add_lease(&lease);
        }
    };
    list_each(&Api::all(client.clone()), &params, add).await?;
    for request in pending_requests(client).await? {
        if let Some(entry) = entries.get_mut(&request.cluster) {
            entry.pending_requests.push(request.name);
        }
    }
    Ok(entries.into_values().collect())
}

/// Returns the requests that wait for an administrator.
///
/// # Errors
///
/// Fails if they cannot be listed.
pub async fn pending_requests(client: &Client) -> kube::Result<Vec<AgentRequest>> {
    let (mut pending, params) = (Vec::new(), ListParams::default().labels(names::SELECTOR));
    let add = |request: CertificateSigningRequest| {
        pending.extend(AgentRequest::read(&request).filter(AgentRequest::awaits_acceptance));
    };
    list_each(&Api::all(client.clone()), &params, add).await?;
    Ok(pending)
}
