//! What a new spec would change on one cluster, for `muster diff`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use muster_api::conditions::{FALSE, TRUE, find};
use muster_api::constants::MANIFEST_APPLIED;
use muster_api::work::{
    FieldValue, ManifestCondition, ManifestResourceMeta, ManifestWorkSpec, ManifestWorkStatus,
    StatusFeedbackResult,
};
use muster_contract::reasons::{MANIFEST_DRIFTED, REASON_KEY_PROTECTED};
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::keys::Keys;
use crate::manifest_config::wildcard_match;
use crate::operators::leaving_operators;
use crate::protection::{deletes_its_claims, has_kept_values, is_custom, keep_annotation};
use crate::removal::Keep;
use crate::scaling::Scaling;
use muster_contract::conditions::notes::{WARNING, WITHHELD};
use muster_contract::consent::{key_of, object_key};
use muster_contract::diff::Diff;
use muster_contract::dry_run::{Effect, Removals, Stake};
use muster_contract::hook_events::{DELETE_EVENTS, RELEASE_EVENTS, events, variants};
use muster_contract::inventory::Item;
use muster_contract::manifest::{Gvk, defined_types};

/// What goes with a claim whose volume cannot be read.
pub const UNKNOWN_VOLUME: &str = "its volume, unless the reclaim policy is Retain";

/// The changes on one cluster. Objects are named by their [keys](object_key).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preview {
    /// What would happen to each object that changes.
    pub changes: BTreeMap<String, Change>,
    /// The error of each object that could not be applied.
    pub errors: BTreeMap<String, String>,
    /// The Secrets among the errors that would lose values which data needs.
    pub replaced_keys: BTreeSet<String>,
    /// The warnings of the cluster's API server.
    pub warnings: BTreeMap<String, String>,
    /// The delete hooks that would run, each with its events.
    pub hooks: BTreeMap<String, Vec<&'static str>>,
    /// The objects among the errors whose type the cluster does not serve.
    pub unserved: BTreeSet<String>,
    /// Why this rests on what the hub knows instead of a dry run.
    pub estimated: Option<String>,
    /// The objects among the changes that would be deleted and are data.
    pub data: BTreeSet<String>,
    /// The objects of an estimate for which only the cluster knows whether they are data.
    pub doubts: BTreeMap<String, Doubt>,
    /// The objects that would leave the set and stay on the cluster, although nobody has asked for that.
    pub kept: BTreeSet<String>,
    /// The custom resources whose operator may leave, each with the workloads in question.
    pub unmanaged: BTreeMap<String, Vec<String>>,
    /// The objects that leave the set and do not ask to be kept. Empty unless `unmanaged` has entries.
    pub leaving: BTreeSet<String>,
    /// Whether the agent deletes data without a consent, as OCM's agent does.
    pub ignores_protection: bool,
}

/// What a manifest does not tell about its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    /// Whether the Namespace is empty.
    Contents,
    /// Whether the CRD has resources that stay.
    Resources,
    /// Whether the custom resource is data.
    Custom,
    /// Whether data stays that the Secret may be the key to.
    Key,
}

/// What would happen to one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// An effect that follows from the manifests.
    Effect(Effect),
    /// An agent's description of an effect. It is only printed; the [`Stake`] says whether data goes.
    Reported(String),
    /// A Namespace or a CRD goes if it is empty.
    DeleteIfEmpty,
    /// A custom resource goes unless it is data.
    DeleteUnlessData,
    /// A Secret goes with the last data that may need it.
    DeleteUnlessDataStays,
}

/// A verb on the first line, and the diff below.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Effect(effect) => f.write_str(&effect.text().unwrap_or_default()),
            Self::Reported(text) => f.write_str(text),
            Self::DeleteIfEmpty => f.write_str("delete, if nothing is left in it"),
            Self::DeleteUnlessDataStays => f.write_str("delete, unless data of the set stays"),
            Self::DeleteUnlessData => f.write_str("delete, unless it is data"),
        }
    }
}

