//! Renews a cluster's lease on the hub.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_pki::Certificate;
use muster_registration::{liveness, names};
use muster_workclient::api_text::text;
use tokio::time::timeout;

/// A beat that takes longer is abandoned, so that the next one can use a new connection.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(super) enum HeartbeatError {
    #[error("the hub does not accept the cluster; run muster accept there")]
    NotAccepted,
    #[error("{}", text(.0))]
    Api(#[from] kube::Error),
    #[error("the hub did not respond within {TIMEOUT:?}")]
    Timeout,
}

/// The lease of one cluster.
pub(super) struct Heartbeat {
    name: String,
    clusters: Api<ManagedCluster>,
    leases: Api<Lease>,
    /// The result of the last renewal, which saves a read.
    last: Option<Lease>,
}

impl Heartbeat {
    pub(super) fn new(hub: &Client, cluster: &str) -> Self {
        Self {
            name: cluster.to_owned(),
            clusters: Api::all(hub.clone()),
            leases: Api::namespaced(hub.clone(), cluster),
            last: None,
        }
    }

    /// Renews the lease, and returns the cluster as it was just before.
    pub(super) async fn beat(
        &mut self,
        certificate: Option<&Certificate>,
    ) -> Result<ManagedCluster, HeartbeatError> {
        let beat = async {
            let cluster = self.clusters.get(&self.name).await?;
            if !cluster.spec.hub_accepts_client {
                return Err(HeartbeatError::NotAccepted);
            }
            self.renew(certificate).await?;
            Ok(cluster)
        };
        timeout(TIMEOUT, Box::pin(beat))
            .await
            .map_err(|_| HeartbeatError::Timeout)?
    }

    async fn renew(&mut self, certificate: Option<&Certificate>) -> kube::Result<()> {
        let (now, params) = (Timestamp::now(), PostParams::default());
        let known = match self.last.take() {
            None => self.leases.get_opt(names::LEASE).await?,
            last => last,
        };
        let mut lease = known.unwrap_or_else(|| liveness::lease(&self.name, now));
        lease.spec.get_or_insert_default().renew_time = Some(MicroTime(now));
        let mut annotate = |key: &str, value| lease.annotations_mut().insert(key.to_owned(), value);
        annotate(names::AGENT_VERSION, env!("CARGO_PKG_VERSION").to_owned());
        annotate(names::AGENT_RELEASE, names::RELEASE.to_string());
        if let Some(certificate) = certificate {
            annotate(names::CERTIFICATE_ISSUER, certificate.issuer_key_id());
            annotate(names::CERTIFICATE_EXPIRY, certificate.not_after.to_string());
        }
        // The hub creates the lease only for clusters that have joined with a token.
        self.last = Some(match lease.resource_version() {
            Some(_) => self.leases.replace(names::LEASE, &params, &lease).await?,
            None => self.leases.create(&params, &lease).await?,
        });
        Ok(())
    }
}
