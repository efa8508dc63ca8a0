//! The manifests of an application, completed and in order.

use std::collections::HashMap;

use muster_contract::annotations::RECREATE_ANNOTATION;
use muster_contract::consent::{key_of, object_key};
use muster_contract::hook_events::{self, RELEASE_EVENTS};
use muster_contract::manifest::{Gvk, is_cluster_scoped};
use muster_work::keys::Keys;
use muster_yaml::documents::Document;
use serde_json::{Value, json};

use super::duplicates::Variants;
use super::error::ApplicationError;
use super::order::{self, Phase};
use super::{argo_hooks, list_maps};

/// Every cluster has these, so no set should own them.
const BUILT_IN_NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

/// What a set delivers.
#[derive(Debug, Clone)]
pub struct Bundle {
    pub(super) manifests: Vec<(Phase, Document)>,
    pub(super) namespace: String,
    /// Whether the manifest of the target namespace is ours.
    pub(super) adds_namespace: bool,
    /// The hooks that are left out, such as `Pod web-test (test)`.
    pub left_out: Vec<String>,
    /// What was corrected in the input, each with its place.
    pub warnings: Vec<String>,
}

impl Bundle {
    /// Iterates over its manifests.
    pub fn all(&self) -> impl Iterator<Item = &serde_json::Value> {
        self.manifests.iter().map(|(_, document)| &document.object)
    }

    /// Returns the keys that its workloads use.
    pub fn keys(&self) -> Keys {
        Keys::of(self.all())
    }

    /// Puts the objects without a namespace into `namespace`, and adds that if it is missing.
    ///
    /// # Errors
    ///
    /// Fails if documents or their entries contradict each other, or none is left.
    pub fn new(documents: Vec<Document>, namespace: &str) -> Result<Self, ApplicationError> {
        let custom = custom_scopes(&documents);
        let (mut objects, mut positions) = (Vec::<Variants>::new(), HashMap::new());
        let (mut left_out, mut warnings) = (Vec::new(), Vec::new());
        for mut document in documents {
            argo_hooks::translate(&mut document.object);
            if Phase::of(&document.object).is_none() {
                left_out.push(describe_hook(&document));
                continue;
            }
            complete(&mut document, namespace, &custom)?;
            warnings.extend(list_maps::deduplicate(&mut document)?);
            let at = *positions
                .entry(key_of(&document.object))
                .or_insert(objects.len());
            match objects.get_mut(at) {
                Some(variants) => variants.add(document)?,
                None => objects.push(Variants::new(document)),
            }
        }
        let mut manifests = Vec::new();
        for variants in objects {
            let mut document = variants.merge()?;
            hook_events::defer(&mut document.object);
            manifests.extend(Phase::of(&document.object).map(|phase| (phase, document)));
        }
        if manifests.is_empty() {
            return Err(ApplicationError::Empty);
        }
        let own = object_key(Gvk::new("v1", "Namespace"), "", namespace);
        let adds_namespace =
            !BUILT_IN_NAMESPACES.contains(&namespace) && !positions.contains_key(&own);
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
            warnings,
        })
    }

    /// Leaves out the hooks for rollbacks and deletions, which a set without hooks would run at once.
    pub fn omit_later_hooks(&mut self) {
        self.manifests.retain(|(_, document)| {
            let events = hook_events::events(&document.object);
            let stays = events.first().is_none_or(|it| RELEASE_EVENTS.contains(it));
            self.left_out
                .extend((!stays).then(|| describe_hook(document)));
            stays
        });
    }

    /// Leaves out the target namespace, unless it was in the input.
    pub fn omit_namespace(&mut self) {
        if std::mem::take(&mut self.adds_namespace) {
            (self.manifests)
                .retain(|(_, it)| it.kind() != "Namespace" || it.name() != self.namespace);
        }
    }

    /// Returns the first object with text that reads like a variable.
    pub fn first_with_variable(&self) -> Option<&Document> {
        fn has_variable(value: &Value) -> bool {
            match value {
                Value::String(text) => ["${cluster.", "${int(cluster.", "${bool(cluster."]
                    .iter()
                    .any(|it| text.contains(it)),
                Value::Array(all) => all.iter().any(has_variable),
                Value::Object(all) => all.values().any(has_variable),
                _ => false,
            }
        }
        let mut all = self.manifests.iter().map(|it| &it.1);
        all.find(|it| has_variable(&it.object))
    }

    /// Returns the number of its objects.
    pub const fn objects(&self) -> usize {
        self.manifests.len()
    }
}

fn describe_hook(hook: &Document) -> String {
    let events = hook_events::written(&hook.object).unwrap_or_default();
    format!("{} {} ({events})", hook.kind(), hook.name())
}

/// Gives an object its namespace or none, and lets a Job be created again.
fn complete(
    document: &mut Document,
    namespace: &str,
    custom_scopes: &HashMap<(String, String), bool>,
) -> Result<(), ApplicationError> {
    let generated = document.object["metadata"]["generateName"].as_str();
    if generated.is_some_and(|it| !it.is_empty()) {
        return Err(ApplicationError::GenerateName(document.to_string()));
    }
    let Gvk { group, kind, .. } = Gvk::of(&document.object);
    let type_ = (group.to_owned(), kind.to_owned());
    let is_global = is_cluster_scoped(group, kind) || custom_scopes.get(&type_) == Some(&true);
    let is_job = (group, kind) == ("batch", "Job");
    let own = (!is_global).then(|| document.namespace().unwrap_or(namespace).to_owned());
    let metadata = &mut document.object["metadata"];
    if let Some(own) = own {
        metadata["namespace"] = own.into();
    } else if let Value::Object(fields) = metadata {
        fields.remove("namespace");
    }
    if is_job && metadata["annotations"][RECREATE_ANNOTATION].is_null() {
        metadata["annotations"][RECREATE_ANNOTATION] = "true".into();
    }
    Ok(())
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
