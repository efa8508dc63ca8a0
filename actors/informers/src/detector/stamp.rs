//! The metadata by which two states of an object are compared.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::Deserialize;
use serde_json::Value;

/// Identifies one state of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    pub(super) version: u64,
    /// A hash that changes with everything but the status. `None` for kinds that have no
    /// generation, where metadata does not show what has changed.
    pub(super) content: Option<u64>,
}

impl Stamp {
    /// Returns the stamp of an object, unless its resource version is not a number.
    pub fn of(object: &Value) -> Option<Self> {
        Metadata::deserialize(&object["metadata"]).ok()?.stamp()
    }
}

/// An item of a list or a watch.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct PartialObject {
    pub(super) metadata: Metadata,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) resource_version: String,
    uid: String,
    generation: i64,
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
    owner_references: Option<Vec<Owner>>,
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Clone, Hash, Deserialize)]
struct Owner {
    uid: String,
}

impl Metadata {
    pub(super) fn stamp(&self) -> Option<Stamp> {
        let content = (self.generation > 0).then(|| {
            let mut hasher = DefaultHasher::new();
            (&self.uid, self.generation, &self.deletion_timestamp).hash(&mut hasher);
            (&self.labels, &self.annotations, &self.owner_references).hash(&mut hasher);
            hasher.finish()
        });
        Some(Stamp {
            version: self.resource_version.parse().ok()?,
            content,
        })
    }
}
