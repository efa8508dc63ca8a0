//! Turns the manifests of one set's revision into the input of another set.

use muster_api::constants::DATA_FROM_ANNOTATION;
use muster_contract::annotations::HOOK_VARIANTS_ANNOTATION;
use muster_contract::hook_events;
use muster_contract::manifest::Gvk;
use muster_contract::secrets::{UNRESOLVED, is_secret, mask, without_data};
use muster_yaml::documents::Document;
use serde_json::{Value, json};

use super::error::ApplicationError;
use super::secrets::values_of;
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
    /// Fails if values of a Secret are inside another object, and are not to be copied, or if an object
    /// has an address in the namespace that it leaves.
    pub fn documents(mut self, namespace: &str) -> Result<Vec<Document>, ApplicationError> {
        let mut documents = Vec::new();
        let services = self.manifests.iter().filter(|it| it["kind"] == "Service");
        let services = services.filter_map(|it| it["metadata"]["name"].as_str());
        let services: Vec<_> = services.map(str::to_owned).collect();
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
                    let left = self.namespace.filter(|it| *it != namespace);
                    if let Some(address) =
                        left.and_then(|it| find_address(&document.object, it, &services))
                    {
                        let object = document.to_string();
                        return Err(ApplicationError::SourceAddress { object, address });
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

/// Returns the first `NAME.NAMESPACE.svc` in an object, or a `NAME.NAMESPACE` that is the host of a URL,
/// has a port, or is one of the `services`.
fn find_address(object: &Value, namespace: &str, services: &[String]) -> Option<String> {
    let in_text = |text: &str| {
        let text = text.to_ascii_lowercase();
        let is_in_label = |it: char| it.is_ascii_alphanumeric() || it == '-';
        text.match_indices(&format!(".{namespace}"))
            .find_map(|(at, found)| {
                let (before, after) = (&text[..at], &text[at + found.len()..]);
                let name = &before[before.trim_end_matches(is_in_label).len()..];
                let is_in_host = |it: char| is_in_label(it) || it == '.';
                let rest = &after[..after.len() - after.trim_start_matches(is_in_host).len()];
                let has_port = after
                    .strip_prefix(':')
                    .is_some_and(|it| it.starts_with(|it: char| it.is_ascii_digit()));
                let is_host = has_port
                    || before.trim_end_matches(is_in_host).ends_with("://")
                    || services.iter().any(|it| it == name);
                let is_address =
                    rest == ".svc" || rest.starts_with(".svc.") || rest.is_empty() && is_host;
                (is_address && !name.is_empty()).then(|| format!("{name}.{namespace}"))
            })
    };
    match object {
        Value::String(text) => in_text(text),
        Value::Array(all) => all
            .iter()
            .find_map(|it| find_address(it, namespace, services)),
        Value::Object(all) => {
            let values = is_secret(Gvk::of(object)).then(|| values_of(object));
            let mut values = values.flatten().into_iter().flatten();
            (values.find_map(|(_, it)| in_text(&String::from_utf8_lossy(&it.0)))).or_else(|| {
                all.values()
                    .find_map(|it| find_address(it, namespace, services))
            })
        }
        _ => None,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_in_the_namespace_are_found() {
        let find = |object: Value| find_address(&object, "test", &["db".to_owned()]);
        for (text, expected) in [
            ("cache.test.svc.cluster.local", Some("cache.test")),
            ("redis://:p@db-0.db.test:6379/0", Some("db.test")),
            ("db.test.example.org", None),
            ("main.test", None),
            ("http://cache.test/health", Some("cache.test")),
            ("cache.test:6379", Some("cache.test")),
            ("CACHE.TEST.SVC", Some("cache.test")),
            ("https://example.org/main.test", None),
            ("cache.shop-test.svc test", None),
        ] {
            assert_eq!(find(json!({"a": [text]})).as_deref(), expected, "{text}");
        }
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "data": {"url": "ZGIudGVzdA=="}});
        assert_eq!(find(secret).as_deref(), Some("db.test"));
    }
}
