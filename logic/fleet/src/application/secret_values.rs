//! Finds the values of Secrets that an apply changes, and keeps those that are to stay.
//!
//! A chart that makes up a password does so again in each `helm template`.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::ByteString;
use kube::ResourceExt;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set_options::SecretTarget;
use muster_contract::annotations::{KEEP_VALUES_ANNOTATION, REPLACE_ANNOTATION};
use muster_contract::hook_events;
use muster_contract::manifest::Gvk;
use muster_contract::secrets::is_secret;
use muster_work::keys::{Replacement, source_of};
use muster_work::plan::hook::has_policy;
use muster_work::protection::has_kept_values;
use muster_yaml::documents::Document;
use serde_json::{Value, json};

use super::bundle::Bundle;
use super::changes::Edit;
use super::error::ApplicationError;
use super::secrets::values_of;

/// Annotation on a set: the last values of `--keep-values`, separated by commas.
const KEPT_ANNOTATION: &str = "muster.dev/kept-values";

type Values = BTreeMap<String, ByteString>;

/// One Secret of a set.
#[derive(Default)]
pub(super) struct Earlier {
    pub(super) values: Values,
    /// The [`REPLACE_ANNOTATION`] of its manifest.
    pub(super) replacement: Option<String>,
    /// The Secret on the hub that its manifest names for its values.
    pub(super) source: Option<String>,
}

/// The values that a set has, by the `namespace/name` of their Secret on the clusters.
#[derive(Default)]
pub struct EarlierValues {
    secrets: BTreeMap<String, Earlier>,
    /// Whether the clusters may have other values, because the set is only printed or was restored.
    pub are_doubtful: bool,
    /// Whether an undo has brought them back, so that the clusters may have later values of a key.
    pub are_undone: bool,
    /// Whether the user may not read the values, which then count as unchanged.
    pub are_unread: bool,
}

impl fmt::Debug for EarlierValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.secrets.keys()).finish()
    }
}

/// A Secret that gets other values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedSecret {
    /// Its `namespace/name`.
    pub name: String,
    /// The keys of those values.
    pub keys: Vec<String>,
    /// Whether the manifests show that [data needs it](muster_work::keys).
    pub is_key: bool,
}

/// Returns the `namespace/name` of a Secret.
pub fn full_name(secret: &Value) -> String {
    let text = |field| secret["metadata"][field].as_str().unwrap_or_default();
    format!("{}/{}", text("namespace"), text("name"))
}

/// Returns whether a flag's `NAME` or `NAMESPACE/NAME` means a Secret.
pub(super) fn is_named(secret: &Value, name: &str) -> bool {
    secret["metadata"]["name"] == name || full_name(secret) == name
}

pub(super) fn secrets(bundle: &mut Bundle) -> impl Iterator<Item = &mut Document> {
    let all = bundle.manifests.iter_mut().map(|(_, document)| document);
    all.filter(|it| is_secret(Gvk::of(&it.object)))
}

/// Annotates the Secrets that `--keep-values` names, in this apply or else in an earlier one.
///
/// # Errors
///
/// Fails if the flag names a Secret that the manifests lack.
pub fn mark_kept_values(
    bundle: &mut Bundle,
    set: &mut ManifestWorkReplicaSet,
    flag: &Edit<Vec<String>>,
) -> Result<(), ApplicationError> {
    let stored = set.annotations_mut().remove(KEPT_ANNOTATION);
    let mut names = stored.map(|it| it.split(',').map(str::to_owned).collect());
    flag.apply(&mut names);
    let Some(names) = names else { return Ok(()) };
    for name in &names {
        let mut is_found = false;
        for secret in secrets(bundle).filter(|it| is_named(&it.object, name)) {
            secret.object["metadata"]["annotations"][KEEP_VALUES_ANNOTATION] = "true".into();
            is_found = true;
        }
        if !is_found && *flag != Edit::Keep {
            return Err(ApplicationError::NoSuchSecret(
                "--keep-values",
                name.clone(),
            ));
        }
    }
    set.annotations_mut()
        .insert(KEPT_ANNOTATION.to_owned(), names.join(","));
    Ok(())
}

impl EarlierValues {
    /// Adds the values in a manifest of the set, if it is a Secret. Of two values for one key, the
    /// later counts.
    pub fn add_manifest(&mut self, manifest: &Value) {
        if is_secret(Gvk::of(manifest)) {
            let earlier = self.secrets.entry(full_name(manifest)).or_default();
            let replacement = manifest["metadata"]["annotations"][REPLACE_ANNOTATION].as_str();
            earlier.replacement = replacement.map(str::to_owned);
            earlier.source = source_of(manifest).map(str::to_owned);
            (earlier.values).extend(values_of(manifest).unwrap_or_default());
        }
    }

    /// Takes the Secrets of the revision that a rollback has restored, in place of their namesakes.
    pub fn supersede(&mut self, restored: Self) {
        self.secrets.extend(restored.secrets);
    }

    /// Returns whether the set has a Secret with this name, in any namespace.
    pub fn has(&self, name: &str) -> bool {
        (self.secrets.keys()).any(|it| it.split_once('/').is_some_and(|it| it.1 == name))
    }

    pub(super) fn of(&self, name: &str) -> Option<&Earlier> {
        self.secrets.get(name)
    }

    /// Adds the values that the set refers to.
    pub fn add_reference(&mut self, target: &SecretTarget, values: Values) {
        let name = full_name(&json!({"metadata": target}));
        self.secrets.entry(name).or_default().values.extend(values);
    }

    /// Gives the Secrets that keep their values the earlier ones, so that the set stays as it is.
    /// Returns the other Secrets whose values change without a request. For a key, a value that the
    /// manifest drops counts too.
    pub fn restore_in(&self, bundle: &mut Bundle) -> Vec<ChangedSecret> {
        let (mut changed, keys) = (Vec::new(), bundle.keys());
        for Document { object, .. } in secrets(bundle) {
            let name = full_name(object);
            let (Some(earlier), Some(new)) = (self.secrets.get(&name), values_of(object)) else {
                continue;
            };
            let is_key = keys.has(object)
                && !has_policy(object, "hook-succeeded")
                && source_of(object).is_none();
            let mut earlier: Vec<_> = earlier.values.iter().collect();
            earlier.retain(|(key, value)| new.get(*key).map_or(is_key, |it| it != *value));
            if has_kept_values(object) {
                for (key, value) in earlier {
                    set_value(object, key, value);
                }
                continue;
            }
            earlier.retain(|(_, value)| !value.0.is_empty());
            let is_requested = Replacement::of(object) == Replacement::Any;
            if !earlier.is_empty() && !is_only_installed(object) && !is_requested {
                let keys = earlier.into_iter().map(|(key, _)| key.clone()).collect();
                changed.push(ChangedSecret { name, keys, is_key });
            }
        }
        changed
    }
}

/// An upgrade does not apply such a hook.
pub(super) fn is_only_installed(secret: &Value) -> bool {
    let events = hook_events::events(secret);
    !events.is_empty()
        && events
            .iter()
            .all(|it| ["pre-install", "post-install"].contains(it))
}

/// A value stays in its field if it can, because a manifest with variables is stored as it is.
fn set_value(secret: &mut Value, key: &str, value: &ByteString) {
    if let Some(Value::Object(texts)) = secret.get_mut("stringData")
        && let Some(own) = texts.get_mut(key)
    {
        if let Ok(text) = str::from_utf8(&value.0) {
            *own = text.into();
            return;
        }
        texts.remove(key);
    }
    secret["data"][key] = json!(value);
}
