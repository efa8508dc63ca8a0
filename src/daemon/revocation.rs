//! Revokes the certificates of deleted clusters, at the embedded API server and at the broker.

#![cfg_attr(
    not(all(feature = "hub-core", feature = "broker")),
    allow(dead_code, reason = "the hub and the broker each use a part")
)]

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use kube::runtime::watcher::{Config, Event};
use kube::{Api, Client};
use muster_api::cluster::ManagedCluster;
use muster_apiserver::Mirror;
use muster_pki::Certificate;
use muster_registration::names;
use muster_registration::validity::ClusterRecord;
use muster_runtime::supervision::StreamHealth;
use muster_runtime::watching::watch_inline;
use tokio::sync::watch;
use tokio::time::sleep;

/// The minimum time between two checks of one connection, however many clusters change.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Answers from the hub's store, so a revocation takes effect with the write. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Revocations {
    /// The broker starts before the hub. Until this is set, no agent's certificate is valid.
    clusters: Arc<OnceLock<Mirror>>,
    changes: watch::Sender<()>,
}

impl Revocations {
    /// Provides the hub's ManagedClusters.
    pub(super) fn attach(&self, clusters: Mirror) {
        self.clusters.get_or_init(|| clusters);
    }

    /// Returns whether a certificate is an agent's and its cluster fails `test` or has disowned it.
    fn fails(&self, certificate: &Certificate, test: fn(&ClusterRecord) -> bool) -> bool {
        let Some(name) = names::cluster_of(&certificate.subject.common_name) else {
            return false;
        };
        let cluster = self
            .clusters
            .get()
            .and_then(|all| all.get::<ClusterRecord>("", name));
        !cluster.is_some_and(|cluster| cluster.honors(certificate.not_before) && test(&cluster))
    }

    /// Returns whether the API server must reject a certificate. RBAC handles denied clusters.
    pub(super) fn is_revoked(&self, certificate: &Certificate) -> bool {
        self.fails(certificate, |_| true)
    }

    /// Returns whether the broker must reject a certificate.
    pub(super) fn is_barred(&self, certificate: &Certificate) -> bool {
        self.fails(certificate, ClusterRecord::is_accepted)
    }

    /// Completes when a certificate is barred.
    pub(super) async fn barred(self, certificate: Certificate) {
        let mut changes = self.changes.subscribe();
        while !self.is_barred(&certificate) {
            let _ = tokio::join!(changes.changed(), sleep(CHECK_INTERVAL));
        }
    }

    /// Wakes [`Self::barred`] whenever a cluster may have been deleted or denied.
    pub(super) async fn follow(self, hub: Client, health: StreamHealth) {
        let (clusters, config) = (Api::<ManagedCluster>::all(hub), Config::default());
        let mut changes = watch_inline(&clusters, &config, &health, |event| match event {
            Ok(Event::Delete(_) | Event::InitDone) => Some(()),
            Ok(Event::Apply(cluster)) if !cluster.spec.hub_accepts_client => Some(()),
            _ => None,
        });
        while changes.next().await.is_some() {
            self.changes.send_replace(());
        }
    }
}
