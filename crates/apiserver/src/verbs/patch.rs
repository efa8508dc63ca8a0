//! The patch verb.

use http::StatusCode;
use serde_json::json;

use super::apply;
use super::call::{Answer, Call, Outcome};
use super::decode::{self, FieldValidation};
use super::write::{check_name, check_uid, finish, update_object};
use crate::model::api_error::ApiResult;
use crate::resources::patch::{Patch, PatchKind};
use crate::resources::strategy::Part;

/// The maximum number of attempts when the object changes concurrently.
const PATCH_ATTEMPTS: usize = 5;

pub(crate) async fn patch(call: &Call, part: Part) -> ApiResult<Outcome> {
    if call.is_apply() {
        return apply::apply(call, part).await;
    }
    let kind = PatchKind::of(&call.content_type, call.def.builtin.is_some())?;
    let patch = Patch::parse(kind, &call.body)?;
    let mode = FieldValidation::of(call)?;
    let mut attempts = PATCH_ATTEMPTS;
    loop {
        attempts -= 1;
        let current = call.stored()?;
        let mut target = current.value();
        target["apiVersion"] = json!(call.api_version());
        let base = target.clone();
        patch.apply(&mut target, call.version().schema.merging())?;
        if target == base {
            return Ok(Answer::Object(StatusCode::OK, current).into());
        }
        check_name(call, &target)?;
        check_uid(call, &current, &target)?;
        let decoded = decode::object(call, target, mode)?;
        match update_object(call, part, &current, decoded.object).await {
            Err(error) if error.reason == "Conflict" && attempts > 0 && !patch.sets_revision() => {}
            other => return finish(call, other?, StatusCode::OK, decoded.warnings).await,
        }
    }
}
