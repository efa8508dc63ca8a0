//! The `token` subresource of service accounts.

use std::ops::RangeInclusive;

use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::call::{Answer, Call};
use super::decode;
use crate::authn::service_account::{self, ISSUER};
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::field_error::FieldError;
use crate::model::go_types::{self, Struct};
use crate::model::object::{self, Json};
use crate::model::path::Path;

const GROUP: &str = "authentication.k8s.io";
const API_VERSION: &str = "authentication.k8s.io/v1";
const KIND: &str = "TokenRequest";
/// kube-apiserver's limits and default for `spec.expirationSeconds`.
const SECONDS: RangeInclusive<i64> = 600..=1 << 32;
const DEFAULT_SECONDS: i64 = 3600;

/// Issues a token.
pub(crate) fn create(call: &Call) -> ApiResult<Answer> {
    let account = call.stored()?;
    let mut spec = spec(call)?;
    spec.set_default("expirationSeconds", DEFAULT_SECONDS);
    if spec["audiences"].items().is_empty() {
        spec.set("audiences", json!([ISSUER]));
    }
    if !spec["boundObjectRef"].is_null() {
        return Err(ApiError::bad_request(
            "the embedded API server does not bind tokens to objects",
        ));
    }
    let seconds = spec["expirationSeconds"].integer();
    if !SECONDS.contains(&seconds) {
        let why = if seconds < *SECONDS.start() {
            "may not specify a duration less than 10 minutes"
        } else {
            "may not specify a duration larger than 2^32 seconds"
        };
        let error = FieldError::invalid("spec.expirationSeconds", &json!(seconds), why);
        return Err(ApiError::invalid(&Subject::new(GROUP, KIND, ""), &[error]));
    }
    let listener = call.server.authenticators().into_iter().next();
    let listener = listener.ok_or_else(|| ApiError::internal("tokens need an HTTPS listener"))?;
    let now = Timestamp::now();
    let until = now + SignedDuration::from_secs(seconds);
    let claims = service_account::claims(&account, &spec["audiences"], now, until);
    let token = if call.dry_run() {
        String::new()
    } else {
        listener
            .identity
            .signer
            .sign(&claims)
            .map_err(ApiError::internal)?
    };
    let answer = json!({
        "apiVersion": API_VERSION, "kind": KIND, "spec": spec,
        "metadata": {"name": call.name(), "namespace": call.namespace(), "creationTimestamp": object::now()},
        "status": {"token": token, "expirationTimestamp": object::time_text(until)},
    });
    Ok(Answer::Value(StatusCode::CREATED, answer))
}

fn spec(call: &Call) -> ApiResult<Value> {
    let go_type = Struct::of_kind(API_VERSION, KIND).expect("the table has every served kind");
    let (mut request, _) = decode::body_of_type(call, Some(go_type))?;
    let invalid = |why: &str| ApiError::cannot_be_handled(KIND, "v1", why);
    if !request.is_object() {
        return Err(invalid("expected an object"));
    }
    go_types::normalize(go_type, &mut request, Path::ROOT).map_err(|e| invalid(&e.to_string()))?;
    Ok(request
        .get_mut("spec")
        .map_or_else(|| json!({}), Value::take))
}
