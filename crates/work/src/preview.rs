//! What a new spec would change on one cluster, for `muster diff`.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::conditions::{FALSE, TRUE, find};
use muster_api::constants::{MANIFEST_APPLIED, MANIFEST_DRIFTED};
use muster_api::work::{FieldValue, ManifestCondition, ManifestWorkSpec, ManifestWorkStatus};
use serde_json::Value;

use crate::conditions::notes::WARNING;
use crate::consent::{key_of, object_key};
use crate::diff::Diff;
use crate::dry_run::{Effect, Removals, Stake};
use crate::inventory::Item;
use crate::manifest::{Gvk, defined_types};
use crate::manifest_config::wildcard_match;
use crate::protection::{deletes_its_claims, is_custom, keep_annotation};
use crate::removal::Keep;
use crate::scaling::Scaling;

/// The changes on one cluster. Clusters with equal previews are shown together.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Preview {
    /// A verb and a diff for each object that would change.
    pub changes: BTreeMap<String, String>,
    /// The error of each object that could not be applied.
    pub errors: BTreeMap<String, String>,
    /// Why this rests on what the hub knows instead of a dry run.
    pub estimated: Option<String>,
    /// The objects among the changes that would be deleted and are data, each with its
    /// [key](object_key).
    pub data: BTreeMap<String, String>,
    /// The custom resources of an estimate, each with its key. They are data if they own claims.
    pub unsure: BTreeMap<String, String>,
    /// Those that would leave the set and stay on the cluster, although nobody has asked for that.
    pub kept: BTreeSet<String>,
    /// Whether the agent deletes data without a consent, as OCM's and earlier releases do.
    pub ignores_protection: bool,
}

/// The manifests of a spec in order, each with the name of its object.
#[derive(Debug, Clone, Default)]
pub struct Manifests(Vec<(String, Value)>);

/// Names an object as a diff does.
pub fn object_name(kind: &str, namespace: &str, name: &str) -> String {
    let slash = if namespace.is_empty() { "" } else { "/" };
    format!("{kind} {namespace}{slash}{name}")
}

/// The kinds that hold data, containers first.
const DATA_KINDS: [&str; 4] = [
    "Namespace",
    "CustomResourceDefinition",
    "PersistentVolumeClaim",
    "PersistentVolume",
];

