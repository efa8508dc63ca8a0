//! The controllers that finish deletions: garbage collection and namespace termination. The
//! [`signer`] runs beside them.
//!
//! They read the store directly, so they need no watches or caches and cost nothing while idle.

mod garbage;
mod namespace;
pub(crate) mod signer;

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::model::api_error::ApiResult;
use crate::model::unreadable;
use crate::resources::builtin::NAMESPACES;
use crate::store::ObjectId;
use crate::verbs::state::ServerState;

/// The delay before failed objects are checked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Configures [garbage collection](crate::ApiServerBuilder::garbage_collection).
#[derive(Clone, Debug, Default)]
pub struct GarbageCollection {
    /// The `orphan` finalizer stays on an object for as long as one of these does. A controller
    /// whose dependents have no owner references then cannot miss it.
    pub orphan_after: Vec<String>,
}

/// Runs the controllers until the server is shut down or dropped.
pub(crate) fn spawn(server: &Arc<ServerState>, options: GarbageCollection) {
    let (queued, weak) = (server.store.index_owners(), Arc::downgrade(server));
    tokio::spawn(
        server
            .stopping
            .clone()
            .run_until_cancelled_owned(async move {
                let mut failed: HashMap<ObjectId, Vec<String>> = HashMap::new();
                let mut retry_at = Instant::now();
                while let Some(server) = weak.upgrade() {
                    if retry_at <= Instant::now() {
                        for (id, removed) in failed.drain() {
                            server.store.collect_later(id, removed);
                        }
                        retry_at = Instant::now() + RETRY_DELAY;
                    }
                    let Some((id, removed)) = server.store.next_to_collect() else {
                        drop(server);
                        tokio::select! {
                            () = queued.notified() => {}
                            () = sleep_until(retry_at), if !failed.is_empty() => {}
                        }
                        continue;
                    };
                    let outcome =
                        unreadable::guard(pin!(reconcile(&server, &options, &id, &removed))).await;
                    if let Err(error) = outcome {
                        tracing::debug!(?id, error = error.message, "failed to collect, retrying");
                        failed.entry(id).or_default().extend(removed);
                    }
                    tokio::task::yield_now().await;
                }
            }),
    );
}

async fn reconcile(
    server: &Arc<ServerState>,
    options: &GarbageCollection,
    id: &ObjectId,
    removed_owners: &[String],
) -> ApiResult<()> {
    let Some(object) = server.store.get(&id.resource, &id.key) else {
        return Ok(());
    };
    if !object.deleting {
        return garbage::check_owners(server, id, object, removed_owners).await;
    }
    garbage::finalize(server, id, &object, &options.orphan_after).await?;
    if &*id.resource == NAMESPACES {
        namespace::terminate(server, id, &object).await?;
    }
    Ok(())
}
