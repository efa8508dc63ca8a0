//! Merges a received work into the stored one.

use jiff::Timestamp;
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::{Manifest, ManifestWork};
use muster_apiserver::{Mirror, MirrorError};
use muster_cloudevents::resync::Resource;
use serde_json::{Value, json};

use super::naming::NAME_ANNOTATION;

/// A received work, prepared for storage.
pub(super) struct Incoming(ManifestWork);

impl Incoming {
    pub(super) fn new(mut work: ManifestWork, name: &str) -> Self {
        let at_source = work.metadata.name.replace(name.to_owned());
        if let Some(at_source) = at_source.filter(|at_source| *at_source != name) {
            let annotations = work.metadata.annotations.get_or_insert_default();
            annotations.insert(NAME_ANNOTATION.to_owned(), at_source);
        }
        work.metadata.managed_fields = None;
        // Owner references point to objects in the source's cluster.
        work.metadata.owner_references = None;
        // Nothing here would end a grace period.
        work.metadata.deletion_grace_period_seconds = None;
        work.status = None;
        Self(work)
    }

    /// Stores the work. If the store cannot hold its manifests as objects, they are all quoted. The
    /// agent unquotes them, and reports on each as it does for any other work.
    pub(super) async fn store(mut self, mirror: &Mirror, cluster: &str) -> Result<(), MirrorError> {
        // One that arrived as a string must still be one after unquoting.
        let has_string = self
            .0
            .spec
            .workload
            .manifests
            .iter()
            .any(Manifest::is_quoted);
        if !has_string && let Ok(object) = serde_json::to_value(&self.0) {
            match self.put(mirror, cluster, Some(object)).await {
                Err(MirrorError::TooDeep(_)) => {}
                result => return result,
            }
        }
        let manifests = &mut self.0.spec.workload.manifests;
        manifests.iter_mut().for_each(Manifest::quote);
        self.put(mirror, cluster, None).await
    }

    /// A retry is rare, so it encodes again instead of every write copying the `encoded` work.
    async fn put(
        &self,
        mirror: &Mirror,
        cluster: &str,
        mut encoded: Option<Value>,
    ) -> Result<(), MirrorError> {
        let change = |old: Option<Value>| {
            let new = encoded
                .take()
                .or_else(|| serde_json::to_value(&self.0).ok());
            Some(self.merge(old.unwrap_or_default(), new.unwrap_or_default()))
        };
        let name = self.0.metadata.name.as_deref().unwrap_or_default();
        mirror.update(cluster, name, change).await.map(drop)
    }

    /// Merges the encoded work into the stored one, keeping the agent's status and finalizers.
    fn merge(&self, mut old: Value, mut new: Value) -> Value {
        let (deleting, version) = (self.0.is_deleting(), self.0.version());
        let (is_there, same) = (old.is_object(), old["metadata"]["uid"] == self.0.uid());
        if deleting && same {
            let mut going = old;
            let metadata = &mut going["metadata"];
            if metadata["deletionTimestamp"].is_null() {
                metadata["deletionTimestamp"] = new["metadata"]["deletionTimestamp"].clone();
                // The conditions of the deletion name the generation that the source gave it.
                if version != 0 {
                    metadata["generation"] = json!(version);
                }
            }
            // Without a finalizer, neither the work nor its objects would be cleaned up.
            if metadata["finalizers"].as_array().is_none_or(Vec::is_empty) {
                metadata["finalizers"] = json!([MANIFEST_WORK_FINALIZER]);
            }
            return going;
        }
        let changed = !is_there || old["spec"] != new["spec"];
        let metadata = &mut new["metadata"];
        if !is_there {
            // The agent would add it first, which takes another commit.
            metadata["finalizers"] = json!([MANIFEST_WORK_FINALIZER]);
        } else if !deleting {
            metadata["finalizers"] = old["metadata"]["finalizers"].clone();
        }
        if metadata["creationTimestamp"].is_null() {
            let now = || json!(Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
            let before = &old["metadata"]["creationTimestamp"];
            metadata["creationTimestamp"] = if same { before.clone() } else { now() };
        }
        // The source sends no versions, so count them locally.
        if version == 0 {
            let before = old["metadata"]["generation"].as_i64().unwrap_or_default();
            metadata["generation"] = json!(before + i64::from(changed));
        }
        if let Some(metadata) = metadata.as_object_mut() {
            metadata.retain(|_, value| !value.is_null());
        }
        if same && !old["status"].is_null() {
            new["status"] = old["status"].take();
        }
        new
    }
}
