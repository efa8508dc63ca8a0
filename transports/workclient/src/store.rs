//! An API server that holds only works.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray,
};
use muster_api::work::ManifestWork;
use muster_apiserver::{ApiServer, ApiServerBuilder, Storage};
use muster_cloudevents::work::MAX_CONTENT_BYTES;

/// Returns the builder of a store for works. A cluster needs no namespace there.
pub fn work_store(storage: Storage) -> ApiServerBuilder {
    store_with(work_definition(), storage)
}

/// Like [`work_store`], without a schema for the spec. An agent gets its specs unvalidated, and
/// must be able to report on an invalid one and remove its finalizer.
pub(crate) fn agent_store(storage: Storage) -> ApiServerBuilder {
    let mut definition = work_definition();
    for fields in schemas(&mut definition).filter_map(|schema| schema.properties.as_mut()) {
        let any = JSONSchemaProps {
            type_: Some("object".into()),
            x_kubernetes_preserve_unknown_fields: Some(true),
            ..JSONSchemaProps::default()
        };
        fields.insert("spec".into(), any);
    }
    store_with(definition, storage)
}

fn store_with(definition: CustomResourceDefinition, storage: Storage) -> ApiServerBuilder {
    ApiServer::builder()
        .storage(storage)
        .require_namespaces(false)
        .trusted_crd(definition)
}

/// Returns the ManifestWork CRD without OCM's 1,024-byte limit on raw JSON values, so that it holds
/// any `contentStatus`.
pub fn work_definition() -> CustomResourceDefinition {
    let mut definition = muster_api::crds::definition::<ManifestWork>();
    schemas(&mut definition).for_each(raise_json_limit);
    definition
}

fn schemas(crd: &mut CustomResourceDefinition) -> impl Iterator<Item = &mut JSONSchemaProps> {
    let versions = crd.spec.versions.iter_mut();
    versions.filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut())
}

/// The recursion is bounded by the depth of our own CRD.
fn raise_json_limit(schema: &mut JSONSchemaProps) {
    for (name, property) in schema.properties.iter_mut().flatten() {
        if name == "jsonRaw" {
            property.max_length = i64::try_from(MAX_CONTENT_BYTES).ok();
        }
        raise_json_limit(property);
    }
    if let Some(JSONSchemaPropsOrArray::Schema(items)) = &mut schema.items {
        raise_json_limit(items);
    }
}

#[cfg(test)]
mod tests {
    use kube::{Api, ResourceExt};
    use muster_api::crds;

    use super::*;

    async fn installed(builder: ApiServerBuilder, name: &str) -> CustomResourceDefinition {
        let server = builder.build().await.unwrap();
        let mut crd: CustomResourceDefinition = Api::all(server.client()).get(name).await.unwrap();
        let meta = &mut crd.metadata;
        (meta.uid, meta.resource_version) = (None, None);
        (meta.creation_timestamp, meta.managed_fields) = (None, None);
        for condition in crd
            .status
            .iter_mut()
            .flat_map(|it| it.conditions.iter_mut().flatten())
        {
            condition.last_transition_time = None;
        }
        crd
    }

    #[tokio::test]
    async fn our_crds_are_not_installed_again_at_a_restart() {
        // An upgrade installs them like any other CRD, which normalizes them.
        for first in [ApiServerBuilder::trusted_crd, ApiServerBuilder::crd] {
            let dir = tempfile::tempdir().unwrap();
            for add in [first, ApiServerBuilder::trusted_crd] {
                let builder = ApiServer::builder().storage(Storage::Redb(dir.path().join("db")));
                let crds = crds::hub().into_iter().chain(crds::cluster_sets());
                let server = crds.fold(builder, add).build().await.unwrap();
                assert_eq!(server.stats().count_verb("update"), 0);
                server.shutdown().await;
            }
        }
    }

    #[tokio::test]
    async fn our_crds_are_valid_and_the_same_when_they_are_trusted() {
        for crd in [crds::hub(), crds::cluster_sets(), vec![work_definition()]].concat() {
            let name = crd.name_any();
            let validated = installed(ApiServer::builder().crd(crd.clone()), &name).await;
            assert_eq!(
                installed(ApiServer::builder().trusted_crd(crd), &name).await,
                validated
            );
        }
    }
}
