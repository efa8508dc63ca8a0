//! The key that identifies an object within a work.

use muster_api::work::ManifestResourceMeta;

/// Returns a key for the object that does not depend on its API version.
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