fn is_one_of(name: &str, kinds: &[&str]) -> bool {
    let kind = name.split(' ').next();
    kind.is_some_and(|kind| kinds.contains(&kind))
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

    /// Returns the manifests of `old` whose objects these lack.
    fn left<'a>(&self, old: &'a Self) -> Vec<&'a (String, Value)> {
        let new = self.by_name();
        let gone = old.0.iter().filter(|(name, _)| !new.contains_key(&**name));
        gone.collect()
    }

    /// Returns the question about the objects of `old` that these lack. `set` is the owner label of
    /// the set's works. With no manifests, it asks what deleting the works would do.
    pub fn removals(&self, old: &Self, set: &str) -> Removals {
        let left = self.left(old);
        let has_container = left
            .iter()
            .any(|(name, _)| is_one_of(name, &DATA_KINDS[..2]));
        let remaining = self.0.iter().filter(|_| has_container);
        Removals {
            set: set.to_owned(),
            objects: left.iter().map(|(_, it)| Item::of(it)).collect(),
            remaining: remaining.map(|(_, it)| Item::of(it)).collect(),
        }
    }

    /// Names the claims that go out of use when these replace `old`; see [`Scaling`].
    pub fn scaled_claims(&self, old: &Self) -> Vec<String> {
        let (old, mut claims) = (old.by_name(), Vec::new());
        for (name, manifest) in &self.0 {
            let namespace = manifest["metadata"]["namespace"].as_str().unwrap_or("");
            let scaling = old.get(&**name).map(|it| Scaling::between(it, manifest));
            let leaving = scaling.unwrap_or_default().leaving.into_iter();
            claims.extend(leaving.map(|it| object_name("PersistentVolumeClaim", namespace, &it)));
        }
        claims
    }

    /// Returns whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether one of these objects may be data. Only its cluster knows for sure.
    pub fn may_hold_data(&self) -> bool {
        self.0.iter().any(|(name, manifest)| {
            let Gvk { group, kind, .. } = Gvk::of(manifest);
            is_one_of(name, &DATA_KINDS) || kind == "StatefulSet" || is_custom(group)
        })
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
    /// Returns a preview with only the objects that would leave the work, going by their manifests.
    fn removals(old: &Manifests, new: &Manifests) -> Self {
        let mut preview = Self::default();
        for (name, manifest) in new.left(old) {
            let effect = match keep_annotation(manifest) {
                Some(key) => Effect::Keep(Keep::Annotated(key).to_string()),
                None if is_one_of(name, &DATA_KINDS[..2]) => {
                    Effect::Delete(vec!["everything in it".to_owned()])
                }
                None if deletes_its_claims(manifest) => {
                    Effect::Delete(vec!["its claims".to_owned()])
                }
                None => Effect::Delete(Vec::new()),
            };
            let is_deleted = matches!(effect, Effect::Delete(_));
            if is_deleted && (is_one_of(name, &DATA_KINDS) || deletes_its_claims(manifest)) {
                preview.data.insert(name.clone(), key_of(manifest));
            } else if is_deleted && is_custom(Gvk::of(manifest).group) {
                preview.unsure.insert(name.clone(), key_of(manifest));
            }
            let text = effect.text().unwrap_or_default();
            preview.changes.insert(name.clone(), text);
        }
        preview
    }

    /// Corrects an estimate for a protected set, whose Namespaces go only if they are empty.
    pub fn assume_protection(&mut self) {
        let is_namespace = |name: &String, _: &mut String| is_one_of(name, &DATA_KINDS[..1]);
        let mut data = std::mem::take(&mut self.data);
        data.retain(|name, key| {
            if is_namespace(name, key) {
                let change = "delete, if nothing is left in it".to_owned();
                self.changes.insert(name.clone(), change);
            }
            !is_namespace(name, key)
        });
        self.data = data;
        for (name, key) in &self.unsure {
            let delete = Effect::Delete(vec!["any claims that it owns".to_owned()]).text();
            self.changes.extend(delete.map(|text| (name.clone(), text)));
            self.data.insert(name.clone(), key.clone());
        }
    }

    /// Adds the claims that StatefulSets no longer use, and that only a protected set keeps.
    pub fn add_scaling(&mut self, old: &Manifests, new: &Manifests, is_protected: bool) {
        for name in new.scaled_claims(old) {
            let effect = if is_protected {
                self.kept.insert(name.clone());
                Effect::Keep(Keep::NoConsent.to_string())
            } else {
                Effect::Delete(Vec::new())
            };
            self.changes.extend(effect.text().map(|text| (name, text)));
        }
    }

    /// Turns the deletions of data into what a protected set does without a consent.
    pub fn keep_data(&mut self) {
        for name in std::mem::take(&mut self.data).into_keys() {
            let kept = if self.unsure.contains_key(&name) {
                Some("keep, if it owns claims".to_owned())
            } else {
                Effect::Keep(Keep::NoConsent.to_string()).text()
            };
            self.changes.extend(kept.map(|text| (name.clone(), text)));
            self.kept.insert(name);
        }
    }

    /// Turns the errors of objects whose type the cluster lacks into creations, if `new` has their
    /// CRD. A dry run does not create that.
    pub fn assume_types_of(&mut self, new: &Manifests) {
        let types: Vec<_> = new.0.iter().flat_map(|(_, it)| defined_types(it)).collect();
        for (name, manifest) in &new.0 {
            let error = self.errors.get(name);
            if error.is_some_and(|it| it.contains("doesn't have a resource type"))
                && types.contains(&Gvk::of(manifest))
            {
                self.errors.remove(name);
                let create = Effect::Create(Diff::between(&Value::Null, manifest));
                self.changes
                    .extend(create.text().map(|it| (name.clone(), it)));
            }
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

    /// Replaces what was estimated with the status of a [dry run](crate::dry_run) of `new`. Returns
    /// `None` if the agent did not understand it, or its status was cut.
    pub fn with_dry_run(self, new: &Manifests, status: &ManifestWorkStatus) -> Option<Self> {
        let entries = &status.resource_status.manifests;
        let is_understood = entries
            .iter()
            .all(|it| it.resource_meta.group != "muster.dev");
        if !is_understood
            || entries.len() < new.0.len()
            || crate::feedback::is_truncated(&status.conditions)
        {
            return None;
        }
        let mut preview = self;
        let (answers, removals) = entries.split_at(new.0.len());
        let names = new.0.iter().map(|(name, _)| name.clone());
        let removals = removals.iter().map(|entry| {
            let meta = &entry.resource_meta;
            (object_name(&meta.kind, &meta.namespace, &meta.name), entry)
        });
        for (name, entry) in names.zip(answers).chain(removals) {
            preview.changes.remove(&name);
            preview.take_stake(&name, entry);
            let text = |type_, status| {
                let found = find(&entry.conditions, type_).filter(|it| it.status == status);
                found.map(|it| (name.clone(), it.message.clone()))
            };
            preview.errors.extend(text(MANIFEST_APPLIED, FALSE));
            preview.changes.extend(text(MANIFEST_DRIFTED, TRUE));
            if let Some(warning) = WARNING.find(&entry.conditions) {
                let change = preview.changes.entry(name);
                let change = change.or_insert_with(|| "no change".to_owned());
                change.extend(["\nwarning: ", &warning.message]);
            }
        }
        preview.assume_types_of(new);
        Some(preview)
    }

    /// Without a word from the agent, an object is data if its manifest looks like it.
    fn take_stake(&mut self, name: &str, entry: &ManifestCondition) {
        let Some(stake) = Stake::read(&entry.conditions) else {
            let has_failed = find(&entry.conditions, MANIFEST_DRIFTED).is_none();
            self.ignores_protection |= self.data.contains_key(name) && !has_failed;
            return;
        };
        self.data.remove(name);
        self.unsure.remove(name);
        let meta = &entry.resource_meta;
        let gvk = Gvk {
            group: &meta.group,
            version: &meta.version,
            kind: &meta.kind,
        };
        match stake {
            Stake::None => {}
            Stake::Kept => self.kept.extend([name.to_owned()]),
            Stake::Deleted => {
                let key = object_key(gvk, &meta.namespace, &meta.name);
                self.data.insert(name.to_owned(), key);
            }
        }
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
        let expected = json!({"K a": "update\n- spec.n[0]: 7\n+ spec.n[0]: 2", "K c": "delete",
            "K d": "create\n+ metadata.name: \"d\"\n+ spec.n[0]: 1"});
        assert_eq!(json!(Preview::estimate(&old, &new, None).changes), expected);
    }

    #[test]
    fn an_estimate_for_a_protected_set_takes_a_custom_resource_for_data() {
        let database =
            json!({"apiVersion": "db.example.com/v1", "kind": "Db", "metadata": {"name": "a"}});
        let old = Manifests::of(&json!({"workload": {"manifests": [database]}}));
        let mut preview = Preview::estimate(&old, &Manifests::default(), None);
        assert!(preview.data.is_empty());
        preview.assume_protection();
        assert_eq!(preview.data["Db a"], "Db.db.example.com a");
        preview.keep_data();
        assert_eq!(preview.changes["Db a"], "keep, if it owns claims");
    }

    #[test]
    fn the_answer_of_another_agent_is_not_taken_for_a_dry_run() {
        let status = json!({"resourceStatus": {"manifests": [{"resourceMeta": {"ordinal": 0, "group": "muster.dev"}}]}});
        let new = Manifests::of(&spec(&[("a", 1)]));
        assert_eq!(
            Preview::default().with_dry_run(&new, &serde_json::from_value(status).unwrap()),
            None
        );
    }
}
