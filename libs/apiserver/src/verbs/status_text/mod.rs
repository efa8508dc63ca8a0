//! Patches the status of a custom object in its stored text.
//!
//! This is most of what a hub and an agent write. It is only a shortcut: it never rejects a patch,
//! and leaves anything unusual to the [general path](super::patch), whose result it must equal.

mod splicer;
#[cfg(test)]
mod tests;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

use super::call::Call;
use super::previous;
use crate::model::borrowed::Borrowed;
use crate::model::object::MAX_BYTES;
use crate::resources::managed::excerpt;
use crate::resources::patch::PatchKind;
use crate::schema::{self, Schema};
use crate::store::Stored;
use splicer::Splicer;

const STATUS: &str = "status";

/// The result of a patch.
pub(super) enum Patched {
    Unchanged,
    /// The object to store, without a resource version.
    Draft(Stored),
}

/// Applies the request's patch. Returns `None` if that takes the general path.
pub(super) fn patch(call: &Call, kind: PatchKind, current: &Stored) -> Option<Patched> {
    let schema = status_schema(call).filter(|_| !current.deleting)?;
    let patch = Borrowed::parse(str::from_utf8(&call.body).ok()?)?;
    let bytes = current.text();
    let json = str::from_utf8(&bytes).ok()?;
    let parts: Parts<'_> = serde_json::from_str(json).ok()?;
    if parts.api_version != call.api_version || parts.kind != call.def.kind {
        return None;
    }
    let old = match parts.status {
        Some(status) => Some(Borrowed::parse(status.get())?),
        // The object is older than the default of its status.
        None if schema.default.is_some() => return None,
        None => None,
    };
    let revision = current.revision.to_string();
    let generation = parts.metadata.generation.map(Borrowed::Integer);
    let identity = &[
        ("uid", Some(Borrowed::Text(current.uid().into()))),
        ("resourceVersion", Some(Borrowed::Text((&revision).into()))),
        ("generation", generation),
    ];
    let new = match kind {
        PatchKind::Json => added_status(patch, identity)?,
        PatchKind::Merge => status_changes(patch, identity)?.merged_into(old.as_ref()),
        PatchKind::Strategic => return None,
    };
    if old.as_ref() == Some(&new) {
        return Some(Patched::Unchanged);
    }
    if !schema::conforms(schema, &new) {
        return None;
    }

    let mut text = Splicer::new(json, call.body.len());
    if let Some(managers) = parts.metadata.managed_fields {
        let (old, new) = excerpt::of_change(schema, old.as_ref(), &new)?;
        let [old, new] = [old, Some(new)].map(|it| Value::from_iter(it.map(|it| (STATUS, it))));
        let tracker = call.tracker();
        let updated = tracker.update_json(managers.get().as_bytes(), &old, &new)?;
        text.replace(text.range_of(managers))?.extend(updated);
    }
    // The store appends a resource version to the metadata.
    let end = text.range_of(parts.metadata.resource_version).end;
    let field = format!(r#","resourceVersion":"{revision}""#);
    json[..end].strip_suffix(&field)?;
    text.replace(end - field.len()..end)?;
    let status = if let Some(status) = parts.status {
        text.replace(text.range_of(status))?
    } else {
        let rest = text.replace(json.len() - 1..json.len() - 1)?;
        rest.extend(br#","status":"#);
        rest
    };
    new.write(status);
    let shared = current.whole_len() - current.json_len();
    let text = Some(text.finish()).filter(|text| text.len() + shared < MAX_BYTES / 2)?;
    Stored::from_draft(text, &[]).ok().map(Patched::Draft)
}

/// Returns the schema of the status, if nothing else decides whether a status can be written.
fn status_schema(call: &Call) -> Option<&Schema> {
    let root = call.version().schema.get()?;
    let is_enough = !previous::needs_whole_object(call)
        && call.def.versions.len() == 1
        && !call.server.admission.iter().any(|it| it.reviews_status())
        && !root.depends_on_unchanged("spec")
        && root.required.iter().all(|field| field == "spec")
        && root.rules.as_ref().is_none_or(|it| !it.cover(STATUS));
    root.property(STATUS).filter(|_| is_enough).map(|it| &**it)
}

/// The fields of the metadata that a patch may name as preconditions, with their current values.
type Identity<'a> = &'a [(&'a str, Option<Borrowed<'a>>); 3];

fn holds(identity: Identity<'_>, field: &str, value: &Borrowed<'_>) -> bool {
    (identity.iter()).any(|(name, own)| *name == field && own.as_ref() == Some(value))
}

/// Reads a merge patch that has only a status, and preconditions that hold.
fn status_changes<'a>(patch: Borrowed<'a>, identity: Identity<'_>) -> Option<Borrowed<'a>> {
    let Borrowed::Map(mut fields) = patch else {
        return None;
    };
    let (_, status) = fields.pop().filter(|(name, _)| name == STATUS)?;
    let is_plain = match &fields[..] {
        [] => true,
        [(name, Borrowed::Map(metadata))] if name == "metadata" => {
            metadata.iter().all(|(name, it)| holds(identity, name, it))
        }
        _ => false,
    };
    is_plain.then_some(status)
}

/// Reads a JSON patch that adds the whole status after tests that pass.
fn added_status<'a>(body: Borrowed<'a>, identity: Identity<'_>) -> Option<Borrowed<'a>> {
    let Borrowed::List(mut operations) = body else {
        return None;
    };
    let (path, status) = operation(operations.pop()?, "add")?;
    for test in operations {
        let (path, value) = operation(test, "test")?;
        let field = path.as_str()?.strip_prefix("/metadata/")?;
        holds(identity, field, &value).then_some(())?;
    }
    (path.as_str()? == "/status").then_some(status)
}

/// Returns the path and the value of an operation of this kind.
fn operation<'a>(operation: Borrowed<'a>, kind: &str) -> Option<(Borrowed<'a>, Borrowed<'a>)> {
    let Borrowed::Map(fields) = operation else {
        return None;
    };
    let [(first, op), (second, path), (third, value)] = <[_; 3]>::try_from(fields).ok()?;
    let is_it = [first, second, third] == ["op", "path", "value"] && op.as_str()? == kind;
    is_it.then_some((path, value))
}

/// The parts of a stored object. Any other field would have to be validated.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Parts<'a> {
    kind: &'a str,
    api_version: &'a str,
    metadata: Metadata<'a>,
    #[serde(rename = "spec")]
    _spec: Option<IgnoredAny>,
    #[serde(borrow, default, deserialize_with = "even_null")]
    status: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    #[serde(borrow, default, deserialize_with = "even_null")]
    managed_fields: Option<&'a RawValue>,
    resource_version: &'a RawValue,
    generation: Option<i64>,
}

fn even_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}
