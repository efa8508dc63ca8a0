//! Patches: JSON patch (RFC 6902), JSON merge patch (RFC 7386), strategic merge patch.

mod json;
mod strategic;

use serde_json::Value;

use crate::model::api_error::{ApiError, ApiResult};
use crate::model::budget::Reserve;
use crate::schema::Schema;

/// The kinds of patch, named by content type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PatchKind {
    Json,
    Merge,
    Strategic,
}

impl PatchKind {
    /// Custom types have no merge keys and do not support strategic merge patches. Server-side
    /// apply is handled separately.
    pub(crate) fn of(content_type: &str, builtin: bool) -> ApiResult<Self> {
        match content_type {
            "application/json-patch+json" => Ok(Self::Json),
            "application/merge-patch+json" => Ok(Self::Merge),
            "application/strategic-merge-patch+json" if builtin => Ok(Self::Strategic),
            _ if builtin => Err(ApiError::unsupported_media_type(
                "application/json-patch+json, application/merge-patch+json, application/strategic-merge-patch+json, application/apply-patch+yaml",
            )),
            _ => Err(ApiError::unsupported_media_type(
                "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml",
            )),
        }
    }
}

/// A parsed patch.
#[derive(Debug)]
pub(crate) enum Patch {
    Json(json_patch::Patch),
    Merge(Value),
    Strategic(Value),
}

impl Patch {
    /// Returns the patch and a message for each of its duplicate keys.
    pub(crate) fn parse(kind: PatchKind, body: &[u8]) -> ApiResult<(Self, Vec<String>)> {
        let patch = match kind {
            PatchKind::Json => return Ok((Self::Json(json::parse(body)?), Vec::new())),
            PatchKind::Merge => Self::Merge,
            PatchKind::Strategic => Self::Strategic,
        };
        object(body).map(|(object, duplicates)| (patch(object), duplicates))
    }

    /// Returns whether the patch reads or changes a top-level field.
    pub(crate) fn mentions(&self, field: &str) -> bool {
        match self {
            Self::Json(patch) => json::mentions(patch, field),
            Self::Merge(patch) => patch.get(field).is_some(),
            // A directive can replace the whole object.
            Self::Strategic(_) => true,
        }
    }

    /// Changes `target`, whose type has this schema. After an error it must be discarded.
    pub(crate) fn apply(
        &self,
        target: &mut Value,
        schema: Option<&Schema>,
        reserve: Reserve<'_>,
    ) -> ApiResult<()> {
        match self {
            Self::Json(patch) => json::apply(patch, target, reserve),
            Self::Merge(patch) => {
                json_patch::merge(target, patch);
                Ok(())
            }
            Self::Strategic(patch) => strategic::apply(schema, target, patch)
                .map_err(|error| ApiError::bad_request(error.to_string())),
        }
    }
}

fn object(body: &[u8]) -> ApiResult<(Value, Vec<String>)> {
    let (patch, duplicates) = crate::wire::json::parse(body)
        .map_err(|e| ApiError::bad_request(format!("error decoding patch: {e}")))?;
    if patch.is_object() {
        Ok((patch, duplicates))
    } else {
        Err(ApiError::bad_request(format!(
            "error decoding patch: json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
            crate::model::validation::go_kind(&patch)
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;
    use serde_json::json;

    #[test]
    fn content_types_name_the_patch() {
        assert_eq!(
            PatchKind::of("application/merge-patch+json", false).unwrap(),
            PatchKind::Merge
        );
        for (content_type, builtin) in [
            ("application/strategic-merge-patch+json", false),
            ("application/json", true),
        ] {
            let error = PatchKind::of(content_type, builtin).unwrap_err();
            assert_eq!(error.code, StatusCode::UNSUPPORTED_MEDIA_TYPE);
        }
    }

    #[test]
    fn bad_patches_are_refused_and_failed_tests_are_unprocessable() {
        for (kind, body) in [
            (PatchKind::Json, "{}"),
            (PatchKind::Json, "[{\"op\":\"frob\",\"path\":\"/a\"}]"),
            (PatchKind::Merge, "[]"),
            (PatchKind::Strategic, "nonsense"),
        ] {
            let error = Patch::parse(kind, body.as_bytes()).unwrap_err();
            assert_eq!(error.code, StatusCode::BAD_REQUEST, "{body}");
        }
        let test = br#"[{"op":"test","path":"/a","value":2}]"#;
        let (patch, _) = Patch::parse(PatchKind::Json, test).unwrap();
        let mut target = json!({"a": 1});
        let error = patch.apply(&mut target, None, &|_| Ok(())).unwrap_err();
        assert_eq!(error.code, StatusCode::UNPROCESSABLE_ENTITY);
        assert_eq!(target, json!({"a": 1}));
    }
}
