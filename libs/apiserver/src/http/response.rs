//! Builds HTTP responses.

use http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};
use serde_json::Value;

use crate::model::api_error::{ApiError, NO_SUCH_PAGE};
use crate::wire::encoding::Encoding;

use crate::wire::body::ApiBody;

pub(super) fn response(
    code: StatusCode,
    media_type: &'static str,
    body: ApiBody,
) -> Response<ApiBody> {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

pub(super) fn value_response(
    code: StatusCode,
    encoding: Encoding,
    value: &Value,
) -> Response<ApiBody> {
    response(
        code,
        encoding.media_type(),
        ApiBody::whole(encoding.encode(value)),
    )
}

pub(crate) fn text_response(code: StatusCode, text: &'static str) -> Response<ApiBody> {
    response(code, "text/plain; charset=utf-8", ApiBody::whole(text))
}

/// Encodes an error as a `Status` response.
pub(crate) fn error_response(error: &ApiError, encoding: Encoding) -> Response<ApiBody> {
    if error.reason == NO_SUCH_PAGE {
        return text_response(error.code, "404 page not found\n");
    }
    let mut response = value_response(error.code, encoding, &error.to_value());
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
