//! What a new spec would change on one cluster, for `muster diff`.

use std::collections::BTreeMap;

use muster_api::conditions::{FALSE, TRUE, find};
use muster_api::constants::{MANIFEST_APPLIED, MANIFEST_DRIFTED};
use muster_api::work::{FieldValue, ManifestCondition, ManifestWorkSpec, ManifestWorkStatus};
use serde_json::Value;

use crate::diff::Diff;
use crate::dry_run::Effect;
use crate::manifest_config::wildcard_match;

/// The changes on one cluster. Clusters with equal previews are shown together.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Preview {
    /// A verb and a diff for each object that would change.
    pub changes: BTreeMap<String, String>,
    /// The error of each object that could not be applied.
    pub errors: BTreeMap<String, String>,
    /// Why this rests on what the hub knows instead of a dry run.
    pub estimated: Option<String>,
}

/// The manifests of a spec in order, each with the name of its object.
#[derive(Debug, Clone, Default)]
pub struct Manifests(Vec<(String, Value)>);

fn object_name(kind: &str, namespace: &str, name: &str) -> String {
    let slash = if namespace.is_empty() { "" } else { "/" };
    format!("{kind} {namespace}{slash}{name}")
}

impl Manifests {
    /// Reads the manifests of a spec.
    pub fn of(spec: &Value) -> Self {
        let all = spec["workload"]["manifests"]
            .as_array()
            .into_iter()
            .flatten();
        let named = all.map(|manifest| {
            let text = |pointer| {
                manifest
                    .pointer(pointer)
                    .and_then(Value::as_str)
                    .unwrap_or_default()
            };
            (
                object_name(
                    text("/kind"),
                    text("/metadata/namespace"),
                    text("/metadata/name"),
                ),
                manifest.clone(),
            )
        });
        Self(named.collect())
    }

    fn by_name(&self) -> BTreeMap<&str, &Value> {
        self.0
            .iter()
            .map(|(name, manifest)| (&**name, manifest))
            .collect()
    }

    /// Returns the positions of the manifests that `old` has in the same form.
    pub fn unchanged(&self, old: &Self) -> Vec<usize> {
        let (old, all) = (old.by_name(), self.0.iter().enumerate());
        all.filter(|(_, (name, manifest))| old.get(&**name) == Some(&manifest))
            .map(|(at, _)| at)
            .collect()
    }

    /// Puts the values that a work has last reported into its manifests, where a path is a plain field.
    pub fn update_from_feedback(&mut self, spec: &ManifestWorkSpec, status: &ManifestWorkStatus) {
        for ManifestCondition {
            resource_meta: meta,
            status_feedback,
            ..
        } in &status.resource_status.manifests
        {
            let Some((_, manifest)) = usize::try_from(meta.ordinal)
                .ok()
                .and_then(|at| self.0.get_mut(at))
            else {
                continue;
            };
            let config = spec.manifest_configs.iter().find(|config| {
                let id = &config.resource_identifier;
                id.resource == meta.resource
                    && wildcard_match(&id.name, &meta.name)
                    && !config.feedback_rules.is_empty()
            });
            let paths = config
                .iter()
                .flat_map(|it| &it.feedback_rules)
                .flat_map(|rule| &rule.json_paths);
            for path in paths
                .filter(|_| manifest["metadata"]["name"] == *meta.name)
                .collect::<Vec<_>>()
            {
                let reported = status_feedback
                    .values
                    .iter()
                    .find(|it| it.name == path.name);
                let pointer = path.path.replace(['.', '['], "/").replace(']', "");
                if let (Some(value), Some(field)) = (
                    reported.and_then(|it| scalar(&it.value)),
                    manifest.pointer_mut(&pointer),
                ) {
                    *field = value;
                }
            }
        }
    }
}

fn scalar(value: &FieldValue) -> Option<Value> {
    let text = value.string.clone().map(Value::from);
    text.or(value.integer.map(Value::from))
        .or(value.boolean.map(Value::from))
}

