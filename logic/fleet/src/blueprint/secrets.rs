//! Gives the Secrets among the manifests the data that `secretRefs` names.

use k8s_openapi::ByteString;
use muster_api::constants::DATA_FROM_ANNOTATION;
use muster_api::set_options::{SecretRef, SecretTarget};
use muster_contract::manifest::Gvk;
use muster_contract::secrets::is_secret;
use serde::Deserialize;
use serde_json::Value;

use super::error::{BlueprintError, MAX_SECRET_REFS};

/// Part of the name of each Secret on the hub that `muster apply` has written.
pub(crate) const SHIPPED: &str = "-applied-";

/// Returns whether a manifest is the Secret that a reference fills.
pub(crate) fn is_target(target: &SecretTarget, manifest: &Value) -> bool {
    let metadata = &manifest["metadata"];
    is_secret(Gvk::of(manifest))
        && metadata["name"] == *target.name
        && (target.namespace.as_ref()).is_none_or(|it| metadata["namespace"] == **it)
}

/// Checks the number of references, and their names, which become parts of paths.
pub(super) fn check(references: &[SecretRef]) -> Result<(), BlueprintError> {
    if references.len() > MAX_SECRET_REFS {
        return Err(BlueprintError::SecretRefs);
    }
    let invalid = references.iter().position(|it| !is_name(&it.name));
    invalid.map_or(Ok(()), |index| Err(BlueprintError::SecretName(index)))
}

/// Returns whether a text can be the name of an object.
pub(crate) fn is_name(text: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-.".contains(it);
    text.starts_with(char::is_alphanumeric) && text.chars().all(is_allowed)
}

/// Returns the part and the position of each target. `specs` has the template and all parts.
pub(super) fn locate(
    references: &[SecretRef],
    specs: &[Value],
) -> Result<Vec<(usize, usize)>, BlueprintError> {
    let find = |(index, reference): (usize, &SecretRef)| {
        let mut found = Vec::new();
        for (part, spec) in specs.iter().enumerate() {
            let manifests = spec["workload"]["manifests"]
                .as_array()
                .into_iter()
                .flatten();
            let targets = manifests
                .enumerate()
                .filter(|(_, it)| is_target(&reference.target, it));
            found.extend(targets.map(|(ordinal, _)| (part, ordinal)));
        }
        match found[..] {
            [one] => Ok(one),
            _ => Err(BlueprintError::SecretTarget(index, found.len())),
        }
    };
    references.iter().enumerate().map(find).collect()
}

/// Names the referenced Secret in a manifest, so that the agent can tell a rotation from an edit of the set.
pub(super) fn name_source(manifest: &mut Value, reference: &SecretRef) {
    if !reference.name.contains(SHIPPED)
        && let Some(Value::Object(metadata)) = manifest.get_mut("metadata")
    {
        let annotations = metadata.entry("annotations").or_insert(Value::Null);
        if annotations.is_object() || annotations.is_null() {
            annotations[DATA_FROM_ANNOTATION] = reference.name.as_str().into();
        }
    }
}

/// Adds the entries of `data` to a Secret. They replace its own. Those with variables become text.
pub(crate) fn fill(manifest: &mut Value, reference: &SecretRef, data: &Value) {
    let Value::Object(fields) = manifest else {
        return;
    };
    let mut entries = data.as_object().cloned().unwrap_or_default();
    if let Some(Value::Object(texts)) = fields.get_mut("stringData") {
        texts.retain(|key, _| !entries.contains_key(key));
    }
    for key in reference.variables.keys() {
        if let Some(Ok(ByteString(text))) = entries.remove(key).map(ByteString::deserialize) {
            let texts = fields.entry("stringData").or_insert(Value::Null);
            if !texts.is_object() {
                *texts = Value::Object(serde_json::Map::new());
            }
            texts[key] = String::from_utf8_lossy(&text).into();
        }
    }
    match fields.entry("data").or_insert(Value::Null) {
        Value::Object(own) => own.extend(entries),
        other => *other = entries.into(),
    }
}
