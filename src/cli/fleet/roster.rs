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
use muster_registration::request::AgentRequest;
use muster_registration::{cluster, liveness, names};
use serde::Serialize;

use crate::cli::access::is_missing;
use crate::cli::error::{CommandError, failed_to};
use crate::cli::pagination::list_each;

/// One cluster. The fields from its lease are the agent's own claims.
#[derive(Debug, Default, Serialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "independent facts, printed as JSON"
)]
#[serde(rename_all = "camelCase")]
pub(in crate::cli) struct Entry {
    pub(in crate::cli) name: String,
    pub(in crate::cli) accepted: bool,
    pub(in crate::cli) joined: bool,
    pub(in crate::cli) deleting: bool,
    pub(in crate::cli) available: Option<Condition>,
    pub(in crate::cli) clock_out_of_sync: bool,
    pub(in crate::cli) kubernetes_version: Option<String>,
    pub(in crate::cli) last_seen: Option<Timestamp>,
    pub(in crate::cli) agent_version: Option<String>,
    pub(in crate::cli) certificate_issuer: Option<String>,
    pub(in crate::cli) certificate_expiry: Option<Timestamp>,
    pub(in crate::cli) pending_requests: Vec<String>,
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
            kubernetes_version: version.map(|version| version.kubernetes.clone()),
            ..Self::default()
        }
    }

    fn add_lease(&mut self, lease: &Lease) {
        let annotation = |key| names::annotation(&lease.metadata, key);
        self.last_seen = liveness::renewed(lease).filter(|_| self.joined);
        self.agent_version = annotation(names::AGENT_VERSION).map(str::to_owned);
        self.certificate_issuer = annotation(names::CERTIFICATE_ISSUER).map(str::to_owned);
        self.certificate_expiry =
            annotation(names::CERTIFICATE_EXPIRY).and_then(|time| time.parse().ok());
    }
}

/// Returns all clusters, sorted by name.
pub(in crate::cli) async fn read(client: &Client) -> Result<Vec<Entry>, CommandError> {
    let mut entries = BTreeMap::new();
    let add =
        |cluster: ManagedCluster| drop(entries.insert(cluster.name_any(), Entry::new(&cluster)));
    let listed = list_each(&Api::all(client.clone()), &ListParams::default(), add).await;
    listed.map_err(failed_to("list ManagedClusters"))?;
    let params = ListParams::default().fields(&format!("metadata.name={}", names::LEASE));
    let add = |lease: Lease| {
        if let Some(entry) = entries.get_mut(&lease.namespace().unwrap_or_default()) {
            entry.add_lease(&lease);
        }
    };
    list_each(&Api::all(client.clone()), &params, add)
        .await
        .map_err(failed_to("list Leases"))?;
    for request in pending_requests(client).await? {
        if let Some(entry) = entries.get_mut(&request.cluster) {
            entry.pending_requests.push(request.name);
        }
    }
    Ok(entries.into_values().collect())
}

/// Returns the requests that wait for an administrator.
pub(super) async fn pending_requests(client: &Client) -> Result<Vec<AgentRequest>, CommandError> {
    let (mut pending, params) = (Vec::new(), ListParams::default().labels(names::SELECTOR));
    let add = |request: CertificateSigningRequest| {
        pending.extend(AgentRequest::read(&request).filter(AgentRequest::awaits_acceptance));
    };
    let listed = list_each(&Api::all(client.clone()), &params, add).await;
    listed.map_err(failed_to("list CertificateSigningRequests"))?;
    Ok(pending)
}

pub(super) async fn get_cluster(
    client: &Client,
    name: &str,
) -> Result<ManagedCluster, CommandError> {
    match Api::all(client.clone()).get(name).await {
        Err(error) if is_missing(&error, name) => {
            Err(CommandError::NotFound(format!("cluster {name}")))
        }
        found => found.map_err(failed_to("read the cluster")),
    }
}
