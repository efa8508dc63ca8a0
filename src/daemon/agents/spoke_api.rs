//! The API of one cluster: real, or simulated in this process.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Client, Config};
use tokio_util::sync::CancellationToken;

use super::simulated_cluster::SimulatedCluster;
use super::throttle::limited;
use crate::daemon::{crds, kube_client};
use crate::features::MissingFeature;
use muster_settings::{self as settings, ClusterAccess, Settings};

/// The same user agent as OCM's. It becomes the field manager of the objects that the agent writes.
const USER_AGENT: &str = muster_api::constants::DEFAULT_FIELD_MANAGER;

/// A failure to set up access to a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The kubeconfig is missing or invalid.
    #[error("kubeconfig: {0}")]
    Kubeconfig(#[from] Box<kube::config::KubeconfigError>),
    /// This process does not run in a pod.
    #[error("in_cluster: {0}")]
    InCluster(#[from] kube::config::InClusterError),
    /// The client could not be created.
    #[error("failed to create a client: {0}")]
    Client(#[from] kube::Error),
    /// The settings do not identify the cluster that stores the agents' lease.
    #[error(
        "agent.leader_election: cannot choose a cluster for the lease; set agent.lease_kubeconfig"
    )]
    Lease,
    /// The cluster has neither credentials nor a way to get them.
    #[error(transparent)]
    Enrollment(Box<muster_membership::EnrollmentError>),
    /// The credentials cannot be restored from their Secret.
    #[error("registration.secret: {0}")]
    Secret(Box<muster_membership::SecretError>),
    /// This build lacks simulated clusters.
    #[error(transparent)]
    Feature(#[from] MissingFeature),
    /// The simulated cluster cannot start.
    #[error("failed to start the simulated cluster: {0}")]
    Simulated(#[from] muster_apiserver::BuildError),
}

/// Returns the CRDs that an agent needs on its spoke.
fn required_crds(settings: &Settings) -> Vec<CustomResourceDefinition> {
    let mut crds = muster_api::crds::spoke();
    if !settings.sinks.is_empty() {
        crds.extend(muster_api::crds::rules());
    }
    crds
}

/// A cluster whose agent runs in this process.
pub(super) enum Cluster {
    Simulated(SimulatedCluster),
    /// The client under the rate limit, and without it.
    Real(Client, Client),
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Simulated(_) => "Simulated",
            Self::Real(..) => "Real",
        })
    }
}

impl Cluster {
    pub(super) async fn start(
        cluster: &settings::Cluster,
        settings: &Settings,
        shutdown: &CancellationToken,
    ) -> Result<Self, ClusterError> {
        let Some(config) = spoke_config(&cluster.access)? else {
            let simulated = SimulatedCluster::with_crds(
                &cluster.name,
                &settings.simulator,
                required_crds(settings),
            )
            .await?;
            return Ok(Self::Simulated(simulated));
        };
        let client = if settings.clusters.len() > 1 {
            // The bad credentials of one cluster must not stop the others.
            muster_kubeclient::unchecked_client(config)
        } else {
            kube_client(config)?
        };
        let agent = &settings.agent;
        let (unthrottled, client) = (
            client.clone(),
            limited(client, agent.spoke_qps, agent.spoke_burst),
        );
        // Install in the background, so that an unreachable cluster does not block startup. The
        // agent retries on its own.
        let ensure = crds::ensure(
            client.clone(),
            required_crds(settings),
            format!("cluster {}", cluster.name),
            shutdown.clone(),
        );
        let (own, name) = (client.clone(), cluster.name.clone());
        tokio::spawn(
            shutdown
                .clone()
                .run_until_cancelled_owned(Box::pin(async move {
                    ensure.await;
                    crate::daemon::policies::protect_records(&own, &name).await;
                })),
        );
        Ok(Self::Real(client, unthrottled))
    }

    pub(super) fn client(&self) -> Client {
        match self {
            Self::Simulated(simulated) => simulated.client(),
            Self::Real(client, _) => client.clone(),
        }
    }

    pub(super) fn unthrottled_client(&self) -> Client {
        match self {
            Self::Simulated(simulated) => simulated.client(),
            Self::Real(_, client) => client.clone(),
        }
    }

    pub(super) async fn stop(self) {
        if let Self::Simulated(simulated) = self {
            simulated.stop().await;
        }
    }
}

/// Returns the client configuration of a real cluster, or `None` for a simulated one.
pub(crate) fn spoke_config(access: &ClusterAccess) -> Result<Option<Config>, ClusterError> {
    let mut config = match access {
        ClusterAccess::Simulated => return Ok(None),
        ClusterAccess::InCluster => Config::incluster()?,
        ClusterAccess::Kubeconfig { file, context } => {
            muster_kubeclient::read_config(file.as_deref(), context.as_deref()).map_err(Box::new)?
        }
    };
    // The agent does its own retries. The client would retry a 503 from one broken API group for
    // minutes, and the agent would consider the whole cluster unreachable.
    config.default_retry = false;
    config.headers.push((
        http::header::USER_AGENT,
        http::HeaderValue::from_static(USER_AGENT),
    ));
    Ok(Some(config))
}
