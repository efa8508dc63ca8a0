//! Ties a takeover to the objects of one apply, so that it does not cover those of a later edit.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::set::SetOptions;
use muster_contract::consent::key_of;
use muster_contract::hash::value_hash;
use serde_json::Value;
use serde_json::value::RawValue;

/// Annotation on a set: a digest of the objects for which `--take-over` was given. With other objects,
/// `takeOver` has no effect.
pub const TAKE_OVER_OF_ANNOTATION: &str = "muster.dev/take-over-of";

/// Returns the value of [`TAKE_OVER_OF_ANNOTATION`].
pub fn takeover_scope(template: &Value, options: &SetOptions) -> String {
    let manifests = template["workload"]["manifests"].as_array();
    let keys: BTreeSet<_> = manifests.into_iter().flatten().map(key_of).collect();
    hex::encode(&value_hash(&(keys, &options.parts, &options.overrides, options.substitute))[..8])
}

/// Returns whether the set has other objects than those of its takeover.
pub(super) fn has_ended(
    template: &RawValue,
    options: &SetOptions,
    annotations: Option<&BTreeMap<String, String>>,
) -> bool {
    let scope = annotations.and_then(|it| it.get(TAKE_OVER_OF_ANNOTATION));
    scope.is_some_and(|scope| {
        let template = serde_json::from_str(template.get()).unwrap_or_default();
        *scope != takeover_scope(&template, options)
    })
}
