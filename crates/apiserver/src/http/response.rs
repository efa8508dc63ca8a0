//! Builds HTTP responses.

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};
use serde_json::Value;

use crate::model::api_error::{ApiError, NO_SUCH_PAGE};
use crate::verbs::call::{Answer, Outcome};
use crate::wire::body::ApiBody;

pub(super) fn json_response(code: StatusCode, bytes: Bytes) -> Response<ApiBody> {
    let mut response = Response::new(ApiBody::Whole(Some(bytes)));
    *response.status_mut() = code;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(super) fn value_response(code: StatusCode, value: &Value) -> Response<ApiBody> {
    json_response(code, Bytes::from(value.to_string()))
}

pub(super) fn text_response(text: &'static str) -> Response<ApiBody> {
    let mut response = Response::new(ApiBody::Whole(Some(Bytes::from_static(text.as_bytes()))));
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    response
}

pub(super) fn lines_response(outcome: Outcome) -> Response<ApiBody> {
    let Answer::Lines(lines) = outcome.answer else {
        unreachable!("watches stream")
    };
    let mut response = Response::new(ApiBody::Lines(lines));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Encodes an error as a `Status` response.
pub(crate) fn error_response(error: &ApiError) -> Response<ApiBody> {
    if error.reason == NO_SUCH_PAGE {
        let mut response = text_response("404 page not found\n");
        *response.status_mut() = error.code;
        return response;
    }
    let mut response = value_response(error.code, &error.to_value());
    let retry = error
        .details
        .as_ref()
        .and_then(|d| d["retryAfterSeconds"].as_u64());
    if let Some(seconds) = retry {
        response
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    if error.code == StatusCode::METHOD_NOT_ALLOWED {
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET"));
    }
    response
}
