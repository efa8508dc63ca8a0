//! What the registrar knows about the fleet, and which clusters need a pass after each event.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;
use muster_api::cluster::ManagedCluster;
use muster_api::conditions;
use muster_api::constants::{
    MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED as CLOCK_SYNCED, MANAGED_CLUSTER_FINALIZER,
};
use muster_registration::request::AgentRequest;
use muster_registration::{cluster, liveness, names};
use muster_runtime::watching::WatchEvent;
use tokio::time::Instant;

use super::cache::Cache;
use super::census::AgentClaims;
use super::pass::LeaseFacts;

/// The parts of a ManagedCluster that decide whether it needs passes.
#[derive(Debug)]
pub(super) struct ClusterView {
    has_finalizer: bool,
    /// Whether its works must go when it does.
    needs_cleanup: bool,
    grace: Duration,
    /// Whether its status says that its clock is in sync.
    is_in_sync: bool,
}

impl ClusterView {
    pub(super) fn read(cluster: &ManagedCluster) -> Option<(String, Self)> {
        let has_finalizer = cluster::has_finalizer(&cluster.metadata, MANAGED_CLUSTER_FINALIZER);
        let view = Self {
            has_finalizer,
            needs_cleanup: cluster::was_granted(cluster),
            grace: liveness::grace(cluster),
            is_in_sync: conditions::is_true(cluster::conditions(cluster), CLOCK_SYNCED),
        };
        Some((cluster.name_any(), view)).filter(|(name, _)| names::is_cluster_name(name))
    }
}

/// A cluster's lease.
#[derive(Debug)]
pub(super) struct LeaseView {
    facts: LeaseFacts,
    /// When the hub first saw this renewal. After a restart, every agent gets a full grace period.
    seen: Instant,
    claims: AgentClaims,
}

impl LeaseView {
    /// The cluster is the namespace. An agent can change the label.
    pub(super) fn read(lease: &Lease, is_live: bool) -> Option<(String, Self)> {
        let renewed = liveness::renewed(lease);
        let skew = renewed
            .filter(|_| is_live)
            .map(|time| time.duration_since(Timestamp::now()));
        let facts = LeaseFacts {
            renewed,
            expired: false,
            skew,
        };
        Some((
            lease.namespace()?,
            Self {
                facts,
                seen: Instant::now(),
                claims: AgentClaims::read(lease),
            },
        ))
    }
}

/// An event from one of the registrar's watches.
#[derive(Debug)]
pub(super) enum Event {
    Cluster(WatchEvent<Option<(String, ClusterView)>>),
    /// Keyed by cluster and name.
    Request(WatchEvent<Option<((String, String), AgentRequest)>>),
    Lease(WatchEvent<Option<(String, LeaseView)>>),
    /// A renewal that is in no watch, and so may arrive after the deletion of its lease.
    Renewal(Option<(String, LeaseView)>),
    /// The ClusterRoleBinding of a cluster.
    Binding(WatchEvent<Option<(String, ())>>),
    /// The cluster of another role or binding. It is empty for the shared roles.
    Rights(WatchEvent<String>),
}

/// The caches of all watches.
#[derive(Debug, Default)]
pub(super) struct Fleet {
    clusters: Cache<String, ClusterView>,
    requests: Cache<(String, String), AgentRequest>,
    leases: Cache<String, LeaseView>,
    bindings: Cache<String, ()>,
    /// Clusters that disappeared and whose works may remain.
    pub(super) removed: BTreeSet<String>,
}

impl Fleet {
    pub(super) const fn is_synced(&self) -> bool {
        self.clusters.synced && self.requests.synced && self.leases.synced && self.bindings.synced
    }

