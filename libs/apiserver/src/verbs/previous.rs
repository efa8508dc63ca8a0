//! The state of an object that a patch starts from.
//!
//! Most patches change either the spec, the status or a finalizer. The other large fields of a
//! custom object are carried over as JSON, without being decoded, compared or validated.
//! kube-apiserver does not reject an unchanged value either (validation ratcheting).

use super::call::Call;
use super::sent_spec::Sent;
use crate::model::api_error::ApiResult;
use crate::model::object::MANAGED_FIELDS;
use crate::resources::conversion;
use crate::resources::patch::Patch;
use crate::store::{Partial, Stored};
use crate::wire::encoding::Encoding;

/// The paths of the fields that are worth omitting.
const LARGE_FIELDS: [&[&str]; 3] = [&["spec"], &["status"], &["metadata", MANAGED_FIELDS]];

/// Decodes as much of an object as a patch needs, in the request's version.
pub(super) fn for_patch(call: &Call, stored: &Stored, patch: &Patch) -> ApiResult<Partial> {
    if needs_whole_object(call) {
        return Ok(call.load(stored)?.into());
    }
    let schema = call.version().schema.get();
    let is_needed = |path: &[&str]| {
        patch.mentions(path) || schema.is_some_and(|schema| schema.depends_on_unchanged(path[0]))
    };
    let unneeded = LARGE_FIELDS.into_iter().filter(|path| !is_needed(path));
    let names: Vec<_> = unneeded.filter_map(|path| path.last().copied()).collect();
    decode(call, stored, &names)
}

/// Like [`for_patch`], for a deletion. It leaves a shared spec unread.
pub(super) fn for_deletion(call: &Call, stored: &Stored, dry_run: bool) -> ApiResult<Partial> {
    if dry_run || !stored.is_outlined() || needs_whole_object(call) {
        return Ok(call.load(stored)?.into());
    }
    decode(call, stored, &["spec", "status"])
}

fn decode(call: &Call, stored: &Stored, omitted: &[&'static str]) -> ApiResult<Partial> {
    // The last state of an object that is being deleted may be stored again.
    let partial = if matches!(call.sent, Sent::Admitted { .. }) && !stored.deleting {
        Partial::decode(&stored.with_outline(), omitted)
    } else {
        if !omitted.contains(&"spec") {
            call.reserve_spec(stored)?;
        }
        stored.without(omitted)
    };
    let mut partial = partial.map_err(|error| call.undecodable(stored, &error))?;
    conversion::convert(&mut partial.object, &call.api_version);
    Ok(partial)
}

/// Returns whether any step of the write looks at fields that have not changed.
pub(super) fn needs_whole_object(call: &Call) -> bool {
    // These respond with the decoded object.
    let responds_with_tree = call.dry_run() || call.media.encoding != Encoding::Json;
    responds_with_tree
        || call.def.builtin.is_some()
        || !call.def.selectable.is_empty()
        || call
            .server
            .admission
            .iter()
            .any(|hook| hook.needs_unchanged_fields())
        || call.has_policies()
}
