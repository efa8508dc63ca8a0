//! The share of a work's spec that can differ between clusters.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use serde_json::Value;

use super::encoding::FixedManifests;
use super::variables::{self, Usage};

/// What changes the manifests of a work by cluster, besides the variables in them.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The positions of those manifests.
    pub(super) manifests: BTreeSet<usize>,
    /// The variables that the changes bring.
    pub(super) usage: Usage,
    pub(super) has_overrides: bool,
}

/// A spec that is rendered like the whole one, and fails like it.
#[derive(Debug)]
pub(super) struct Frame {
    /// It has null instead of each fixed manifest, so that the others keep their positions.
    pub(super) spec: Value,
    /// For each manifest, whether all clusters get the same.
    is_fixed: Vec<bool>,
    /// As they are, and sealed. Empty until [`Frame::learn`] has seen them rendered.
    fixed: [OnceLock<FixedManifests>; 2],
    pub(super) uses_name: bool,
    /// Whether it has variables or overrides.
    pub(super) can_fail: bool,
    /// Whether those can make it something that is no work spec.
    pub(super) can_be_invalid: bool,
}

impl Frame {
    pub(super) fn new(mut spec: Value, substitutes: bool, changes: &Changes) -> Self {
        let usage = |it: &Value| {
            if substitutes {
                variables::usage(it)
            } else {
                Usage::Nothing
            }
        };
        let mut is_fixed = Vec::new();
        if let Some(Value::Array(manifests)) = spec.pointer_mut("/workload/manifests") {
            for (ordinal, manifest) in manifests.iter_mut().enumerate() {
                let stays =
                    !changes.manifests.contains(&ordinal) && usage(manifest) == Usage::Nothing;
                if stays {
                    *manifest = Value::Null;
                }
                is_fixed.push(stays);
            }
        }
        let used = usage(&spec).max(changes.usage);
        let has_varying_options = (spec.as_object().into_iter().flatten())
            .any(|(field, it)| field != "workload" && usage(it) != Usage::Nothing);
        Self {
            spec,
            is_fixed,
            fixed: Default::default(),
            uses_name: used == Usage::Name,
            can_fail: changes.has_overrides || used != Usage::Nothing,
            can_be_invalid: changes.has_overrides || has_varying_options,
        }
    }

    pub(super) fn fixed(&self, is_sealed: bool) -> Option<&FixedManifests> {
        self.fixed[usize::from(is_sealed)].get()
    }

    /// Takes the fixed manifests from the whole spec of any cluster.
    pub(super) fn learn(&self, whole: &Value, is_sealed: bool) {
        if self.fixed(is_sealed).is_none()
            && let Some(fixed) = FixedManifests::of(whole, &self.is_fixed)
        {
            let _ = self.fixed[usize::from(is_sealed)].set(fixed);
        }
    }
}
