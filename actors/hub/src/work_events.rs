//! Tells Events of works, from what their watches see.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::core::Resource;
use muster_api::work::ManifestWork;
use muster_core::events::{Happening, WorkTold, of_removed_work, of_work};

use muster_runtime::events::{Recorder, reference};
use muster_runtime::watching::Seen;

/// Works whose last state is remembered, some 20 bytes each. With more it begins anew, and a change of
/// each is not told.
const REMEMBERED: usize = 200_000;

/// What was told of each work, by the hash of its uid.
#[derive(Debug, Default)]
pub(super) struct WorkEvents {
    recorder: Option<Recorder>,
    told: HashMap<u64, WorkTold>,
    hasher: RandomState,
}

impl WorkEvents {
    pub(super) fn new(recorder: Option<Recorder>) -> Self {
        Self {
            recorder,
            ..Self::default()
        }
    }

    /// Records an Event if this step of a watch changes the state of a work.
    pub(super) fn follow<K: Resource>(
        &mut self,
        seen: &Seen<K>,
        conditions: impl Fn(&K) -> &[Condition],
    ) {
        if self.recorder.is_none() {
            return;
        }
        let (work, happening) = match seen {
            Seen::Item(work) | Seen::Changed(work) => {
                (work, self.changed(work.meta(), conditions(work)))
            }
            Seen::Gone(work) => (work, self.removed(work.meta())),
            Seen::Listing | Seen::Listed => return,
        };
        if let (Some(recorder), Some(happening)) = (&self.recorder, happening) {
            let (version, kind) = (ManifestWork::api_version(&()), ManifestWork::kind(&()));
            recorder.tell(reference(&version, &kind, work.meta()), happening);
        }
    }

    fn changed(&mut self, metadata: &ObjectMeta, conditions: &[Condition]) -> Option<Happening> {
        let work = self.hasher.hash_one(&metadata.uid);
        let (told, happening) = of_work(self.told.get(&work).copied(), metadata, conditions);
        if self.told.len() >= REMEMBERED {
            self.told.clear();
        }
        self.told.insert(work, told);
        happening
    }

    fn removed(&mut self, metadata: &ObjectMeta) -> Option<Happening> {
        self.told.remove(&self.hasher.hash_one(&metadata.uid));
        of_removed_work(metadata)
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
        assert!(events.told.is_empty());

        metadata.deletion_timestamp = None;
        assert_eq!(events.removed(&metadata), None, "only its labels changed");
    }
}
