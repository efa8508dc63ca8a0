//! Records Kubernetes Events for changes in the state of works.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::core::Resource;
use muster_api::work::ManifestWork;
use muster_core::events::{EventDraft, WorkFingerprint, removed_work_event, work_event};

use muster_runtime::events::{Recorder, reference};
use muster_runtime::watching::WatchEvent;

/// Maximum number of tracked works, at about 20 bytes each. At the limit the table is cleared, so
/// one change per work goes unreported.
const MAX_TRACKED_WORKS: usize = 200_000;

/// The last reported state of each work, keyed by the hash of its UID.
#[derive(Debug, Default)]
pub(super) struct WorkEvents {
    recorder: Option<Recorder>,
    reported: HashMap<u64, WorkFingerprint>,
    hasher: RandomState,
}

impl WorkEvents {
    pub(super) fn new(recorder: Option<Recorder>) -> Self {
        Self {
            recorder,
            ..Self::default()
        }
    }

    /// Records an Event if this watch event changes the state of a work.
    pub(super) fn observe<K: Resource>(
        &mut self,
        seen: &WatchEvent<K>,
        conditions: impl Fn(&K) -> &[Condition],
    ) {
        if self.recorder.is_none() {
            return;
        }
        let (work, event) = match seen {
            WatchEvent::Item(work) | WatchEvent::Changed(work) => {
                (work, self.changed(work.meta(), conditions(work)))
            }
            WatchEvent::Gone(work) => (work, self.removed(work.meta())),
            WatchEvent::Listing | WatchEvent::Listed => return,
        };
        if let (Some(recorder), Some(event)) = (&self.recorder, event) {
            let (version, kind) = (ManifestWork::api_version(&()), ManifestWork::kind(&()));
            recorder.record(reference(&version, &kind, work.meta()), event);
        }
    }

    fn changed(&mut self, metadata: &ObjectMeta, conditions: &[Condition]) -> Option<EventDraft> {
        let work = self.hasher.hash_one(&metadata.uid);
        let (reported, event) = work_event(self.reported.get(&work).copied(), metadata, conditions);
        if self.reported.len() >= MAX_TRACKED_WORKS {
            self.reported.clear();
        }
        self.reported.insert(work, reported);
        event
    }

    fn removed(&mut self, metadata: &ObjectMeta) -> Option<EventDraft> {
        self.reported.remove(&self.hasher.hash_one(&metadata.uid));
        removed_work_event(metadata)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A watch reports a deleted object as it was last stored, with its last finalizer.
    #[test]
    fn a_removed_work_is_reported_and_forgotten() {
        let mut metadata: ObjectMeta = serde_json::from_value(json!({"uid": "u",
            "finalizers": ["f"], "deletionTimestamp": "2026-01-01T00:00:00Z"}))
        .unwrap();
        let mut events = WorkEvents::default();
        assert_eq!(events.changed(&metadata, &[]), None);
        assert_eq!(events.removed(&metadata).unwrap().reason, "Deleted");
        assert!(events.reported.is_empty());

        metadata.deletion_timestamp = None;
        assert_eq!(events.removed(&metadata), None, "only its labels changed");
    }
}
