//! Plans writes for the `Update` strategy.

use std::sync::LazyLock;

use serde_json::{Map, Value};

use super::error::ApplyError;
use super::hash::{self, Digest};
use super::kinds::{self, Object, Rule};
use super::projection::project;
use super::server_side::preserve_foreign;
use super::{contains, metadata};
use crate::ownership::OwnerChange;
use crate::protection::is_of_a_work;
use muster_contract::diff::Diff;
use muster_contract::manifest::ParsedManifest;

/// A manifest, ready to be compared and sent.
#[derive(Debug, Clone)]
pub struct Desired {
    pub(super) object: Object,
    pub(super) rule: &'static dyn Rule,
    pub(super) hash: [u8; 32],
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

    /// Returns the fields of the manifest that `live` lacks or has with another value. A value
    /// that a Secret keeps or a controller has filled in is no difference.
    pub fn missing_in(&self, live: &Value) -> Diff {
        let has_value = match live {
            Value::Null => contains::contains_at,
            _ => contains::contains_stored,
        };
        let mut manifest = self.object.clone();
        if let Some(live) = live.as_object().filter(|_| self.rule.has_placeholders()) {
            self.rule.preserve(&mut manifest, live);
        }
        Diff::missing(live, &Value::Object(manifest), has_value)
    }

    /// Returns the prepared manifest.
    pub fn to_value(&self) -> Value {
        Value::Object(self.object.clone())
    }

    /// Hashes this manifest and the fields of `live` that it mentions or owns.
    pub fn fingerprint(&self, live: &Value) -> Digest {
        let owned: Vec<_> = self.rule.owned().iter().map(|it| &live[it]).collect();
        Digest::of(&(self.hash, project(live, &self.to_value()), owned))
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
    /// Returns whether it is from this manifest.
    pub fn is_of(&self, desired: &Desired) -> bool {
        self.manifest_hash == desired.hash
    }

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
/// Preserves the status, an omitted `spec.replicas`, and the fields and metadata that others added.
/// An idle work sends nothing.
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
    let is_current = is_current || {
        preserve_unmentioned(&mut target, live, *rule);
        rule.is_current(live, &target, applied)
    };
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

/// Differs from upstream, whose updates reset whatever the manifest omits.
fn preserve_unmentioned(target: &mut Object, live: &Object, rule: &dyn Rule) {
    preserve_foreign(target, live, rule.owned());
    // An autoscaler does not become its manager before it has changed it. None starts from 0.
    let writers = live
        .get("metadata")
        .and_then(|it| it["managedFields"].as_array());
    let is_ours =
        |it: &Value| is_of_a_work(it) && it["fieldsV1"]["f:spec"]["f:replicas"].is_object();
    if let Some(Value::Object(spec)) = target.get_mut("spec")
        && let Some(replicas) = live.get("spec").and_then(|spec| spec.get("replicas"))
        && spec.get("replicas").is_none_or(Value::is_null)
        && (*replicas != 0 || !writers.into_iter().flatten().any(is_ours))
    {
        spec.insert("replicas".into(), replicas.clone());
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
