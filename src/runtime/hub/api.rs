//! The hub's API: embedded in this process, or a Kubernetes cluster.

use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Namespace;
use kube::Client;
use kube::config::{KubeConfigOptions, Kubeconfig};
use muster_api::cluster::ManagedCluster;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_FINALIZER;
use muster_apiserver::{
    ApiServer, Authorization, GarbageCollection, Mirror, RestoreError, Revocation, ServeOptions,
    Serving, Storage,
};
use tokio::sync::watch;
use tracing::{info, warn};

use super::admission::WorkAdmission;
use super::cluster_admission::ClusterAdmission;
use super::kubeconfig_writer::{RuntimeKubeconfig, write_kubeconfig};
use super::{auth, ca_bundle};
use crate::runtime::context::Context;
use crate::runtime::events::source_id;
use crate::runtime::limits::connection_limits;
use crate::runtime::revocation::Revocations;
use crate::runtime::{HubError, identity_dir, runtime_kubeconfig};
use crate::settings::{HubApi, Settings};

/// File in the data directory that holds the embedded hub's objects.
const STORE: &str = "hub.redb";

/// The hub's API and the resources that keep it running.
pub(super) enum Api {
    Embedded {
        api: ApiServer,
        serving: Box<Serving>,
        /// The kubeconfig for other commands if there is no data directory.
        _kubeconfig: Option<RuntimeKubeconfig>,
        /// Read by [`ClusterAdmission`].
        _namespaces: Arc<Mirror>,
    },
    Kubernetes(Client),
}

/// Omits the client, which does not implement `Debug`.
impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Embedded { .. } => "Embedded",
            Self::Kubernetes(_) => "Kubernetes",
        })
    }
}

/// Returns the client configuration for a hub on a Kubernetes cluster.
pub(in crate::runtime) async fn hub_config(settings: &Settings) -> Result<kube::Config, HubError> {
    let context = KubeConfigOptions {
        context: settings.hub.context.clone(),
        ..Default::default()
    };
    Ok(match (&settings.hub.kubeconfig, &settings.hub.context) {
        (Some(file), _) => {
            let kubeconfig = Kubeconfig::read_from(file).map_err(Box::new)?;
            kube::Config::from_custom_kubeconfig(kubeconfig, &context)
                .await
                .map_err(Box::new)?
        }
        (None, Some(_)) => kube::Config::from_kubeconfig(&context)
            .await
            .map_err(Box::new)?,
        (None, None) => kube::Config::infer().await?,
    })
}

/// Restores a backup into a data directory that has no objects yet, and returns their number.
///
/// # Errors
///
/// Fails if the backup is unreadable or invalid, or if the store exists or cannot be written.
pub fn restore(backup: &Path, data_dir: &Path) -> Result<usize, RestoreError> {
    let backup = std::io::BufReader::new(std::fs::File::open(backup)?);
    source_id::mark_if_new(data_dir).map_err(|error| muster_apiserver::OpenError::Io {
        path: data_dir.to_owned(),
        why: error.to_string(),
    })?;
    muster_apiserver::restore(backup, &data_dir.join(STORE))
}

impl Api {
    /// See [`ApiServer::storage_failure`].
    pub(super) fn storage_failure(&self) -> Option<watch::Receiver<Option<String>>> {
        match self {
            Self::Embedded { api, .. } => api.storage_failure(),
            Self::Kubernetes(_) => None,
        }
    }

    pub(super) async fn start(
        settings: &Settings,
        revocations: Revocations,
        context: &Context,
    ) -> Result<Self, HubError> {
        match settings.hub.api {
            HubApi::Embedded => Box::pin(Self::embedded(settings, revocations, context)).await,
            HubApi::Kubeconfig => Self::kubernetes(settings).await,
        }
    }

