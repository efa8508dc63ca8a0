//! Turns the manifests of one set's revision into the input of another set.

use muster_api::constants::DATA_FROM_ANNOTATION;
use muster_contract::annotations::HOOK_VARIANTS_ANNOTATION;
use muster_contract::hook_events;
use muster_contract::manifest::Gvk;
use muster_contract::secrets::{UNRESOLVED, is_secret, mask, without_data};
use muster_yaml::documents::Document;
use serde_json::{Value, json};

use super::error::ApplicationError;
use crate::blueprint::{Variations, fill_secret, is_target};

/// A revision of the set that is promoted.
#[derive(Debug)]
pub struct Promotion<'a> {
    /// What messages call it.
    pub origin: String,
    /// Its manifests, with those of its parts.
    pub manifests: Vec<Value>,
    /// The rest of it.
    pub variations: &'a Variations,
    /// The `data` for each of its references, if the values of Secrets are copied.
    pub secret_data: Option<Vec<Value>>,
    /// The target namespace of its set, which becomes that of the other.
    pub namespace: Option<&'a str>,
    /// Whether the other set replaces variables.
    pub substitutes: bool,
}

impl Promotion<'_> {
    /// Returns the documents for a set with this target namespace.
    ///
    /// # Errors
    ///
    /// Fails if values of a Secret are inside another object, and are not to be copied.
    pub fn documents(mut self, namespace: &str) -> Result<Vec<Document>, ApplicationError> {
        let mut documents = Vec::new();
        for mut manifest in std::mem::take(&mut self.manifests) {
            let variants = hook_events::variants(&manifest);
            remove_annotation(&mut manifest, HOOK_VARIANTS_ANNOTATION);
            hook_events::arm(&mut manifest);
            for mut object in [manifest].into_iter().chain(variants) {
                if is_secret(Gvk::of(&object)) {
                    self.resolve(&mut object);
                }
                if self.substitutes && !self.variations.substitute {
                    escape(&mut object);
                }
                let origin = self.origin.clone();
                let document = self
                    .moved(object, namespace)
                    .map(|object| Document { origin, object });
                if let Some(document) = document {
                    if self.secret_data.is_none() && mask(&mut document.object.clone()) {
                        return Err(ApplicationError::SecretInside(document.to_string()));
                    }
                    documents.push(document);
                }
            }
        }
        Ok(documents)
    }

    /// Gives a Secret its values, or else leaves them to the other set.
    fn resolve(&self, secret: &mut Value) {
        let references = self.variations.secret_refs.iter().enumerate();
        let references: Vec<_> = references
            .filter(|it| is_target(&it.1.target, secret))
            .collect();
        remove_annotation(secret, DATA_FROM_ANNOTATION);
        if let Some(all) = &self.secret_data {
            for (at, reference) in references {
                fill_secret(secret, reference, all.get(at).unwrap_or(&Value::Null));
            }
        } else if !references.is_empty() || mask(&mut secret.clone()) {
            *secret = without_data(secret);
            secret["data"] = UNRESOLVED.into();
        }
    }

    /// Moves an object to the other target namespace. The bare one that `muster apply` has added goes.
    fn moved(&self, mut object: Value, namespace: &str) -> Option<Value> {
        let Some(old) = self.namespace else {
            return Some(object);
        };
        if object == json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": old}}) {
            return None;
        }
        let field = if object["kind"] == "Namespace" {
            "name"
        } else {
            "namespace"
        };
        if object["metadata"][field] == old {
            object["metadata"][field] = namespace.into();
        }
        let subjects = object.get_mut("subjects").and_then(Value::as_array_mut);
        for subject in subjects
            .into_iter()
            .flatten()
            .filter(|it| it["namespace"] == old)
        {
            subject["namespace"] = namespace.into();
        }
        Some(object)
    }
}

/// Keeps texts that look like variables as they are.
fn escape(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace("${", "$${"),
        Value::Array(all) => all.iter_mut().for_each(escape),
        Value::Object(all) => all.values_mut().for_each(escape),
        _ => {}
    }
}

fn remove_annotation(object: &mut Value, key: &str) {
    if let Some(Value::Object(all)) = object.pointer_mut("/metadata/annotations") {
        all.remove(key);
    }
}
