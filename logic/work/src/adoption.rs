//! Whether a work may take over an object that already exists.

use std::collections::BTreeMap;

use muster_api::constants::DEFAULT_FIELD_MANAGER;
use muster_api::set_options::AdoptionPolicy;
use muster_contract::annotations::{
    ADOPTION_POLICY_LABEL, KEEP_VALUES_ANNOTATION, REPLACE_ANNOTATION,
};
use serde_json::Value;

use crate::apply::Desired;

/// Why an object is left alone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The policy allows no adoption.
    #[error("the object exists and belongs to no work, and the adoption policy is Never")]
    Exists,
    /// The object differs from the manifest at this field.
    #[error(
        "the object exists and belongs to no work, and the adoption policy is IfEqual: {0} differs"
    )]
    Differs(String),
    /// The manifest would replace a value that cannot be given back.
    #[error(
        "muster did not create this object, and would overwrite {0}; if that is meant, use \
         --take-over, or set adoptionPolicy: Always"
    )]
    Overwrites(String),
    /// The manifest would replace values that data needs.
    #[error(
        "Secret {secret} is the key to claim {claim}, and would lose its values for {values}; \
         keep them with --keep-values {secret}, or replace them with --replace-secret {secret} \
         (in a manifest: {KEEP_VALUES_ANNOTATION} or {REPLACE_ANNOTATION})"
    )]
    Key {
        /// Its `namespace/name`.
        secret: String,
        /// The names of the values.
        values: String,
        /// One of its claims.
        claim: String,
    },
    /// The manifest would bring a deleted key back with values that its data no longer has.
    #[error(
        "Secret {secret} is the key to claim {claim} and was deleted, and it may have had other \
         values than its manifest; create it again, or apply the values that the data needs with \
         --replace-secret {secret}"
    )]
    DeletedKey {
        /// Its `namespace/name`.
        secret: String,
        /// One of its claims.
        claim: String,
    },
    /// A hook would have to delete the object.
    #[error(
        "muster did not create this object, and a hook with its name would replace it; rename the \
         hook, delete the object, or use --take-over"
    )]
    Hook,
    /// Guessing could overwrite what the user wants to keep.
    #[error("label {ADOPTION_POLICY_LABEL}: expected Never, IfEqual or Always, found {0:?}")]
    Unknown(String),
}

/// Returns the policy of a work with these labels.
pub fn policy(labels: &BTreeMap<String, String>) -> AdoptionPolicy {
    labels
        .get(ADOPTION_POLICY_LABEL)
        .map(|it| it.as_str().into())
        .unwrap_or_default()
}

/// Checks that a manifest may be applied over a live object.
///
/// # Errors
///
/// Fails if no work has written the object, and the policy protects it.
pub fn check(policy: &AdoptionPolicy, manifest: &Desired, live: &Value) -> Result<(), Refusal> {
    match policy {
        _ if is_from_a_work(live) => Ok(()),
        AdoptionPolicy::Always => Ok(()),
        AdoptionPolicy::Never => Err(Refusal::Exists),
        AdoptionPolicy::IfEqual => match manifest.missing_in(live).first_field() {
            Some(field) => Err(Refusal::Differs(field.to_owned())),
            None => Ok(()),
        },
        AdoptionPolicy::Unrecognized(text) => Err(Refusal::Unknown(text.clone())),
    }
}

/// Returns the refusal to replace the values of an object, which names the first of them.
pub(crate) fn overwrite(manifest: &Desired, live: &Value) -> Option<Refusal> {
    let mut fields = manifest.missing_in(live).into_fields().into_iter();
    let first = fields.find(|it| it.had_value)?;
    Some(Refusal::Overwrites(first.path))
}

/// Returns whether a work owns an object or has written it. An orphan has no owner reference.
pub(crate) fn is_from_a_work(live: &Value) -> bool {
    let texts = |list: &str, field: &'static str| {
        let items = live["metadata"][list].as_array().into_iter().flatten();
        items.filter_map(move |item| item[field].as_str())
    };
    texts("ownerReferences", "kind").any(|kind| kind == "AppliedManifestWork")
        || texts("managedFields", "manager").any(|name| name.starts_with(DEFAULT_FIELD_MANAGER))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use muster_contract::manifest::ParsedManifest;

    #[test]
    fn only_objects_of_others_are_protected() {
        let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"},
            "spec": {"limits": {"cpu": "1000m"}, "b": 1}});
        let manifest = Desired::new(ParsedManifest { ordinal: 0, object }, true).unwrap();
        let live = |b: i32, metadata: Value| {
            let mut live = json!({"metadata": metadata, "spec": {"limits": {"cpu": "1"}, "b": b, "default": 1}});
            live["metadata"]["name"] = "a".into();
            live
        };
        for (policy, live, expected) in [
            ("Always", live(2, json!({})), Ok(())),
            ("Never", live(1, json!({})), Err(Refusal::Exists)),
            ("IfEqual", live(1, json!({})), Ok(())),
            (
                "IfEqual",
                live(2, json!({})),
                Err(Refusal::Differs("spec.b".into())),
            ),
            (
                "never",
                live(1, json!({})),
                Err(Refusal::Unknown("never".into())),
            ),
            (
                "Never",
                live(2, json!({"managedFields": [{"manager": "work-agent"}]})),
                Ok(()),
            ),
            (
                "Never",
                live(
                    2,
                    json!({"ownerReferences": [{"kind": "AppliedManifestWork"}]}),
                ),
                Ok(()),
            ),
        ] {
            assert_eq!(
                check(&policy.into(), &manifest, &live),
                expected,
                "{policy} {live}"
            );
        }
    }
}
