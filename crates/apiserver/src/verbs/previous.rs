//! The state of an object that an update starts from.
//!
//! Most patches change a status or a finalizer, and most of a custom object is its spec. Such a
//! patch carries the spec over as JSON, without decoding, comparing or validating it. kube-apiserver
//! does not reject an unchanged value either (validation ratcheting).

use bytes::Bytes;
use serde_json::Value;

use super::call::Call;
use super::policies::Policies;
use crate::resources::conversion;
use crate::resources::patch::Patch;
use crate::store::Stored;
use crate::wire::encoding::Encoding;

/// A stored object in the request's version.
pub(super) struct Previous {
    pub(super) object: Value,
    /// The spec, if it is left out of `object`.
    pub(super) spec: Option<Bytes>,
}

impl From<Value> for Previous {
    fn from(object: Value) -> Self {
        Self { object, spec: None }
    }
}

impl Previous {
    /// Decodes as much of an object as a patch needs.
    pub(super) fn for_patch(call: &Call, stored: &Stored, patch: &Patch) -> Self {
        if patch.mentions("spec") || needs_spec(call, stored) {
            return call.load(stored).into();
        }
        let (mut object, spec) = stored.without_spec();
        conversion::convert(&mut object, &call.api_version);
        Self { object, spec }
    }
}

/// Returns whether any step of the write looks at a spec that has not changed.
fn needs_spec(call: &Call, stored: &Stored) -> bool {
    // These respond with the decoded object.
    let responds_with_tree =
        call.dry_run() || stored.deleting || call.media.encoding != Encoding::Json;
    let (schema, hook) = (call.version().schema.get(), call.server.admission.as_ref());
    responds_with_tree
        || call.def.builtin.is_some()
        || !call.def.selectable.is_empty()
        || schema.is_some_and(|schema| schema.depends_on_unchanged("spec"))
        || hook.is_some_and(|hook| hook.needs_unchanged_spec())
        || Policies::in_use(&call.server.store)
}
