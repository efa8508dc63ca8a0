//! A user's yes to the deletion of data, as one work carries it to its cluster.

use std::collections::BTreeSet;
use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::hash::Digest;
use crate::manifest::Gvk;

/// The most objects of one consent. With them, it still fits into a deletion event.
pub const MAX_OBJECTS: usize = 150;

/// The change that a consent was given for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// Manifests leave the work.
    Pruning,
    /// The work is deleted.
    Deletion,
    /// A user deletes what was kept.
    Cleanup,
}

/// The data that may be deleted, and the objects that must stay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consent {
    /// For which change.
    pub scope: Scope,
    /// When the objects were listed. Nothing that is younger was among them.
    pub time: Timestamp,
    objects: BTreeSet<Digest>,
    /// The objects that the same list has called kept.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    kept: BTreeSet<Digest>,
}

/// Names an object in a consent, as `Kind.group namespace/name`.
pub fn object_key(gvk: Gvk<'_>, namespace: &str, name: &str) -> String {
    let dot = if gvk.group.is_empty() { "" } else { "." };
    let slash = if namespace.is_empty() { "" } else { "/" };
    format!("{}{dot}{} {namespace}{slash}{name}", gvk.kind, gvk.group)
}

/// Like [`object_key`], for an object or a manifest.
pub fn key_of(object: &Value) -> String {
    let text = |field| object["metadata"][field].as_str().unwrap_or_default();
    object_key(Gvk::of(object), text("namespace"), text("name"))
}

impl Consent {
    /// Creates the consent for the objects with these [keys](object_key).
    pub fn new<'a>(
        scope: Scope,
        time: Timestamp,
        keys: impl IntoIterator<Item = &'a String>,
    ) -> Self {
        let objects = keys.into_iter().take(MAX_OBJECTS).map(Digest::of).collect();
        Self {
            scope,
            time,
            objects,
            kept: BTreeSet::new(),
        }
    }

    /// Adds the objects with these keys as ones that must stay, as far as there is room.
    #[must_use]
    pub fn keeping<'a>(mut self, keys: impl IntoIterator<Item = &'a String>) -> Self {
        let room = MAX_OBJECTS.saturating_sub(self.objects.len());
        self.kept = keys.into_iter().take(room).map(Digest::of).collect();
        self
    }

    /// Returns what is left once the yes has expired: the objects that must stay, if there are any.
    pub fn expired(mut self) -> Option<Self> {
        self.objects.clear();
        (!self.kept.is_empty()).then_some(self)
    }

    /// Returns whether an object must stay, whatever has changed in its cluster since the list.
    pub fn keeps(&self, live: &Value) -> bool {
        self.kept.contains(&Digest::of(&key_of(live)))
    }

    /// Reads an annotation. A malformed one agrees to nothing.
    pub fn parse(annotation: &str) -> Option<Self> {
        serde_json::from_str(annotation).ok()
    }

    /// Returns whether it names this object. `newest` is when that, or the last thing that would go
    /// with it, was created.
    pub fn covers(&self, live: &Value, newest: Option<Timestamp>) -> bool {
        newest <= Some(self.time) && self.objects.contains(&Digest::of(&key_of(live)))
    }
}

/// The value of the annotation.
impl fmt::Display for Consent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}
