//! Prepares a server for requests: its types, its default objects and its controllers.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::try_join_all;
use http_body_util::{BodyExt, Full};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::ResourceExt;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tower::Service;

use super::trusted_crd;
use crate::authz::{self, Authorization, UserInfo};
use crate::controllers::{self, GarbageCollection};
use crate::http::service::{ApiService, DuringSetup};
use crate::model::object::{self, Json};
use crate::resources::builtin::{CRDS, NAMESPACES};
use crate::resources::strategy;
use crate::store::OpenError;
use crate::store::{Expect, ObjectKey, Scope, Subscription};
use crate::verbs::crd_lifecycle;
use crate::verbs::state::ServerState;

/// Namespaces that every cluster has.
const DEFAULT_NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

const CRDS_PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// The delay between attempts to set up a server with a shared storage.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Servers that start together race to create the same objects. The start waits this many attempts.
const ATTEMPTS_AT_START: u32 = 8;
/// The changes to CRDs that may wait before all are loaded again.
const QUEUE_EVENTS: usize = 256;

/// The server failed to start.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The database file is unusable. It was not modified.
    #[error(transparent)]
    Storage(#[from] OpenError),
    /// A CRD passed to the builder is invalid.
    #[error("failed to install custom resource definition {name}: {why}")]
    Crd {
        /// The definition's name.
        name: String,
        /// The validation error.
        why: String,
    },
    /// The default objects could not be written.
    #[error("failed to write {what}: {why}")]
    Write {
        /// The object.
        what: String,
        /// The storage error.
        why: String,
    },
}

/// What a server needs beside its stored objects.
pub(super) struct Setup {
    /// Each with whether it is known to be valid.
    pub(super) crds: Vec<(CustomResourceDefinition, bool)>,
    /// `None` once it runs.
    pub(super) garbage_collection: Option<GarbageCollection>,
}

impl Setup {
    /// Makes the server ready. Its objects must be loaded.
    pub(super) async fn run(&mut self, server: &Arc<ServerState>) -> Result<(), BuildError> {
        let (mut current, mut installs) = (Vec::new(), Vec::new());
        for (crd, is_trusted) in &mut self.crds {
            if *is_trusted && trusted_crd::serve_if_current(server, crd) {
                current.push(crd.name_any());
            } else {
                installs.push(install(server, crd, *is_trusted));
            }
        }
        crd_lifecycle::load_crds(server, &current).await;
        create_default_objects(server).await?;
        // All share a commit.
        try_join_all(installs).await?;
        if let Some(options) = self.garbage_collection.take() {
            controllers::spawn(server, options);
        }
        server.mark_ready();
        Ok(())
    }

