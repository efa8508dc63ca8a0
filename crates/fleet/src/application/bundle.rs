//! The manifests of an application, completed and in order.

use std::collections::HashMap;

use muster_api::constants::RECREATE_ANNOTATION;
use muster_work::manifest::{Gvk, is_cluster_scoped};
use muster_yaml::documents::Document;
use serde_json::{Value, json};

use super::error::ApplicationError;
use super::order::{self, Phase};

/// Every cluster has these, so no set should own them.
const BUILT_IN_NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

/// What a set delivers.
#[derive(Debug, Clone)]
pub struct Bundle {
    pub(super) manifests: Vec<(Phase, Document)>,
    pub(super) namespace: String,
    /// Whether the manifest of the target namespace is ours.
    pub(super) adds_namespace: bool,
    /// The Helm hooks that are left out, such as `Pod web-test (test)`.
    pub left_out: Vec<String>,
}

impl Bundle {
    /// Puts the objects without a namespace into `namespace`, and adds that if it is missing.
    ///
    /// # Errors
    ///
    /// Fails if two documents describe one object, or none is left.
    pub fn new(documents: Vec<Document>, namespace: &str) -> Result<Self, ApplicationError> {
        let custom = custom_scopes(&documents);
        let (mut manifests, mut left_out, mut seen) = (Vec::new(), Vec::new(), HashMap::new());
        for mut document in documents {
            let Some(phase) = Phase::of(&document.object) else {
                let events = order::hook(&document.object).unwrap_or_default();
                left_out.push(format!(
                    "{} {} ({events})",
                    document.kind(),
                    document.name()
                ));
                continue;
            };
            let generated = document.object["metadata"]["generateName"].as_str();
            if generated.is_some_and(|it| !it.is_empty()) {
                return Err(ApplicationError::GenerateName(document.to_string()));
            }
            let Gvk { group, kind, .. } = Gvk::of(&document.object);
            let type_ = (group.to_owned(), kind.to_owned());
            let is_global = is_cluster_scoped(group, kind) || custom.get(&type_) == Some(&true);
            let is_job = (group, kind) == ("batch", "Job");
            let own = (!is_global).then(|| document.namespace().unwrap_or(namespace).to_owned());
            let metadata = &mut document.object["metadata"];
            if let Some(own) = &own {
                metadata["namespace"] = own.as_str().into();
            } else if let Value::Object(fields) = metadata {
                fields.remove("namespace");
            }
            if is_job && metadata["annotations"][RECREATE_ANNOTATION].is_null() {
                metadata["annotations"][RECREATE_ANNOTATION] = "true".into();
            }
            let identity = (type_, own, document.name().to_owned());
            if let Some(first) = seen.insert(identity, document.origin.clone()) {
                return Err(ApplicationError::Duplicate(document.to_string(), first));
            }
            manifests.push((phase, document));
        }
        if manifests.is_empty() {
            return Err(ApplicationError::Empty);
        }
        let type_ = (String::new(), "Namespace".to_owned());
        let adds_namespace = !BUILT_IN_NAMESPACES.contains(&namespace)
            && !seen.contains_key(&(type_, None, namespace.to_owned()));
        if adds_namespace {
            let object =
                json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
            let origin = "--target-namespace".to_owned();
            manifests.push((Phase::Definitions, Document { origin, object }));
        }
        manifests.sort_by_cached_key(|(phase, it)| (*phase, order::rank(it.kind())));
        Ok(Self {
            manifests,
            namespace: namespace.to_owned(),
            adds_namespace,
            left_out,
        })
    }

    /// Leaves out the target namespace, unless it was in the input.
    pub fn omit_namespace(&mut self) {
        if std::mem::take(&mut self.adds_namespace) {
            (self.manifests)
                .retain(|(_, it)| it.kind() != "Namespace" || it.name() != self.namespace);
        }
    }

    /// Returns the number of its objects.
    pub const fn objects(&self) -> usize {
        self.manifests.len()
    }
}

/// Returns for the group and kind of each CRD whether it is cluster-scoped.
fn custom_scopes(documents: &[Document]) -> HashMap<(String, String), bool> {
    let crds = documents
        .iter()
        .filter(|it| it.kind() == "CustomResourceDefinition");
    let scopes = crds.filter_map(|crd| {
        let spec = &crd.object["spec"];
        let (group, kind) = (spec["group"].as_str()?, spec["names"]["kind"].as_str()?);
        Some((
            (group.to_owned(), kind.to_owned()),
            spec["scope"] == "Cluster",
        ))
    });
    scopes.collect()
}
