//! An API server that holds only works.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray,
};
use muster_api::work::ManifestWork;
use muster_apiserver::{ApiServer, ApiServerBuilder, Storage};
use muster_cloudevents::work::MAX_CONTENT_BYTES;

/// Returns the builder of a store for works. A cluster needs no namespace there.
pub fn work_store(storage: Storage) -> ApiServerBuilder {
    ApiServer::builder()
        .storage(storage)
        .require_namespaces(false)
        .crd(work_definition())
}

/// Returns the ManifestWork CRD without OCM's 1,024-byte limit on raw JSON values, so that it holds
/// any `contentStatus`.
pub fn work_definition() -> CustomResourceDefinition {
    let mut definition = muster_api::crds::definition::<ManifestWork>();
    let schemas = definition.spec.versions.iter_mut();
    let schemas =
        schemas.filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut());
    for schema in schemas {
        raise_json_limit(schema);
    }
    definition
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
