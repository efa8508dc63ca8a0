//! Reads and writes the [works that were removed](muster_work::removed_works) from the cluster.

use jiff::Timestamp;
use muster_api::work::AppliedManifestWork;
use muster_work::lineage::Lineage;
use muster_work::removed_works::{self, RECORD_NAME};
use serde_json::{Value, json};

use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::client::spoke::Spoke;
use crate::gate::writer::Writer;

async fn annotate(spoke: &Writer, annotations: Value) -> Result<AppliedManifestWork, ApiError> {
    let patch = json!({"metadata": {"annotations": annotations}});
    spoke.patch_record(RECORD_NAME, &patch).await
}

/// Adds works. As a rule, that takes one request.
pub(crate) async fn add(spoke: &Writer, works: &[Lineage]) -> Result<(), ApiError> {
    let annotations = removed_works::annotations(works, Timestamp::now());
    let record = match annotate(spoke, json!(annotations)).await {
        Err(error) if error.is_not_found() => {
            let new = removed_works::record(RECORD_NAME, annotations.clone());
            match spoke.create_record::<AppliedManifestWork>(&new).await {
                Err(error) if error.is_already_exists() => {
                    annotate(spoke, json!(annotations)).await?
                }
                created => created?,
            }
        }
        patched => patched?,
    };
    match removed_works::trim(&record) {
        Some(oldest) => annotate(spoke, oldest).await.map(drop),
        None => Ok(()),
    }
}

/// Returns all of them.
pub(crate) async fn list(spoke: &Spoke) -> Result<Vec<Lineage>, ApiError> {
    let record = applied_work::get(spoke, RECORD_NAME).await?;
    Ok(record.as_ref().map(removed_works::read).unwrap_or_default())
}
