//! The works that an agent finds on its own disk when it starts.
//!
//! The disk may be an old copy. So such a work waits until the records have been listed, and starts
//! only if its record was written for the same state of it. Any other is dropped from the disk, and
//! its source sends what it has now.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_api::WorkName;
use muster_workclient::events::RECEIVED_LABEL;
use tracing::warn;

use crate::client::hub_works::Hub;
use crate::work::Work;

/// The value of the label on a work that is being dropped.
const OUTDATED: &str = "outdated";
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The works from the disk that have not been checked yet.
pub(super) type StoredWorks = BTreeMap<WorkName, Work>;

fn label_of(work: &Work) -> Option<&str> {
    work.labels.get(RECEIVED_LABEL).map(String::as_str)
}

pub(super) fn is_being_dropped(work: &Work) -> bool {
    label_of(work) == Some(OUTDATED)
}

/// Returns whether a work may start, given the label of its record.
pub(super) fn is_current(work: &Work, on_record: Option<&str>) -> bool {
    match (label_of(work), on_record) {
        (Some(OUTDATED), _) => false,
        // It must only not delete the record of a later work with its name.
        (Some(own), Some(other)) if work.deleting => {
            own.split('-').next() == other.split('-').next()
        }
        (_, None) if work.deleting => true,
        (own, other) => own == other,
    }
}

/// Drops a work from the disk, and leaves its objects alone.
pub(super) async fn drop_outdated(hub: Hub, work: Work) {
    warn!(work = %work.name, "stored work differs from what the cluster has, waiting for the hub's");
    while let Err(error) = hub.discard(&work, (RECEIVED_LABEL, OUTDATED)).await {
        warn!(work = %work.name, %error, "failed to drop a stored work, retrying");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use muster_api::work::RawManifestWork;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_stored_work_starts_only_if_its_record_agrees() {
        for (own, deleting, on_record, expected) in [
            (Some("a-1"), false, Some("a-1"), true),
            (Some("a-1"), false, Some("a-2"), false),
            (Some("a-1"), false, None, false),
            (None, false, Some("a-2"), false),
            (None, false, None, true),
            (Some("a-2"), true, Some("a-1"), true),
            (Some("a-2"), true, Some("b-1"), false),
            (Some("a-2"), true, None, true),
            (Some(OUTDATED), false, Some(OUTDATED), false),
        ] {
            let labels = own.map(|own| json!({RECEIVED_LABEL: own}));
            let raw = json!({"metadata": {"name": "w", "labels": labels}}).to_string();
            let mut work = Work::from(serde_json::from_str::<RawManifestWork>(&raw).unwrap());
            work.deleting = deleting;
            assert_eq!(
                is_current(&work, on_record),
                expected,
                "{own:?} {on_record:?}"
            );
        }
    }
}
