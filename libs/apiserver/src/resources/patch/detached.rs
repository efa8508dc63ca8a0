//! Patches of objects that are not stored in a server.

use serde_json::Value;

use super::{json, strategic};
use crate::model::api_error::ApiError;
use crate::resources::registry::builtin_schema_of;

/// A patch is malformed, does not fit its object or exceeds a limit.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PatchError(String);

impl From<ApiError> for PatchError {
    fn from(error: ApiError) -> Self {
        Self(error.message)
    }
}

/// Applies a JSON patch if `patch` is a list, and otherwise a strategic merge patch, with the limits
/// of a request. Lists merge by key only in built-in kinds.
///
/// # Errors
///
/// Fails as the request would. The object must then be discarded.
pub fn patch_object(object: &mut Value, patch: &Value) -> Result<(), PatchError> {
    if patch.is_array() {
        let operations = json::parse(patch.to_string().as_bytes())?;
        return Ok(json::apply(operations, object, &|_| Ok(()))?);
    }
    let text = |field: &str| object[field].as_str().unwrap_or_default();
    let schema = builtin_schema_of(text("apiVersion"), text("kind"));
    strategic::apply(schema, object, patch).map_err(|error| PatchError(error.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_lists_of_built_in_kinds_merge() {
        for (api_version, expected) in [("v1", 2), ("example.org/v1", 1)] {
            let containers = json!([{"name": "a"}, {"name": "b"}]);
            let mut pod = json!({"apiVersion": api_version, "kind": "Pod", "spec": {"containers": containers}});
            patch_object(
                &mut pod,
                &json!({"spec": {"containers": [{"name": "b", "image": "i"}]}}),
            )
            .unwrap();
            assert_eq!(
                pod["spec"]["containers"].as_array().unwrap().len(),
                expected
            );
            assert!(patch_object(&mut pod, &json!([{"op": "remove", "path": "/none"}])).is_err());
        }
    }
}
