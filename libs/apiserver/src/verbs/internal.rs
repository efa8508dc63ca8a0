//! The writes of the server's own controllers. Each fails if the object has changed since it was
//! read.

use std::sync::Arc;

use serde_json::Value;

use super::call::Call;
use super::crd_lifecycle::after_write;
use super::delete::delete_one;
use super::graceful_deletion::{DeleteOptions, is_finished};
use super::state::ServerState;
use crate::model::api_error::{ApiError, ApiResult};
use crate::store::{Expect, ObjectId, Stored};

/// Deletes an object, in the background unless one of the collector's finalizers is given.
pub(crate) async fn delete(
    server: &Arc<ServerState>,
    resource: &str,
    object: Arc<Stored>,
    finalizer: Option<&str>,
) -> ApiResult<()> {
    tokio::task::consume_budget().await;
    let call = Call::of_server(server, resource, &object.key)?;
    let options = DeleteOptions::of_collector(&object, finalizer);
    delete_one(&call, object, &options).await.map(drop)
}

/// Changes an object without validation. Removes it if that finishes its deletion.
pub(crate) async fn edit(
    server: &Arc<ServerState>,
    id: &ObjectId,
    object: &Stored,
    change: impl FnOnce(&mut Value),
) -> ApiResult<()> {
    tokio::task::consume_budget().await;
    let def = Call::of_server(server, &id.resource, &id.key)?.def;
    let old = object.decode().map_err(ApiError::internal)?;
    let mut new = old.clone();
    change(&mut new);
    let written = if is_finished(&def.key, &new) {
        server.remove(&def, object.revision, old).await
    } else if new != old {
        server
            .put(&def, Expect::Revision(object.revision), &mut new)
            .await
    } else {
        return Ok(());
    };
    after_write(server, &def, &*written.map_err(ApiError::internal)?).await
}
