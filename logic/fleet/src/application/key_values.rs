//! Tells the agents which values of [keys](muster_work::keys) an apply may replace.
//!
//! Only a cluster knows all the pods that use a Secret, and it may be offline. So the manifest of each
//! Secret says whether its last change was requested, until its values change again.

use muster_api::set_options::Override;
use muster_contract::annotations::{KEEP_VALUES_ANNOTATION, REPLACE_ANNOTATION, REQUESTED};
use muster_work::keys::{Replacement, request, request_number, source_of};
use muster_work::protection::has_kept_values;
use serde_json::Value;

use super::bundle::Bundle;
use super::error::ApplicationError;
use super::secret_values::{EarlierValues, full_name, is_named, is_only_installed, secrets};
use super::secrets::values_of;

const REFUSED: &str = "false";

fn annotate(secret: &mut Value, key: &str, value: Option<&str>) {
    if let Some(value) = value {
        secret["metadata"]["annotations"][key] = value.into();
    } else if let Some(Value::Object(all)) = secret.pointer_mut("/metadata/annotations") {
        all.remove(key);
    }
}

/// Annotates the Secrets that `--replace-secret` names. They keep no values in this apply.
///
/// # Errors
///
/// Fails if the flag names a Secret that the manifests lack, or one that `--keep-values` names too.
pub fn request_replacement(
    bundle: &mut Bundle,
    names: &[String],
    kept: &[String],
) -> Result<(), ApplicationError> {
    for secret in secrets(bundle).map(|it| &mut it.object) {
        // The request of another set, from which these manifests are promoted, does not count.
        if request(secret).is_some() {
            annotate(secret, REPLACE_ANNOTATION, None);
        }
    }
    for name in names {
        let mut is_found = false;
        for secret in secrets(bundle).filter(|it| is_named(&it.object, name)) {
            if kept.iter().any(|it| is_named(&secret.object, it)) {
                return Err(ApplicationError::KeptAndReplaced(name.clone()));
            }
            annotate(&mut secret.object, KEEP_VALUES_ANNOTATION, None);
            annotate(&mut secret.object, REPLACE_ANNOTATION, Some(REQUESTED));
            is_found = true;
        }
        if !is_found {
            return Err(ApplicationError::NoSuchSecret(
                "--replace-secret",
                name.clone(),
            ));
        }
    }
    Ok(())
}

/// What an apply may do to a Secret in a cluster, by rising certainty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exposure {
    /// The set has its values already, but a cluster that is new to the set may have others.
    Unchanged,
    /// The Secret is new to the set.
    New,
    /// The set gives it other values.
    Changed,
}

/// What else an apply changes.
#[derive(Debug, Clone, Copy)]
pub struct Circumstances<'a> {
    /// Whether the set exists.
    pub is_update: bool,
    /// Whether it takes the objects of others over, for whose values no earlier request was meant.
    pub takes_over: bool,
    /// Its generation, which tells a request from the earlier ones.
    pub generation: Option<i64>,
    /// Whether it has failed, so that a request for the same values is a new one.
    pub has_failed: bool,
    /// The old and the new overrides of the set.
    pub overrides: [&'a [Override]; 2],
}

impl Circumstances<'_> {
    /// Returns the annotation for a Secret that `--replace-secret` names. An agent follows each one once.
    fn request_for(&self, secret: &Value, earlier: &EarlierValues) -> Option<String> {
        let (old, generation) = (earlier.of(&full_name(secret)), self.generation?);
        let request = old.and_then(|it| it.replacement.as_deref());
        let request = request.filter(|it| it.starts_with(REQUESTED));
        let next = request
            .and_then(request_number)
            .unwrap_or(0)
            .saturating_add(1);
        let has_same_values = old.is_some_and(|old| {
            values_of(secret).is_none_or(|it| it == old.values)
                && old.source.as_deref() == source_of(secret)
        });
        // Only a repetition of the set's last change is the same request.
        let is_repeat =
            has_same_values && next >= generation && !self.has_failed && !self.takes_over;
        Some(match request {
            Some(request) if is_repeat => request.to_owned(),
            _ => format!("{REQUESTED}-{}", generation.max(next)),
        })
    }

    fn changes_patches_of(&self, secret: &Value) -> bool {
        let is_for_it = |it: &&Override| {
            it.target.kind == "Secret" && secret["metadata"]["name"] == *it.target.name
        };
        let [old, new] = self.overrides.map(|all| all.iter().filter(is_for_it));
        !old.eq(new)
    }
}

/// Annotates the Secrets whose values change without a request, and carries earlier annotations over.
/// Returns the `namespace/name` of each Secret whose values a cluster may refuse.
pub fn guard_values(
    bundle: &mut Bundle,
    earlier: &EarlierValues,
    circumstances: Circumstances<'_>,
) -> Vec<(String, Exposure)> {
    let (mut exposed, keys) = (Vec::new(), bundle.keys());
    for secret in secrets(bundle).map(|it| &mut it.object) {
        if let Some(own) = request(secret).and_then(|_| circumstances.request_for(secret, earlier))
        {
            annotate(secret, REPLACE_ANNOTATION, Some(&own));
        }
        if has_kept_values(secret) || Replacement::of(secret) == Replacement::Any {
            continue;
        }
        let name = full_name(secret);
        // Its values change on the hub, and that is a request.
        let is_referenced = source_of(secret).is_some();
        let values = values_of(secret).filter(|_| !is_referenced && !is_only_installed(secret));
        // No later apply can compare these, and a label of a cluster may change a variable.
        let has_variable = values.is_some() && secret["stringData"].to_string().contains("${");
        let may_drift =
            (earlier.are_doubtful && !is_referenced || has_variable) && keys.has(secret);
        let (exposure, annotation) = match earlier.of(&name) {
            None => {
                // A cluster may have missed the release that dropped it. An old copy of a new set
                // may be written again after its key was replaced.
                let is_added = (circumstances.is_update || keys.has(secret))
                    && values.is_some_and(|it| !it.is_empty());
                (Exposure::New, is_added.then_some(REFUSED))
            }
            Some(old)
                if values.is_some_and(|it| it != old.values && !earlier.are_unread)
                    || circumstances.changes_patches_of(secret) =>
            {
                (Exposure::Changed, Some(REFUSED))
            }
            Some(old)
                if is_referenced
                    && keys.has(secret)
                    && (earlier.are_doubtful || old.source.as_deref() != source_of(secret)) =>
            {
                (Exposure::Changed, Some(REFUSED))
            }
            Some(old) => match old.replacement.as_deref() {
                Some(old)
                    if old.starts_with(REQUESTED)
                        && !circumstances.takes_over
                        && !earlier.are_doubtful =>
                {
                    annotate(secret, REPLACE_ANNOTATION, Some(old));
                    continue;
                }
                Some(REFUSED) if !is_referenced => (Exposure::Unchanged, Some(REFUSED)),
                _ => (Exposure::Unchanged, None),
            },
        };
        let annotation = annotation.or(may_drift.then_some(REFUSED));
        if annotation.is_some() {
            annotate(secret, REPLACE_ANNOTATION, annotation);
        }
        exposed.push((name, exposure));
    }
    exposed
}
