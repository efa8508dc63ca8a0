//! How the work of a protected set protects its data.
//!
//! OCM's agent ignores the label, so a work has stand-ins unless its agent has
//! reported that it follows the label but cannot skip the stand-ins. In a new work, the stand-ins let that
//! agent only read, until the hub has surveyed the cluster.

use std::collections::{BTreeMap, BTreeSet};

use crate::annotations::PROTECT_DATA_LABEL;
use crate::conditions::notes::EXTENSIONS;
use crate::consent::object_key;
use crate::manifest::Gvk;
use muster_api::Condition;
use muster_api::conditions::find;
use muster_api::constants::WORK_APPLIED;
use muster_api::work::{DeleteOption, DeletePropagationPolicyType, ManifestWorkStatus};
use serde_json::Value;

use crate::extensions::{self, STAND_INS};

/// Annotation on the work of a protected set: whether its label or its `deleteOption` protects data.
pub const SAFEGUARD_ANNOTATION: &str = "muster.dev/safeguard";

/// What protects the data of a work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// The agent, which reads the label.
    Label,
    /// Rules that orphan the data, for an agent that ignores the label.
    DeleteOption,
    /// The same rules, and a strategy with which such an agent writes nothing.
    ReadOnly,
}

impl Safeguard {
    /// Returns the value of the annotation.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Label => "Label",
            Self::DeleteOption => "DeleteOption",
            Self::ReadOnly => "ReadOnly",
        }
    }

    /// Reads the annotations of a work.
    pub fn read(annotations: &BTreeMap<String, String>) -> Option<Self> {
        let text = annotations.get(SAFEGUARD_ANNOTATION)?;
        let mut all = [Self::Label, Self::DeleteOption, Self::ReadOnly].into_iter();
        all.find(|it| it.as_str() == text)
    }

    /// Returns what a work with this safeguard should have, going by its agent's report.
    ///
    /// The annotation is written together with a spec. An agent that has applied that spec has
    /// therefore seen the label, which would not be certain if the label had come alone.
    #[must_use]
    pub fn needed(
        self,
        labels: &BTreeMap<String, String>,
        conditions: &[Condition],
        generation: i64,
        has_other_agent: bool,
    ) -> Self {
        let follows = |key| extensions::follows(key, conditions, generation);
        let is_other = match self {
            Self::ReadOnly => has_other_agent,
            Self::Label | Self::DeleteOption => is_ignored(labels, conditions, generation),
        };
        if is_other {
            Self::DeleteOption
        } else if follows(PROTECT_DATA_LABEL) && !follows(STAND_INS) {
            Self::Label
        } else {
            self
        }
    }
}

/// Marks a [sealed](seal) manifest.
const SEAL: (&str, i64) = ("deletionGracePeriodSeconds", 12_345);

/// Makes a cluster refuse each write of a manifest as it is. OCM's agent tries one in spite of `ReadOnly`
/// if the hub has guessed the name of the resource wrongly.
///
/// A cluster creates no object with a version, and lets no update set a grace period. Invalid metadata
/// would not do, because a hub on Kubernetes checks that of a manifest.
pub fn seal(manifest: &mut Value) {
    if let Some(Value::Object(metadata)) = manifest.get_mut("metadata") {
        metadata.entry("resourceVersion").or_insert("1".into());
        metadata.insert(SEAL.0.to_owned(), SEAL.1.into());
    }
}

/// Undoes [`seal`].
pub fn unseal(manifest: &mut Value) {
    if let Some(Value::Object(metadata)) = manifest.get_mut("metadata")
        && metadata.get(SEAL.0).is_some_and(|it| it == SEAL.1)
    {
        metadata.retain(|field, it| field != SEAL.0 && (field != "resourceVersion" || it != "1"));
    }
}

/// Returns whether an agent has reported on this generation of a protected work, and ignores the label.
pub fn is_ignored(
    labels: &BTreeMap<String, String>,
    conditions: &[Condition],
    generation: i64,
) -> bool {
    let applied = find(conditions, WORK_APPLIED);
    extensions::is_protected(labels)
        && applied.is_some_and(|it| it.observed_generation == Some(generation))
        && !extensions::follows(PROTECT_DATA_LABEL, conditions, generation)
}

