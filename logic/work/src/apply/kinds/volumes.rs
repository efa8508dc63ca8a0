//! Volumes and claims: the cluster decides how they are bound.

use serde_json::Value;

use super::fields::{Object, preserve};
use super::rule::Rule;

/// Preserves spec fields that the cluster fills in and the manifest leaves unset.
fn preserve_in_spec(desired: &mut Object, live: &Object, fields: &[&str]) {
    if let Some(Value::Object(spec)) = desired.get_mut("spec")
        && let Some(Value::Object(live)) = live.get("spec")
    {
        for field in fields {
            preserve(spec, live, field);
        }
    }
}

/// Differs from upstream: upstream's updates release a volume from its claim.
#[derive(Debug)]
pub(super) struct PersistentVolume;

impl Rule for PersistentVolume {
    fn preserve(&self, desired: &mut Object, live: &Object) {
        preserve_in_spec(desired, live, &["claimRef"]);
    }
}

/// Differs from upstream: upstream's updates drop the bound volume from the claim, so the server
/// rejects them even if only a label changed.
#[derive(Debug)]
pub(super) struct PersistentVolumeClaim;

impl Rule for PersistentVolumeClaim {
    fn preserve(&self, desired: &mut Object, live: &Object) {
        let assigned = [
            "volumeName",
            "storageClassName",
            "dataSource",
            "dataSourceRef",
        ];
        preserve_in_spec(desired, live, &assigned);
    }

    /// Defaults to applied: fields cannot be removed from a claim's spec, so an update would not
    /// help.
    fn is_applied(&self, _live: &Object, _desired: &Object, known: Option<bool>) -> bool {
        known.unwrap_or(true)
    }
}
