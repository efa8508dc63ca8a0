//! Server-side apply.

use http::StatusCode;
use serde_json::Value;

use super::call::{Answer, Call};
use super::decode::{self, FieldValidation};
use super::write::{self, Written};
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::object;
use crate::resources::managed::ApplyError;
use crate::resources::strategy::Part;

pub(crate) async fn apply(call: &Call, part: Part) -> ApiResult<Answer> {
    let (applied, duplicate) = parse(call)?;
    check_type(&applied, &call.api_version, &call.def.kind)?;
    match (duplicate, FieldValidation::of(call)?) {
        (Some(why), FieldValidation::Strict) => {
            return Err(ApiError::bad_request(format!(
                "error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:\n  {why}"
            )));
        }
        (Some(why), FieldValidation::Warn) => call.warnings.add(&why),
        _ => {}
    }
    let (written, code) = apply_object(call, part, &applied).await?;
    write::finish(call, written, code).await
}

/// Applies an object. Responds with 201 if it was created, otherwise 200.
pub(super) async fn apply_object(
    call: &Call,
    part: Part,
    applied: &Value,
) -> ApiResult<(Written, StatusCode)> {
    let force = call.query.flag("force");
    loop {
        let current = call.server.store.get(&call.def.key, &call.key());
        if current.is_none() && call.subresource().is_some() {
            return Err(ApiError::not_found(&call.subject(call.name())));
        }
        let live = current.as_ref().map(|current| call.load(current));
        let live = live.transpose()?;
        let merged = call
            .tracker()
            .apply(live.as_ref(), applied, force)
            .map_err(|e| refused(&e))?;
        write::check_namespace_of(call, &merged)?;
        write::check_name(call, &merged)?;
        let written = match current.as_ref().zip(live) {
            Some((current, live)) => {
                write::check_uid(call, current, &merged)?;
                let decoded = decode::object(call, (merged, Vec::new()), FieldValidation::Ignore)?;
                let written =
                    write::change_object(call, part, current, live.into(), decoded.into()).await;
                written.map(|written| (written, StatusCode::OK))
            }
            None => create(call, merged)
                .await
                .map(|written| (written, StatusCode::CREATED)),
        };
        match written {
            Err(error) if call.lost_race(&error, current.as_ref()) => {}
            other => return other,
        }
    }
}

async fn create(call: &Call, merged: Value) -> ApiResult<Written> {
    let uid = object::meta_str(&merged, "uid");
    if !uid.is_empty() {
        return Err(ApiError::conflict(
            &call.subject(call.name()),
            &format!(
                "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
            ),
        ));
    }
    let mut decoded = decode::object(call, (merged, Vec::new()), FieldValidation::Ignore)?;
    object::set_meta(&mut decoded, "resourceVersion", Value::Null);
    write::set_namespace(call, &mut decoded)?;
    write::create_object(call, decoded).await
}

fn refused(error: &ApplyError) -> ApiError {
    match error {
        ApplyError::Typing { .. } => ApiError::unexpected(error.to_string()),
        ApplyError::Conflict(_) => ApiError::apply_conflict(error.to_string(), &error.causes()),
    }
}

/// Parses the body, and reports its first duplicate key.
pub(super) fn parse(call: &Call) -> ApiResult<(Value, Option<String>)> {
    let invalid = |why: String| ApiError::bad_request(format!("error decoding YAML: {why}"));
    let (value, mut duplicates) = decode::yaml_body(call, |error| invalid(error.to_string()))?;
    if value.is_object() || value.is_null() {
        return Ok((value, duplicates.pop()));
    }
    Err(invalid(format!(
        "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
        crate::model::validation::go_kind(&value)
    )))
}

/// Checks that the object matches the path's type and version and has no `managedFields`.
pub(super) fn check_type(applied: &Value, api_version: &str, kind: &str) -> ApiResult<()> {
    let text = |field: &str| {
        applied
            .get(field)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let (given_version, given_kind) = (text("apiVersion"), text("kind"));
    if given_version != api_version || given_kind != kind {
        let (group, version) = given_version.split_once('/').unwrap_or(("", given_version));
        return Err(ApiError::bad_request(format!(
            "invalid object type: {group}/{version}, Kind={given_kind}"
        )));
    }
    if applied
        .pointer("/metadata/managedFields")
        .is_some_and(|fields| !fields.is_null())
    {
        return Err(ApiError::bad_request("metadata.managedFields must be nil"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn objects_of_another_type_are_refused() {
        let cases = [
            (
                json!({"kind": "Deployment"}),
                "invalid object type: /, Kind=Deployment",
            ),
            (
                json!({"apiVersion": "apps/v2", "kind": "Deployment"}),
                "invalid object type: apps/v2, Kind=Deployment",
            ),
            (
                json!({"apiVersion": "v1", "kind": "Deployment"}),
                "invalid object type: /v1, Kind=Deployment",
            ),
            (
                json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"managedFields": []}}),
                "metadata.managedFields must be nil",
            ),
        ];
        for (object, want) in cases {
            let error = check_type(&object, "apps/v1", "Deployment").unwrap_err();
            assert_eq!(error.message, want);
        }
        let fine = json!({"apiVersion": "apps/v1", "kind": "Deployment"});
        assert!(check_type(&fine, "apps/v1", "Deployment").is_ok());
    }
}
