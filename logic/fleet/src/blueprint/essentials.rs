//! The workloads and the data of a release, and whether the next one drops so many that it may be a slip.

use std::collections::BTreeSet;
use std::fmt;

use muster_contract::consent::key_of;
use muster_contract::manifest::Gvk;
use muster_work::health::replaces_pods;
use muster_work::protection::is_custom;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The most workloads, and the most objects with data, that the record of a release names.
const MAX_RECORDED: usize = 32;

/// The objects of a revision that the brake guards, by their keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Essentials {
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    workloads: BTreeSet<String>,
    /// Claims and volumes. In a revision that has neither those nor workloads, CRDs and custom
    /// resources take their place.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    data: BTreeSet<String>,
    /// The CRDs and custom resources beside those. The brake only looks for earlier data in them.
    #[serde(skip)]
    custom: BTreeSet<String>,
}

/// A change that meets the brake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shrinkage {
    /// It drops workloads or data.
    Drops {
        /// The key of the first.
        first: String,
        /// Whether a workload of the last release stays.
        keeps_workload: bool,
    },
    /// The record does not say what the last release has.
    Unknown,
}

/// Returns the namespace and the name in a key. A workload that changes its kind is still the same.
fn path(key: &str) -> &str {
    key.split_once(' ').map_or(key, |it| it.1)
}

impl Essentials {
    /// Finds them among manifests.
    pub fn of(manifests: impl IntoIterator<Item = Value>) -> Self {
        let mut all = Self::default();
        for manifest in manifests {
            let Gvk { group, kind, .. } = Gvk::of(&manifest);
            let keys = match (group, kind) {
                _ if replaces_pods(group, kind) => &mut all.workloads,
                ("batch", "CronJob") => &mut all.workloads,
                ("", "PersistentVolumeClaim" | "PersistentVolume") => &mut all.data,
                _ if is_custom(group) || kind == "CustomResourceDefinition" => &mut all.custom,
                _ => continue,
            };
            keys.insert(key_of(&manifest));
        }
        if all.is_empty() {
            all.data = std::mem::take(&mut all.custom);
        }
        all
    }

    /// Returns whether there is nothing to guard.
    pub fn is_empty(&self) -> bool {
        self.workloads.is_empty() && self.data.is_empty()
    }

    /// Returns those that a record names. Of too many, it takes an even sample.
    #[must_use]
    pub fn recorded(&self) -> Self {
        let sample = |all: &BTreeSet<String>| {
            let step = all.len().div_ceil(MAX_RECORDED).max(1);
            all.iter().step_by(step).cloned().collect()
        };
        Self {
            workloads: sample(&self.workloads),
            data: sample(&self.data),
            custom: BTreeSet::new(),
        }
    }

    /// Returns the change to `after`, if that drops most of the workloads, or most of the workloads and
    /// the data together.
    pub fn shrinkage(&self, after: &Self) -> Option<Shrinkage> {
        let running: BTreeSet<_> = after.workloads.iter().map(|it| path(it)).collect();
        let workloads = self.workloads.iter();
        let workloads: Vec<_> = workloads.filter(|it| !running.contains(path(it))).collect();
        let data = self.data.difference(&after.data);
        let data: Vec<_> = data.filter(|it| !after.custom.contains(*it)).collect();
        let is_slip = 2 * workloads.len() > self.workloads.len()
            || 2 * (workloads.len() + data.len()) > self.workloads.len() + self.data.len();
        let first = workloads.first().or(data.first()).filter(|_| is_slip)?;
        Some(Shrinkage::Drops {
            first: (*first).clone(),
            keeps_workload: workloads.is_empty() || workloads.len() < self.workloads.len(),
        })
    }
}

impl Shrinkage {
    /// Says what the change does.
    pub fn effect(&self) -> String {
        match self {
            Self::Drops {
                first,
                keeps_workload: false,
            } => format!(
                "this change drops the last workload of the release before it, such as {first}"
            ),
            Self::Drops { first, .. } => {
                format!("this change drops most of the workloads or the data, such as {first}")
            }
            Self::Unknown => "this change may drop workloads or data".to_owned(),
        }
    }
}

impl fmt::Display for Shrinkage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = self.effect();
        write!(
            f,
            "{effect}, and waits for muster rollout approve --removal, or muster apply --yes"
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Reads objects such as `Deployment/web`.
    fn of(objects: &str) -> Essentials {
        Essentials::of(objects.split_whitespace().map(|it| {
            let (kind, name) = it.split_once('/').unwrap();
            let (version, kind) = match kind {
                "Deployment" | "DaemonSet" => ("apps/v1", kind),
                "Claim" => ("v1", "PersistentVolumeClaim"),
                "Widget" => ("example.org/v1", kind),
                _ => ("v1", kind),
            };
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "a"}})
        }))
    }

    #[test]
    fn the_brake_goes_by_the_identity_of_workloads_and_data() {
        for (before, after, is_held) in [
            ("ConfigMap/a ConfigMap/b ConfigMap/c", "ConfigMap/d", false),
            (
                "Deployment/web Service/web",
                "Deployment/db Service/web",
                true,
            ),
            ("Deployment/web Service/web", "Service/web", true),
            ("Deployment/web", "DaemonSet/web", false),
            ("Deployment/a Deployment/b", "Deployment/a", false),
            (
                "Deployment/a Deployment/b Deployment/c",
                "Deployment/a",
                true,
            ),
            ("Deployment/web Claim/a", "Deployment/web", false),
            (
                "Deployment/web Claim/a Claim/b",
                "Deployment/web Claim/c",
                true,
            ),
            ("Deployment/web Claim/a Claim/b", "Claim/a Claim/b", true),
            ("Deployment/web Widget/a Widget/b", "Deployment/web", false),
            ("Widget/a", "Widget/b", true),
            ("Widget/a", "Widget/a Deployment/web", false),
        ] {
            let shrinkage = of(before).recorded().shrinkage(&of(after));
            assert_eq!(shrinkage.is_some(), is_held, "{before} to {after}");
        }
    }

    #[test]
    fn the_record_of_a_large_release_is_a_sample() {
        let first = |count: usize| {
            let all: Vec<_> = (0..count).map(|it| format!("Deployment/{it:04}")).collect();
            of(&all.join(" "))
        };
        let recorded = first(1000).recorded();
        assert_eq!(recorded.workloads.len(), MAX_RECORDED);
        assert!(recorded.shrinkage(&first(600)).is_none());
        assert!(recorded.shrinkage(&first(400)).is_some());
    }
}