    /// Sets the server up whenever its objects have been loaded, and follows the CRDs that other
    /// servers write. Returns once it is ready, or has failed for now.
    pub(super) async fn follow(mut self, server: &Arc<ServerState>) {
        let (weak, (starting, started)) = (Arc::downgrade(server), oneshot::channel::<()>());
        let follow = async move {
            let (mut starting, mut failures) = (Some(starting), 0);
            while let Some(server) = weak.upgrade() {
                match self.attempt(&server).await {
                    Ok(Some(changes)) => {
                        server.reloads.send_replace(());
                        drop((server, starting.take()));
                        failures = 0;
                        follow_crds(&weak, changes).await;
                        continue;
                    }
                    // The store reports why.
                    Ok(None) => drop(starting.take()),
                    Err(error) => {
                        failures += 1;
                        if failures == ATTEMPTS_AT_START {
                            tracing::error!(%error, "failed to set up the server, retrying");
                            drop(starting.take());
                        }
                    }
                }
                drop(server);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        tokio::spawn(
            server
                .stopping
                .clone()
                .run_until_cancelled_owned(Box::pin(follow)),
        );
        let _ = started.await;
    }

    /// Returns the later changes to CRDs, or `None` if the storage is unavailable.
    async fn attempt(
        &mut self,
        server: &Arc<ServerState>,
    ) -> Result<Option<Subscription>, BuildError> {
        let store = &server.store;
        if store.catch_up().await.is_err() {
            return Ok(None);
        }
        let changes = store.watch(
            &CRDS.into(),
            Scope::All,
            Some(store.revision()),
            QUEUE_EVENTS,
        );
        self.run(server).await.map(|()| changes.ok())
    }
}

/// Returns when the watch ends, which it does when the store reloads its objects.
async fn follow_crds(server: &Weak<ServerState>, changes: Subscription) {
    changes.events.ready().await;
    while let Some((event, server)) = changes.events.pop().zip(server.upgrade()) {
        let (key, shared) = (event.object.key.clone(), server.clone());
        let load = async move || {
            crd_lifecycle::load_crd(&shared, &key).await;
            Ok(())
        };
        let _ = server
            .blocking_pool
            .run(event.object.json_len(), load)
            .await;
        drop((event, server));
        changes.events.ready().await;
    }
}

/// Creates or replaces a CRD.
async fn install(
    server: &Arc<ServerState>,
    crd: &mut CustomResourceDefinition,
    is_trusted: bool,
) -> Result<(), BuildError> {
    let name = crd.name_any();
    let failed = |why: &dyn std::fmt::Display| BuildError::Crd {
        name: name.clone(),
        why: why.to_string(),
    };
    let request = if let Some(old) = server.store.get(CRDS, &ObjectKey::new("", &name)) {
        crd.metadata = kube::api::ObjectMeta {
            resource_version: Some(old.revision.to_string()),
            finalizers: serde_json::from_value(old.value()["metadata"]["finalizers"].take()).ok(),
            ..std::mem::take(&mut crd.metadata)
        };
        http::Request::put(format!("{CRDS_PATH}/{name}"))
    } else if is_trusted {
        return trusted_crd::create(server, crd)
            .await
            .map_err(|error| failed(&error));
    } else {
        crd.metadata.resource_version = None;
        http::Request::post(CRDS_PATH)
    };
    let body = serde_json::to_vec(crd).map_err(|error| failed(&error))?;
    let request = request
        .header(http::header::CONTENT_TYPE, "application/json")
        .extension(DuringSetup)
        .body(Full::new(bytes::Bytes::from(body)));
    let mut service = ApiService {
        server: server.clone(),
        remote: None,
        counted: true,
        user: Arc::new(UserInfo::admin()),
    };
    let Ok(response) = service.call(request.map_err(|error| failed(&error))?).await;
    if response.status().is_success() {
        return Ok(());
    }
    let body = response.into_body().collect().await;
    let status = serde_json::from_slice(&body.map_err(|error| failed(&error))?.to_bytes());
    let status: Value = status.map_err(|error| failed(&error))?;
    Err(failed(&status["message"].text()))
}

/// Creates the default objects that do not exist yet.
async fn create_default_objects(server: &ServerState) -> Result<(), BuildError> {
    for name in DEFAULT_NAMESPACES {
        let namespace = json!({
            "metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}},
            "spec": {"finalizers": ["kubernetes"]},
            "status": {"phase": "Active"},
        });
        create_first(server, NAMESPACES, namespace).await?;
    }
    if server.authorizer.mode == Authorization::Rbac {
        // Together, they need only one commit.
        let objects = authz::first_objects().into_iter();
        let writes = objects.map(|(resource, object)| create_first(server, resource, object));
        futures::future::try_join_all(writes).await?;
    }
    Ok(())
}

async fn create_first(
    server: &ServerState,
    resource: &str,
    mut object: Value,
) -> Result<(), BuildError> {
    let types = server.registry.types();
    let def = types.by_key(resource).expect("it is a built-in type");
    let key = ObjectKey::new("", object::meta_str(&object, "name"));
    if server.store.get(&def.key, &key).is_some() {
        return Ok(());
    }
    strategy::prepare_create_metadata(def, &mut object);
    server
        .put(def, Expect::Absent, &mut object)
        .await
        .map(|_| ())
        .map_err(|e| BuildError::Write {
            what: format!("{} {}", def.singular, key.name),
            why: e.to_string(),
        })
}
