//! The delete and deletecollection verbs.

use std::sync::Arc;

use http::StatusCode;
use serde_json::json;

use super::call::{Answer, Call, Outcome};
use super::crd_lifecycle;
use super::graceful_deletion::{DeleteOptions, Deleted, delete_object, success};
use super::read::Selection;
use crate::model::api_error::ApiResult;
use crate::store::Stored;

pub(crate) async fn delete(call: &Call) -> ApiResult<Outcome> {
    let options = DeleteOptions::of(call)?;
    let deleted = delete_one(call, call.stored()?, &options).await?;
    let answer = match deleted {
        Deleted::Waiting(stored) | Deleted::AlreadyWaiting(stored) => {
            Answer::Object(StatusCode::OK, stored)
        }
        Deleted::DryRun(value) => Answer::Value(StatusCode::OK, value),
        Deleted::Gone(stored) if call.def.builtin.is_some_and(|b| b.returns_deleted) => {
            Answer::Object(StatusCode::OK, stored)
        }
        Deleted::Gone(stored) => Answer::Value(StatusCode::OK, success(call, &stored)),
    };
    Ok(answer.into())
}

pub(crate) async fn delete_collection(call: &Call) -> ApiResult<Outcome> {
    let options = DeleteOptions::of(call)?;
    let selection = Selection::of(call)?;
    let scope = selection.narrow(call.scope(), call.def.namespaced);
    let (mut objects, revision) = call.server.store.list(&call.def.key, &scope);
    objects.retain(|o| selection.matches(o));
    let mut items = Vec::with_capacity(objects.len());
    for stored in objects {
        let before = stored.value();
        match delete_one(call, stored, &options).await {
            Ok(_) => items.push(before),
            // The object was deleted concurrently.
            Err(error) if error.reason == "NotFound" => {}
            Err(error) => return Err(error),
        }
    }
    let list = json!({
        "kind": call.def.list_kind, "apiVersion": call.api_version(),
        "metadata": {"resourceVersion": revision.to_string()}, "items": items,
    });
    Ok(Answer::Value(StatusCode::OK, list).into())
}

/// Deletes an object, then updates the served types if that affects a CRD.
async fn delete_one(
    call: &Call,
    stored: Arc<Stored>,
    options: &DeleteOptions,
) -> ApiResult<Deleted> {
    let deleted = delete_object(call, stored, options).await?;
    if let Deleted::Gone(stored) | Deleted::Waiting(stored) = &deleted {
        crd_lifecycle::after_write(&call.server, &call.def, stored).await?;
    }
    Ok(deleted)
}