    /// Returns the clusters that need a pass.
    pub(super) fn apply(&mut self, event: Event) -> Vec<String> {
        match event {
            Event::Cluster(event) => {
                let changed = self.clusters.apply(event).into_iter();
                changed
                    .filter_map(|(name, previous)| {
                        self.cluster_changed(&name, previous.as_ref())
                            .then_some(name)
                    })
                    .collect()
            }
            Event::Request(event) => {
                let changed = self
                    .requests
                    .apply(event)
                    .into_iter()
                    .map(|((cluster, _), _)| cluster);
                changed
                    .filter(|name| self.clusters.items.contains_key(name))
                    .collect()
            }
            Event::Lease(event) => {
                let changed = self.leases.apply(event).into_iter();
                changed
                    .filter_map(|(name, previous)| {
                        self.lease_changed(&name, previous).then_some(name)
                    })
                    .collect()
            }
            Event::Renewal(lease) => {
                let known = lease.filter(|(name, _)| self.leases.items.contains_key(name));
                self.apply(Event::Lease(WatchEvent::Changed(known)))
            }
            Event::Binding(event) => self
                .bindings
                .apply(event)
                .into_iter()
                .map(|(name, _)| name)
                .collect(),
            Event::Rights(WatchEvent::Listing) => Vec::new(),
            Event::Rights(
                WatchEvent::Item(name) | WatchEvent::Changed(name) | WatchEvent::Gone(name),
            ) if !name.is_empty() => Vec::from_iter(names::is_cluster_name(&name).then_some(name)),
            // A shared role has changed, or a deletion may have been missed.
            Event::Rights(_) => self.managed().cloned().collect(),
        }
    }

    fn cluster_changed(&mut self, name: &str, previous: Option<&ClusterView>) -> bool {
        let Some(current) = self.clusters.items.get(name) else {
            let needs_cleanup = previous.is_some_and(|previous| previous.needs_cleanup);
            self.removed.extend(needs_cleanup.then(|| name.to_owned()));
            return needs_cleanup || self.is_bound(name);
        };
        self.removed.remove(name);
        current.has_finalizer
            || self.is_bound(name)
            || self.leases.items.contains_key(name)
            || self.requests(name).next().is_some()
    }

    /// An ordinary renewal needs no pass, so a heartbeat causes no further requests.
    fn lease_changed(&mut self, name: &str, previous: Option<LeaseView>) -> bool {
        let Some(cluster) = self.clusters.items.get(name) else {
            return false;
        };
        let (Some(current), Some(previous)) = (self.leases.items.get_mut(name), previous) else {
            return true;
        };
        if current.facts.renewed == previous.facts.renewed {
            *current = previous;
            return false;
        }
        let is_synced = |skew: SignedDuration| skew.unsigned_abs() <= cluster.grace;
        // After a restart, only the status knows. A pass for each first renewal would be a storm.
        let before = previous.facts.skew.map(is_synced);
        let before = before.or(cluster.is_in_sync.then_some(true));
        // The condition has the difference, by which `muster clusters` corrects the agent's times.
        let has_jumped = (current.facts.skew.zip(previous.facts.skew))
            .is_some_and(|(new, old)| !is_synced(new) && !is_synced(new.saturating_sub(old)));
        current.facts.skew.map(is_synced) != before || has_jumped
    }

    /// Returns whether a lease that has not expired is past half of its grace period.
    pub(super) fn has_late_lease(&self) -> bool {
        let now = Instant::now();
        self.leases.items.iter().any(|(name, lease)| {
            let is_late = |cluster: &ClusterView| now - lease.seen >= cluster.grace / 2;
            !lease.facts.expired && self.clusters.items.get(name).is_some_and(is_late)
        })
    }

    /// Starts the grace period of all leases that have not expired again, because their agents could
    /// not reach the hub.
    pub(super) fn restart_grace(&mut self) {
        let now = Instant::now();
        for lease in self.leases.items.values_mut() {
            if !lease.facts.expired {
                lease.seen = now;
            }
        }
    }

    /// Returns the clusters whose leases have expired since the last call.
    pub(super) fn expire_leases(&mut self) -> Vec<String> {
        let (now, mut expired) = (Instant::now(), Vec::new());
        for (name, lease) in &mut self.leases.items {
            let cluster = self.clusters.items.get(name);
            let is_expired = cluster.is_some_and(|cluster| now - lease.seen >= cluster.grace);
            if is_expired && !lease.facts.expired {
                expired.push(name.clone());
            }
            lease.facts.expired = is_expired;
        }
        expired
    }

