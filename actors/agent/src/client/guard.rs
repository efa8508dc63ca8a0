//! Provides the [guard](muster_work::ownership::Owner::guard) of a cluster's data.

use std::collections::BTreeMap;

use muster_api::work::AppliedManifestWork;
use muster_work::ownership::GUARD_NAME;
use muster_work::removed_works::record;

use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::env::Env;

/// Returns its UID, and creates it if the watch has not shown it. `None` if it has just been deleted.
pub(crate) async fn uid(env: &Env) -> Result<Option<String>, ApiError> {
    if let Some(known) = env.records.guard() {
        return Ok(Some(known));
    }
    let new = record(GUARD_NAME, BTreeMap::new());
    let guard = match env.writer.create_record::<AppliedManifestWork>(&new).await {
        Err(error) if error.is_already_exists() => {
            applied_work::get(&env.spoke, GUARD_NAME).await?
        }
        created => Some(created?),
    };
    let uid = guard.and_then(|it| it.metadata.uid);
    env.records.set_guard(uid.clone());
    Ok(uid)
}
