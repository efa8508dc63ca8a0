//! Moves the values of an application's Secrets out of its manifests, into Secrets on the hub.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use muster_api::constants::{DATA_FROM_ANNOTATION, SECRET_OF_LABEL};
use muster_api::set::SetOptions;
use muster_api::set_options::{SecretRef, SecretTarget};
use muster_api::work::Manifest;
use muster_contract::manifest::Gvk;
use muster_contract::secrets::{UNRESOLVED, is_secret, without_data};
use ring::digest::SHA256;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::error::ApplicationError;
use crate::blueprint::{SHIPPED, is_target, only_variables};
use crate::stable_text::{optional, quoted};

/// Collects the references of one set.
pub(super) struct Extraction<'a> {
    pub(super) set: &'a str,
    pub(super) namespace: Option<&'a str>,
    pub(super) owner: &'a str,
    /// The options of the set, with its earlier references.
    pub(super) options: &'a SetOptions,
    pub(super) references: Vec<SecretRef>,
    pub(super) secrets: Vec<Secret>,
}

/// Returns how the names of the Secrets start that `muster apply` writes for a set.
pub fn secret_prefix(set: &str) -> String {
    let stem = set.get(..200).unwrap_or(set).trim_end_matches(['.', '-']);
    format!("{stem}{SHIPPED}")
}

/// Returns the name of the Secret on the hub that has the values of a set's manifest.
pub fn secret_name(set: &str, target: &SecretTarget) -> String {
    let identity = format!(
        "{set}\0SecretTarget {{ name: {}, namespace: {} }}",
        quoted(&target.name),
        optional(target.namespace.as_deref())
    );
    secret_prefix(set) + &digest(&identity)
}

/// Returns a short digest, for a name.
pub(super) fn digest(text: &str) -> String {
    hex::encode(&ring::digest::digest(&SHA256, text.as_ref()).as_ref()[..8])
}

impl Extraction<'_> {
    /// Replaces the values in a manifest with a reference, if it is a Secret.
    pub(super) fn add(&mut self, manifest: &mut Manifest) -> Result<(), ApplicationError> {
        if !manifest.as_json().contains("\"Secret\"") {
            return Ok(());
        }
        let mut object: Value = serde_json::from_str(manifest.as_json())?;
        if !is_secret(Gvk::of(&object)) {
            return Ok(());
        }
        let metadata = &object["metadata"];
        let target = SecretTarget::deserialize(metadata)?;
        if self.has_overridden_values(&object) {
            return Err(ApplicationError::OverriddenSecret(target.name));
        }
        let source = metadata["annotations"][DATA_FROM_ANNOTATION].as_str();
        let source = source.map(|name| SecretRef {
            name: name.to_owned(),
            target: target.clone(),
            variables: BTreeMap::new(),
        });
        if let Some(data) = values_of(&object).filter(|it| !it.is_empty()) {
            let name = secret_name(self.set, &target);
            let mut secret = Secret {
                data: Some(data),
                ..Secret::default()
            };
            secret.metadata.name = Some(name.clone());
            secret.metadata.namespace = self.namespace.map(str::to_owned);
            secret.metadata.labels =
                Some([(SECRET_OF_LABEL.to_owned(), self.owner.to_owned())].into());
            self.secrets.push(secret);
            let variables = self.variables_in(&object);
            self.references.push(SecretRef {
                name,
                target,
                variables,
            });
            object = without_data(&object);
            object["data"] = UNRESOLVED.into();
            *manifest = Manifest::from_value(&object)?;
        } else if source.is_none() {
            // A reference that was added by hand stays, and so does any for a promoted Secret.
            let (prefix, needs_one) = (secret_prefix(self.set), object["data"] == UNRESOLVED);
            let earlier = self.options.secret_refs.iter().flatten();
            let own = earlier.filter(|it| is_target(&it.target, &object));
            let kept: Vec<_> = own
                .filter(|it| needs_one || !it.name.starts_with(&prefix))
                .collect();
            if needs_one && kept.is_empty() {
                return Err(ApplicationError::NoValues(target.name));
            }
            self.references.extend(kept.into_iter().cloned());
        }
        // The entries of a later reference replace those of an earlier one.
        self.references.extend(source);
        Ok(())
    }

    /// Returns the variables of each entry that has any. The hub must see which values of a cluster it needs.
    fn variables_in(&self, secret: &Value) -> BTreeMap<String, String> {
        let texts = secret["stringData"].as_object();
        let texts = texts.filter(|_| self.options.substitute == Some(true));
        let variables = |(key, text): (&String, &Value)| {
            let text = text.as_str().filter(|it| it.contains("${"))?;
            Some((key.clone(), only_variables(text)))
        };
        texts.into_iter().flatten().filter_map(variables).collect()
    }

    /// Returns whether an override may change the values of a Secret, which the set would then show.
    fn has_overridden_values(&self, secret: &Value) -> bool {
        let is_harmless =
            |field: &str| ["apiVersion", "kind", "metadata", "type", "immutable"].contains(&field);
        let overrides = self.options.overrides.iter().flatten();
        let mut own = overrides.filter(|it| {
            it.target.kind == "Secret" && secret["metadata"]["name"] == *it.target.name
        });
        own.any(|it| {
            let merged = it
                .strategic_merge
                .iter()
                .filter_map(Value::as_object)
                .flat_map(Map::keys);
            let paths = it
                .json_patch
                .iter()
                .flatten()
                .flat_map(|it| [&it["path"], &it["from"]])
                .filter_map(Value::as_str);
            let patched = paths.map(|it| it.split('/').nth(1).unwrap_or_default());
            !merged.map(String::as_str).chain(patched).all(is_harmless)
        })
    }
}

