//! The state that all requests to one server share.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::blocking_pool::BlockingPool;
use super::pages::Pages;
use super::stats::Meter;
use crate::authz::admission::Admission;
use crate::authz::{Authorization, Authorizer};
use crate::model::object;
use crate::resources::registry::{Registry, ResourceDef};
use crate::store::{Expect, ObjectKey, Store, Stored, WriteError};

/// The components of a running server.
pub(crate) struct ServerState {
    pub(crate) store: Arc<Store>,
    pub(crate) registry: Registry,
    pub(crate) admission: Option<Arc<dyn Admission>>,
    pub(crate) authorizer: Authorizer,
    pub(crate) meter: Meter,
    pub(crate) pages: Pages,
    pub(crate) blocking_pool: BlockingPool,
    pub(crate) stopping: CancellationToken,
}

impl ServerState {
    pub(crate) fn new(
        store: Store,
        registry: Registry,
        admission: Option<Arc<dyn Admission>>,
        authorization: Authorization,
    ) -> Self {
        let store = Arc::new(store);
        Self {
            authorizer: Authorizer::new(authorization, store.clone()),
            store,
            registry,
            admission,
            meter: Meter::default(),
            pages: Pages::default(),
            blocking_pool: BlockingPool::default(),
            stopping: CancellationToken::new(),
        }
    }

    /// Stores an object of a type under the type's storage version.
    pub(crate) async fn put(
        &self,
        def: &ResourceDef,
        key: &ObjectKey,
        expect: Expect,
        object: Value,
    ) -> Result<Arc<Stored>, WriteError> {
        self.store
            .put(&def.key, key, expect, |revision| {
                sealed(def, object, revision)
            })
            .await
    }

    /// Removes an object of a type; `object` is its last state.
    pub(crate) async fn remove(
        &self,
        def: &ResourceDef,
        key: &ObjectKey,
        revision: u64,
        object: Value,
    ) -> Result<Arc<Stored>, WriteError> {
        self.store
            .remove(&def.key, key, revision, |revision| {
                sealed(def, object, revision)
            })
            .await
    }
}

/// Sets the object's revision and serialises it for storage.
fn sealed(def: &ResourceDef, mut object: Value, revision: u64) -> Stored {
    object["kind"] = json!(def.kind);
    object["apiVersion"] = json!(def.storage_api_version());
    object::set_meta(&mut object, "resourceVersion", json!(revision.to_string()));
    Stored::new(object, &def.selectable)
}
