//! What `muster apply` has changed in a set besides its template, for `muster rollout undo`.
//!
//! These settings are no part of a revision, because a change of them must start no rollout. The
//! command that changes a set notes the earlier ones in an annotation, in the same write.

use kube::ResourceExt;
use kube::api::ObjectMeta;
use muster_api::replicaset::LocalPlacementReference;
use muster_api::set_options::ANNOTATION_PREFIX;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::error::ApplicationError;
use super::objects::{annotation_text, fields, target_namespace};
use crate::blueprint::template_id;
use crate::replicaset::{DEFAULT_HISTORY_LIMIT, TARGET_NAMESPACE_ANNOTATION, revision_hash};
use muster_api::set::ManifestWorkReplicaSet;

/// Annotation on a set: the options that earlier applies gave it, for `muster rollout undo`.
const ANNOTATION: &str = "muster.dev/history";
const PROTECT_DATA: &str = "protectData";
/// The options that an apply can change, and that no revision holds.
const OPTIONS: [&str; 7] = [
    "dependsOn",
    "gates",
    "healthCheck",
    "hooks",
    "offlinePolicy",
    "onFailure",
    PROTECT_DATA,
];
/// It is for the objects of one apply, so an undo only removes it.
const TAKE_OVER: &str = "takeOver";
/// The most templates that are remembered for the same settings.
const MAX_TEMPLATES: usize = 32;
/// All annotations of an object share 256 KiB.
const MAX_BYTES: usize = 32 << 10;

/// What a set has besides its revision.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    target_namespace: Option<String>,
    /// Its placements and their strategies.
    pub placement_refs: Vec<LocalPlacementReference>,
    options: Map<String, Value>,
}

impl Settings {
    /// Invalid annotations count as absent, so that they can be undone.
    fn of(set: &ManifestWorkReplicaSet) -> Self {
        let own = &set.spec.options;
        let all = own
            .clone()
            .with_annotations(set.metadata.annotations.as_ref());
        let mut options = fields(all.as_ref().unwrap_or(own));
        options.retain(|field, _| OPTIONS.contains(&&**field));
        Self {
            target_namespace: target_namespace(set).map(str::to_owned),
            placement_refs: set.spec.placement_refs.clone(),
            options,
        }
    }

    /// Going back can turn the protection of data on, but never off.
    fn protected_like(mut self, current: &Self) -> Self {
        if self.options.get(PROTECT_DATA) != Some(&Value::Bool(true)) {
            self.options.remove(PROTECT_DATA);
            let now = current.options.get(PROTECT_DATA).cloned();
            self.options
                .extend(now.map(|it| (PROTECT_DATA.to_owned(), it)));
        }
        self
    }

    /// Returns the operations of a JSON patch that give these settings to a set with annotations.
    pub fn operations(&self, set: &ManifestWorkReplicaSet) -> Vec<Value> {
        let annotate = |key: &str, value: Option<String>| match value {
            Some(value) => Some(json!({"op": "add", "path": annotation_path(key), "value": value})),
            None => (set.annotations().contains_key(key))
                .then(|| json!({"op": "remove", "path": annotation_path(key)})),
        };
        let mut operations =
            vec![json!({"op": "add", "path": "/spec/placementRefs", "value": self.placement_refs})];
        operations.extend(annotate(
            TARGET_NAMESPACE_ANNOTATION,
            self.target_namespace.clone(),
        ));
        let in_spec = fields(&set.spec.options);
        for field in OPTIONS.into_iter().chain([TAKE_OVER]) {
            let (path, value) = (format!("/spec/{field}"), self.options.get(field));
            // An option that is not in the spec now may be one that the hub's CRD prunes.
            let is_in_spec = in_spec.contains_key(field);
            let text = value.filter(|_| !is_in_spec).map(annotation_text);
            operations.extend(annotate(&format!("{ANNOTATION_PREFIX}{field}"), text));
            operations.extend(is_in_spec.then(|| match value {
                Some(value) => json!({"op": "add", "path": path, "value": value}),
                None => json!({"op": "remove", "path": path}),
            }));
        }
        operations
    }
}

/// Settings, and the templates that a set has had with them, oldest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Entry {
    templates: Vec<String>,
    #[serde(flatten)]
    settings: Settings,
}

/// The earlier settings of a set, oldest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History(Vec<Entry>);

impl History {
    /// Reads a set's annotation. An invalid one counts as absent.
    pub fn read(set: &ObjectMeta) -> Self {
        let text = set.annotations.as_ref().and_then(|all| all.get(ANNOTATION));
        let read = text.and_then(|text| serde_json::from_str(text).ok());
        Self(read.unwrap_or_default())
    }

    /// Notes in `new` what `old` had, unless they are the same.
    ///
    /// # Errors
    ///
    /// Fails if a manifest is not valid JSON.
    pub fn record(
        old: &ManifestWorkReplicaSet,
        new: &mut ManifestWorkReplicaSet,
    ) -> Result<(), ApplicationError> {
        let template = revision_hash(old)?;
        if template != revision_hash(new)? || Settings::of(old) != Settings::of(new) {
            let text = Self::read(&old.metadata).text_with(old, &template);
            new.annotations_mut().insert(ANNOTATION.to_owned(), text);
        }
        Ok(())
    }

    /// Like [`Self::record`], as the operation of a JSON patch. Returns `None` for a set that
    /// `muster apply` has never changed.
    pub fn operation(self, old: &ManifestWorkReplicaSet, template: &[u8; 32]) -> Option<Value> {
        let path = annotation_path(ANNOTATION);
        (!self.0.is_empty())
            .then(|| json!({"op": "add", "path": path, "value": self.text_with(old, template)}))
    }

    fn text_with(mut self, set: &ManifestWorkReplicaSet, template: &[u8; 32]) -> String {
        let (id, settings) = (template_id(template), Settings::of(set));
        match self.0.last_mut().filter(|it| it.settings == settings) {
            Some(Entry { templates, .. }) => {
                templates.retain(|it| *it != id);
                templates.push(id);
                templates.drain(..templates.len().saturating_sub(MAX_TEMPLATES));
            }
            None => self.0.push(Entry {
                templates: vec![id],
                settings,
            }),
        }
        while self.0.len() > DEFAULT_HISTORY_LIMIT || json!(self.0).to_string().len() > MAX_BYTES {
            self.0.remove(0);
        }
        json!(self.0).to_string()
    }

    /// Returns the settings before the last change of a set, if that has kept its `template`.
    pub fn before_last_change(
        &self,
        set: &ManifestWorkReplicaSet,
        template: &[u8; 32],
    ) -> Option<Settings> {
        let (id, current) = (template_id(template), Settings::of(set));
        let last = self
            .0
            .last()
            .filter(|it| it.templates.last() == Some(&id))?;
        Some(last.settings.clone().protected_like(&current)).filter(|it| *it != current)
    }

    /// Returns the settings with which a set last had a template.
    pub fn of_template(
        &self,
        set: &ManifestWorkReplicaSet,
        template: &[u8; 32],
    ) -> Option<Settings> {
        let id = template_id(template);
        let entry = self.0.iter().rfind(|it| it.templates.contains(&id))?;
        Some(entry.settings.clone().protected_like(&Settings::of(set)))
    }

    /// Returns the names of the placements that an undo can return to.
    pub fn placements(&self) -> impl Iterator<Item = &String> {
        let references = self.0.iter().flat_map(|it| &it.settings.placement_refs);
        references.map(|it| &it.name)
    }
}

fn annotation_path(key: &str) -> String {
    format!("/metadata/annotations/{}", key.replace('/', "~1"))
}
