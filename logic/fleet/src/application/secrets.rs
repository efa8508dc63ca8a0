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
use serde_json::Value;

use super::error::ApplicationError;
use crate::blueprint::is_target;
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
    format!("{stem}-applied-")
}

/// Returns the name of the Secret on the hub that has the values of a set's manifest.
fn secret_name(set: &str, target: &SecretTarget) -> String {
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
        let data = self.values(&object);
        let name = if let Some(name) = metadata["annotations"][DATA_FROM_ANNOTATION].as_str() {
            name.to_owned()
        } else if data.as_ref().is_some_and(|it| !it.is_empty()) {
            let name = secret_name(self.set, &target);
            let mut secret = Secret {
                data,
                ..Secret::default()
            };
            secret.metadata.name = Some(name.clone());
            secret.metadata.namespace = self.namespace.map(str::to_owned);
            secret.metadata.labels =
                Some([(SECRET_OF_LABEL.to_owned(), self.owner.to_owned())].into());
            self.secrets.push(secret);
            object = without_data(&object);
            object["data"] = UNRESOLVED.into();
            *manifest = Manifest::from_value(&object)?;
            name
        } else {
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
            return Ok(());
        };
        self.references.push(SecretRef { name, target });
        Ok(())
    }

    /// Returns `None` if the values must stay in the manifest: overrides or variables change them, or
    /// they are invalid, which the cluster will say.
    fn values(&self, secret: &Value) -> Option<BTreeMap<String, ByteString>> {
        let mut overrides = self.options.overrides.iter().flatten();
        if overrides
            .any(|it| it.target.kind == "Secret" && secret["metadata"]["name"] == *it.target.name)
            || self.options.substitute == Some(true) && secret.to_string().contains("${")
        {
            return None;
        }
        values_of(secret)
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
}
