//! Records Kubernetes Events for changes in the state of works.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::core::Resource;
use muster_api::work::ManifestWork;
use muster_inspect::events::{WorkFingerprint, removed_work_event, work_event};
use muster_work::event_draft::EventDraft;

use muster_runtime::events::{Recorder, reference};
use muster_runtime::watching::WatchEvent;

/// The last reported state of each work, keyed by the hash of its UID.
#[derive(Debug, Default)]
pub(super) struct WorkEvents {
    recorder: Option<Recorder>,
    reported: HashMap<u64, WorkFingerprint>,
    /// The works that the running list has not shown yet. Those that remain have been deleted.
    unlisted: HashMap<u64, WorkFingerprint>,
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
            WatchEvent::Listing => return self.start_list(),
            WatchEvent::Listed => return self.finish_list(),
        };
        if let (Some(recorder), Some(event)) = (&self.recorder, event) {
            let (version, kind) = (ManifestWork::api_version(&()), ManifestWork::kind(&()));
            recorder.record(reference(&version, &kind, work.meta()), event);
        }
    }

    fn start_list(&mut self) {
        self.unlisted.extend(self.reported.drain());
    }

    fn finish_list(&mut self) {
        self.unlisted = HashMap::new();
    }

    fn changed(&mut self, metadata: &ObjectMeta, conditions: &[Condition]) -> Option<EventDraft> {
        let work = self.hasher.hash_one(&metadata.uid);
        let before = self
            .unlisted
            .remove(&work)
            .or_else(|| self.reported.get(&work).copied());
        let (reported, event) = work_event(before, metadata, conditions);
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

    #[test]
    fn a_list_reports_what_has_changed_and_forgets_what_is_missing() {
        let work = |uid: &str, deleted: Option<&str>| -> ObjectMeta {
            serde_json::from_value(json!({"uid": uid, "deletionTimestamp": deleted})).unwrap()
        };
        let mut events = WorkEvents::default();
        events.changed(&work("kept", None), &[]);
        events.changed(&work("missing", None), &[]);
        // The first attempt fails.
        events.start_list();
        events.start_list();
        let event = events.changed(&work("kept", Some("2026-01-01T00:00:00Z")), &[]);
        assert_eq!(event.unwrap().reason, "Deleting");
        events.finish_list();
        assert_eq!((events.reported.len(), events.unlisted.len()), (1, 0));
    }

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
