//! The objects that the demo creates on the hub.

use std::path::Path;

use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::discovery::{self, Scope};
use kube::{Api, Client, ResourceExt};
use muster_yaml::documents::{self, Document};
use serde_json::json;

use muster_ctl::input::{self, InputError};

/// The built-in sample manifests.
pub(super) const SAMPLE: &str = include_str!("sample.yaml");

/// The namespace for objects without one, as in kubectl.
const DEFAULT_NAMESPACE: &str = "default";

/// A failure to load or apply the objects. Each message names the file or object.
#[derive(Debug, thiserror::Error)]
pub(super) enum DocumentError {
    #[error(transparent)]
    Input(#[from] InputError),
    #[error("{what}: {source}")]
    Shape {
        what: String,
        source: serde_json::Error,
    },
    #[error("{file}: no ManifestWorkReplicaSet found")]
    NoReplicaSet { file: String },
    #[error("{what}: apiVersion: {reason}")]
    ApiVersion { what: String, reason: String },
    #[error("{what}: {}", message(.source))]
    Api { what: String, source: kube::Error },
}

fn message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

/// Reads the objects of a file, or of the sample.
pub(super) fn read(file: Option<&Path>) -> Result<Vec<DynamicObject>, DocumentError> {
    match file {
        Some(path) => convert(&input::name(path), input::read(&[path.into()], false)?),
        None => parse("the sample", SAMPLE),
    }
}

fn parse(file: &str, text: &str) -> Result<Vec<DynamicObject>, DocumentError> {
    let documents = documents::read(file, text.as_bytes());
    convert(file, documents.map_err(InputError::from)?)
}

fn convert(file: &str, documents: Vec<Document>) -> Result<Vec<DynamicObject>, DocumentError> {
    let mut objects = Vec::new();
    for document in documents {
        let what = document.to_string();
        let object = serde_json::from_value(document.object);
        objects.push(object.map_err(|source| DocumentError::Shape { what, source })?);
    }
    if !objects
        .iter()
        .any(|object| kind(object) == "ManifestWorkReplicaSet")
    {
        return Err(DocumentError::NoReplicaSet {
            file: file.to_owned(),
        });
    }
    Ok(objects)
}

/// Returns the object's kind.
pub(super) fn kind(object: &DynamicObject) -> &str {
    object.types.as_ref().map_or("", |types| &types.kind)
}

/// Returns a select-all placement for each one that is referenced but missing from `objects`. A set
/// exported from a real hub comes without its placements.
pub(super) fn missing_placements(objects: &[DynamicObject]) -> Vec<DynamicObject> {
    let has = |namespace: &str, name: &str| {
        objects.iter().any(|object| {
            kind(object) == "Placement"
                && object.name_any() == name
                && object
                    .metadata
                    .namespace
                    .as_deref()
                    .unwrap_or(DEFAULT_NAMESPACE)
                    == namespace
        })
    };
    let mut missing: Vec<DynamicObject> = Vec::new();
    for set in objects
        .iter()
        .filter(|object| kind(object) == "ManifestWorkReplicaSet")
    {
        let namespace = set
            .metadata
            .namespace
            .as_deref()
            .unwrap_or(DEFAULT_NAMESPACE);
        let refs = set.data["spec"]["placementRefs"]
            .as_array()
            .into_iter()
            .flatten();
        for name in refs.filter_map(|reference| reference["name"].as_str()) {
            let known = has(namespace, name)
                || missing.iter().any(|m| {
                    m.name_any() == name && m.metadata.namespace.as_deref() == Some(namespace)
                });
            if known {
                continue;
            }
            let placement = json!({
                "apiVersion": "cluster.open-cluster-management.io/v1beta1", "kind": "Placement",
                "metadata": {"namespace": namespace, "name": name}, "spec": {}});
            // This literal always deserializes.
            missing.extend(serde_json::from_value::<DynamicObject>(placement).ok());
        }
    }
    missing
}

/// Creates the objects on the hub, or patches them if they exist.
pub(super) async fn apply(client: &Client, objects: &[DynamicObject]) -> Result<(), DocumentError> {
    for object in objects {
        let types = object.types.clone().unwrap_or_default();
        let what = format!("{} {}", types.kind, object.name_any());
        let error_for = |source| DocumentError::Api {
            what: what.clone(),
            source,
        };
        let gvk =
            GroupVersionKind::try_from(&types).map_err(|error| DocumentError::ApiVersion {
                what: what.clone(),
                reason: error.to_string(),
            })?;
        let (resource, capabilities) = discovery::pinned_kind(client, &gvk)
            .await
            .map_err(&error_for)?;
        let api: Api<DynamicObject> = if capabilities.scope == Scope::Namespaced {
            let namespace = object
                .metadata
                .namespace
                .as_deref()
                .unwrap_or(DEFAULT_NAMESPACE);
            Api::namespaced_with(client.clone(), namespace, &resource)
        } else {
            Api::all_with(client.clone(), &resource)
        };
        match api.create(&PostParams::default(), object).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.is_already_exists() => {
                let patch = Patch::Merge(object);
                api.patch(&object.name_any(), &PatchParams::default(), &patch)
                    .await
                    .map_err(&error_for)?;
            }
            Err(error) => return Err(error_for(error)),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_is_complete() {
        let objects = read(None).unwrap();
        assert_eq!(
            objects.iter().map(kind).collect::<Vec<_>>(),
            ["Placement", "ManifestWorkReplicaSet"]
        );
        assert!(missing_placements(&objects).is_empty());
    }

    #[test]
    fn a_set_without_its_placement_gets_one_that_selects_all() {
        let set = "apiVersion: work.open-cluster-management.io/v1alpha1\n\
                   kind: ManifestWorkReplicaSet\nmetadata: {name: a, namespace: apps}\n\
                   spec: {placementRefs: [{name: p}, {name: p}]}\n---\n";
        let objects = parse("f.yaml", set).unwrap();
        let missing = missing_placements(&objects);
        assert_eq!(missing.len(), 1);
        assert_eq!(missing[0].name_any(), "p");
        assert_eq!(missing[0].metadata.namespace.as_deref(), Some("apps"));
    }

    #[test]
    fn errors_name_the_file_and_line() {
        let error_for = |text: &str| parse("f.yaml", text).unwrap_err().to_string();
        assert_eq!(
            error_for("kind: X\napiVersion: v1\nmetadata: {name: a}"),
            "f.yaml: no ManifestWorkReplicaSet found"
        );
        assert_eq!(
            error_for("metadata: {name: a}"),
            "f.yaml:1: a: apiVersion must be set"
        );
        assert_eq!(
            error_for("apiVersion: v1\nkind: X"),
            "f.yaml:1: X: metadata.name must be set"
        );
        assert!(
            error_for("a: [").starts_with("f.yaml:1: "),
            "{}",
            error_for("a: [")
        );
        let missing = read(Some(Path::new("/does/not/exist.yaml")))
            .unwrap_err()
            .to_string();
        assert!(
            missing.starts_with("failed to read /does/not/exist.yaml: "),
            "{missing}"
        );
    }
}