/// Returns the entries of `data` and `stringData`, or `None` if they are invalid.
pub(super) fn values_of(secret: &Value) -> Option<BTreeMap<String, ByteString>> {
    let secret = Secret::deserialize(secret).ok()?;
    let mut data = secret.data.unwrap_or_default();
    let texts = secret.string_data.into_iter().flatten();
    data.extend(texts.map(|(key, text)| (key, ByteString(text.into_bytes()))));
    Some(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_secrets_are_those_of_the_releases() {
        let name = |name: &str, namespace: Option<&str>| {
            let target = SecretTarget {
                name: name.to_owned(),
                namespace: namespace.map(str::to_owned),
            };
            secret_name("web", &target)
        };
        assert_eq!(name("db2", Some("shop")), "web-applied-12caf3c1f47bc654");
        assert_eq!(name("db", None), "web-applied-1e6e94040df695c7");
    }

    #[test]
    fn no_value_stays_in_the_set() {
        use serde_json::json;

        use crate::blueprint::{Additions, Blueprint, Variations};

        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "labels": {"c": "${cluster.name}"}},
            "stringData": {"password": "hidden", "url": "db://ann:hidden@${cluster.name}/$${hidden}"}});
        for (patch, hides) in [
            (
                json!({"strategicMerge": {"metadata": {"labels": {"a": "b"}}}}),
                true,
            ),
            (
                json!({"jsonPatch": [{"op": "remove", "path": "/metadata/labels/c"}]}),
                true,
            ),
            (
                json!({"strategicMerge": {"stringData": {"password": "other"}}}),
                false,
            ),
        ] {
            let mut entry = patch.clone();
            entry["target"] = json!({"kind": "Secret", "name": "db"});
            let options =
                serde_json::from_value(json!({"substitute": true, "overrides": [entry]})).unwrap();
            let mut extraction = Extraction {
                set: "a",
                namespace: None,
                owner: "o",
                options: &options,
                references: Vec::new(),
                secrets: Vec::new(),
            };
            let mut manifest = Manifest::from_value(&secret).unwrap();
            let added = extraction.add(&mut manifest);
            if !hides {
                assert!(matches!(added, Err(ApplicationError::OverriddenSecret(it)) if it == "db"));
                continue;
            }
            added.unwrap();
            assert!(!manifest.as_json().contains("hidden"), "{patch}");
            let template = json!({"workload": {"manifests": [manifest]}});
            let variations = Variations {
                substitute: true,
                secret_refs: extraction.references,
                ..Variations::default()
            };
            let template = serde_json::value::to_raw_value(&template).unwrap().into();
            let blueprint = Blueprint::new(template, variations, Additions::default()).unwrap();
            let blueprint = blueprint.with_secrets(vec![json!(extraction.secrets[0].data)]);
            let (spec, _) = blueprint
                .render("edge", None, |_, _| unreachable!())
                .unwrap();
            let spec: Value = spec.get().parse().unwrap();
            let values = values_of(&spec["workload"]["manifests"][0]).unwrap();
            assert_eq!(values["url"].0, b"db://ann:hidden@edge/${hidden}");
            assert_eq!(values["password"].0, b"hidden");
        }
    }
}
