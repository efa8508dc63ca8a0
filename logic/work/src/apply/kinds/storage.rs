//! StorageClass and CSIDriver: most fields are immutable, so changes recreate the object.

use serde_json::json;

use super::fields::{Object, entries, fill, metadata_value, object};
use super::rule::{Rule, contains_desired_fields, other_fields_match, owned_fields_match};
use super::spec_hash::{self, Spec};
use crate::apply::ApplyError;
use crate::apply::same::same;

/// Marks the default class. A value already set on the cluster takes precedence.
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
const REMOVE_DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class-";

/// Immutable fields of a StorageClass.
const IMMUTABLE_FIELDS: [&str; 4] = [
    "provisioner",
    "parameters",
    "reclaimPolicy",
    "volumeBindingMode",
];

#[derive(Debug)]
pub(super) struct StorageClass;

impl Rule for StorageClass {
    fn preserve(&self, desired: &mut Object, live: &Object) {
        if let Some(is_default) = metadata_value(live, "annotations", DEFAULT_CLASS)
            && let Some(metadata) = entries(desired, "metadata")
            && let Some(annotations) = entries(metadata, "annotations")
        {
            annotations.remove(REMOVE_DEFAULT_CLASS);
            annotations.insert(DEFAULT_CLASS.into(), is_default.into());
        }
    }

    fn owned(&self) -> &'static [&'static str] {
        &[
            "provisioner",
            "parameters",
            "reclaimPolicy",
            "volumeBindingMode",
            "allowVolumeExpansion",
            "mountOptions",
            "allowedTopologies",
        ]
    }

    fn fill_defaults(&self, class: &mut Object) {
        fill(class, "reclaimPolicy", "Delete");
        fill(class, "volumeBindingMode", "Immediate");
    }

    fn must_recreate(&self, live: &Object, desired: &Object) -> bool {
        let (mut live, mut desired) = (live.clone(), desired.clone());
        self.fill_defaults(&mut live);
        self.fill_defaults(&mut desired);
        !IMMUTABLE_FIELDS
            .iter()
            .all(|field| same(field, live.get(*field), desired.get(*field)))
    }
}

/// The spec hash annotation identifies the manifest that created the driver. The spec is checked
/// even if the hash matches.
///
/// Differs from upstream: if the spec matches but the annotation is missing or different, only the
/// annotation is updated. Upstream recreates the driver, and does not repair a spec whose
/// annotation matches.
#[derive(Debug)]
pub(super) struct CsiDriver;

impl Rule for CsiDriver {
    fn prepare(&self, manifest: &mut Object) -> Result<(), ApplyError> {
        spec_hash::annotate(manifest, Spec::CsiDriver);
        Ok(())
    }

    fn owned(&self) -> &'static [&'static str] {
        &["spec"]
    }

    fn fill_defaults(&self, driver: &mut Object) {
        let Some(spec) = object(driver, "spec") else {
            return;
        };
        fill(spec, "attachRequired", true);
        fill(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
        fill(spec, "volumeLifecycleModes", json!(["Persistent"]));
        for flag in [
            "podInfoOnMount",
            "storageCapacity",
            "requiresRepublish",
            "seLinuxMount",
        ] {
            fill(spec, flag, false);
        }
    }

    /// Treats a driver without a hash as applied, so it is left alone if it has the desired fields.
    fn is_applied(&self, live: &Object, desired: &Object, known: Option<bool>) -> bool {
        let recorded = spec_hash::matches_recorded(live, desired);
        recorded.or(known).unwrap_or(true)
    }

    /// Requires only the desired fields if this manifest created the driver. An unknown default
    /// from a newer server must not cause it to be recreated.
    fn is_current(&self, live: &Object, desired: &Object, applied: bool) -> bool {
        if applied {
            contains_desired_fields(live, desired, &[])
        } else {
            owned_fields_match(self, live, desired)
                && other_fields_match(live, desired, self.owned())
        }
    }

    fn must_recreate(&self, _live: &Object, _desired: &Object) -> bool {
        true
    }
}