    async fn embedded(
        settings: &Settings,
        revocations: Revocations,
        context: &Context,
    ) -> Result<Self, HubError> {
        let auth = auth::serve_options(&settings.auth, context)?;
        let data_dir = settings.hub.data_dir.clone();
        if let Some(path) = &data_dir {
            muster_privatefiles::create_dir_all(path)
                .and_then(|()| source_id::mark_if_new(path))
                .map_err(|source| HubError::DataDir {
                    path: path.clone(),
                    source,
                })?;
        }
        let storage = data_dir
            .as_ref()
            .map_or(Storage::Memory, |dir| Storage::Redb(dir.join(STORE)));
        let cluster_admission = Arc::new(ClusterAdmission::default());
        let mut builder = ApiServer::builder()
            .storage(storage)
            .authorization(Authorization::Rbac)
            // RBAC leaves anonymous clients only the health and version endpoints.
            .anonymous(true)
            .memory_limits(super::memory::limits(&settings.hub))
            // Works are in other namespaces than their set, so they have no owner reference.
            .garbage_collection(GarbageCollection {
                orphan_after: vec![MANIFEST_WORK_REPLICA_SET_FINALIZER.to_owned()],
            })
            .admission(Arc::new(WorkAdmission))
            .admission(cluster_admission.clone());
        for crd in [muster_api::crds::hub(), muster_api::crds::cluster_sets()]
            .into_iter()
            .flatten()
        {
            builder = builder.crd(crd);
        }
        let api = builder.build().await?;
        revocations.attach(api.mirror::<ManagedCluster>()?);
        let namespaces = Arc::new(api.mirror::<Namespace>()?);
        cluster_admission.attach(&namespaces);
        if settings.broker.use_hub_ca {
            let health = context.health.stream("broker/managedclusters");
            context.spawn(revocations.clone().follow(api.client(), health));
        }
        let options = ServeOptions {
            listen: settings.hub.listen,
            names: settings.hub.names.clone(),
            dir: data_dir.as_deref().map(identity_dir),
            limits: connection_limits(settings.hub.max_connections),
            revocation: Some(Revocation(Arc::new(move |certificate| {
                revocations.is_revoked(certificate)
            }))),
            ..auth
        };
        let serving = api.serve(options).await?;
        if let Err(error) = ca_bundle::publish(api.uncounted_client(), serving.ca_bundle()).await {
            warn!(%error, "failed to publish the CAs; agents will not follow a rotation");
        }
        let mut runtime_file = None;
        if let Some(path) = data_dir {
            write_kubeconfig(&path, &serving.kubeconfig())
                .map_err(|source| HubError::WriteKubeconfig { path, source })?;
        } else if let Some(file) = runtime_kubeconfig(settings.hub.listen) {
            match RuntimeKubeconfig::write(file, &serving.kubeconfig()) {
                Ok(written) => runtime_file = Some(written),
                // Expected on a read-only root file system, where no other commands run.
                Err(error) => info!(%error, "failed to write the kubeconfig for other commands"),
            }
        }
        info!(address = %serving.addr(), "serving the embedded hub API");
        Ok(Self::Embedded {
            api,
            serving: Box::new(serving),
            _kubeconfig: runtime_file,
            _namespaces: namespaces,
        })
    }

    async fn kubernetes(settings: &Settings) -> Result<Self, HubError> {
        let mut config = hub_config(settings).await?;
        // The hub's actors retry each write with its own backoff.
        config.default_retry = false;
        info!(server = %config.cluster_url, "using the hub API of a Kubernetes cluster");
        let client = Client::try_from(config)?;
        Ok(Self::Kubernetes(client))
    }

    pub(super) fn client(&self) -> Client {
        match self {
            Self::Embedded { api, .. } => api.client(),
            Self::Kubernetes(client) => client.clone(),
        }
    }

    pub(super) fn kubeconfig(&self) -> Option<Kubeconfig> {
        match self {
            Self::Embedded { serving, .. } => Some(serving.kubeconfig()),
            Self::Kubernetes(_) => None,
        }
    }

    pub(super) async fn stop(self) {
        if let Self::Embedded { api, serving, .. } = self {
            serving.stop().await;
            api.shutdown().await;
        }
    }
}
