//! Connects the settings of a cluster to its `Member`.

use kube::Client;
use muster_membership::{Bootstrap, CredentialStore, Enrollment, Member, MemberDeps, SecretCopy};
use muster_workclient::{Driver, WorkClient};
use tokio::sync::watch;

use super::ClusterError;
use super::work_drivers::kube_driver;
use crate::runtime::StartError;
use crate::runtime::context::Context;
use muster_settings::{Cluster, Settings};

/// Returns how a cluster gets its credentials, unless it uses `hub.kubeconfig`.
pub fn enrollment(settings: &Settings, cluster: &Cluster) -> Option<Enrollment> {
    let registration = &settings.registration;
    Some(Enrollment {
        store: CredentialStore::new(registration.dir.as_ref()?, &cluster.name),
        bootstrap: registration.bootstrap_kubeconfig.clone().map(|first| {
            let others = registration.fallback_kubeconfigs.iter().map(Into::into);
            Bootstrap::Files([first].into_iter().chain(others).collect())
        }),
        labels: cluster.labels.clone(),
        heartbeat_interval: registration.heartbeat_interval,
        certificate_lifetime: Some(registration.certificate_lifetime).filter(|it| !it.is_zero()),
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
    let is_heartbeat_optional = local_hub.is_none() && settings.has_optional_heartbeat();
    let has_heartbeat = match local_hub {
        Some(_) => settings.has_local_heartbeat(),
        None => is_heartbeat_optional || settings.registration.has_heartbeat(),
    };
    let failed = |source| StartError::Cluster {
        name: cluster.name.clone(),
        source,
    };
    let mut secret = None;
    let (hub, enrollment, works) = match (enrollment(settings, cluster), local_hub) {
        (Some(enrollment), _) => {
            if let Some((namespace, name)) = settings.registration.secret_name() {
                let copy =
                    SecretCopy::new(spoke.clone(), namespace, name, enrollment.store.clone());
                let restored = secret.insert(copy).restore().await;
                restored.map_err(|error| failed(ClusterError::Secret(Box::new(error))))?;
            }
            let server = enrollment.server();
            let server =
                server.map_err(|error| failed(ClusterError::Enrollment(Box::new(error))))?;
            let (sender, connections) = watch::channel(None);
            let hub = Member::client(connections);
            let works = WorkClient::builder(Driver::Loopback(hub.clone())).hub_id(server);
            (hub, Some((enrollment, sender)), Some(works.build().await?))
        }
        (None, _) if !has_heartbeat => return Ok(Membership::default()),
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
        spoke: has_heartbeat.then_some(spoke),
        is_heartbeat_optional,
        enrollment,
        secret,
        failover: Some((
            settings.registration.hub_timeout,
            context.hub_switched.clone(),
        )),
        io: context.io.clone(),
        registry: context.registry.clone(),
        health: context.health.clone(),
    };
    Ok(Membership {
        member: Some(member),
        works,
    })
}
