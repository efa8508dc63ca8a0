//! Plans the writes that apply manifests to a cluster, and their order.
//!
//! A manifest is prepared once per work spec ([`Desired`]). Each pass then compares it with the
//! live object ([`plan_update`]). Kind-specific rules are in `kinds`.
//!
//! Differs from upstream: upstream sends an update whenever the live object differs from the
//! manifest outside metadata and status, so server defaults cause an update on every pass. Here an
//! update is sent only if the manifest changed since it was applied, or if the live object lacks
//! something that the manifest specifies. Fields added by others are therefore preserved, unless
//! the kind's rule assigns them to the manifest. If only metadata such as a label or an owner is
//! missing, the live content is sent back unchanged. Upstream sends the manifest's content, which
//! resets changes made on the cluster.

mod contains;
mod error;
mod hash;
mod kinds;
mod metadata;
mod order;
mod same;
pub mod server_side;

use std::sync::LazyLock;

use serde_json::{Map, Value};

pub use error::ApplyError;
pub use hash::{canonical_spec_hash, raw_spec_hash, spec_hash, strip_creation_timestamps};
pub(crate) use hash::{strip_null_timestamps, value_hash};
pub use order::{apply_order, kind_rank};

use crate::diff::Diff;
use crate::manifest::ParsedManifest;
use crate::ownership::OwnerChange;
use kinds::{Object, Rule};

/// A manifest, ready to be compared and sent.
#[derive(Debug, Clone)]
pub struct Desired {
    object: Object,
    rule: &'static dyn Rule,
    hash: [u8; 32],
}

impl Desired {
    /// Prepares a manifest. Drops server-owned fields (UID, resource version, status, …) and the
    /// namespace of a cluster-scoped kind.
    pub fn new(manifest: ParsedManifest, namespaced: bool) -> Result<Self, ApplyError> {
        let rule = kinds::rule_for(manifest.gvk());
        let mut object = match manifest.object {
            Value::Object(object) => object,
            // Parsing guarantees an object.
            _ => Map::new(),
        };
        object.remove("status");
        let mut metadata = match object.remove("metadata") {
            Some(Value::Object(metadata)) => metadata,
            _ => Map::new(),
        };
        metadata::strip(&mut metadata);
        if !namespaced {
            metadata.remove("namespace");
        }
        object.insert("metadata".into(), Value::Object(metadata));
        rule.prepare(&mut object)?;
        let hash = hash::value_hash(&object);
        Ok(Self { object, rule, hash })
    }

    /// Returns the fields of the manifest that `live` lacks or has with another value.
    pub fn missing_in(&self, live: &Value) -> Diff {
        Diff::missing(
            live,
            &Value::Object(self.object.clone()),
            contains::contains_at,
        )
    }

    /// Returns the state to remember after applying. `returned` is the server's response, or the
    /// live object if no update was needed.
    pub fn applied(&self, returned: &Value) -> LastApplied {
        let metadata = returned.get("metadata").and_then(Value::as_object);
        LastApplied {
            manifest_hash: self.hash,
            resource_version: metadata
                .and_then(resource_version)
                .unwrap_or_default()
                .to_owned(),
            generation: metadata.and_then(generation),
        }
    }

    /// Returns whether the live content is unchanged since this exact manifest was applied.
    fn is_unchanged(&self, live_metadata: &Object, history: History<'_>) -> bool {
        matches!(history, History::Applied(last)
            if last.manifest_hash == self.hash && last.is_unchanged(live_metadata))
    }

    /// Returns whether this exact manifest was applied, if known.
    fn was_applied(&self, history: History<'_>) -> Option<bool> {
        match history {
            History::Unapplied => None,
            History::AppliedBefore => Some(true),
            History::Applied(last) => Some(last.manifest_hash == self.hash),
        }
    }
}

