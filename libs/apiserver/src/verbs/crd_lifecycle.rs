//! Serves the type of each stored CRD, and deletes its objects when the CRD is deleted.

use std::sync::Arc;

use serde_json::{Value, json};

use super::graceful_deletion::delete_as_server;
use super::state::ServerState;
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::object;
use crate::resources::builtin::CRDS;
use crate::resources::crd;
use crate::resources::registry::ResourceDef;
use crate::store::{Expect, ObjectKey, Scope, Stored, WriteError};

/// Runs the side effects of a write on the set of served types.
pub(crate) async fn after_write(
    server: &Arc<ServerState>,
    def: &ResourceDef,
    stored: &Stored,
) -> ApiResult<()> {
    if &*def.key == CRDS {
        return crd_changed(server, &stored.key).await;
    }
    if def.builtin.is_none() && server.store.get(&def.key, &stored.key).is_none() {
        let terminating = server
            .registry
            .types()
            .by_key(&def.key)
            .is_some_and(|d| d.terminating);
        if terminating {
            return finish_crd(server, &ObjectKey::new("", &def.key)).await;
        }
    }
    Ok(())
}

/// Serves the types of the stored CRDs, and no others. Skips those that are named in `loaded`.
pub(crate) async fn load_crds(server: &Arc<ServerState>, loaded: &[String]) {
    let types = server.registry.types();
    for def in types.all.iter().filter(|def| def.builtin.is_none()) {
        if server
            .store
            .get(CRDS, &ObjectKey::new("", &def.key))
            .is_none()
        {
            forget_type(server, &def.key);
        }
    }
    for stored in server.store.list(CRDS, &Scope::All).0 {
        if !loaded.iter().any(|name| **name == *stored.key.name) {
            load_crd(server, &stored.key).await;
        }
    }
}

/// Follows a CRD that this server has not validated. Another release may have stored it.
pub(crate) async fn load_crd(server: &Arc<ServerState>, key: &ObjectKey) {
    if let Err(error) = crd_changed(server, key).await {
        let (crd, error) = (&*key.name, error.message);
        tracing::error!(crd, error, "failed to load CRD, not serving its type");
    }
}

async fn crd_changed(server: &Arc<ServerState>, key: &ObjectKey) -> ApiResult<()> {
    let Some(stored) = server.store.get(CRDS, key) else {
        forget_type(server, &key.name);
        return Ok(());
    };
    let mut crd = stored.value();
    if !object::is_deleting(&crd) && crd::update_status(&server.registry.types(), &mut crd) {
        let types = server.registry.types();
        let def = types.by_key(CRDS).expect("CRDs are a built-in type");
        match server
            .put(def, Expect::Revision(stored.revision), &mut crd)
            .await
        {
            // The concurrent writer runs this code too.
            Err(WriteError::Modified | WriteError::Missing) => return Ok(()),
            Err(e) => return Err(ApiError::internal(e)),
            Ok(_) => {}
        }
    }
    if !crd::is_established(&crd) {
        return Ok(());
    }
    serve_type(server, crd::definition(&crd).map_err(ApiError::internal)?);
    if object::is_deleting(&crd) {
        return delete_objects_of(server, key).await;
    }
    Ok(())
}

/// Adds or replaces a custom type.
pub(crate) fn serve_type(server: &ServerState, def: ResourceDef) {
    let (key, selectable) = (def.key.clone(), def.selectable.clone());
    let before = server.registry.types();
    server.registry.set(def);
    if before
        .by_key(&key)
        .is_none_or(|old| old.selectable != selectable)
    {
        server.store.reindex(&key, &selectable);
    }
}

/// Deletes the remaining objects of a terminating CRD.
async fn delete_objects_of(server: &Arc<ServerState>, key: &ObjectKey) -> ApiResult<()> {
    let def = server.registry.types().by_key(&key.name).cloned();
    if let Some(def) = def {
        for stored in server.store.list(&def.key, &Scope::All).0 {
            Box::pin(delete_as_server(server, &def, stored)).await?;
        }
    }
    finish_crd(server, key).await
}

/// Removes a deleted CRD once no object of its type is left.
async fn finish_crd(server: &Arc<ServerState>, key: &ObjectKey) -> ApiResult<()> {
    loop {
        if !server.store.list(&key.name, &Scope::All).0.is_empty() {
            return Ok(());
        }
        let Some(stored) = server.store.get(CRDS, key) else {
            return Ok(());
        };
        let mut crd = stored.value();
        let left: Vec<Value> = object::finalizers(&crd)
            .into_iter()
            .filter(|f| *f != crd::CLEANUP_FINALIZER)
            .map(|f| json!(f))
            .collect();
        let finished = left.is_empty();
        object::set_meta(
            &mut crd,
            "finalizers",
            if finished { Value::Null } else { json!(left) },
        );
        let types = server.registry.types();
        let def = types.by_key(CRDS).expect("CRDs are a built-in type");
        let result = if finished {
            server.remove(def, stored.revision, crd).await
        } else {
            server
                .put(def, Expect::Revision(stored.revision), &mut crd)
                .await
        };
        match result {
            Ok(_) if finished => {
                forget_type(server, &key.name);
                return Ok(());
            }
            Ok(_) | Err(WriteError::Missing) => return Ok(()),
            Err(WriteError::Modified) => {}
            Err(e) => return Err(ApiError::internal(e)),
        }
    }
}

fn forget_type(server: &ServerState, name: &str) {
    server.registry.remove(name);
    server.store.close_resource(name);
}
