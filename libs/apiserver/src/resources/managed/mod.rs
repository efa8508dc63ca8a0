//! Field management: who owns which field of an object (`metadata.managedFields`), and
//! server-side apply, which merges objects by it.
//!
//! A tracker takes the old and new state of a write and returns the new one with its
//! `managedFields`. The type's schema (`shape`) determines how values merge. Rules and messages
//! follow Kubernetes 1.36.

mod compare;
mod conflict;
mod entries;
pub(crate) mod excerpt;
mod fields;
mod last_applied;
mod merge;
mod ownership;
mod shape;
#[cfg(test)]
mod tests;
mod text;

use std::borrow::Cow;

use bytes::Bytes;
use muster_apimachinery::fieldpath::FieldSet;
use serde_json::{Value, json};

use super::conversion;
use super::registry::{ResourceDef, api_version};
use crate::model::go_types::{Struct, add_zeros};
use crate::model::object::{self, Json, MANAGED_FIELDS, equal_except};
use conflict::Conflict;
use entries::{Manager, Managers, Operation};
use ownership::{Typing, Write};
use shape::Place;
pub(crate) use text::differ_only_in_times;

/// Tracks field ownership for one write.
#[derive(Debug)]
pub(crate) struct Tracker<'a> {
    pub(crate) def: &'a ResourceDef,
    /// The group and version that the client speaks.
    pub(crate) api_version: String,
    /// The `fieldManager` of the request, or what stands in for it.
    pub(crate) manager: &'a str,
    /// Empty for the object itself.
    pub(crate) subresource: &'a str,
}

/// Why an object was not applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    /// It does not fit the schema, or cannot be merged.
    #[error("failed to create typed patch object ({subject}): {why}")]
    Typing { subject: String, why: String },
    /// Others own fields that it sets to other values.
    #[error("{}", conflict::message(&.0.0))]
    Conflict(Conflicts),
}

/// The fields that others own.
#[derive(Debug)]
pub(crate) struct Conflicts(Vec<Conflict>);

impl ApplyError {
    /// Returns the conflicts as status causes.
    pub(crate) fn causes(&self) -> Vec<Value> {
        match self {
            Self::Conflict(conflicts) => conflict::causes(&conflicts.0),
            Self::Typing { .. } => Vec::new(),
        }
    }
}

impl Typing for Tracker<'_> {
    fn place(&self, version: &str) -> Option<Place<'_>> {
        let found = self
            .def
            .versions
            .iter()
            .find(|v| api_version(&self.def.group, &v.name) == version)?;
        Some(Place::object(found.schema.merging()))
    }

    fn converted<'a>(&self, object: &'a Value, api_version: &str) -> Cow<'a, Value> {
        if self.def.builtin.is_none() {
            return Cow::Borrowed(object);
        }
        let mut object = object.clone();
        conversion::convert(&mut object, api_version);
        Cow::Owned(object)
    }
}

