//! Records Kubernetes Events for changes in the state of works.
//!
//! A set has Events that sum up its works, so those only record a few warnings.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::core::Resource;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as SET_LABEL;
use muster_api::work::ManifestWork;
use muster_contract::event_draft::EventDraft;
use muster_inspect::events::{WorkFingerprint, removed_work_event, work_event};
use muster_workqueue::TokenBucket;
use tokio::time::Instant;

use muster_runtime::events::{Recorder, reference};
use muster_runtime::watching::WatchEvent;

/// The last reported state of each work, keyed by the hash of its UID.
#[derive(Debug)]
pub(super) struct WorkEvents {
    warnings_of_sets: TokenBucket,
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
            warnings_of_sets: TokenBucket::new(Duration::from_secs(10), 5),
            reported: HashMap::new(),
            unlisted: HashMap::new(),
            hasher: RandomState::new(),
        }
    }

    fn is_worth_recording(&mut self, work: &ObjectMeta, event: &EventDraft) -> bool {
        let is_of_set = work.labels.iter().any(|it| it.contains_key(SET_LABEL));
        !is_of_set || event.warning && self.warnings_of_sets.try_take(Instant::now())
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
        let event = event.filter(|it| self.is_worth_recording(work.meta(), it));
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
        let mut events = WorkEvents::new(None);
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

    #[tokio::test(start_paused = true)]
    async fn the_works_of_sets_record_only_a_few_warnings() {
        let mut events = WorkEvents::new(None);
        let mut count = |labels, event: EventDraft| {
            let work = serde_json::from_value(json!({"labels": labels})).unwrap();
            let all = (0..300).filter(|_| events.is_worth_recording(&work, &event));
            all.count()
        };
        let of_set = json!({SET_LABEL: "default.web"});
        assert_eq!(count(json!({}), EventDraft::normal("Applied", "")), 300);
        assert_eq!(count(of_set.clone(), EventDraft::normal("Applied", "")), 0);
        assert_eq!(count(of_set, EventDraft::warning("Degraded", "")), 5);
    }

    /// A watch reports a deleted object as it was last stored, with its last finalizer.
    #[test]
    fn a_removed_work_is_reported_and_forgotten() {
        let mut metadata: ObjectMeta = serde_json::from_value(json!({"uid": "u",
            "finalizers": ["f"], "deletionTimestamp": "2026-01-01T00:00:00Z"}))
        .unwrap();
        let mut events = WorkEvents::new(None);
        assert_eq!(events.changed(&metadata, &[]), None);
        assert_eq!(events.removed(&metadata).unwrap().reason, "Deleted");
        assert!(events.reported.is_empty());

        metadata.deletion_timestamp = None;
        assert_eq!(events.removed(&metadata), None, "only its labels changed");
    }
}
