//! Merges a received work into the stored one.

use jiff::Timestamp;
use muster_api::ResourceId;
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::ManifestWork;
use muster_cloudevents::resync::Resource;
use serde_json::{Value, json};

use super::naming::NAME_ANNOTATION;

/// A received work, prepared for storage.
pub(super) struct Incoming {
    object: Value,
    uid: ResourceId,
    deleting: bool,
    version: i64,
}

impl Incoming {
    pub(super) fn new(mut work: ManifestWork, name: &str) -> serde_json::Result<Self> {
        let at_source = work.metadata.name.replace(name.to_owned());
        if let Some(at_source) = at_source.filter(|at_source| *at_source != name) {
            let annotations = work.metadata.annotations.get_or_insert_default();
            annotations.insert(NAME_ANNOTATION.to_owned(), at_source);
        }
        work.metadata.managed_fields = None;
        // Owner references point to objects in the source's cluster.
        work.metadata.owner_references = None;
        work.status = None;
        let (uid, deleting, version) = (work.uid().to_owned(), work.is_deleting(), work.version());
        let object = serde_json::to_value(&work)?;
        Ok(Self {
            object,
            uid: uid.into(),
            deleting,
            version,
        })
    }

    /// Merges the work into the stored one, keeping the agent's status and finalizers.
    pub(super) fn over(&self, old: Option<Value>) -> Value {
        let same = |old: &Value| old["metadata"]["uid"] == json!(self.uid);
        let old = old.unwrap_or_default();
        let (is_there, same) = (old.is_object(), same(&old));
        if self.deleting && same {
            let mut going = old;
            let metadata = &mut going["metadata"];
            if metadata["deletionTimestamp"].is_null() {
                metadata["deletionTimestamp"] =
                    self.object["metadata"]["deletionTimestamp"].clone();
                // The conditions of the deletion name the generation that the source gave it.
                if self.version != 0 {
                    metadata["generation"] = json!(self.version);
                }
            }
            // Without a finalizer, neither the work nor its objects would be cleaned up.
            if metadata["finalizers"].as_array().is_none_or(Vec::is_empty) {
                metadata["finalizers"] = json!([MANIFEST_WORK_FINALIZER]);
            }
            return going;
        }
        let mut new = self.object.clone();
        let changed = !is_there || old["spec"] != new["spec"];
        let metadata = &mut new["metadata"];
        if !is_there {
            // The agent would add it first, which takes another commit.
            metadata["finalizers"] = json!([MANIFEST_WORK_FINALIZER]);
        } else if !self.deleting {
            metadata["finalizers"] = old["metadata"]["finalizers"].clone();
        }
        if metadata["creationTimestamp"].is_null() {
            let now = || json!(Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
            let before = &old["metadata"]["creationTimestamp"];
            metadata["creationTimestamp"] = if same { before.clone() } else { now() };
        }
        // The source sends no versions, so count them locally.
        if self.version == 0 {
            let before = old["metadata"]["generation"].as_i64().unwrap_or_default();
            metadata["generation"] = json!(before + i64::from(changed));
        }
        if let Some(metadata) = metadata.as_object_mut() {
            metadata.retain(|_, value| !value.is_null());
        }
        if same && !old["status"].is_null() {
            new["status"] = old["status"].clone();
        }
        new
    }
}