impl Tracker<'_> {
    /// Records what a create (`old` is `None`), update or patch has changed.
    pub(crate) fn update(&self, old: Option<&Value>, new: &mut Value) {
        let sent = take(new);
        let live = old.map_or_else(|| Cow::Owned(self.nothing()), Cow::Borrowed);
        let mut managers = self.managers_for(&live["metadata"][MANAGED_FIELDS], &sent);
        // After a reset, tracking resumes only with the next apply.
        if !managers.is_empty() || old.is_none() {
            self.record(&live, new, &mut managers);
        }
        object::set_meta(new, MANAGED_FIELDS, entries::write(&managers));
    }

    /// Like [`Self::update`], for objects whose managed fields are `json` and not in their trees.
    /// Returns the new managed fields, if there are any.
    pub(crate) fn update_json(&self, json: &[u8], old: &Value, new: &Value) -> Option<Bytes> {
        let mut managers = text::read(json).filter(|managers| !managers.is_empty())?;
        self.record(old, new, &mut managers);
        text::write(&managers)
    }

    fn record(&self, old: &Value, new: &Value, managers: &mut Managers) {
        let manager = self.manager(Operation::Update);
        let write = WriteOf::new(self);
        write.get().update(old, new, managers, &manager);
        entries::cap(managers);
    }

    /// The managers that an update starts from. A client may send them, to correct them; one
    /// that does not know them must not lose them, nor may a subresource change them.
    fn managers_for(&self, live: &Value, sent: &Value) -> Managers {
        let stored = || entries::read(live).unwrap_or_default();
        if !self.subresource.is_empty() {
            return stored();
        }
        if entries::is_reset(sent) {
            return Managers::new();
        }
        match entries::read(sent) {
            Some(managers) if !managers.is_empty() => managers,
            _ => stored(),
        }
    }

    /// Applies an object to the live one, or to nothing.
    ///
    /// # Errors
    ///
    /// Fails when the object does not fit its type, and with conflicts unless `force` is set.
    pub(crate) fn apply(
        &self,
        live: Option<&Value>,
        applied: &Value,
        force: bool,
    ) -> Result<Value, ApplyError> {
        let mut live = live.cloned().unwrap_or_else(|| self.nothing());
        let mut managers = entries::read(&take(&mut live)).unwrap_or_default();
        let place = self.place(&self.api_version).unwrap_or(Place::Deduced);
        let problems = fields::problems(place, applied);
        if !problems.is_empty() {
            return Err(self.typing_error(applied, &problems));
        }
        let write = WriteOf::new(self);
        let write = write.get();
        if managers.is_empty() {
            write.adopt(&live, &self.nothing(), &mut managers);
        }
        let manager = self.manager(Operation::Apply);
        let before = managers.clone();
        let mut result = write.apply(&live, applied, &mut managers, &manager, force);
        if let Err(conflicts) = result {
            // kubectl takes over silently what it has applied from the client's side before.
            let left = match self.manager {
                last_applied::KUBECTL => {
                    last_applied::not_its_own(place, &live, &self.api_version, conflicts)
                }
                _ => conflicts,
            };
            if !left.is_empty() {
                return Err(ApplyError::Conflict(Conflicts(left)));
            }
            managers = before;
            result = write.apply(&live, applied, &mut managers, &manager, true);
        }
        let mut new = result.unwrap_or_default().unwrap_or(live);
        if self.manager == last_applied::KUBECTL {
            last_applied::renew(&mut new, applied);
        }
        object::set_meta(&mut new, MANAGED_FIELDS, entries::write(&managers));
        Ok(new)
    }

    fn typing_error(&self, applied: &Value, problems: &[String]) -> ApplyError {
        let (group, version) = match self.api_version.split_once('/') {
            Some((group, version)) => (group, version),
            None => ("", self.api_version.as_str()),
        };
        ApplyError::Typing {
            subject: format!(
                "{}/{}; {group}/{version}, Kind={}",
                object::meta_str(applied, "namespace"),
                object::meta_str(applied, "name"),
                self.def.kind
            ),
            why: match problems {
                [only] => only.clone(),
                many => format!("errors:\n  {}", many.join("\n  ")),
            },
        }
    }

    /// An object of the type before anything is set.
    fn nothing(&self) -> Value {
        let mut object = json!({"apiVersion": self.api_version, "kind": self.def.kind});
        if let Some(ty) = Struct::of_kind(&self.api_version, &self.def.kind) {
            add_zeros(ty, &mut object);
        }
        object
    }

    fn manager(&self, operation: Operation) -> Manager {
        Manager::new(self.manager, operation, &self.api_version, self.subresource)
    }

    /// Fields that the server keeps as they are in this kind of write, whatever is sent.
    fn ignored(&self) -> FieldSet {
        let builtin = self.def.builtin.is_some();
        match (self.subresource, self.def.kind.as_str()) {
            ("status", _) if !builtin => FieldSet::of_fields(&[&["metadata"], &["spec"]]),
            ("status", "Deployment") => FieldSet::of_fields(&[&["spec"], &["metadata", "labels"]]),
            ("status", "Pod") => FieldSet::of_fields(&[
                &["spec"],
                &["metadata", "deletionTimestamp"],
                &["metadata", "ownerReferences"],
            ]),
            ("status", "CertificateSigningRequest") => {
                FieldSet::of_fields(&[&["spec"], &["status", "conditions"]])
            }
            ("", "CertificateSigningRequest") => FieldSet::of_fields(&[&["spec"], &["status"]]),
            ("status" | "approval", _) => FieldSet::of_fields(&[&["spec"]]),
            _ if self.def.versions.iter().any(|v| v.status) => FieldSet::of_fields(&[&["status"]]),
            _ => FieldSet::default(),
        }
    }
}

/// The data that a write borrows.
struct WriteOf<'a> {
    tracker: &'a Tracker<'a>,
    ignored: FieldSet,
    now: String,
}

impl<'a> WriteOf<'a> {
    fn new(tracker: &'a Tracker<'a>) -> Self {
        Self {
            ignored: tracker.ignored(),
            now: object::now(),
            tracker,
        }
    }

    fn get(&self) -> Write<'_> {
        Write {
            typing: self.tracker,
            api_version: &self.tracker.api_version,
            subresource: self.tracker.subresource,
            ignored: &self.ignored,
            now: &self.now,
        }
    }
}

/// Takes `metadata.managedFields` out of an object; null when there are none.
pub(crate) fn take(object: &mut Value) -> Value {
    object::metadata_mut(object)
        .remove(MANAGED_FIELDS)
        .unwrap_or_default()
}

/// Puts `metadata.managedFields` back.
pub(crate) fn put(object: &mut Value, fields: Value) {
    object::set_meta(object, MANAGED_FIELDS, fields);
}

/// Restores the old timestamps if nothing else changed, so that the update is a no-op.
pub(crate) fn keep_times(old: &Value, new: &mut Value) {
    let [before, after] = [old, new].map(|object| object["metadata"][MANAGED_FIELDS].items());
    if equal_except(old, new, &["metadata"])
        && equal_except(&old["metadata"], &new["metadata"], &[MANAGED_FIELDS])
        && before.len() == after.len()
        && std::iter::zip(before, after).all(|(a, b)| equal_except(a, b, &["time"]))
    {
        put(new, old["metadata"][MANAGED_FIELDS].clone());
    }
}
