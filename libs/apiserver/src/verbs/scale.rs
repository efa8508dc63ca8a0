//! The `scale` subresource: replicas of any type as `autoscaling/v1` Scale.

use std::sync::Arc;

use http::StatusCode;
use muster_apimachinery::labels::selector_text;
use serde_json::{Value, json};

use super::call::{Answer, Call};
use super::write::{Written, update_object};
use super::{apply, crd_lifecycle};
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::field_error::FieldError;
use crate::model::object;
use crate::resources::patch::{Patch, PatchKind};
use crate::resources::registry::Scale;
use crate::resources::strategy::Part;
use crate::store::Stored;

pub(crate) fn get(call: &Call) -> ApiResult<Answer> {
    let stored = call.stored()?;
    Ok(Answer::Value(
        StatusCode::OK,
        view(paths(call)?, &stored.value()),
    ))
}

/// Updates or patches the Scale.
pub(crate) async fn change(call: &Call, is_patch: bool) -> ApiResult<Answer> {
    let paths = paths(call)?;
    if is_patch && call.is_apply() {
        return apply_scale(call, paths).await;
    }
    loop {
        let current = call.stored()?;
        let mut scale = view(paths, &current.value());
        if is_patch {
            let kind = PatchKind::of(&call.content_type, true)?;
            call.reserve_for(&call.body, usize::MAX)?;
            Patch::parse(kind, &call.body)?
                .0
                .apply(&mut scale, None, &|json| call.reserve_added(json))?;
        } else {
            scale = crate::verbs::decode::body(call)?.0;
        }
        match set_replicas(call, paths, &current, &scale).await {
            Err(error) if call.lost_race(&error, Some(&current)) => {}
            written => return finish(call, paths, &written?).await,
        }
    }
}

/// Applies a Scale as a partial object that sets only the replicas.
async fn apply_scale(call: &Call, paths: &Scale) -> ApiResult<Answer> {
    let (scale, _) = apply::parse(call)?;
    apply::check_type(&scale, "autoscaling/v1", "Scale")?;
    let replicas = replicas(&scale)?;
    let mut applied = json!({
        "apiVersion": call.api_version, "kind": call.def.kind,
        "metadata": scale.get("metadata").cloned().unwrap_or_default(),
    });
    set_path(&mut applied, &paths.spec_replicas, json!(replicas));
    let (written, _) = apply::apply_object(call, Part::Main, &applied).await?;
    finish(call, paths, &written).await
}

async fn finish(call: &Call, paths: &Scale, written: &Written) -> ApiResult<Answer> {
    if let Written::Stored(stored, _) = written {
        crd_lifecycle::after_write(&call.server, &call.def, stored).await?;
    }
    Ok(Answer::Value(StatusCode::OK, view(paths, &written.value())))
}

fn paths(call: &Call) -> ApiResult<&Scale> {
    call.version()
        .scale
        .as_ref()
        .ok_or_else(ApiError::no_such_path)
}

async fn set_replicas(
    call: &Call,
    paths: &Scale,
    current: &Arc<Stored>,
    scale: &Value,
) -> ApiResult<Written> {
    let name = object::meta_str(scale, "name");
    if name != call.name() {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            call.name()
        )));
    }
    let replicas = replicas(scale)?;
    let mut new = call.load(current)?;
    for field in ["resourceVersion", "uid"] {
        let given = object::meta_str(scale, field);
        if !given.is_empty() {
            object::set_meta(&mut new, field, json!(given));
        }
    }
    set_path(&mut new, &paths.spec_replicas, json!(replicas));
    update_object(call, Part::Main, current, call.load(current)?.into(), new).await
}

/// Returns the desired replicas of a Scale.
fn replicas(scale: &Value) -> ApiResult<i64> {
    let replicas = match scale.pointer("/spec/replicas") {
        None => 0,
        Some(value) => value.as_i64().ok_or_else(|| {
            ApiError::bad_request(format!(
                "Scale in version \"v1\" cannot be handled as a Scale: json: cannot unmarshal {} into Go struct field ScaleSpec.spec.replicas of type int32",
                crate::model::validation::go_kind(value)
            ))
        })?,
    };
    if replicas < 0 {
        return Err(ApiError::invalid(
            &Subject::new("autoscaling", "Scale", object::meta_str(scale, "name")),
            &[FieldError::invalid(
                "spec.replicas",
                &json!(replicas),
                "must be greater than or equal to 0",
            )],
        ));
    }
    Ok(replicas)
}

fn set_path(object: &mut Value, path: &str, value: Value) {
    let mut place = object;
    for part in path.split('.') {
        place = object::as_object_mut(place)
            .entry(part)
            .or_insert(Value::Null);
    }
    *place = value;
}

fn at<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.')
        .try_fold(object, |value, part| value.get(part))
}

/// The Scale of an object.
fn view(paths: &Scale, object: &Value) -> Value {
    let mut metadata = json!({});
    for field in [
        "name",
        "namespace",
        "uid",
        "resourceVersion",
        "creationTimestamp",
    ] {
        if let Some(value) = object.pointer(&format!("/metadata/{field}")) {
            metadata[field] = value.clone();
        }
    }
    let number = |path: &str| at(object, path).and_then(Value::as_i64).unwrap_or_default();
    let mut scale = json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": metadata,
        "spec": {}, "status": {"replicas": number(&paths.status_replicas)},
    });
    let wanted = number(&paths.spec_replicas);
    if wanted != 0 {
        scale["spec"]["replicas"] = json!(wanted);
    }
    let selector = match &paths.label_selector {
        Some(path) => at(object, path).and_then(Value::as_str).map(str::to_owned),
        None => object.pointer("/spec/selector").map(selector_text),
    };
    if let Some(selector) = selector.filter(|s| !s.is_empty()) {
        scale["status"]["selector"] = json!(selector);
    }
    scale
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_shows_replicas_and_selector() {
        let paths = Scale {
            spec_replicas: "spec.replicas".to_owned(),
            status_replicas: "status.replicas".to_owned(),
            label_selector: None,
        };
        let object = json!({
            "metadata": {"name": "web", "labels": {"a": "b"}},
            "spec": {"replicas": 3, "selector": {
                "matchLabels": {"app": "web"},
                "matchExpressions": [{"key": "tier", "operator": "In", "values": ["a", "b"]}],
            }},
            "status": {"replicas": 2},
        });
        assert_eq!(
            view(&paths, &object),
            json!({
                "kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": {"name": "web"},
                "spec": {"replicas": 3},
                "status": {"replicas": 2, "selector": "app=web,tier in (a,b)"},
            })
        );
    }
}