/// In-memory state from the last time this process applied a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastApplied {
    /// Hash of the manifest.
    pub manifest_hash: [u8; 32],
    /// Resource version of the object after the apply.
    pub resource_version: String,
    /// Generation of the object after the apply, if its kind has one. Status changes do not affect
    /// it.
    pub generation: Option<i64>,
}

impl LastApplied {
    /// Returns whether the live content is unchanged since the apply.
    fn is_unchanged(&self, live: &Object) -> bool {
        resource_version(live) == Some(self.resource_version.as_str())
            || self.generation.is_some() && self.generation == generation(live)
    }
}

fn resource_version(metadata: &Object) -> Option<&str> {
    metadata.get("resourceVersion")?.as_str()
}

fn generation(metadata: &Object) -> Option<i64> {
    metadata.get("generation")?.as_i64()
}

/// Whether a manifest was applied before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History<'a> {
    /// This generation of the work was never applied to the object.
    Unapplied,
    /// An earlier process applied this generation, according to the work's status.
    AppliedBefore,
    /// This process applied a manifest to the object.
    Applied(&'a LastApplied),
}

/// The write needed to apply a manifest.
#[derive(Debug, Clone, PartialEq)]
pub enum UpdatePlan {
    /// Create this object.
    Create(Value),
    /// Replace the live object with this one. It carries the live resource version, so a concurrent
    /// change causes a conflict.
    Replace(Value),
    /// Delete the live object, unless it has been replaced, and create this one. Used when the
    /// manifest changes an immutable field. Labels, annotations and owners added by others are
    /// carried over.
    Recreate(Value),
    /// The object is up to date.
    Unchanged,
}

/// Decides how to reconcile an object with its manifest under the `Update` strategy
/// (`openshift/library-go`: `resourceapply`).
///
/// Preserves the status, and any labels, annotations and finalizers that others added. An idle work
/// sends nothing.
pub fn plan_update(
    desired: &Desired,
    live: Option<&Value>,
    owner: &OwnerChange,
    history: History<'_>,
) -> UpdatePlan {
    let Some(live) = live.and_then(Value::as_object) else {
        let metadata = metadata::for_create(metadata(&desired.object), owner);
        return UpdatePlan::Create(assemble(desired.object.clone(), metadata));
    };
    let live_metadata = metadata(live);
    let is_unchanged = desired.is_unchanged(live_metadata, history);
    // Fast path for nearly every pass.
    if is_unchanged && metadata::merge(live_metadata, metadata(&desired.object), owner).is_none() {
        return UpdatePlan::Unchanged;
    }
    let Desired { rule, .. } = desired;
    let mut target = desired.object.clone();
    // Without a status subresource, an update that omits the status would erase it.
    kinds::preserve(&mut target, live, "status");
    rule.preserve(&mut target, live);
    let applied = rule.is_applied(live, &target, desired.was_applied(history));
    let is_current = is_unchanged || rule.is_current(live, &target, applied);
    let merged = metadata::merge(live_metadata, metadata(&target), owner);
    match merged {
        None if is_current => UpdatePlan::Unchanged,
        // Only metadata differs, so keep the live content.
        Some(merged) if is_current => UpdatePlan::Replace(assemble(live.clone(), merged)),
        _ if rule.must_recreate(live, &target) => {
            let metadata = metadata::for_recreate(live_metadata, metadata(&target), owner);
            UpdatePlan::Recreate(assemble(target, metadata))
        }
        merged => {
            let metadata = merged.unwrap_or_else(|| metadata::live_for_update(live_metadata));
            UpdatePlan::Replace(assemble(target, metadata))
        }
    }
}

fn assemble(mut object: Object, metadata: Object) -> Value {
    object.insert("metadata".into(), Value::Object(metadata));
    Value::Object(object)
}

/// Returns the metadata of an object, or an empty map.
fn metadata(object: &Object) -> &Object {
    static NONE: LazyLock<Object> = LazyLock::new(Object::new);
    let metadata = object.get("metadata").and_then(Value::as_object);
    metadata.unwrap_or(&NONE)
}

#[cfg(test)]
mod tests;