impl Serialize for Change {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The manifests of a spec in order, each with the key of its object.
#[derive(Debug, Clone, Default)]
pub struct Manifests(Vec<(String, Arc<Value>)>);

/// The last diff of each object. The next cluster mostly has the very same manifests.
#[derive(Debug, Default)]
pub struct Diffs(BTreeMap<String, Compared>);

/// The old manifest, the new one, and their diff.
type Compared = (Option<Arc<Value>>, Arc<Value>, Diff);

impl Diffs {
    fn between(&mut self, key: &str, before: Option<&Arc<Value>>, after: &Arc<Value>) -> Diff {
        if let Some((old, new, diff)) = self.0.get(key)
            && (old.as_ref(), new) == (before, after)
        {
            return diff.clone();
        }
        let diff = Diff::between(before.map_or(&Value::Null, |it| it), after);
        let entry = (before.cloned(), Arc::clone(after), diff.clone());
        self.0.insert(key.to_owned(), entry);
        diff
    }
}

const NAMESPACE: (&str, &str) = ("", "Namespace");
const SECRET: (&str, &str) = ("", "Secret");
const CLAIM: (&str, &str) = ("", "PersistentVolumeClaim");
const DEFINITION: (&str, &str) = ("apiextensions.k8s.io", "CustomResourceDefinition");

fn type_of(manifest: &Value) -> (&str, &str) {
    let Gvk { group, kind, .. } = Gvk::of(manifest);
    (group, kind)
}

fn is_container(manifest: &Value) -> bool {
    [NAMESPACE, DEFINITION].contains(&type_of(manifest))
}

fn holds_data(manifest: &Value) -> bool {
    let storage = [CLAIM, ("", "PersistentVolume")];
    is_container(manifest) || storage.contains(&type_of(manifest))
}

impl Manifests {
    /// Reads the manifests of a spec.
    pub fn of(spec: &Value) -> Self {
        let all = spec["workload"]["manifests"].as_array();
        Self::new(all.cloned().unwrap_or_default())
    }

    /// Takes manifests in their order.
    pub fn new(all: Vec<impl Into<Arc<Value>>>) -> Self {
        let all = all.into_iter().map(Into::into);
        Self(all.map(|it| (key_of(&it), it)).collect())
    }

    fn values(&self) -> impl Iterator<Item = &Value> {
        self.0.iter().map(|it| &*it.1)
    }

    fn by_name(&self) -> BTreeMap<&str, &Arc<Value>> {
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

    /// Returns the positions of the Secrets that `old` has in any form.
    pub fn known_secrets(&self, old: &Self) -> Vec<usize> {
        let (old, all) = (old.by_name(), self.0.iter().enumerate());
        all.filter(|(_, (name, it))| type_of(it) == SECRET && old.contains_key(&**name))
            .map(|(at, _)| at)
            .collect()
    }

    /// Returns the keys that their workloads use.
    pub fn keys(&self) -> Keys {
        Keys::of(self.values())
    }

    /// Returns whether one of these is among the `keys`.
    pub fn has_any(&self, keys: &Keys) -> bool {
        self.0.iter().any(|it| keys.has(&it.1))
    }

    /// Returns the manifests of `old` whose objects these lack.
    fn left<'a>(&self, old: &'a Self) -> Vec<&'a (String, Arc<Value>)> {
        let new = self.by_name();
        let gone = old.0.iter().filter(|(name, _)| !new.contains_key(&**name));
        gone.collect()
    }

