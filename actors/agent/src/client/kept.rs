//! Reads and writes the [list of kept objects](muster_contract::kept).

use muster_api::work::AppliedManifestWork;
use muster_contract::kept::Kept;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::client::spoke::{Detail, Spoke, Target};
use crate::gate::writer::Writer;

/// Adds an entry, or replaces the one of the same object.
pub(crate) async fn add(spoke: &Writer, agent_id: &str, kept: &Kept) -> Result<(), ApiError> {
    let (name, record) = (kept.record_name(), kept.record(agent_id));
    match spoke.create_record::<IgnoredAny>(&record).await {
        Err(error) if error.is_already_exists() => {
            let patch = json!({"metadata": {"annotations": record.metadata.annotations}});
            let patched = spoke.patch_record::<IgnoredAny>(&name, &patch).await;
            patched.map(drop)
        }
        created => created.map(drop),
    }
}

/// Returns all entries. Their objects may be gone, or have a work again.
pub(crate) async fn list(spoke: &Spoke) -> Result<Vec<Kept>, ApiError> {
    let records: Vec<AppliedManifestWork> = spoke.list(Target::record(""), Detail::Full).await?;
    Ok(records.iter().filter_map(Kept::read).collect())
}

/// Removes an entry.
pub(crate) async fn remove(spoke: &Writer, kept: &Kept) -> Result<(), ApiError> {
    match applied_work::get(spoke, &kept.record_name()).await? {
        Some(record) => applied_work::delete(spoke, &record).await,
        None => Ok(()),
    }
}
