//! The key that identifies an object within a work.

use muster_api::work::ManifestResourceMeta;

/// Names the object, whatever version it is served in.
pub(crate) fn key_of(meta: &ManifestResourceMeta) -> String {
    let ManifestResourceMeta {
        group,
        resource,
        namespace,
        name,
        ..
    } = meta;
    format!("{group}/{resource}/{namespace}/{name}")
}