impl Preview {
    /// Returns a preview with only the objects that would leave the work.
    fn removals(old: &Manifests, new: &Manifests) -> Self {
        let new = new.by_name();
        let gone = old.0.iter().filter(|(name, _)| !new.contains_key(&**name));
        Self {
            changes: gone
                .map(|(name, _)| (name.clone(), "remove from the work".to_owned()))
                .collect(),
            ..Self::default()
        }
    }

    /// Compares the manifests themselves.
    pub fn estimate(old: &Manifests, new: &Manifests, why: Option<&str>) -> Self {
        let (mut preview, known) = (Self::removals(old, new), old.by_name());
        for (name, manifest) in &new.0 {
            let effect = match known.get(&**name) {
                Some(before) => Effect::Update(Diff::between(before, manifest)),
                None => Effect::Create(Diff::between(&Value::Null, manifest)),
            };
            preview
                .changes
                .extend(effect.text().map(|text| (name.clone(), text)));
        }
        Self {
            estimated: why.map(str::to_owned),
            ..preview
        }
    }

    /// Reads the status of a [dry run](crate::dry_run) of `new`. Returns `None` if the agent did not
    /// understand it, or its status was cut.
    pub fn from_dry_run(
        old: &Manifests,
        new: &Manifests,
        status: &ManifestWorkStatus,
    ) -> Option<Self> {
        let entries = &status.resource_status.manifests;
        let is_understood = entries
            .iter()
            .all(|it| it.resource_meta.group != "muster.dev");
        if !is_understood
            || entries.len() != new.0.len()
            || crate::feedback::is_truncated(&status.conditions)
        {
            return None;
        }
        let mut preview = Self::removals(old, new);
        for ((name, _), entry) in new.0.iter().zip(entries) {
            let text = |type_, status| {
                let found = find(&entry.conditions, type_).filter(|it| it.status == status);
                found.map(|it| (name.clone(), it.message.clone()))
            };
            preview.errors.extend(text(MANIFEST_APPLIED, FALSE));
            preview.changes.extend(text(MANIFEST_DRIFTED, TRUE));
        }
        Some(preview)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(objects: &[(&str, i32)]) -> Value {
        let manifest = |(name, n): &(&str, i32)| json!({"kind": "K", "metadata": {"name": name}, "spec": {"n": [n]}});
        json!({"workload": {"manifests": objects.iter().map(manifest).collect::<Vec<_>>()},
            "manifestConfigs": [{"resourceIdentifier": {"resource": "ks", "name": "*"},
                "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [{"name": "n", "path": ".spec.n[0]"}]}]}]})
    }

    #[test]
    fn an_estimate_starts_from_the_last_feedback() {
        let before = spec(&[("a", 1), ("b", 1), ("c", 1)]);
        let (mut old, new) = (
            Manifests::of(&before),
            Manifests::of(&spec(&[("b", 1), ("a", 2), ("d", 1)])),
        );
        assert_eq!(new.unchanged(&old), [0]);
        let status = json!({"resourceStatus": {"manifests": [{"resourceMeta": {"ordinal": 0, "resource": "ks", "name": "a"},
            "statusFeedback": {"values": [{"name": "n", "fieldValue": {"type": "Integer", "integer": 7}}]}}]}});
        old.update_from_feedback(
            &serde_json::from_value(before).unwrap(),
            &serde_json::from_value(status).unwrap(),
        );
        let expected = json!({"K a": "update\n- spec.n[0]: 7\n+ spec.n[0]: 2", "K c": "remove from the work",
            "K d": "create\n+ metadata.name: \"d\"\n+ spec.n[0]: 1"});
        assert_eq!(json!(Preview::estimate(&old, &new, None).changes), expected);
    }

    #[test]
    fn the_answer_of_another_agent_is_not_taken_for_a_dry_run() {
        let status = json!({"resourceStatus": {"manifests": [{"resourceMeta": {"ordinal": 0, "group": "muster.dev"}}]}});
        let new = Manifests::of(&spec(&[("a", 1)]));
        assert_eq!(
            Preview::from_dry_run(&new, &new, &serde_json::from_value(status).unwrap()),
            None
        );
    }
}