    /// Returns the question about the objects of `old` that these lack. `set` is the owner label of
    /// the set's works. With no manifests, it asks what deleting the works would do.
    pub fn removals(&self, old: &Self, set: &str) -> Removals {
        let mut left = self.left(old);
        // A long query is split. Secrets, claims and StatefulSets go first to stay together, because a
        // key is deleted only if its data is.
        left.sort_by_key(|(_, it)| {
            ![SECRET, CLAIM, ("apps", "StatefulSet")].contains(&type_of(it))
        });
        // A custom resource can own a container, and a Secret can be the key to data.
        let may_be_needed =
            |it: &Value| is_container(it) || is_custom(type_of(it).0) || has_kept_values(it);
        let is_asked = left.iter().any(|(_, it)| may_be_needed(it));
        let remaining = self.0.iter().filter(|_| is_asked);
        Removals {
            set: set.to_owned(),
            objects: left.iter().map(|(_, it)| Item::of(it)).collect(),
            remaining: remaining.map(|(_, it)| Item::of(it)).collect(),
        }
    }

    /// Names the claims that go out of use when these replace `old`; see [`Scaling`].
    pub fn scaled_claims(&self, old: &Self) -> Vec<String> {
        let (old, mut claims) = (old.by_name(), Vec::new());
        let claim = Gvk::new("v1", "PersistentVolumeClaim");
        for (name, manifest) in &self.0 {
            let namespace = manifest["metadata"]["namespace"].as_str().unwrap_or("");
            let scaling = old.get(&**name).map(|it| Scaling::between(it, manifest));
            let leaving = scaling.unwrap_or_default().leaving.into_iter();
            claims.extend(leaving.map(|it| object_key(claim, namespace, &it)));
        }
        claims
    }

    /// Names the custom resources of `old` whose [operator](crate::operators) these lack, each with the
    /// workloads that may be its operator.
    pub fn unmanaged(&self, old: &Self) -> BTreeMap<String, Vec<String>> {
        let leaving: Vec<_> = self.left(old).into_iter().map(|it| &*it.1).collect();
        let [before, after]: [Vec<_>; 2] = [old, self].map(|all| all.values().collect());
        let (mut by_group, mut unmanaged) = (BTreeMap::new(), BTreeMap::new());
        for (key, manifest) in old.0.iter().filter(|_| !leaving.is_empty()) {
            let group = type_of(manifest).0;
            let operators = by_group
                .entry(group)
                .or_insert_with(|| leaving_operators(group, &before, &after, &leaving));
            if !operators.is_empty() {
                unmanaged.insert(key.clone(), operators.clone());
            }
        }
        unmanaged
    }

    /// Returns the objects that show whether a cluster has this application.
    pub fn evidence(&self) -> Vec<Item> {
        crate::plan::release::evidence(self.values())
    }

    /// Returns whether `old` has the same manifests, in any order.
    pub fn equals(&self, old: &Self) -> bool {
        self.by_name() == old.by_name()
    }

    /// Returns whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether one of these objects may be data. Only its cluster knows for sure.
    pub fn may_hold_data(&self) -> bool {
        self.0.iter().any(|(_, manifest)| {
            let type_ = type_of(manifest);
            holds_data(manifest)
                || type_ == ("apps", "StatefulSet")
                || is_custom(type_.0)
                || has_kept_values(manifest)
        })
    }

