//! The API server in a hub's process. It has all the hub's objects, or only its works.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use muster_api::cluster::ManagedCluster;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_FINALIZER;
use muster_apiserver::{
    ApiServer, ApiServerBuilder, Authorization, GarbageCollection, Keyring, Mirror, Revocation,
    ServeOptions, Serving, Storage, UserInfo,
};
use muster_runtime::supervision::Health;
use muster_workclient::{work_definition, work_store};
use tracing::{info, warn};

use super::admission::WorkAdmission;
use super::cluster_admission::ClusterAdmission;
use super::kubeconfig_writer::{RuntimeKubeconfig, write_kubeconfig};
use super::peers::{self, PeerError};
use super::release_admission::ReleaseAdmission;
use super::storage::create_data_dir;
use super::store_guard::StoreGuard;
use super::{auth, ca_bundle, memory, queries, work_reader};
use crate::daemon::context::Context;
use crate::daemon::limits::connection_limits;
use crate::daemon::revocation::Revocations;
use crate::daemon::{
    HubError, identity_dir, kubeconfig_file, policies, runtime_kubeconfig, works_kubeconfig_file,
};
use muster_settings::Settings;

/// The interval at which a hub tries to join the others.
const JOIN_INTERVAL: Duration = Duration::from_millis(500);
/// How long requests may finish before a stop ends the watches. The next hub waits that long.
const REQUEST_GRACE: Duration = Duration::from_millis(250);

/// A running server and its HTTPS listener.
pub(super) struct OwnServer {
    pub(super) api: ApiServer,
    pub(super) serving: Box<Serving>,
    /// The kubeconfig for other commands if there is no data directory.
    _kubeconfig: Option<RuntimeKubeconfig>,
    /// Read by admission. `None` in a store for works.
    namespaces: Option<Arc<Mirror>>,
}

impl OwnServer {
    /// Starts the API of an embedded hub.
    pub(super) async fn hub(
        (storage, keys): (Storage, Keyring),
        guard: Option<StoreGuard>,
        settings: &Settings,
        revocations: Revocations,
        context: &Context,
    ) -> Result<Self, HubError> {
        let auth = auth::serve_options(settings, context)?;
        let cluster_admission = Arc::new(ClusterAdmission::new(settings.hub.is_in_memory()));
        let mut builder = configure(
            ApiServer::builder().storage(storage).encryption(keys),
            settings,
        )?
        // Works are in other namespaces than their set, so they have no owner reference.
        .garbage_collection(GarbageCollection {
            orphan_after: vec![MANIFEST_WORK_REPLICA_SET_FINALIZER.to_owned()],
        })
        .omit_from_backups(
            "manifestworks.work.open-cluster-management.io",
            muster_contract::query::carrier::LABEL,
        )
        .admission(cluster_admission.clone())
        .admission(Arc::new(ReleaseAdmission))
        .policies(policies::of_hub(&settings.registration.reserved_labels))
        .policies(policies::of_approvals(settings));
        if settings.hub.serves_queries() {
            builder = builder
                .crd(queries::definition())
                .policies(policies::objects(queries::API));
        }
        let mut crds = muster_api::crds::hub();
        if settings.mqtt.single_manifests {
            let works = work_definition();
            crds.retain(|crd| crd.metadata.name != works.metadata.name);
            crds.push(works);
        }
        for crd in crds.into_iter().chain(muster_api::crds::cluster_sets()) {
            builder = builder.trusted_crd(crd);
        }
        let api = builder.build().await?;
        let records = api.mirror::<ManagedCluster>()?;
        revocations.attach(records.clone());
        let namespaces = Arc::new(api.mirror::<Namespace>()?);
        cluster_admission.attach(&namespaces);
        if settings.broker.use_hub_ca {
            let health = context.health.stream("broker/managedclusters");
            context.spawn(revocations.clone().follow(api.client(), health));
        }
        let options = ServeOptions {
            revocation: Some(Revocation {
                is_revoked: Arc::new(move |certificate| revocations.is_revoked(certificate)),
                records,
            }),
            ..auth
        };
        let mut server =
            Self::serve(api, guard, options, BTreeMap::new(), settings, context).await?;
        server.namespaces = Some(namespaces);
        server.prepare_alone(settings).await;
        info!(address = %server.serving.addr(), "serving the embedded hub API");
        Ok(server)
    }

