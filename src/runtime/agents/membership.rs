//! Connects the settings of a cluster to its `Member`.

use kube::Client;
use muster_membership::{Bootstrap, CredentialStore, Enrollment, Member, MemberDeps};
use muster_workclient::{Driver, WorkClient};
use tokio::sync::watch;

use super::ClusterError;
use super::work_drivers::kube_driver;
use crate::runtime::StartError;
use crate::runtime::context::Context;
use crate::settings::{Cluster, Settings};

/// Returns how a cluster gets its credentials, unless it uses `hub.kubeconfig`.
pub fn enrollment(settings: &Settings, cluster: &Cluster) -> Option<Enrollment> {
    let registration = &settings.registration;
    Some(Enrollment {
        store: CredentialStore::new(registration.dir.as_ref()?, &cluster.name),
        bootstrap: registration
            .bootstrap_kubeconfig
            .clone()
            .map(Bootstrap::File),
        labels: cluster.labels.clone(),
        heartbeat_interval: registration.heartbeat_interval,
    })
}

/// What a cluster's membership needs and provides.
#[derive(Default)]
pub(super) struct Membership {
    /// `None` if the cluster has neither its own credentials nor a heartbeat.
    pub(super) member: Option<MemberDeps>,
    /// A work client with the cluster's own credentials.
    pub(super) works: Option<WorkClient>,
}

pub(super) async fn prepare(
    settings: &Settings,
    cluster: &Cluster,
    spoke: Client,
    local_hub: Option<&Client>,
    context: &Context,
) -> Result<Membership, StartError> {
    let spoke = settings.registration.has_heartbeat().then_some(spoke);
    let (hub, enrollment, works) = match (enrollment(settings, cluster), local_hub) {
        (Some(enrollment), _) => {
            let server = enrollment.server().map_err(|error| StartError::Cluster {
                name: cluster.name.clone(),
                source: ClusterError::Enrollment(Box::new(error)),
            })?;
            let (sender, connections) = watch::channel(None);
            let hub = Member::client(connections);
            let works = WorkClient::builder(Driver::Loopback(hub.clone())).hub_id(server);
            (hub, Some((enrollment, sender)), Some(works.build().await?))
        }
        (None, _) if spoke.is_none() => return Ok(Membership::default()),
        (None, Some(hub)) => (hub.clone(), None, None),
        (None, None) => (
            WorkClient::builder(kube_driver(settings))
                .build()
                .await?
                .client(),
            None,
            None,
        ),
    };
    let member = MemberDeps {
        cluster: cluster.name.clone(),
        hub,
        spoke,
        enrollment,
        io: context.io.clone(),
        registry: context.registry.clone(),
        health: context.health.clone(),
    };
    Ok(Membership {
        member: Some(member),
        works,
    })
}
