//! The delete and deletecollection verbs.

use std::sync::Arc;

use http::StatusCode;
use serde_json::json;

use super::call::{Answer, Call};
use super::crd_lifecycle;
use super::graceful_deletion::{DeleteOptions, Deleted, delete_object, success};
use super::list_stream::{self, Page};
use super::read::Selection;
use crate::model::api_error::ApiResult;
use crate::store::Stored;
use crate::wire::path::ResourcePath;

pub(crate) async fn delete(call: &Call) -> ApiResult<Answer> {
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
    Ok(answer)
}

pub(crate) async fn delete_collection(call: &Arc<Call>) -> ApiResult<Answer> {
    let options = DeleteOptions::of(call)?;
    let selection = Selection::of(call)?;
    let scope = selection.narrow(call.scope(), call.def.namespaced);
    let (mut objects, revision) = call.server.store.list(&call.def.key, &scope);
    objects.retain(|o| selection.matches(o));
    let keys: Vec<_> = objects.iter().map(|object| object.key.clone()).collect();
    let deleted = call.server.store.snapshot(revision, objects);
    for key in keys {
        let stored = call.server.store.get(&call.def.key, &key);
        let Some(stored) = stored.filter(|object| selection.matches(object)) else {
            continue;
        };
        let call = Call {
            def: call.def.clone(),
            api_version: call.api_version.clone(),
            path: ResourcePath {
                namespace: call.def.namespaced.then(|| key.namespace.to_string()),
                name: Some(key.name.to_string()),
                ..call.path.clone()
            },
            user: call.user.clone(),
            query: call.query.clone(),
            warnings: call.warnings.clone(),
            ..Call::of_server(&call.server, &call.def.key, &key)?
        };
        match delete_one(&call, stored, &options).await {
            Err(error) if error.reason != "NotFound" => return Err(error),
            _ => tokio::task::consume_budget().await,
        }
    }
    // If the deleted objects exceed the history's budget, the response omits them.
    let range = 0..deleted.get(0).map_or(0, |_| deleted.len);
    list_stream::body(
        call,
        Page {
            snapshot: deleted,
            range,
        },
        json!({}),
    )
    .await
    .map(Answer::Stream)
}

/// Deletes an object, then updates the served types if that affects a CRD.
pub(super) async fn delete_one(
    call: &Call,
    stored: Arc<Stored>,
    options: &DeleteOptions,
) -> ApiResult<Deleted> {
    let deleted = delete_object(call, stored, options).await?;
    // Deleting a CRD again resumes a cleanup that failed.
    if let Deleted::Gone(stored) | Deleted::Waiting(stored) | Deleted::AlreadyWaiting(stored) =
        &deleted
        && !call.dry_run()
    {
        crd_lifecycle::after_write(&call.server, &call.def, stored).await?;
    }
    Ok(deleted)
}
