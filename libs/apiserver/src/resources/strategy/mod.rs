//! Per-type processing of an object between decoding and storage.

mod builtin_validation;
mod defaults;
mod immutable;
mod job;
mod metadata;
mod rbac;
mod server_fields;
mod struct_rules;

use serde_json::Value;

use super::crd;
use super::registry::{ResourceDef, VersionDef};
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::budget::Reserve;
use crate::model::field_error::FieldError;
use crate::model::go_types::{self, Struct};
use crate::model::object::{self, Json};
use crate::model::path::Path;
use crate::schema::{self, Nulls};

pub(crate) use metadata::{prepare_create_metadata, prepare_update_metadata};

/// Which part of an object a write is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Everything but the status.
    Main,
    /// The status alone.
    Status,
    /// A namespace's `spec.finalizers` alone.
    Finalize,
    /// The approval conditions of a certificate request.
    Approval,
    /// A pod's ephemeral containers.
    EphemeralContainers,
}

/// Makes a new object ready for storage: the parts that clients do not decide on.
pub(crate) fn prepare_create(def: &ResourceDef, version: &VersionDef, object: &mut Value) {
    prepare_create_metadata(def, object);
    // A kubelet registers its node together with the status.
    if version.status && &*def.key != "nodes" {
        // kube-apiserver sets the default when it reads the new object back from its storage.
        let status = version.schema.get().and_then(|it| it.property("status"));
        set_field(object, "status", status.and_then(|it| it.default.clone()));
    }
    if let Some(ty) = version.go_type() {
        server_fields::on_create(ty, object);
    }
}

/// Restores the fields that this kind of write may not change.
pub(crate) fn prepare_update(
    def: &ResourceDef,
    version: &VersionDef,
    part: Part,
    old: &Value,
    new: &mut Value,
) {
    match part {
        Part::Main if version.status => copy_field(old, new, "status"),
        Part::Main => {}
        Part::EphemeralContainers => {
            let containers = new["spec"].remove("ephemeralContainers");
            *new = old.clone();
            new["spec"].set("ephemeralContainers", containers);
        }
        Part::Status | Part::Approval => {
            let metadata = new["metadata"].take();
            let [revision, uid] = ["resourceVersion", "uid"].map(|f| metadata.get(f).cloned());
            restore_all_but_status(old, new);
            if def.builtin.is_some() {
                keep_metadata(def, old, new, metadata);
            }
            object::set_meta(new, "resourceVersion", revision.unwrap_or_default());
            if let Some(uid) = uid {
                object::set_meta(new, "uid", uid);
            }
        }
        Part::Finalize => copy_field(old, new, "status"),
    }
    prepare_update_metadata(old, new);
    match (def.builtin.map(|builtin| builtin.kind), part) {
        (Some(kind), Part::Main) => server_fields::on_update(kind, old, new),
        (Some("CertificateSigningRequest"), _) => {
            server_fields::on_certificate_status(part == Part::Approval, old, new);
        }
        _ => {}
    }
    if part != Part::Status && def.counts_generation() && spec_changed(def, version, old, new) {
        object::set_meta(new, "generation", (object::generation(old) + 1).into());
    }
}

/// Copies only what differs, which is little after a patch. Leaves out the managed fields.
fn restore_all_but_status(old: &Value, new: &mut Value) {
    let fields = object::as_object_mut(new);
    fields.retain(|field, value| field == "status" || old.get(field) == Some(value));
    for (field, value) in old.entries() {
        if field == "metadata" {
            let kept = value.entries().filter(|(name, _)| *name != "managedFields");
            let kept = kept.map(|(name, value)| (name.clone(), value.clone()));
            fields.insert(field.clone(), kept.collect());
        } else if field != "status" && !fields.contains_key(field) {
            fields.insert(field.clone(), value.clone());
        }
    }
}

/// Keeps the metadata sent with a built-in type's status, except for the parts that the type
/// protects.
fn keep_metadata(def: &ResourceDef, old: &Value, new: &mut Value, sent: Value) {
    set_field(new, "metadata", Some(sent));
    let kept = match def.kind.as_str() {
        "Deployment" => "labels",
        "Pod" => "ownerReferences",
        _ => return,
    };
    let value = old.pointer(&format!("/metadata/{kept}")).cloned();
    object::set_meta(new, kept, value.unwrap_or_default());
}

fn copy_field(old: &Value, new: &mut Value, field: &str) {
    set_field(new, field, old.get(field).cloned());
}

fn set_field(object: &mut Value, field: &str, value: Option<Value>) {
    let root = object::as_object_mut(object);
    match value {
        Some(value) => root.insert(field.to_owned(), value),
        None => root.remove(field),
    };
}

/// Returns whether a change counts for `metadata.generation`.
fn spec_changed(def: &ResourceDef, version: &VersionDef, old: &Value, new: &Value) -> bool {
    let differs = |path| old.at(path) != new.at(path);
    let counts = |field: &str| field != "metadata" && !(field == "status" && version.status);
    match def.builtin.map(|builtin| builtin.kind) {
        Some("PriorityClass") => false,
        Some("Deployment") if differs("metadata.annotations") => true,
        Some("EndpointSlice") if differs("metadata.labels") => true,
        _ => !old
            .entries()
            .filter(|(f, _)| counts(f))
            .eq(new.entries().filter(|(f, _)| counts(f))),
    }
}

/// Brings a decoded object into its type's shape: names and removes the fields that the type
/// does not have, and sets defaults. `nulls` applies to custom types only.
///
/// # Errors
///
/// Built-in types refuse values of a wrong type here, custom ones while validating.
pub(crate) fn shape(
    def: &ResourceDef,
    version: &VersionDef,
    nulls: Nulls,
    reserve: Reserve<'_>,
    object: &mut Value,
) -> ApiResult<Vec<String>> {
    let normalize = |ty, value: &mut Value, path: Path<'_>| {
        go_types::normalize(ty, value, path)
            .map_err(|e| ApiError::cannot_be_handled(&def.kind, &version.name, &e.to_string()))
    };
    if let Some(ty) = version.go_type() {
        let unknown = normalize(ty, object, Path::ROOT)?;
        defaults::set(ty, object);
        return Ok(unknown);
    }
    let mut unknown = normalize(
        Struct::object_meta(),
        &mut object["metadata"],
        Path::ROOT.field("metadata"),
    )?;
    if let Some(schema) = version.schema.get() {
        unknown.extend(schema::prune(schema, object, true));
        schema::apply_defaults(schema, object, nulls, reserve)?;
    }
    Ok(unknown)
}

/// Checks an object that is about to be stored, except for the CEL rules of its schema.
pub(crate) fn validate(
    def: &ResourceDef,
    version: &VersionDef,
    object: &Value,
    old: Option<(Part, &Value)>,
    errors: &mut Vec<FieldError>,
) {
    let Some(ty) = version.go_type() else {
        if let Some(schema) = version.schema.get() {
            schema::validate(schema, object, errors);
        }
        return;
    };
    if let ("CertificateSigningRequest", Some((part, old))) = (ty.name, old) {
        immutable::check_decisions(part == Part::Approval, object, old, errors);
    }
    let old = old.map(|(_, old)| old);
    if &*def.key == crate::resources::builtin::CRDS {
        crd::validate(object, old, errors);
    } else {
        builtin_validation::validate(ty, object, old, errors);
    }
}