/// Returns whether the last report on a protected work is from an agent that ignores the label, and
/// follows the stand-ins.
pub fn was_ignored(labels: &BTreeMap<String, String>, conditions: &[Condition]) -> bool {
    let generation = find(conditions, WORK_APPLIED).and_then(|it| it.observed_generation);
    generation.is_some_and(|it| {
        is_ignored(labels, conditions, it) && !extensions::follows(STAND_INS, conditions, it)
    })
}

/// Returns whether muster's agent has reported on the generation that was applied last.
pub fn has_own_report(conditions: &[Condition]) -> bool {
    let both = EXTENSIONS
        .find(conditions)
        .zip(find(conditions, WORK_APPLIED));
    both.is_some_and(|(note, applied)| note.observed_generation == applied.observed_generation)
}

/// Removes what muster's agent has reported from the conditions of a work that another agent has
/// [applied since](was_ignored). That agent neither updates nor removes it.
pub fn drop_leftovers(conditions: &mut Vec<Condition>) {
    if let Some(last) = EXTENSIONS.find(conditions).map(|it| it.observed_generation) {
        conditions.retain(|it| it.type_ == WORK_APPLIED || it.observed_generation > last);
    }
}

/// The kinds that a rule names for certain, even before a status has the object: group, resource and kind.
const KNOWN_KINDS: [(&str, &str, &str); 6] = [
    ("", "namespaces", "Namespace"),
    ("", "persistentvolumeclaims", "PersistentVolumeClaim"),
    ("", "persistentvolumes", "PersistentVolume"),
    ("", "secrets", "Secret"),
    ("apps", "statefulsets", "StatefulSet"),
    (
        "apiextensions.k8s.io",
        "customresourcedefinitions",
        "CustomResourceDefinition",
    ),
];

/// Returns the keys of the objects that the orphaning rules of a work keep on the cluster.
pub fn orphaned(option: Option<&DeleteOption>, status: &ManifestWorkStatus) -> BTreeSet<String> {
    let option =
        option.filter(|it| it.propagation_policy == DeletePropagationPolicyType::SelectivelyOrphan);
    let selective = option.and_then(|it| it.selectively_orphans.as_ref());
    let rules = selective.into_iter().flat_map(|it| &it.orphaning_rules);
    let rules: BTreeSet<_> = rules
        .map(|it| [&it.group, &it.resource, &it.namespace, &it.name])
        .collect();
    let objects = status
        .resource_status
        .manifests
        .iter()
        .map(|it| &it.resource_meta);
    let objects = objects.filter(|it| {
        // An object whose type the cluster lacks does not exist.
        it.resource.is_empty()
            || rules.contains(&[&it.group, &it.resource, &it.namespace, &it.name])
    });
    let keys = objects.map(|it| {
        let gvk = Gvk {
            group: &it.group,
            version: &it.version,
            kind: &it.kind,
        };
        object_key(gvk, &it.namespace, &it.name)
    });
    let known = rules
        .iter()
        .filter_map(|&[group, resource, namespace, name]| {
            let mut kinds = KNOWN_KINDS.into_iter();
            let (group, _, kind) =
                kinds.find(|it| (it.0, it.1) == (group.as_str(), resource.as_str()))?;
            let gvk = Gvk {
                group,
                version: "v1",
                kind,
            };
            Some(object_key(gvk, namespace, name))
        });
    keys.chain(known).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rule_keeps_a_claim_that_the_status_has_yet_to_show() {
        let rule = |group: &str, resource: &str| json!({"group": group, "resource": resource, "namespace": "shop", "name": "data"});
        let rules = [rule("", "persistentvolumeclaims"), rule("a.org", "guesses")];
        let option = json!({"propagationPolicy": "SelectivelyOrphan",
            "selectivelyOrphans": {"orphaningRules": rules}});
        let option: DeleteOption = serde_json::from_value(option).unwrap();
        let keys = orphaned(Some(&option), &ManifestWorkStatus::default());
        assert_eq!(Vec::from_iter(keys), ["PersistentVolumeClaim shop/data"]);
    }
}