    /// Returns whether a cluster has been given rights.
    pub(super) fn is_bound(&self, cluster: &str) -> bool {
        self.bindings.items.contains_key(cluster)
    }

    /// Returns the claims of the agents whose clusters exist.
    pub(super) fn agents(&self) -> impl Iterator<Item = &AgentClaims> {
        let leases = self.leases.items.iter();
        leases.filter_map(|(name, it)| self.clusters.items.contains_key(name).then_some(&it.claims))
    }

    pub(super) fn managed(&self) -> impl Iterator<Item = &String> {
        self.clusters
            .items
            .iter()
            .filter(|(_, cluster)| cluster.has_finalizer)
            .map(|(name, _)| name)
    }

    pub(super) fn requests(&self, cluster: &str) -> impl Iterator<Item = &AgentRequest> {
        let from = self
            .requests
            .items
            .range((cluster.to_owned(), String::new())..);
        from.map(|(_, request)| request)
            .take_while(move |request| request.cluster == cluster)
    }

    pub(super) fn lease(&self, cluster: &str) -> LeaseFacts {
        self.leases
            .items
            .get(cluster)
            .map(|lease| lease.facts)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fleet() -> Fleet {
        let (mut fleet, mut cluster) = (Fleet::default(), ManagedCluster::default());
        cluster.metadata.name = Some("c1".to_owned());
        cluster.spec.lease_duration_seconds = 10;
        assert!(
            fleet
                .apply(Event::Cluster(WatchEvent::Changed(ClusterView::read(
                    &cluster
                ))))
                .is_empty()
        );
        fleet
    }

    fn renewal(ahead_seconds: i64) -> Event {
        let mut lease = liveness::lease(
            "c1",
            Timestamp::now() + SignedDuration::from_secs(ahead_seconds),
        );
        lease.metadata.namespace = Some("c1".to_owned());
        Event::Lease(WatchEvent::Changed(LeaseView::read(&lease, true)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_expires_by_the_hubs_clock_whatever_time_it_names() {
        for ahead_seconds in [-3600, 0, 3600] {
            let mut fleet = fleet();
            assert_eq!(fleet.apply(renewal(ahead_seconds)), ["c1"]);
            tokio::time::advance(Duration::from_secs(49)).await;
            assert!(fleet.expire_leases().is_empty());
            tokio::time::advance(Duration::from_secs(1)).await;
            assert_eq!(fleet.expire_leases(), ["c1"]);
            assert!(fleet.expire_leases().is_empty());
            fleet.apply(renewal(ahead_seconds + 1));
            assert!(!fleet.lease("c1").expired);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shorter_interval_applies_to_the_current_lease() {
        let (mut fleet, mut cluster) = (fleet(), ManagedCluster::default());
        fleet.apply(renewal(0));
        tokio::time::advance(Duration::from_secs(5)).await;
        assert!(fleet.expire_leases().is_empty());
        cluster.metadata.name = Some("c1".to_owned());
        cluster.spec.lease_duration_seconds = 1;
        fleet.apply(Event::Cluster(WatchEvent::Changed(ClusterView::read(
            &cluster,
        ))));
        assert_eq!(fleet.expire_leases(), ["c1"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_needs_a_pass_only_if_the_clock_gains_or_loses_sync() {
        let mut fleet = fleet();
        let passes = [0, 1, 3600, 3601, 2].map(|ahead| fleet.apply(renewal(ahead)).len());
        assert_eq!(passes, [1, 0, 1, 0, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_absence_of_the_hub_restarts_only_leases_that_have_not_expired() {
        let mut fleet = fleet();
        fleet.apply(renewal(0));
        tokio::time::advance(Duration::from_secs(24)).await;
        assert!(!fleet.has_late_lease());
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(fleet.has_late_lease());
        fleet.restart_grace();
        tokio::time::advance(Duration::from_secs(49)).await;
        assert!(fleet.expire_leases().is_empty());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(fleet.expire_leases(), ["c1"]);
        fleet.restart_grace();
        fleet.expire_leases();
        assert!(fleet.lease("c1").expired && !fleet.has_late_lease());
    }
}
