//! Prepares the hub's API: its admission policies, CRDs and the configured clusters.

use kube::Client;
use muster_api::cluster::ManagedClusterSpec;
use muster_hub::register_cluster_with;
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_workclient::api_text;
use serde_json::Value;
use tracing::warn;

use crate::daemon::context::Context;
use crate::daemon::{crds, policies};
use muster_settings::{HubApi, Settings};

/// Retries until Kubernetes has the policies, or has refused them. Nothing that needs them works without.
async fn install_policies(client: &Client, objects: &[Value]) {
    let mut backoff = Backoff::new(BackoffPolicy::REQUEST);
    while let Err(error) = Box::pin(policies::apply(client, objects)).await {
        let is_final =
            matches!(&error, kube::Error::Api(it) if matches!(it.code, 400 | 403 | 404 | 422));
        let error = api_text::text(&error);
        warn!(
            error,
            is_final, "failed to install the admission policies of deploy/policies"
        );
        if is_final {
            return;
        }
        tokio::time::sleep(backoff.failed()).await;
    }
}

/// Installs CRDs and registers the clusters. Retries, because the API server may be unreachable at
/// first. The process is not ready from this call until the future completes.
pub(super) fn prepare(
    client: Client,
    settings: &Settings,
    context: &Context,
) -> impl Future<Output = ()> + Send + use<> {
    let crds = (settings.hub.api == HubApi::Kubeconfig && settings.hub.install_crds)
        .then(|| crds::of_hub(Some(settings)));
    if crds.is_some() && settings.hub.resolves_placements() {
        // The hub works without them, so a role that does not allow them must not hold it up.
        let (sets, shutdown) = (muster_api::crds::cluster_sets(), context.shutdown.clone());
        context.spawn(crds::ensure(
            client.clone(),
            sets,
            "hub".to_owned(),
            shutdown,
        ));
    }
    let clusters = if settings.hub.resolves_placements() {
        settings.clusters.clone()
    } else {
        Vec::new()
    };
    let seconds = settings.registration.heartbeat_interval.as_secs();
    let spec = ManagedClusterSpec {
        lease_duration_seconds: seconds.try_into().unwrap_or(i32::MAX),
        ..ManagedClusterSpec::default()
    };
    let (health, shutdown) = (
        context.health.stream("hub/clusters"),
        context.shutdown.clone(),
    );
    let guards = crds.as_ref().map(|_| {
        (
            policies::of_hub(&settings.registration.reserved_labels),
            policies::of_approvals(settings),
        )
    });
    async move {
        if let Some((crds, (of_hub, of_approvals))) = crds.zip(guards) {
            // No set can be written before its guards, and those of approvals need the kind of sets.
            shutdown
                .run_until_cancelled(install_policies(&client, &of_hub))
                .await;
            crds::ensure(client.clone(), crds, "hub".to_owned(), shutdown.clone()).await;
            shutdown
                .run_until_cancelled(install_policies(&client, &of_approvals))
                .await;
        }
        let mut backoff = Backoff::new(BackoffPolicy::REQUEST);
        for cluster in clusters {
            while let Err(error) =
                register_cluster_with(&client, &cluster.name, &cluster.labels, spec.clone()).await
            {
                let error = api_text::text(&error);
                health.failing(format_args!("failed to register {}: {error}", cluster.name));
                let delay = backoff.failed();
                warn!(
                    cluster = cluster.name,
                    error,
                    ?delay,
                    "failed to register, retrying"
                );
                let pause = tokio::time::sleep(delay);
                if shutdown.run_until_cancelled(pause).await.is_none() {
                    return;
                }
            }
        }
    }
}
