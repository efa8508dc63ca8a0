//! The CustomResourceDefinitions of every kind in this crate.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceValidation,
};
use thiserror::Error;

use crate::cluster::ManagedCluster;
use crate::cluster_set::{ManagedClusterSet, ManagedClusterSetBinding};
pub use crate::kinds::Kind;
use crate::placement::{Placement, PlacementDecision};
use crate::rules::{ClusterWatchRule, WatchRule};
use crate::schema;
use crate::set::ManifestWorkReplicaSet;
use crate::work::{AppliedManifestWork, ManifestWork};

/// Grows with every change to a CRD, so that an older muster does not replace a newer one's.
pub const REVISION: u32 = 12;

/// The annotation of a CRD that holds its [`REVISION`].
pub const REVISION_ANNOTATION: &str = "muster.dev/crd-revision";

/// A CRD could not be written as YAML.
#[derive(Debug, Error)]
#[error("failed to write custom resource definition {name} as YAML")]
pub struct YamlError {
    name: String,
    #[source]
    source: serde_saphyr::ser::Error,
}

/// Returns the CRDs that muster may install on a Kubernetes cluster, in the order in which they are printed and installed.
///
/// ```
/// let names: Vec<_> =
///     muster_api::crds::all().into_iter().filter_map(|crd| crd.metadata.name).collect();
/// assert_eq!(names[0], "manifestworks.work.open-cluster-management.io");
/// ```
pub fn all() -> Vec<CustomResourceDefinition> {
    vec![
        definition::<ManifestWork>(),
        definition::<AppliedManifestWork>(),
        definition::<ManifestWorkReplicaSet>(),
        definition::<Placement>(),
        definition::<PlacementDecision>(),
        definition::<ManagedCluster>(),
        definition::<WatchRule>(),
        definition::<ClusterWatchRule>(),
    ]
}

/// Returns the CRDs that a hub needs.
pub fn hub() -> Vec<CustomResourceDefinition> {
    vec![
        definition::<ManifestWork>(),
        definition::<ManifestWorkReplicaSet>(),
        definition::<Placement>(),
        definition::<PlacementDecision>(),
        definition::<ManagedCluster>(),
    ]
}

/// Returns the CRDs of cluster sets. Only the embedded hub has them.
pub fn cluster_sets() -> Vec<CustomResourceDefinition> {
    vec![
        definition::<ManagedClusterSet>(),
        definition::<ManagedClusterSetBinding>(),
    ]
}

/// Returns the CRDs that a managed cluster needs.
pub fn spoke() -> Vec<CustomResourceDefinition> {
    vec![definition::<AppliedManifestWork>()]
}

/// Returns the additional CRDs for watch rules.
pub fn rules() -> Vec<CustomResourceDefinition> {
    vec![definition::<WatchRule>(), definition::<ClusterWatchRule>()]
}

/// Returns the CRD of one kind.
pub fn definition<K: Kind>() -> CustomResourceDefinition {
    let mut crd = K::crd();
    let annotations = crd.metadata.annotations.get_or_insert_default();
    annotations.insert(REVISION_ANNOTATION.to_owned(), REVISION.to_string());
    crd.spec.names.list_kind = Some(format!("{}List", crd.spec.names.kind));
    for version in &mut crd.spec.versions {
        version.schema = Some(CustomResourceValidation {
            open_api_v3_schema: Some(schema::typed(K::schema())),
        });
    }
    crd
}

/// Writes a CRD as a YAML document, as in `deploy/crds`.
///
/// # Errors
///
/// Fails if the definition holds a value that YAML cannot express.
pub fn to_yaml(crd: &CustomResourceDefinition) -> Result<String, YamlError> {
    serde_saphyr::to_string(crd).map_err(|source| YamlError {
        name: crd.metadata.name.clone().unwrap_or_default(),
        source,
    })
}

/// Writes CRDs as a stream of YAML documents.
///
/// # Errors
///
/// Fails like [`to_yaml`].
pub fn to_yaml_stream(crds: &[CustomResourceDefinition]) -> Result<String, YamlError> {
    let documents = crds.iter().map(to_yaml).collect::<Result<Vec<_>, _>>()?;
    Ok(documents.join("---\n"))
}
