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
use muster_contract::clock::{AgentClock, difference};
use muster_contract::lease;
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
    /// Since when that condition holds, by the hub's clock.
    pub since: Option<Timestamp>,
    /// Whether the agent's clock is too far from the hub's.
    pub clock_out_of_sync: bool,
    /// By how much, if the hub has recorded it.
    pub clock_difference: Option<String>,
    /// What the hub knows about the agent's clock.
    #[serde(skip)]
    pub clock: AgentClock,
    /// The version of its API server.
    pub kubernetes_version: Option<String>,
    /// The last heartbeat, corrected by the difference of the clocks. An unknown difference gives none.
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
    fn new(cluster: &ManagedCluster, now: Timestamp) -> Self {
        let all = cluster::conditions(cluster);
        let version = cluster
            .status
            .as_ref()
            .and_then(|status| status.version.as_ref());
        let mut entry = Self {
            name: cluster.name_any(),
            accepted: cluster.spec.hub_accepts_client,
            joined: cluster::has_joined(cluster),
            deleting: cluster.metadata.deletion_timestamp.is_some(),
            available: conditions::find(all, MANAGED_CLUSTER_CONDITION_AVAILABLE).cloned(),
            clock_out_of_sync: conditions::is_false(all, MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED),
            clock_difference: conditions::find(all, MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED)
                .and_then(difference)
                .map(str::to_owned),
            clock: AgentClock::of(cluster),
            kubernetes_version: version.map(|version| version.kubernetes.clone()),
            ..Self::default()
        };
        let created = cluster.metadata.creation_timestamp.as_ref().map(|it| it.0);
        entry.since = entry.transition(created, now);
        entry
    }

    /// Returns when the availability has last changed.
    fn transition(&self, created: Option<Timestamp>, now: Timestamp) -> Option<Timestamp> {
        let condition = self.available.as_ref()?;
        let written = condition.last_transition_time.0;
        // Only the hub writes Unknown.
        if condition.status == conditions::UNKNOWN {
            return Some(written.min(now));
        }
        Some(self.clock.earlier(written, created, Some(now))?.min(now))
    }

    fn add_lease(&mut self, lease: &Lease, now: Timestamp) {
        let annotation = |key| names::annotation(&lease.metadata, key);
        let renewed = liveness::renewed(lease).filter(|_| self.joined);
        // A clock that counts as in sync can still be a little ahead.
        self.last_seen = renewed.and_then(|it| Some(self.clock.recent(it)?.min(now)));
        self.agent_version = annotation(lease::AGENT_VERSION).map(str::to_owned);
        let release = annotation(lease::AGENT_RELEASE).and_then(|it| it.parse().ok());
        self.behind = self.agent_version.is_some() && release < Some(lease::RELEASE);
        self.certificate_issuer = annotation(lease::CERTIFICATE_ISSUER).map(str::to_owned);
        self.certificate_expiry =
            annotation(lease::CERTIFICATE_EXPIRY).and_then(|time| time.parse().ok());
    }
}

/// Returns all clusters, sorted by name.
///
/// # Errors
///
/// Fails if clusters, leases or certificate requests cannot be listed.
pub async fn read(client: &Client) -> kube::Result<Vec<Entry>> {
    read_at(client, Timestamp::now()).await
}

/// Like [`read`], for a caller whose clock may differ from the hub's. `now` is the hub's time.
///
/// # Errors
///
/// Fails if clusters, leases or certificate requests cannot be listed.
pub async fn read_at(client: &Client, now: Timestamp) -> kube::Result<Vec<Entry>> {
    let mut entries = BTreeMap::new();
    let add = |cluster: ManagedCluster| {
        drop(entries.insert(cluster.name_any(), Entry::new(&cluster, now)));
    };
    list_each(&Api::all(client.clone()), &ListParams::default(), add).await?;
    let params = ListParams::default().fields(&format!("metadata.name={}", names::LEASE));
    let add = |lease: Lease| {
        if let Some(entry) = entries.get_mut(&lease.namespace().unwrap_or_default()) {
            entry.add_lease(&lease, now);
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

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_times_of_an_agent_with_a_wrong_clock_are_corrected() {
        let at = |seconds: i64| Timestamp::from_second(100_000 + seconds).unwrap();
        let now = at(600);
        // The skew now, and when the agent wrote its condition.
        for (skew, earlier) in [(7_199, 7_199), (-7_200, -7_200), (7_200, 0), (0, 0)] {
            let difference = SignedDuration::from_secs(skew);
            let conditions = [
                liveness::joined(at(0)),
                liveness::available(at(60 + earlier)),
                liveness::clock(&ManagedCluster::default(), difference, now),
            ];
            let cluster = json!({"metadata": {"creationTimestamp": at(0).to_string()},
                "status": {"conditions": conditions}});
            let mut entry = Entry::new(&serde_json::from_value(cluster).unwrap(), now);
            entry.add_lease(&liveness::lease("a", at(595 + skew)), now);
            let expected = (Some(at(60)), Some(at(595)));
            assert_eq!((entry.since, entry.last_seen), expected, "{skew}");
        }
    }
}
