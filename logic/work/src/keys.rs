//! The Secrets that data needs.
//!
//! A *key* is a Secret that is used by pods which mount a claim. The data on that claim may be
//! unreadable without the Secret's values, so a key stays as long as the claim does, and its values
//! change only on request.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_api::constants::DATA_FROM_ANNOTATION;
use muster_contract::annotations::{REPLACE_ANNOTATION, REQUESTED};
use muster_contract::manifest::Gvk;
use muster_contract::secrets::is_secret;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use crate::protection::KEY_ANNOTATION;
use crate::protection::{PROTECTED_ANNOTATION, Policy};

/// Annotation on a Secret: digests of the values that an undo or a rollback has not brought back, or that the agent has not written into a key that it has created again.
pub const SUPERSEDED_ANNOTATION: &str = "muster.dev/superseded-values";

/// A Secret with more claims counts as the key to every claim of its namespace.
const MAX_CLAIMS: usize = 100;
const ANY_CLAIM: &str = "*";
/// How far below `spec` a pod template is looked for. That of a CronJob has depth 4.
const MAX_DEPTH: usize = 8;

/// The names of some claims in one namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims(BTreeSet<String>);

impl Claims {
    /// Reads the [`KEY_ANNOTATION`] of a Secret.
    pub fn annotated(secret: &Value) -> Self {
        let names = secret["metadata"]["annotations"][KEY_ANNOTATION].as_str();
        let mut claims = Self::default();
        for name in names.unwrap_or_default().split(',') {
            claims.insert(name);
        }
        claims
    }

    /// Adds a name.
    pub fn insert(&mut self, name: &str) {
        if name.is_empty() || self.includes(name) {
            return;
        }
        self.0.insert(name.to_owned());
        if self.0.len() > MAX_CLAIMS {
            self.0 = [ANY_CLAIM.to_owned()].into();
        }
    }

    /// Returns these and the `others`.
    #[must_use]
    pub fn and(mut self, others: &Self) -> Self {
        for name in &others.0 {
            self.insert(name);
        }
        self
    }

    /// Returns whether a claim is among them.
    pub fn includes(&self, name: &str) -> bool {
        let stem = name.trim_end_matches(|it: char| it.is_ascii_digit());
        self.0.contains(name) || self.0.contains(ANY_CLAIM) || self.0.contains(&format!("{stem}*"))
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the Secret's `key-to` value with these claims added, or `None` if it has them all.
    pub fn annotation_for(&self, secret: &Value) -> Option<String> {
        let annotated = Self::annotated(secret);
        let all = annotated.clone().and(self);
        (all != annotated).then(|| all.to_string())
    }

    /// Returns the annotations that a Secret lacks as the key to these claims.
    pub fn missing_annotations(&self, policy: Policy<'_>, secret: &Value) -> Map<String, Value> {
        let mut annotations = Map::new();
        if self.is_empty() || !policy.is_on() && !policy.is_plain() {
            return annotations;
        }
        if let Some(names) = self.annotation_for(secret) {
            annotations.insert(KEY_ANNOTATION.into(), names.into());
        }
        if policy.is_on() && secret["metadata"]["annotations"][PROTECTED_ANNOTATION].is_null() {
            annotations.insert(PROTECTED_ANNOTATION.into(), policy.protector().into());
        }
        annotations
    }
}

impl fmt::Display for Claims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(String::as_str).collect();
        f.write_str(&names.join(","))
    }
}

/// The keys that some workloads use, by namespace and name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keys(BTreeMap<(String, String), Claims>);

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// Collects the specs of pods, wherever a kind has them.
fn pod_specs<'a>(value: &'a Value, depth: usize, found: &mut Vec<&'a Value>) {
    match value {
        _ if value["containers"].is_array() => found.push(value),
        _ if depth == MAX_DEPTH => {}
        Value::Object(all) => all.values().for_each(|it| pod_specs(it, depth + 1, found)),
        Value::Array(all) => all.iter().for_each(|it| pod_specs(it, depth + 1, found)),
        _ => {}
    }
}

