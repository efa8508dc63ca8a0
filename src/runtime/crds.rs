//! Installs missing CRDs.

use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::PostParams;
use kube::runtime::wait::Condition;
use kube::runtime::wait::conditions::is_crd_established;
use kube::{Api, Client, ResourceExt};
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_workclient::api_text;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use muster_settings::{Settings, Store};

/// Timeout for a new CRD to become established. kube-apiserver takes about a second.
const ESTABLISH_TIMEOUT: Duration = Duration::from_secs(30);

/// The polling interval while waiting. A watch would need list and watch permissions.
const ESTABLISH_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A failure to install a CRD.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CrdError {
    /// The API server rejected a request.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The CRD with this name is not being served.
    #[error("CRD {0} is not established after {ESTABLISH_TIMEOUT:?}")]
    NotEstablished(String),
}

/// Returns the CRDs that a hub's API needs. If works are kept elsewhere, Kubernetes must not accept
/// one, because nothing would deliver it.
pub(crate) fn of_hub(settings: Option<&Settings>) -> Vec<CustomResourceDefinition> {
    let mut crds = muster_api::crds::hub();
    if settings.is_some_and(|settings| settings.works.store != Store::Hub) {
        crds.retain(|crd| crd.spec.names.plural != "manifestworks");
    }
    crds
}

/// Creates the missing CRDs and waits until all are established. Never changes an existing one,
/// which may belong to OCM.
///
/// # Errors
///
/// Fails if a CRD cannot be read or created, or is not established in time.
pub(crate) async fn create_missing(
    client: &Client,
    crds: &[CustomResourceDefinition],
) -> Result<(), CrdError> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    for crd in crds {
        let name = crd.name_any();
        if api.get_opt(&name).await?.is_some() {
            continue;
        }
        match api.create(&PostParams::default(), crd).await {
            Ok(_) => info!(crd = name, "created CRD"),
            Err(kube::Error::Api(status)) if status.is_already_exists() => {}
            Err(error) => return Err(error.into()),
        }
    }
    for crd in crds {
        let name = crd.name_any();
        let established = tokio::time::timeout(ESTABLISH_TIMEOUT, established(&api, &name));
        match established.await {
            Ok(result) => result?,
            Err(_) => return Err(CrdError::NotEstablished(name)),
        }
    }
    Ok(())
}

/// Waits until a CRD is established.
async fn established(api: &Api<CustomResourceDefinition>, name: &str) -> Result<(), kube::Error> {
    while !is_crd_established().matches_object(api.get_opt(name).await?.as_ref()) {
        tokio::time::sleep(ESTABLISH_POLL_INTERVAL).await;
    }
    Ok(())
}

/// Creates missing CRDs. Retries until `shutdown`, because the API server may be unreachable at
/// startup. `api_name` identifies the server in logs.
pub(super) async fn ensure(
    client: Client,
    crds: Vec<CustomResourceDefinition>,
    api_name: String,
    shutdown: CancellationToken,
) {
    let mut backoff = Backoff::new(BackoffPolicy::REQUEST);
    while let Err(error) = create_missing(&client, &crds).await {
        let forbidden =
            matches!(&error, CrdError::Api(kube::Error::Api(status)) if status.is_forbidden());
        // Without permission, wait for an administrator to install them.
        let delay = if forbidden {
            Duration::from_secs(60)
        } else {
            backoff.failed()
        };
        let error = match &error {
            CrdError::Api(error) => api_text::text(error),
            CrdError::NotEstablished(_) => error.to_string(),
        };
        warn!(
            api = api_name,
            error,
            ?delay,
            "failed to install CRDs, retrying"
        );
        if shutdown
            .run_until_cancelled(tokio::time::sleep(delay))
            .await
            .is_none()
        {
            return;
        }
    }
}
