//! Patches: JSON patch (RFC 6902), JSON merge patch (RFC 7386), strategic merge patch.

pub(crate) mod detached;
mod json;
mod strategic;

use serde_json::Value;

use crate::model::api_error::{ApiError, ApiResult};
use crate::model::budget::Reserve;
use crate::model::object::as_object_mut;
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

    /// Returns whether the patch reads or changes a nested field, or anything in it.
    pub(crate) fn mentions(&self, field: &[&str]) -> bool {
        match self {
            Self::Json(patch) => json::mentions(patch, field),
            Self::Merge(patch) => {
                let found = field.iter().try_fold(patch, |patch, name| match patch {
                    Value::Object(fields) => fields.get(*name),
                    replacement => Some(replacement),
                });
                found.is_some()
            }
            // A directive can replace the whole object.
            Self::Strategic(_) => true,
        }
    }

    /// Changes `target`, whose type has this schema. After an error it must be discarded.
    pub(crate) fn apply(
        self,
        target: &mut Value,
        schema: Option<&Schema>,
        reserve: Reserve<'_>,
    ) -> ApiResult<()> {
        match self {
            Self::Json(patch) => json::apply(patch, target, reserve),
            Self::Merge(patch) => {
                merge(target, patch);
                Ok(())
            }
            Self::Strategic(patch) => strategic::apply(schema, target, &patch)
                .map_err(|error| ApiError::bad_request(error.to_string())),
        }
    }
}

/// Applies a merge patch. Unlike `json_patch::merge`, it moves the values instead of copying them.
fn merge(target: &mut Value, patch: Value) {
    let Value::Object(changes) = patch else {
        *target = patch;
        return;
    };
    let fields = as_object_mut(target);
    for (name, value) in changes {
        if value.is_null() {
            fields.remove(&name);
        } else {
            merge(fields.entry(name).or_insert(Value::Null), value);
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
    fn a_patch_mentions_the_fields_in_and_around_its_targets() {
        let field = ["metadata", "managedFields"];
        for (patch, expected) in [
            (json!({"metadata": {"managedFields": null}}), true),
            (json!({"metadata": null}), true),
            (
                json!({"metadata": {"labels": {}}, "managedFields": 1}),
                false,
            ),
            (
                json!([{"op": "remove", "path": "/metadata/managedFields/0"}]),
                true,
            ),
            (
                json!([{"op": "copy", "from": "/metadata", "path": "/a"}]),
                true,
            ),
            (json!([{"op": "test", "path": "", "value": 1}]), true),
            (json!([{"op": "remove", "path": "/metadata/labels"}]), false),
        ] {
            let kind = if patch.is_array() {
                PatchKind::Json
            } else {
                PatchKind::Merge
            };
            let (parsed, _) = Patch::parse(kind, patch.to_string().as_bytes()).unwrap();
            assert_eq!(parsed.mentions(&field), expected, "{patch}");
        }
    }

    #[test]
    fn merging_agrees_with_the_library() {
        let values = [
            json!({"a": {"b": 1, "c": null}, "d": [null]}),
            json!({"a": {"b": null, "e": {"f": null}}, "d": {}}),
            json!({"a": 1, "d": null}),
            json!([1]),
        ];
        for (target, patch) in values
            .iter()
            .flat_map(|a| values.iter().map(move |b| (a, b)))
        {
            let (mut ours, mut theirs) = (target.clone(), target.clone());
            merge(&mut ours, patch.clone());
            json_patch::merge(&mut theirs, patch);
            assert_eq!(ours, theirs, "{patch} on {target}");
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