/// Returns the kinds and the names of the ConfigMaps and Secrets that the containers of a pod can read.
pub fn configs_of(pod: &Value) -> BTreeSet<(&'static str, &str)> {
    let mut found = BTreeSet::new();
    for (kind, field, in_volume) in [
        ("ConfigMap", "configMap", "name"),
        ("Secret", "secret", "secretName"),
    ] {
        let (of_key, of_all) = (format!("{field}KeyRef"), format!("{field}Ref"));
        let containers = items(&pod["initContainers"]).chain(items(&pod["containers"]));
        let variables = containers.flat_map(|it| {
            let single = items(&it["env"]).map(|it| &it["valueFrom"][&of_key]["name"]);
            single.chain(items(&it["envFrom"]).map(|it| &it[&of_all]["name"]))
        });
        let files = items(&pod["volumes"]).flat_map(|it| {
            let projected = items(&it["projected"]["sources"]).map(|it| &it[field]["name"]);
            projected.chain([&it[field][in_volume]])
        });
        found.extend((variables.chain(files)).filter_map(|it| Some((kind, it.as_str()?))));
    }
    found
}

/// Returns whether a manifest is a Secret that a pod could read. For an agent that does not look at
/// pods, each of those may be a key, because the claim and its pods can be in another set.
pub fn may_be_key(manifest: &Value) -> bool {
    let is_for_kubernetes = matches!(
        manifest["type"].as_str(),
        Some(
            "kubernetes.io/dockercfg"
                | "kubernetes.io/dockerconfigjson"
                | "kubernetes.io/service-account-token"
        )
    );
    is_secret(Gvk::of(manifest)) && !is_for_kubernetes
}

/// Returns the value that a write gives to an entry, as the server would store it.
pub(crate) fn value_in(secret: &Value, name: &str) -> Option<Value> {
    let text = secret["stringData"][name].as_str();
    let new = text.map(|it| Value::from(STANDARD.encode(it)));
    new.or_else(|| secret["data"].get(name).cloned())
}

/// Names the entries to which the manifest of a Secret gives a value.
pub(crate) fn entries_with_values(secret: &Value) -> BTreeSet<&str> {
    let fields = ["data", "stringData"].map(|it| secret[it].as_object());
    let entries = fields.into_iter().flatten().flatten();
    let filled = entries.filter(|it| it.1.as_str().is_some_and(|it| !it.is_empty()));
    filled.map(|it| &**it.0).collect()
}

/// Returns whether a Secret has every value of a manifest.
pub fn has_values_of(live: &Value, manifest: &Value) -> bool {
    let mut names = entries_with_values(manifest).into_iter();
    names.all(|it| value_in(manifest, it) == value_in(live, it))
}

impl Keys {
    /// Reads manifests or objects of any kind.
    pub fn of<'a>(objects: impl IntoIterator<Item = &'a Value>) -> Self {
        let mut keys = Self::default();
        objects.into_iter().for_each(|it| keys.add(it));
        keys
    }

    /// Adds the keys that the pods of an object use.
    pub fn add(&mut self, object: &Value) {
        let (spec, mut pods) = (&object["spec"], Vec::new());
        pod_specs(spec, 0, &mut pods);
        for pod in pods {
            let mut claims = Claims::default();
            for template in items(&spec["volumeClaimTemplates"]) {
                let (template, workload) = (text(template, "name"), text(object, "name"));
                claims.insert(&format!("{template}-{workload}-*"));
            }
            for volume in items(&pod["volumes"]) {
                let name = volume["persistentVolumeClaim"]["claimName"].as_str();
                claims.insert(name.unwrap_or_default());
            }
            let used = (!claims.is_empty()).then(|| configs_of(pod));
            for (_, secret) in used.into_iter().flatten().filter(|it| it.0 == "Secret") {
                let id = (text(object, "namespace").to_owned(), secret.to_owned());
                let known = self.0.entry(id).or_default();
                *known = std::mem::take(known).and(&claims);
            }
        }
    }

    /// Returns the claims that a Secret is the key to.
    pub fn claims(&self, namespace: &str, name: &str) -> Claims {
        let id = (namespace.to_owned(), name.to_owned());
        self.0.get(&id).cloned().unwrap_or_default()
    }

    /// Returns whether a manifest is one of the keys.
    pub fn has(&self, manifest: &Value) -> bool {
        let (namespace, name) = (text(manifest, "namespace"), text(manifest, "name"));
        is_secret(Gvk::of(manifest)) && !self.claims(namespace, name).is_empty()
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A key that must be annotated before an object is deleted, because afterwards no pod may be left to
/// show which claims need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The namespace of the Secret.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its claims that stay.
    pub claims: Claims,
    /// Why the Secret must stay. Set only if the garbage collector would delete it with the object.
    pub rescue: Option<String>,
}

