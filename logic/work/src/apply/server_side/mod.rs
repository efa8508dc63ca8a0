//! Plans writes for the `ServerSideApply` strategy.
//!
//! Differs from upstream: `ignoreFields` behaves differently (`ocm`: `pkg/work/spoke/apply`).
//! Upstream sends nothing while the object's annotation matches the manifest's hash, so it repairs
//! no drift. When it does apply, it omits the ignored fields, so the API server resets those that
//! only the agent owned. Here all other fields are always repaired, and ignored fields that the
//! agent owns are sent with their live values.
//!
//! | Object | `OnSpokePresent` fields | `OnSpokeChange` fields |
//! |---|---|---|
//! | missing | manifest values | manifest values |
//! | hash annotation matches | live values | live values |
//! | hash annotation differs or is missing | live values | manifest values |

mod additions;
mod conflict;
mod foreign;
mod handover;
mod ignore;
mod joint;
mod jq;
mod managed;
mod nulls;
mod owner;
mod placeholders;
mod removal;
mod takeover;
mod unions;
mod writers;

use std::sync::Arc;

use muster_api::constants::{DEFAULT_FIELD_MANAGER, MANIFEST_CONFIG_SPEC_HASH_ANNOTATION_KEY};
use muster_api::work::ServerSideApplyConfig;
use serde_json::{Map, Value, json};
use thiserror::Error;

pub use super::kinds::keep_values;
pub use conflict::conflicts_only_with_own_updates;
pub(super) use foreign::preserve_foreign;
pub use ignore::{IgnoreFields, IgnoreFieldsError, Ignored, MAX_IGNORED_PATHS, MAX_JQ_EXPRESSIONS};
pub use jq::JqError;
pub use owner::{add_owner, require_uid};
pub use removal::PointerError;
pub use takeover::{retire, take_over_earlier_manager, take_over_updates};

use super::hash::{Digest, strip_creation_timestamps, value_hash};
use super::kinds::{fold_string_data, keeps_values};
use super::metadata::strip_server_fields;
use super::projection::project;
use crate::ownership::OwnerChange;
use crate::protection::{applied_texts, is_intact};
use handover::Handover;
use managed::{applied_fields, covers, extract, preserve_ignored};
use muster_contract::manifest::{Gvk, ParsedManifest};
use muster_contract::secrets::is_secret;

/// An invalid server-side apply configuration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum IntentError {
    /// The field manager could belong to another client. The CRD also rejects it.
    #[error(
        "updateStrategy.serverSideApply.fieldManager: Invalid value: {0:?}: must start with {DEFAULT_FIELD_MANAGER}"
    )]
    FieldManager(String),
}

/// A manifest together with its server-side apply options.
#[derive(Debug)]
pub struct Intent {
    /// The manifest without server-owned fields.
    object: Value,
    /// The manifest in the form that upstream hashes. Null if no hash is needed.
    hash_input: Value,
    manager: String,
    force: bool,
    ignore: Arc<IgnoreFields>,
    hash: [u8; 32],
}

/// The write needed to apply an [`Intent`].
#[derive(Debug, Clone, PartialEq)]
pub enum IntentPlan {
    /// Apply this object.
    Apply(Value),
    /// The object is up to date.
    Unchanged,
}

/// In-memory state from the last time this process applied an intent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastIntent {
    intent: [u8; 32],
    resource_version: String,
    owned: [u8; 32],
}

/// The object to apply.
struct Content {
    object: Value,
    /// Whether it repeats values of the live object, which must not replace newer ones.
    has_live_values: bool,
}

impl LastIntent {
    /// Returns whether it is from this intent.
    pub fn is_of(&self, intent: &Intent) -> bool {
        self.intent == intent.hash
    }
}