    /// Puts the values that a work has last reported into its manifests, where a path is a plain field.
    pub fn update_from_feedback(
        &mut self,
        spec: &ManifestWorkSpec,
        feedback: &[(ManifestResourceMeta, StatusFeedbackResult)],
    ) {
        for (meta, status_feedback) in feedback {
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
                if let Some(value) = reported.and_then(|it| scalar(&it.value))
                    && manifest.pointer(&pointer).is_some_and(|it| *it != value)
                    && let Some(field) = Arc::make_mut(manifest).pointer_mut(&pointer)
                {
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
    /// Notes the effect on an object, unless nothing would change.
    pub fn add(&mut self, key: &str, effect: Effect) {
        if !matches!(&effect, Effect::Update(diff) if diff.is_empty()) {
            self.changes.insert(key.to_owned(), Change::Effect(effect));
        }
    }

    /// Adds an object that would leave the work, going by its manifest.
    fn add_removal(&mut self, key: &str, manifest: &Value, keys: &Keys) {
        if let Some(annotation) = keep_annotation(manifest) {
            return self.add(key, Effect::Keep(Keep::Annotated(annotation).to_string()));
        }
        let claims = deletes_its_claims(manifest)
            .then_some("its claims, and their volumes unless the reclaim policy is Retain");
        let volume = (type_of(manifest) == CLAIM).then_some(UNKNOWN_VOLUME);
        let contents = is_container(manifest).then_some("everything in it");
        let with = contents.or(claims).or(volume).map(str::to_owned);
        if with.is_some() || holds_data(manifest) {
            self.data.insert(key.to_owned());
        }
        self.add(key, Effect::Delete(Vec::from_iter(with)));
        let doubt = match type_of(manifest) {
            NAMESPACE => Doubt::Contents,
            DEFINITION => Doubt::Resources,
            (group, _) if is_custom(group) => Doubt::Custom,
            _ if has_kept_values(manifest) || keys.has(manifest) => Doubt::Key,
            _ => return,
        };
        self.doubts.insert(key.to_owned(), doubt);
    }

    /// Corrects an estimate for a protected set, whose Namespaces go only if they are empty.
    pub fn assume_protection(&mut self) {
        for (key, doubt) in &self.doubts {
            let change = match doubt {
                Doubt::Contents => {
                    self.data.remove(key);
                    Change::DeleteIfEmpty
                }
                Doubt::Resources => continue,
                Doubt::Key => {
                    self.data.insert(key.clone());
                    Change::DeleteUnlessDataStays
                }
                Doubt::Custom => {
                    self.data.insert(key.clone());
                    Change::Effect(Effect::Delete(vec![
                        "any data that it owns, or that its finalizers delete".to_owned(),
                    ]))
                }
            };
            self.changes.insert(key.clone(), change);
        }
    }

    /// Adds the claims that StatefulSets no longer use, and that only a protected set keeps.
    pub fn add_scaling(&mut self, old: &Manifests, new: &Manifests, is_protected: bool) {
        for key in new.scaled_claims(old) {
            if is_protected {
                self.keep(key);
            } else {
                self.add(&key, Effect::Delete(Vec::new()));
            }
        }
    }

    /// Adds the hooks that run when the works with these manifests are deleted.
    pub fn add_delete_hooks(&mut self, old: &Manifests) {
        for (key, manifest) in &old.0 {
            let mut own = events(manifest);
            own.extend(variants(manifest).iter().flat_map(events));
            own.retain(|it| DELETE_EVENTS.contains(it));
            if !own.is_empty() {
                self.hooks.insert(key.clone(), own);
            }
        }
    }

    /// Describes the custom resources that stay although their operator may go.
    pub fn without_operator(&self) -> impl Iterator<Item = String> {
        let goes = |key: &String| self.leaving.contains(key) && !self.kept.contains(key);
        self.unmanaged.iter().filter_map(move |(key, operators)| {
            let going = operators.iter().filter(|it| goes(it));
            let going: Vec<_> = going.map(String::as_str).collect();
            (!goes(key) && !going.is_empty())
                .then(|| format!("{key} stays, but its operator may go: {}", going.join(", ")))
        })
    }

    /// Takes note of the operators that leave when `new` replaces `old`.
    pub fn add_operators(&mut self, old: &Manifests, new: &Manifests) {
        self.unmanaged = new.unmanaged(old);
        let left = new.left(old).into_iter();
        let left = left.filter(|it| !self.unmanaged.is_empty() && keep_annotation(&it.1).is_none());
        self.leaving = left.map(|it| it.0.clone()).collect();
    }

    /// Returns the object keys that a consent has to name. An estimate cannot know whether a custom
    /// resource is namespaced, so it names the resource with and without its namespace.
    pub fn consent_keys(&self) -> BTreeSet<String> {
        let is_doubtful = |key: &&String| self.doubts.get(*key) == Some(&Doubt::Custom);
        let bare = self.data.iter().filter(is_doubtful).filter_map(|key| {
            let (type_, path) = key.split_once(' ')?;
            Some(format!("{type_} {}", path.split_once('/')?.1))
        });
        bare.chain(self.data.iter().cloned()).collect()
    }

    /// Turns the deletions of data into what a protected set does without a consent.
    pub fn keep_data(&mut self) {
        for key in std::mem::take(&mut self.data) {
            self.keep(key);
        }
    }

    /// Keeps the objects that the hub has [orphaned](muster_contract::safeguard::orphaned) for another agent.
    pub fn keep_orphaned(&mut self, orphaned: &BTreeSet<String>, new: &Manifests) {
        let staying = new.by_name();
        for (key, change) in &mut self.changes {
            // A manifest may have a namespace although its kind has none.
            let bare = key.split_once(' ').zip(key.split_once('/'));
            let bare = bare.map(|((type_, _), (_, name))| format!("{type_} {name}"));
            let is_orphaned =
                orphaned.contains(key) || bare.is_some_and(|it| orphaned.contains(&it));
            if is_orphaned && !staying.contains_key(&**key) {
                self.data.remove(key);
                *change = Change::Effect(Effect::Keep(Keep::Orphaned.to_string()));
            }
        }
    }

    /// Keeps the data among these objects, which another set wants.
    pub fn keep_wanted(&mut self, keys: &[String], set: &str) {
        for key in keys {
            if self.data.remove(key) {
                self.doubts.remove(key);
                self.add(key, Effect::Keep(format!("set {set} wants it")));
            }
        }
    }

    fn keep(&mut self, key: String) {
        let change = match self.doubts.get(&key) {
            Some(Doubt::Custom) => Change::DeleteUnlessData,
            Some(Doubt::Contents | Doubt::Resources) => Change::DeleteIfEmpty,
            Some(Doubt::Key) => Change::DeleteUnlessDataStays,
            _ => Change::Effect(Effect::Keep(Keep::NoConsent.to_string())),
        };
        self.changes.insert(key.clone(), change);
        self.kept.insert(key);
    }

    /// Turns the errors of objects whose type the cluster lacks into creations, if `new` has their CRD.
    /// A dry run does not create the CRD, which may also be in another work.
    pub fn assume_types_of(&mut self, new: &Manifests) {
        let types: Vec<_> = new.0.iter().flat_map(|(_, it)| defined_types(it)).collect();
        for (key, manifest) in &new.0 {
            if types.contains(&Gvk::of(manifest)) && self.unserved.remove(key) {
                self.errors.remove(key);
                self.add(key, Effect::Create(Diff::between(&Value::Null, manifest)));
            }
        }
    }

    /// Compares the manifests themselves.
    pub fn estimate(old: &Manifests, new: &Manifests, why: Option<&str>) -> Self {
        Self::estimate_with(old, new, why, &mut Diffs::default())
    }

    /// Like [`Self::estimate`], for one of many clusters.
    pub fn estimate_with(
        old: &Manifests,
        new: &Manifests,
        why: Option<&str>,
        diffs: &mut Diffs,
    ) -> Self {
        let mut preview = Self {
            estimated: why.map(str::to_owned),
            ..Self::default()
        };
        let left = new.left(old);
        let keys = Keys::of(old.values().filter(|_| !left.is_empty()));
        for (key, manifest) in left {
            preview.add_removal(key, manifest, &keys);
        }
        let known = old.by_name();
        let is_for_later = |it| {
            events(it)
                .first()
                .is_some_and(|it| !RELEASE_EVENTS.contains(it))
        };
        for (key, manifest) in new.0.iter().filter(|it| !is_for_later(&it.1)) {
            let before = known.get(&**key).copied();
            let diff = diffs.between(key, before, manifest);
            let effect = match before {
                Some(_) => Effect::Update(diff),
                None => Effect::Create(diff),
            };
            preview.add(key, effect);
        }
        preview
    }

    /// Replaces what was estimated with the status of a [dry run](muster_contract::dry_run) of `new`. Returns
    /// `None` if the agent did not understand it, or its status was cut.
    pub fn with_dry_run(mut self, new: &Manifests, status: &ManifestWorkStatus) -> Option<Self> {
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
        let (answers, removals) = entries.split_at(new.0.len());
        for ((key, _), entry) in new.0.iter().zip(answers) {
            self.take_answer(key, entry);
        }
        for entry in removals {
            let meta = &entry.resource_meta;
            let gvk = Gvk {
                group: &meta.group,
                version: &meta.version,
                kind: &meta.kind,
            };
            if meta.namespace.is_empty() {
                self.forget_namespaced(gvk, &meta.name);
            }
            self.take_answer(&object_key(gvk, &meta.namespace, &meta.name), entry);
        }
        self.assume_types_of(new);
        Some(self)
    }

    /// Drops the estimate for an object whose manifest has a namespace, although its kind has none.
    fn forget_namespaced(&mut self, gvk: Gvk<'_>, name: &str) {
        let (start, end) = (object_key(gvk, "", ""), format!("/{name}"));
        let is_other = |key: &String| !(key.starts_with(&start) && key.ends_with(&end));
        self.changes.retain(|key, _| is_other(key));
        self.doubts.retain(|key, _| is_other(key));
    }

    fn take_answer(&mut self, key: &str, entry: &ManifestCondition) {
        let message = |type_, status| {
            let found = find(&entry.conditions, type_).filter(|it| it.status == status);
            found.map(|it| it.message.clone())
        };
        self.changes.remove(key);
        if let Some(text) = message(MANIFEST_DRIFTED, TRUE) {
            self.changes.insert(key.to_owned(), Change::Reported(text));
        }
        if let Some(error) = message(MANIFEST_APPLIED, FALSE) {
            self.errors.insert(key.to_owned(), error);
            if (entry.conditions.iter()).any(|it| it.reason == REASON_KEY_PROTECTED) {
                self.replaced_keys.insert(key.to_owned());
            }
            if entry.resource_meta.resource.is_empty() {
                self.unserved.insert(key.to_owned());
            }
        }
        if let Some(warning) = WITHHELD
            .find(&entry.conditions)
            .or(WARNING.find(&entry.conditions))
        {
            self.warnings
                .insert(key.to_owned(), warning.message.clone());
        }
        // If the agent reports no stake, the estimate from the manifest decides whether the object is data.
        let Some(stake) = Stake::read(&entry.conditions) else {
            let has_failed = find(&entry.conditions, MANIFEST_DRIFTED).is_none();
            self.ignores_protection |= self.data.contains(key) && !has_failed;
            return;
        };
        self.data.remove(key);
        self.doubts.remove(key);
        match stake {
            Stake::None => {}
            Stake::Kept => self.kept.extend([key.to_owned()]),
            Stake::Deleted => self.data.extend([key.to_owned()]),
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
        let status = json!([[{"ordinal": 0, "resource": "ks", "name": "a"},
            {"values": [{"name": "n", "fieldValue": {"type": "Integer", "integer": 7}}]}]]);
        old.update_from_feedback(
            &serde_json::from_value(before).unwrap(),
            &serde_json::from_value::<Vec<_>>(status).unwrap(),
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
        assert!(preview.data.iter().eq(["Db.db.example.com a"]));
        preview.keep_data();
        assert_eq!(
            preview.changes["Db.db.example.com a"],
            Change::DeleteUnlessData
        );
    }

    #[test]
    fn an_estimate_calls_kept_only_what_an_agent_keeps_in_any_case() {
        let crd = one("apiextensions.k8s.io/v1", "CustomResourceDefinition");
        let mut pod = one("v1", "Pod");
        pod["spec"] = json!({"containers": [], "volumes": [{"secret": {"secretName": "web"}},
            {"persistentVolumeClaim": {"claimName": "web"}}]});
        let [claim, secret] = ["PersistentVolumeClaim", "Secret"].map(|it| one("v1", it));
        let old = Manifests::new(vec![crd, claim, secret, pod]);
        let mut preview = Preview::estimate(&old, &Manifests::default(), None);
        preview.assume_protection();
        let listed = preview.changes["PersistentVolumeClaim web"].to_string();
        assert!(listed.ends_with(UNKNOWN_VOLUME), "{listed}");
        preview.keep_data();
        let expected = json!({
            "CustomResourceDefinition.apiextensions.k8s.io web": "delete, if nothing is left in it",
            "PersistentVolumeClaim web": format!("keep, because {}", Keep::NoConsent),
            "Pod web": "delete",
            "Secret web": "delete, unless data of the set stays"});
        assert_eq!(json!(preview.changes), expected);
    }

    fn one(api_version: &str, kind: &str) -> Value {
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "web"}})
    }

    #[test]
    fn a_kind_of_another_group_is_another_object() {
        let [old, new] = ["networking.istio.io/v1", "gateway.networking.k8s.io/v1"]
            .map(|it| Manifests::new(vec![one(it, "Gateway")]));
        let expected = json!({"Gateway.networking.istio.io web": "delete",
            "Gateway.gateway.networking.k8s.io web": "create\n+ metadata.name: \"web\""});
        assert_eq!(json!(Preview::estimate(&old, &new, None).changes), expected);

        let custom = Manifests::new(vec![one("bus.example.com/v1", "Namespace")]);
        let mut preview = Preview::estimate(&custom, &Manifests::default(), None);
        preview.assume_protection();
        assert!(preview.data.iter().eq(["Namespace.bus.example.com web"]));
    }

    #[test]
    fn only_an_object_without_a_resource_waits_for_its_crd() {
        let mut crd = one("apiextensions.k8s.io/v1", "CustomResourceDefinition");
        crd["spec"] = json!({"group": "example.com", "names": {"kind": "Db"},
            "versions": [{"name": "v1", "served": true}]});
        for (resource, is_created) in [("", true), ("dbs", false)] {
            let failed = json!({"resourceMeta": {"ordinal": 0, "resource": resource}, "conditions": [
                {"type": "Applied", "status": "False", "reason": "Any", "message": "any text",
                    "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
            let status = serde_json::from_value(json!({"resourceStatus": {"manifests": [failed]}}));
            let part = Manifests::new(vec![one("example.com/v1", "Db")]);
            let preview = Preview::default().with_dry_run(&part, &status.unwrap());
            let mut preview = preview.unwrap();
            preview.assume_types_of(&Manifests::new(vec![
                crd.clone(),
                one("example.com/v1", "Db"),
            ]));
            assert_eq!(preview.errors.is_empty(), is_created);
            assert_eq!(
                preview.changes.contains_key("Db.example.com web"),
                is_created
            );
        }
    }

    #[test]
    fn a_cluster_scoped_object_is_listed_once() {
        let mut tenant = one("example.com/v1", "Tenant");
        tenant["metadata"]["namespace"] = "shop".into();
        let (old, none) = (Manifests::new(vec![tenant]), Manifests::default());
        let mut estimate = Preview::estimate(&old, &none, None);
        estimate.assume_protection();
        assert!(estimate.consent_keys().contains("Tenant.example.com web"));
        let answer = json!({"resourceMeta": {"ordinal": 0, "group": "example.com", "kind": "Tenant", "name": "web"},
            "conditions": [{"type": "Drifted", "status": "True", "reason": "Any", "message": "delete",
                "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
        let status = serde_json::from_value(json!({"resourceStatus": {"manifests": [answer]}}));
        let preview = Preview::estimate(&old, &none, None).with_dry_run(&none, &status.unwrap());
        let expected = json!({"Tenant.example.com web": "delete"});
        assert_eq!(json!(preview.unwrap().changes), expected);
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