/// Returns whether the author of a Secret has allowed any replacement of its values.
pub fn may_always_change(secret: &Value) -> bool {
    secret["metadata"]["annotations"][REPLACE_ANNOTATION] == "true"
}

/// Returns the request of `--replace-secret` in a manifest, or the last one that an object has followed.
pub fn request(secret: &Value) -> Option<&str> {
    let text = secret["metadata"]["annotations"][REPLACE_ANNOTATION].as_str();
    text.filter(|it| it.starts_with(REQUESTED))
}

/// Returns the number of a request. That of a new or a printed set has none.
pub fn request_number(request: &str) -> Option<i64> {
    request
        .strip_prefix(REQUESTED)?
        .strip_prefix('-')?
        .parse()
        .ok()
}

/// Returns the Secret on the hub from which a Secret gets its values.
pub fn source_of(secret: &Value) -> Option<&str> {
    secret["metadata"]["annotations"][DATA_FROM_ANNOTATION].as_str()
}

/// Which values of a key its manifest may replace; see [`REPLACE_ANNOTATION`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replacement {
    /// All, because a user has asked for that.
    Any,
    /// Those that its own work has written, if a user has rotated a referenced Secret, or has written
    /// an update strategy for the key.
    Own,
    /// None. An unknown value of the annotation counts as this.
    Nothing,
}

impl Replacement {
    /// Reads the annotation of a manifest.
    pub fn of(secret: &Value) -> Self {
        match secret["metadata"]["annotations"][REPLACE_ANNOTATION].as_str() {
            None => Self::Own,
            Some(text) if text == "true" || text.starts_with(REQUESTED) => Self::Any,
            Some(_) => Self::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn workload(spec: &Value) -> Value {
        json!({"metadata": {"namespace": "shop", "name": "db"}, "spec": spec})
    }

    #[test]
    fn a_secret_is_a_key_however_a_pod_with_a_claim_uses_it() {
        let mut pod = json!({
            "initContainers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "a"}}}]}],
            "containers": [{"envFrom": [{"secretRef": {"name": "b"}}]}],
            "imagePullSecrets": [{"name": "registry"}],
            "volumes": [{"secret": {"secretName": "c"}},
                {"projected": {"sources": [{"secret": {"name": "d"}}]}}]});
        assert!(Keys::of([&workload(&pod)]).is_empty());
        let templated = json!({"template": {"spec": pod},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
        let volumes = pod["volumes"].as_array_mut().unwrap();
        volumes.push(json!({"persistentVolumeClaim": {"claimName": "data-db-0"}}));
        let nested = json!({"jobTemplate": {"spec": {"template": {"spec": pod}}}});
        for spec in [pod, templated, nested] {
            let keys = Keys::of([&workload(&spec)]);
            for name in ["a", "b", "c", "d"] {
                let claims = keys.claims("shop", name);
                assert!(claims.includes("data-db-0"), "{name} in {spec}");
                assert!(!claims.includes("data-db-backup-0"));
                assert!(keys.claims("blog", name).is_empty());
            }
            assert!(keys.claims("shop", "registry").is_empty());
        }
    }

    #[test]
    fn the_annotation_only_grows_and_has_a_limit() {
        let secret = json!({"metadata": {"annotations": {KEY_ANNOTATION: "data-db-*"}}});
        let mut claims = Claims::default();
        claims.insert("data-db-12");
        assert_eq!(claims.annotation_for(&secret), None);
        claims.insert("files");
        assert_eq!(claims.annotation_for(&secret).unwrap(), "data-db-*,files");
        (0..MAX_CLAIMS).for_each(|it| claims.insert(&format!("c{it}")));
        assert_eq!(claims.to_string(), "*");
        assert!(claims.includes("any"));
    }
}