impl Intent {
    /// Prepares a manifest. Drops the server-owned fields found in exported manifests (UID,
    /// resource version, status, …), null creation timestamps, and the namespace of a
    /// cluster-scoped kind. Unlike with `Update`, owner references are kept as ordinary fields.
    ///
    /// With `force`, a field that is `null` counts as not set.
    ///
    /// `ignore` must be compiled from the same `config`.
    pub fn new(
        manifest: ParsedManifest,
        namespaced: bool,
        config: &ServerSideApplyConfig,
        ignore: Arc<IgnoreFields>,
    ) -> Result<Self, IntentError> {
        let manager = config.field_manager.clone();
        if !manager.starts_with(DEFAULT_FIELD_MANAGER) {
            return Err(IntentError::FieldManager(manager));
        }
        let mut object = manifest.object;
        let mut hash_input = Value::Null;
        if ignore.is_configured() {
            hash_input.clone_from(&object);
            if let Some(Value::Object(metadata)) = hash_input.get_mut("metadata") {
                metadata.remove("uid");
            }
        }
        strip_creation_timestamps(&mut object);
        if config.force {
            nulls::strip_nulls(&mut object);
        }
        let is_secret = is_secret(Gvk::of(&object));
        if let Value::Object(fields) = &mut object {
            fields.remove("status");
            // Templates leave null fields behind. We would own such a field until its first real writer.
            fields.retain(|_, value| !value.is_null());
            // The server turns `stringData` into fields that no manager owns, so their drift would
            // not show, and a removed key would stay.
            if is_secret && config.force && !ignore.is_configured() || keeps_values(fields) {
                // If a key is in both, the server's rule decides.
                let _ = fold_string_data(fields);
            }
            if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
                strip_server_fields(metadata);
                metadata.retain(|_, value| !value.is_null());
                if !namespaced {
                    metadata.remove("namespace");
                }
            }
        }
        Ok(Self {
            hash: value_hash(&(&object, config)),
            object,
            hash_input,
            manager,
            force: config.force,
            ignore,
        })
    }

    /// Returns the prepared manifest.
    pub fn manifest(&self) -> &Value {
        &self.object
    }

    /// Hashes this intent and the fields of `live` that it owns.
    pub fn fingerprint(&self, live: &Value) -> Digest {
        Digest::of(&(self.hash, self.owned_hash(live)))
    }

    /// Returns the field manager to apply as.
    pub fn manager(&self) -> &str {
        &self.manager
    }

    /// Returns whether to take over fields that other managers own.
    pub fn force(&self) -> bool {
        self.force
    }

    /// Returns whether [`Self::plan`] may take up to a second.
    pub fn is_costly(&self) -> bool {
        self.ignore.is_costly()
    }

    /// Decides what to send, given the live object.
    ///
    /// Sends nothing if this intent was applied before and no owned field has changed since. Also
    /// sends nothing if the agent already owns all desired fields with the desired values. This
    /// avoids writes after a restart or when taking over from upstream's agent.
    pub fn plan(
        &self,
        live: Option<&Value>,
        last: Option<&LastIntent>,
    ) -> Result<IntentPlan, IgnoreFieldsError> {
        self.plan_beside(live, last, &[])
    }

    /// Like [`Self::plan`], for an object that `others` apply as the same field manager.
    pub fn plan_beside(
        &self,
        live: Option<&Value>,
        last: Option<&LastIntent>,
        others: &[Value],
    ) -> Result<IntentPlan, IgnoreFieldsError> {
        if let (Some(live), Some(last)) = (live, last)
            && self.is_unchanged(live, last)
        {
            return Ok(IntentPlan::Unchanged);
        }
        let mut desired = match self.content(live) {
            Err(error) if is_secret(Gvk::of(&self.object)) => return Err(error.about_secret()),
            desired => desired?,
        };
        if let Some(live) = live.filter(|_| !others.is_empty()) {
            self.keep_fields(&mut desired.object, live, others);
            desired.has_live_values = true;
        }
        Ok(match live {
            Some(live) if self.is_applied(live, &desired.object) => IntentPlan::Unchanged,
            Some(live) if desired.has_live_values => {
                desired.object["metadata"]["resourceVersion"] = resource_version(live).into();
                IntentPlan::Apply(desired.object)
            }
            _ => IntentPlan::Apply(desired.object),
        })
    }

    /// Adds the applied values of `live` that only the manifests of `others` ask for.
    pub fn keep_fields(&self, object: &mut Value, live: &Value, others: &[Value]) {
        if let Some(fields) = self.fields(live) {
            for theirs in others {
                joint::keep(object, theirs, live, fields);
            }
        }
    }

    /// Returns the merge patch that must be sent before an apply and after it, until there is none.
    /// It changes only `metadata.managedFields`, and costs as much as [`Self::plan`].
    ///
    /// It makes the work's earlier writes part of what it applies. `is_ours_alone` says whether this
    /// work, and no other, has applied the object. With `force`, it also lets the apply remove what
    /// the manifest has dropped or displaced, unless the object [is intact](is_intact).
    pub fn preparation(&self, live: &Value, is_ours_alone: bool) -> Option<Value> {
        let renamed = is_ours_alone.then(|| take_over_earlier_manager(live, &self.manager));
        let entries = (renamed.flatten())
            .or_else(|| take_over_updates(live, &self.manager))
            .or_else(|| {
                let desired = self.forced(live).filter(|_| !is_intact(live))?;
                let mut handover = Handover::new(&self.manager, &desired, live);
                handover.end_sharing();
                handover.free_dropped();
                handover.claim_displaced();
                handover.is_needed().then(|| handover.entries.into())
            })?;
        let metadata = &live["metadata"];
        Some(json!({"metadata": {
            "uid": metadata["uid"],
            "resourceVersion": metadata["resourceVersion"],
            "managedFields": entries,
        }}))
    }

    /// Returns whether the apply must remove a value of another writer from an [intact](is_intact)
    /// object, or replace one of its `stringData`. The server reports no conflict for that, so the
    /// caller annotates the object as overwritten, and then asks for the
    /// [preparation](Self::preparation).
    pub fn overwrites(&self, live: &Value) -> bool {
        let desired = is_intact(live).then(|| self.forced(live)).flatten();
        desired.is_some_and(|desired| {
            let mut handover = Handover::new(&self.manager, &desired, live);
            if handover.succeeds_a_tool() {
                handover.free_dropped();
            }
            handover.claim_displaced();
            let is_replaced = |name: &str| {
                let both = desired["data"].get(name).zip(live["data"].get(name));
                both.is_some_and(|(new, old)| new != old)
            };
            handover.is_needed() || applied_texts(live).any(is_replaced)
        })
    }

    /// Returns the object that a dry run sends as an update instead of the apply, if the result of
    /// the apply depends on the [preparation](Self::preparation), which a dry run cannot send.
    pub fn prediction(&self, live: &Value) -> Option<Value> {
        let desired = self.forced(live)?;
        let mut handover = Handover::new(&self.manager, &desired, live);
        handover.free_dropped();
        handover.claim_displaced();
        // An intact object is only prepared once the apply has overwritten something.
        let is_prepared = || !is_intact(live) || self.overwrites(live) || handover.has_conflict();
        (handover.is_needed() && is_prepared())
            .then(|| foreign::merged(desired.clone(), live, &handover.entries, &self.manager))
    }

    /// Describes the fields that people have added to the object, which no apply removes. Returns
    /// `None` if there are none, without `force`, and for an object that is only patched.
    pub fn additions(&self, live: &Value) -> Option<String> {
        (self.force && !is_intact(live))
            .then(|| additions::describe(&self.object, live, &self.manager))?
    }

    /// Returns `managedFields` in which the applied fields no longer include the reference from
    /// [`add_owner`], or `None` if they do not include it.
    pub fn release_owner(&self, live: &Value, change: &OwnerChange) -> Option<Value> {
        match change {
            // In a manifest that was exported from the cluster, it is an ordinary field.
            OwnerChange::Own(owner) if !owner.owns(&self.object) => {
                owner::release(live, &self.manager, owner)
            }
            _ => None,
        }
    }

    /// Returns the state to remember, given the latest object from the server.
    pub fn applied(&self, live: &Value) -> LastIntent {
        LastIntent {
            intent: self.hash,
            resource_version: resource_version(live).to_owned(),
            owned: self.owned_hash(live),
        }
    }

    fn is_unchanged(&self, live: &Value, last: &LastIntent) -> bool {
        last.intent == self.hash
            && (last.resource_version == resource_version(live)
                || last.owned == self.owned_hash(live))
    }

    fn fields<'a>(&self, live: &'a Value) -> Option<&'a Map<String, Value>> {
        let api_version = self.object.get("apiVersion").and_then(Value::as_str);
        applied_fields(live, &self.manager, api_version)
    }

    fn owned_hash(&self, live: &Value) -> [u8; 32] {
        let fields = self.fields(live);
        // An empty map in the manifest does not own what others put into it.
        let values = fields.map(|it| project(&extract(it, live), &extract(it, &self.object)));
        value_hash(&(fields, values))
    }

    fn is_applied(&self, live: &Value, desired: &Value) -> bool {
        self.fields(live).is_some_and(|fields| {
            covers(fields, desired) && extract(fields, live) == extract(fields, desired)
        })
    }

    /// Returns the object to apply by force. [`Self::plan`] reports the errors.
    fn forced(&self, live: &Value) -> Option<Value> {
        let content = self.force.then(|| self.content(Some(live)))?;
        Some(content.ok()?.object)
    }

    fn content(&self, live: Option<&Value>) -> Result<Content, IgnoreFieldsError> {
        let mut object = self.desired(live)?;
        let mut has_live_values = false;
        if let Some(live) = live {
            has_live_values = keep_values(&mut object, live);
            has_live_values |=
                self.force && placeholders::leave_to_controllers(&mut object, live, &self.manager);
        }
        Ok(Content {
            object,
            has_live_values,
        })
    }

    /// Returns the manifest, with the ignored fields as they are on the cluster.
    fn desired(&self, live: Option<&Value>) -> Result<Value, IgnoreFieldsError> {
        if !self.ignore.is_configured() {
            return Ok(self.object.clone());
        }
        let hash = self.ignore.spec_hash(&self.hash_input)?;
        let Some(live) = live else {
            return Ok(self.annotated(self.object.clone(), hash));
        };
        let annotations = live.pointer("/metadata/annotations");
        let recorded =
            annotations.and_then(|all| all.get(MANIFEST_CONFIG_SPEC_HASH_ANNOTATION_KEY));
        let ignored = match recorded {
            Some(recorded) if *recorded == hash => Ignored::UntilChange,
            _ => Ignored::Always,
        };
        let mut desired = self.object.clone();
        self.ignore.remove(&mut desired, ignored)?;
        // An apply replaces the manager's field set, whichever API version that was recorded in.
        if let Some(fields) = applied_fields(live, &self.manager, None) {
            let mut stripped = live.clone();
            self.ignore.remove_from_live(&mut stripped, ignored)?;
            preserve_ignored(fields, live, &stripped, Some(&self.object), &mut desired);
        }
        Ok(self.annotated(desired, hash))
    }

    /// Adds the hash annotation, and restores the identity fields in case they were ignored.
    fn annotated(&self, object: Value, hash: String) -> Value {
        let Value::Object(mut object) = object else {
            return object;
        };
        for field in ["apiVersion", "kind"] {
            if let Some(value) = self.object.get(field) {
                object.insert(field.to_owned(), value.clone());
            }
        }
        let metadata = object_at(&mut object, "metadata");
        for field in ["name", "namespace"] {
            if let Some(value) = self.object["metadata"].get(field) {
                metadata.insert(field.to_owned(), value.clone());
            }
        }
        object_at(metadata, "annotations").insert(
            MANIFEST_CONFIG_SPEC_HASH_ANNOTATION_KEY.to_owned(),
            hash.into(),
        );
        Value::Object(object)
    }
}

/// Returns the object under `key`, creating it if needed.
fn object_at<'a>(parent: &'a mut Map<String, Value>, key: &str) -> &'a mut Map<String, Value> {
    let value = parent
        .entry(key)
        .or_insert_with(|| Value::Object(Map::new()));
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value
        .as_object_mut()
        .expect("the value was just set to an object")
}

fn resource_version(live: &Value) -> &str {
    live.pointer("/metadata/resourceVersion")
        .and_then(Value::as_str)
        .unwrap_or_default()
}

#[cfg(test)]
mod forced_tests;
#[cfg(test)]
mod tests;
