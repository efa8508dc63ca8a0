//! The workloads whose pods are polled without a pass.

use std::collections::BTreeSet;

use muster_api::Condition;
use muster_api::conditions::is_true;
use muster_api::constants::{MANIFEST_DEGRADED, MANIFEST_PROGRESSING};
use muster_api::work::ManifestResourceMeta;

use crate::object_key::key_of;

/// Returns whether the conditions that were derived from an object say that it is ready or has failed.
pub(super) fn has_verdict(derived: Option<&[Condition]>) -> bool {
    derived
        .is_some_and(|all| !is_true(all, MANIFEST_PROGRESSING) || is_true(all, MANIFEST_DEGRADED))
}

/// The watched workloads that reports read again, because their health can change without an event.
#[derive(Debug, Default)]
pub(crate) struct Rechecks {
    /// Whether a pass of this generation has left nothing to wait for. Until then, passes poll a
    /// workload that is ready, because only a pass ends the observation of its work.
    is_released: bool,
    keys: BTreeSet<String>,
}

impl Rechecks {
    pub(crate) const fn end_release(&mut self) {
        self.is_released = true;
    }

    /// Adds a watched object. Returns `false` if passes have to poll it.
    pub(crate) fn admit(
        &mut self,
        meta: &ManifestResourceMeta,
        derived: Option<&[Condition]>,
    ) -> bool {
        let is_added = meta.group == "apps" && (self.is_released || !has_verdict(derived));
        if is_added {
            self.keys.insert(key_of(meta));
        }
        is_added
    }

    pub(crate) fn remove(&mut self, key: &str) {
        self.keys.remove(key);
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.keys.contains(key)
    }

    pub(crate) fn clear(&mut self) {
        self.keys.clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}
