//! A ManifestWork with spec and status undecoded.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::ManifestWork;

/// A ManifestWork whose spec and status are raw JSON.
///
/// Use it to watch many works cheaply. An invalid spec then affects only its own work, not the
/// whole list.
#[derive(Clone, Deserialize, Serialize, Resource)]
#[resource(inherit = "ManifestWork")]
pub struct RawManifestWork {
    /// Standard object metadata, without managed fields.
    #[serde(default, deserialize_with = "crate::metadata::without_managed_fields")]
    pub metadata: ObjectMeta,
    /// The spec.
    #[serde(default)]
    pub spec: Option<Box<RawValue>>,
    /// The status.
    #[serde(default)]
    pub status: Option<Box<RawValue>>,
}

/// Omits spec and status, which can contain Secrets.
impl fmt::Debug for RawManifestWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RawManifestWork")
            .field("name", &self.metadata.name)
            .field("resource_version", &self.metadata.resource_version)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debug_text_holds_no_payload() {
        let json = r#"{"metadata": {"name": "w"}, "spec": {"secret": "hunter2"}}"#;
        let raw = serde_json::from_str::<RawManifestWork>(json).unwrap();
        let text = format!("{raw:?}");
        assert!(
            text.contains("\"w\"") && !text.contains("hunter2"),
            "{text}"
        );
    }
}
