//! The patch verb.

use http::StatusCode;
use serde_json::json;

use super::apply;
use super::call::{Answer, Call};
use super::decode::{self, FieldValidation};
use super::previous;
use super::status_text::{self, Patched};
use super::write::{check_name, check_uid, finish, purpose, update_object};
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::field_error::FieldError;
use crate::resources::patch::{Patch, PatchKind};
use crate::resources::strategy::Part;
use crate::store::{Expect, WriteError};

pub(crate) async fn patch(call: &Call, part: Part) -> ApiResult<Answer> {
    if call.is_apply() {
        return apply::apply(call, part).await;
    }
    let kind = PatchKind::of(&call.content_type, call.def.builtin.is_some())?;
    call.reserve_for(&call.body, usize::MAX)?;
    if part == Part::Status
        && let Some(answer) = patch_status_text(call, kind).await?
    {
        return Ok(answer);
    }
    loop {
        // A retry is rare, so it parses again instead of every patch keeping a copy.
        let (patch, duplicates) = Patch::parse(kind, &call.body)?;
        let mode = FieldValidation::of(call)?;
        let current = call.stored()?;
        let old = previous::for_patch(call, &current, &patch)?;
        let mut new = old.object.clone();
        patch.apply(&mut new, call.version().schema.merging(), &|json| {
            call.reserve_added(json)
        })?;
        if new == old.object {
            return Ok(Answer::Object(StatusCode::OK, current));
        }
        check_name(call, &new)?;
        check_uid(call, &current, &new)?;
        let new =
            decode::object(call, (new, duplicates), mode).map_err(|e| invalid_result(call, e))?;
        match update_object(call, part, &current, old, new).await {
            Err(error) if call.lost_race(&error, Some(&current)) => {}
            other => return finish(call, other?, StatusCode::OK).await,
        }
    }
}

/// Tries the shortcut for statuses. Returns `None` if the patch has to take the general path.
async fn patch_status_text(call: &Call, kind: PatchKind) -> ApiResult<Option<Answer>> {
    let (Ok(_), Ok(current)) = (FieldValidation::of(call), call.stored()) else {
        return Ok(None);
    };
    let stored = match status_text::patch(call, kind, &current) {
        None => return Ok(None),
        Some(Patched::Unchanged) => current,
        Some(Patched::Draft(draft)) => {
            let (unchanged, purpose) = (Expect::Revision(current.revision), purpose(call, &draft));
            match call
                .server
                .store
                .put_for(purpose, &call.def.key, unchanged, draft)
                .await
            {
                Ok(stored) => stored,
                Err(WriteError::Modified | WriteError::Missing) => return Ok(None),
                Err(error) => return Err(call.write_error(call.name(), error)),
            }
        }
    };
    Ok(Some(Answer::Object(StatusCode::OK, stored)))
}

/// If the result does not decode, the patch is invalid rather than malformed.
fn invalid_result(call: &Call, error: ApiError) -> ApiError {
    match error
        .message
        .strip_prefix(&decode::cannot_be_handled(call, "").message)
    {
        Some(why) => ApiError::invalid(
            &Subject::default(),
            &[FieldError::invalid("patch", &json!(""), why)],
        ),
        None => error,
    }
}
