//! A set as its controller reads it.

use std::borrow::Cow;
use std::sync::Arc;

use k8s_openapi::NamespaceResourceScope;
use kube::core::ObjectMeta;
use muster_api::metadata::without_managed_fields;
use muster_api::replicaset::{
    CascadeDeletionPolicy, LocalPlacementReference, ManifestWorkReplicaSetStatus,
};
use muster_api::set::{ManifestWorkReplicaSet, SetOptions};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::replicaset::{ConfigError, Defaults, SetConfig};

/// A ManifestWorkReplicaSet with its template left as JSON text.
#[derive(Debug, Clone, Deserialize)]
pub struct SetView {
    /// The metadata, without the managed fields.
    #[serde(deserialize_with = "without_managed_fields")]
    pub metadata: ObjectMeta,
    /// The spec.
    #[serde(default)]
    pub spec: SetViewSpec,
    /// The status.
    #[serde(default)]
    pub status: ManifestWorkReplicaSetStatus,
}

impl SetView {
    /// Converts a whole set.
    pub fn of(set: &ManifestWorkReplicaSet) -> Self {
        let template = serde_json::value::to_raw_value(&set.spec.manifest_work_template);
        let empty = SetViewSpec::default().manifest_work_template;
        Self {
            metadata: set.metadata.clone(),
            spec: SetViewSpec {
                manifest_work_template: template.map_or(empty, Arc::from),
                placement_refs: set.spec.placement_refs.clone(),
                cascade_deletion_policy: set.spec.cascade_deletion_policy.clone(),
                options: set.spec.options.clone(),
            },
            status: set.status.clone().unwrap_or_default(),
        }
    }
}

impl kube::Resource for SetView {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(dt: &()) -> Cow<'_, str> {
        ManifestWorkReplicaSet::kind(dt)
    }
    fn group(dt: &()) -> Cow<'_, str> {
        ManifestWorkReplicaSet::group(dt)
    }
    fn version(dt: &()) -> Cow<'_, str> {
        ManifestWorkReplicaSet::version(dt)
    }
    fn plural(dt: &()) -> Cow<'_, str> {
        ManifestWorkReplicaSet::plural(dt)
    }
    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }
    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// The spec of a [`SetView`].
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs, reason = "the fields of a set's spec")]
pub struct SetViewSpec {
    pub manifest_work_template: Arc<RawValue>,
    pub placement_refs: Vec<LocalPlacementReference>,
    pub cascade_deletion_policy: CascadeDeletionPolicy,
    #[serde(flatten)]
    pub options: SetOptions,
}

impl Default for SetViewSpec {
    /// Uses an empty template, because the CRD does not require one.
    fn default() -> Self {
        let empty = RawValue::from_string("{}".to_owned()).expect("an empty object is JSON");
        Self {
            manifest_work_template: Arc::from(empty),
            placement_refs: Vec::new(),
            cascade_deletion_policy: CascadeDeletionPolicy::default(),
            options: SetOptions::default(),
        }
    }
}

/// The options of a set. Compiling them can take milliseconds, so a hub does that on a worker.
#[derive(Debug)]
pub struct Compiled {
    /// If an option is invalid, it has only those that a rollback needs.
    pub config: SetConfig,
    /// The first invalid option.
    pub error: Option<ConfigError>,
}

impl Compiled {
    /// Compiles the options of a set on a hub with these defaults.
    pub fn new(set: &SetView, defaults: Defaults) -> Self {
        let (spec, annotations) = (&set.spec, set.metadata.annotations.as_ref());
        let template = &spec.manifest_work_template;
        let defaults = defaults.with_status(&set.status, set.metadata.generation);
        let options = spec.options.clone().with_annotations(annotations);
        let known = options.as_ref().unwrap_or(&spec.options).clone();
        let config = options.map_err(ConfigError::from).and_then(|options| {
            let references = &spec.placement_refs;
            SetConfig::new(
                Arc::clone(template),
                options,
                annotations,
                references,
                defaults,
            )
        });
        match config {
            Ok(config) => Self {
                config,
                error: None,
            },
            Err(error) => Self {
                config: SetConfig::refused(template, &known, annotations, defaults),
                error: Some(error),
            },
        }
    }
}
