//! Errors in the form that sdk-go's clients turn back into Kubernetes errors.

use std::fmt::Display;

use serde_json::json;
use tonic::Status;

/// Wraps a Kubernetes status. Without the outer key, a Go client sees an empty error.
pub(super) fn failure(code: u16, reason: &str, message: impl Display) -> Status {
    let status = json!({
        "metadata": {}, "status": "Failure", "code": code, "reason": reason,
        "message": message.to_string(),
    });
    Status::failed_precondition(json!({"ErrStatus": status}).to_string())
}

pub(super) fn bad_request(message: impl Display) -> Status {
    failure(400, "BadRequest", message)
}

/// Passes on the answer of the hub's API.
pub(super) fn from_api(error: kube::Error) -> Status {
    match error {
        kube::Error::Api(status) => failure(status.code, &status.reason, &status.message),
        other => failure(500, "InternalError", other),
    }
}

pub(super) fn denied(why: impl Display) -> Status {
    Status::permission_denied(format!("access denied: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Conformance row 29.
    #[test]
    fn an_error_from_outside_the_api_keeps_its_text() {
        let status = from_api(kube::Error::Service("disk on fire".into()));
        let body: serde_json::Value = serde_json::from_str(status.message()).unwrap();
        assert_eq!(body["ErrStatus"]["code"], 500);
        assert_eq!(body["ErrStatus"]["message"], "ServiceError: disk on fire");
    }
}