    /// Starts the store for the works of a hub on Kubernetes.
    pub(super) async fn works(
        (storage, keys): (Storage, Keyring),
        guard: Option<StoreGuard>,
        settings: &Settings,
        context: &Context,
    ) -> Result<Self, HubError> {
        let options = auth::serve_options(settings, context)?;
        let api = configure(work_store(storage).encryption(keys), settings)?
            .build()
            .await?;
        let dir = settings.hub.data_dir.clone().unwrap_or_default();
        let (token, reader) = work_reader::login(&dir)?;
        let own_tokens = [(token.clone(), reader)].into();
        let server = Self::serve(api, guard, options, own_tokens, settings, context).await?;
        let kubeconfig = work_reader::kubeconfig(server.serving.kubeconfig(), &token);
        write_kubeconfig(&works_kubeconfig_file(&dir), &kubeconfig)
            .map_err(|source| HubError::WriteKubeconfig { path: dir, source })?;
        server.prepare_alone(settings).await;
        info!(address = %server.serving.addr(), "serving the hub's works");
        Ok(server)
    }

    async fn serve(
        api: ApiServer,
        guard: Option<StoreGuard>,
        mut options: ServeOptions,
        own_tokens: BTreeMap<String, UserInfo>,
        settings: &Settings,
        context: &Context,
    ) -> Result<Self, HubError> {
        if let Some(guard) = guard {
            guard.start(&api, context)?;
        }
        let data_dir = settings.hub.data_dir.clone();
        options.tokens.extend(own_tokens.clone());
        let options = ServeOptions {
            listen: settings.hub.listen,
            names: settings.hub.names.clone(),
            dir: data_dir.as_deref().map(identity_dir),
            limits: connection_limits(settings.hub.max_connections),
            ..options
        };
        let serving = api.serve(options).await?;
        if let Some(file) = settings.auth.token_file.clone() {
            context.spawn(auth::follow_tokens(file, own_tokens, serving.handler()));
        }
        let mut runtime_file = None;
        if let Some(path) = data_dir {
            write_kubeconfig(&kubeconfig_file(&path), &serving.kubeconfig())
                .map_err(|source| HubError::WriteKubeconfig { path, source })?;
        } else if let Some(file) = runtime_kubeconfig(settings.hub.listen) {
            match RuntimeKubeconfig::write(file, &serving.kubeconfig()) {
                Ok(written) => runtime_file = Some(written),
                // Expected on a read-only root file system, where no other commands run.
                Err(error) => info!(%error, "failed to write the kubeconfig for other commands"),
            }
        }
        context.report_storage("hub".to_owned(), api.storage_failure());
        context.report_storage("hub-pages".to_owned(), api.page_file_failure());
        context.spawn(memory::report(api.clone(), memory::limits(&settings.hub)));
        context.ports.register("hub", serving.connections());
        Ok(Self {
            api,
            serving: Box::new(serving),
            _kubeconfig: runtime_file,
            namespaces: None,
        })
    }

    /// Writes the objects that the server's clients need.
    async fn prepare(&self) -> kube::Result<()> {
        let client = self.api.uncounted_client();
        match self.namespaces {
            Some(_) => ca_bundle::publish(client, self.serving.ca_bundle()).await,
            None => work_reader::grant(client).await,
        }
    }

    /// A shared store may be away, so [`Self::join_peers`] prepares it.
    async fn prepare_alone(&self, settings: &Settings) {
        if !settings.has_shared_store()
            && let Err(error) = self.prepare().await
        {
            warn!(%error, "failed to publish the hub's CAs or roles");
        }
    }

    /// Waits until the shared store is there, and this hub agrees with the others that use it.
    pub(super) async fn join_peers(&self, source: Option<&str>, health: &Health) {
        let (health, mut logged) = (health.stream("hub/peers"), String::new());
        let attempt = async || -> Result<(), PeerError> {
            peers::confirm(
                self.api.uncounted_client(),
                &self.serving.ca_bundle(),
                source,
            )
            .await?;
            Ok(self.prepare().await?)
        };
        while let Err(error) = Box::pin(attempt()).await {
            health.failing(&error);
            if error.to_string() != logged {
                logged = error.to_string();
                warn!(%error, "failed to join the other hubs, retrying");
            }
            tokio::time::sleep(JOIN_INTERVAL).await;
        }
    }

    pub(super) async fn stop(self) {
        // The port waits for open requests, and watches end only with the API.
        let mut closing = Box::pin(self.serving.stop());
        let is_closed = tokio::time::timeout(REQUEST_GRACE, &mut closing).await;
        self.api.shutdown().await;
        if is_closed.is_err() {
            closing.await;
        }
    }
}

/// Applies the settings that both kinds of server have, and creates the data directory.
fn configure(builder: ApiServerBuilder, settings: &Settings) -> Result<ApiServerBuilder, HubError> {
    if let Some(path) = &settings.hub.data_dir {
        create_data_dir(path)?;
    }
    Ok(muster_hub::share_specs(builder)
        .authorization(Authorization::Rbac)
        // RBAC leaves anonymous clients only the health and version endpoints.
        .anonymous(true)
        .index_labels(&muster_hub::LISTED_BY_LABEL)
        .memory_limits(memory::limits(&settings.hub))
        .admission(Arc::new(WorkAdmission)))
}
