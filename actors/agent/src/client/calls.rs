//! Requests to an API server, with timeouts and classified errors.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http::Request;
use http::header::{RETRY_AFTER, WARNING};
use kube::Client;
use kube::client::Body;
use kube::core::Status;
use kube::core::response::StatusDetails;
use muster_kubeclient::read_compressed;
use muster_work::apply::refusal::{is_immutable, shorten, warning_text};
use muster_workqueue::Retry;
use serde::de::DeserializeOwned;

/// How long one request may take. An API server answers even a slow admission chain (its own limit
/// is 10 s a webhook) within this; a half-open connection never would.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A failed request. The texts appear in conditions on the hub, so they never contain credentials.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ApiError {
    /// The server refused.
    #[error("{}", refusal(.0))]
    Refused(Box<Status>),
    /// The connection failed.
    #[error("the API server cannot be reached: {0}")]
    Unreachable(String),
    /// The request timed out.
    #[error("the API server cannot be reached: no answer within {} s", .0.as_secs())]
    TimedOut(Duration),
    /// The request could not be built, or the response could not be parsed.
    #[error("{0}")]
    Malformed(String),
}

/// Returns the text of a rejection. Some proxies and old servers send none.
fn refusal(status: &Status) -> String {
    match (status.message.trim(), status.reason.trim()) {
        ("", "") => format!("the API server answered with HTTP status {}", status.code),
        ("", reason) => reason.to_owned(),
        (message, _) => shorten(message),
    }
}

impl ApiError {
    /// The object does not exist, or its type does not.
    pub(crate) fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }

    /// Returns whether the type or version is not served. Only a 404 for an object includes its
    /// name.
    pub(crate) fn is_missing_route(&self) -> bool {
        let Self::Refused(status) = self else {
            return false;
        };
        let details = status.details.as_ref();
        self.is_not_found() && details.is_none_or(|details| details.name.is_empty())
    }

    /// Returns whether the object's namespace does not exist.
    pub(crate) fn is_missing_namespace(&self) -> bool {
        let Self::Refused(status) = self else {
            return false;
        };
        let details = status.details.as_ref();
        self.is_not_found() && details.is_some_and(|details| details.kind == "namespaces")
    }

    /// Returns whether the object has changed since it was read. Excludes other 409s.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code == 409 && !exists(status))
            && !self.is_field_conflict()
    }

    /// Returns whether the object whose UID a patch names has been deleted or replaced.
    pub(crate) fn is_uid_mismatch(&self) -> bool {
        let is_deleted = self.is_conflict() && self.to_string().contains("uid mismatch");
        is_deleted || self.fields().any(|(field, _)| field == "metadata.uid")
    }

    /// Returns whether another manager owns an applied field. A retry cannot succeed until that
    /// changes.
    pub(crate) fn is_field_conflict(&self) -> bool {
        self.causes()
            .any(|(reason, _)| reason == "FieldManagerConflict")
    }

    /// Iterates over the reason and message of each cause.
    pub(crate) fn causes(&self) -> impl Iterator<Item = (&str, &str)> {
        let details = match self {
            Self::Refused(status) => status.details.as_ref(),
            _ => None,
        };
        let causes = details.into_iter().flat_map(|details| &details.causes);
        causes.map(|cause| (cause.reason.as_str(), cause.message.as_str()))
    }

    /// Iterates over the invalid fields and their messages.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        let details = match self {
            Self::Refused(status) if status.code == 422 => status.details.as_ref(),
            _ => None,
        };
        let causes = details.into_iter().flat_map(|details| &details.causes);
        causes.map(|cause| (cause.field.as_str(), cause.message.as_str()))
    }

    /// The write changes a field that only a new object can have.
    pub(crate) fn is_immutable(&self) -> bool {
        self.fields().any(|(_, message)| is_immutable(message))
    }

    /// An object of this name exists.
    pub(crate) fn is_already_exists(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code == 409 && exists(status))
    }

    /// The caller lacks a permission.
    pub(crate) fn is_forbidden(&self) -> bool {
        self.code() == Some(403)
    }

    /// The object is invalid.
    pub(crate) fn is_invalid(&self) -> bool {
        matches!(self.code(), Some(400 | 422))
    }

    /// Returns whether the server will refuse the same object until a person changes something.
    pub(crate) fn is_final(&self) -> bool {
        let is_passing = self
            .causes()
            .any(|(reason, _)| reason == "NamespaceTerminating");
        // For an apply that does not fit the schema, kube-apiserver has only this text and a 500.
        let is_mistyped = matches!(self, Self::Refused(status)
            if status.message.starts_with("failed to create typed patch object"));
        !is_passing
            && (self.is_forbidden() || self.is_invalid() || self.is_too_large() || is_mistyped)
    }

    /// The request or the resulting object is too large. kube-apiserver may pass on the errors of
    /// etcd and its client as a plain 500.
    pub(crate) fn is_too_large(&self) -> bool {
        let Self::Refused(status) = self else {
            return false;
        };
        let texts = ["request is too large", "message larger than max"];
        status.code == 413
            || status.code == 500 && texts.iter().any(|text| status.message.contains(text))
    }

    /// The server was not reached, so further requests should wait.
    pub(crate) const fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::TimedOut(_))
    }

    /// Returns when to retry. Even a rejection is retried, because permissions and webhooks change.
    pub(crate) fn retry(&self) -> Retry {
        self.retry_after().map_or(Retry::Backoff, Retry::After)
    }

    /// Returns the delay that the server asked for.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        let Self::Refused(status) = self else {
            return None;
        };
        let seconds = status.details.as_ref()?.retry_after_seconds;
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    fn code(&self) -> Option<u16> {
        match self {
            Self::Refused(status) => Some(status.code),
            _ => None,
        }
    }
}

fn exists(status: &Status) -> bool {
    status.reason == "AlreadyExists"
}

impl From<kube::Error> for ApiError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Refused(status),
            kube::Error::Service(error) => Self::Unreachable(innermost(error.as_ref())),
            kube::Error::HyperError(error) => Self::Unreachable(innermost(&error)),
            other => Self::Malformed(other.to_string()),
        }
    }
}

impl From<kube::core::request::Error> for ApiError {
    fn from(error: kube::core::request::Error) -> Self {
        Self::Malformed(innermost(&error))
    }
}

/// Returns the root cause: "Connection refused" is more useful than "client error (Connect)".
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Sends requests to one API server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Calls(Client);

impl fmt::Debug for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Calls")
    }
}

impl Calls {
    /// Uses `client`.
    pub(crate) const fn new(client: Client) -> Self {
        Self(client)
    }

    /// The client, for requests that are not made here.
    pub(crate) fn client(&self) -> Client {
        self.0.clone()
    }

    /// Sends a request and parses the response as `T`.
    pub(crate) async fn send<T: DeserializeOwned>(
        &self,
        request: Result<Request<Vec<u8>>, kube::core::request::Error>,
    ) -> Result<T, ApiError> {
        Ok(self.send_for_warnings(request).await?.0)
    }

    /// Like [`Self::send`], and also returns the server's warnings.
    pub(crate) async fn send_for_warnings<T: DeserializeOwned>(
        &self,
        request: Result<Request<Vec<u8>>, kube::core::request::Error>,
    ) -> Result<(T, Vec<String>), ApiError> {
        let (bytes, headers) = within_limit(self.answer(request?)).await?;
        let body = serde_json::from_slice(&bytes);
        let body = body.map_err(|error| ApiError::Malformed(error.to_string()))?;
        let warnings = headers.get_all(WARNING).into_iter();
        let warnings =
            warnings.filter_map(|it| warning_text(&String::from_utf8_lossy(it.as_bytes())));
        Ok((body, warnings.collect()))
    }

    /// Like [`Self::send`], for a read of one object that is worth compressing.
    pub(crate) async fn read_large<T: DeserializeOwned>(
        &self,
        request: Result<Request<Vec<u8>>, kube::core::request::Error>,
    ) -> Result<T, ApiError> {
        let text = within_limit(read_compressed(&self.0, request?)).await?;
        serde_json::from_str(&text).map_err(|error| ApiError::Malformed(error.to_string()))
    }

    /// Sends a request whose answer is text.
    pub(crate) async fn text(
        &self,
        request: Result<Request<Vec<u8>>, kube::core::request::Error>,
    ) -> Result<String, ApiError> {
        let (bytes, _) = within_limit(self.answer(request?)).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Sends a delete, whose answer is the object or a status.
    pub(crate) async fn delete(
        &self,
        request: Result<Request<Vec<u8>>, kube::core::request::Error>,
    ) -> Result<(), ApiError> {
        within_limit(self.answer(request?)).await?;
        Ok(())
    }

    /// Returns the body and the headers of a successful response.
    ///
    /// kube's own error conversion drops the headers, and API priority and fairness sends its delay
    /// only there.
    async fn answer(&self, request: Request<Vec<u8>>) -> Result<(Bytes, HeaderMap), ApiError> {
        let response = self.0.send(request.map(Body::from)).await?;
        let (head, body) = response.into_parts();
        let bytes = body.collect_bytes().await?;
        if !head.status.is_client_error() && !head.status.is_server_error() {
            return Ok((bytes, head.headers));
        }
        let mut status: Status = serde_json::from_slice(&bytes).unwrap_or_else(|_| {
            let text = String::from_utf8_lossy(&bytes);
            Status::failure(text.trim(), "")
        });
        status.code = head.status.as_u16();
        let header = head.headers.get(RETRY_AFTER);
        let seconds = header.and_then(|seconds| seconds.to_str().ok()?.trim().parse().ok());
        if let Some(seconds) = seconds {
            let details = status.details.get_or_insert_with(no_details);
            details.retry_after_seconds = details.retry_after_seconds.max(seconds);
        }
        Err(ApiError::Refused(Box::new(status)))
    }
}

const fn no_details() -> StatusDetails {
    StatusDetails {
        name: String::new(),
        group: String::new(),
        kind: String::new(),
        uid: String::new(),
        causes: Vec::new(),
        retry_after_seconds: 0,
    }
}

/// Applies the request timeout.
pub(crate) async fn within_limit<T, E>(
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, ApiError>
where
    ApiError: From<E>,
{
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(answer) => answer.map_err(ApiError::from),
        Err(_) => Err(ApiError::TimedOut(REQUEST_TIMEOUT)),
    }
}

/// The result of a get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Lookup<T> {
    /// The object exists.
    Found(T),
    /// It does not exist.
    NoObject,
    /// The path does not exist, so it is not known whether the object does.
    NoRoute,
}

impl<T> Lookup<T> {
    /// Reads the answer to a request for an object.
    pub(crate) fn of(answer: Result<T, ApiError>) -> Result<Self, ApiError> {
        match answer {
            Ok(object) => Ok(Self::Found(object)),
            Err(error) if error.is_missing_route() => Ok(Self::NoRoute),
            Err(error) if error.is_not_found() => Ok(Self::NoObject),
            Err(error) => Err(error),
        }
    }
}

/// Turns a 404 into `None`.
pub(crate) fn if_found<T>(answer: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match answer {
        Ok(object) => Ok(Some(object)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(json: serde_json::Value) -> ApiError {
        ApiError::Refused(Box::new(serde_json::from_value(json).unwrap()))
    }

    #[test]
    fn a_conflict_differs_from_an_existing_object() {
        let conflict = refused(serde_json::json!({"code": 409, "reason": "Conflict"}));
        assert!(conflict.is_conflict() && !conflict.is_already_exists());
        let exists = refused(serde_json::json!({"code": 409, "reason": "AlreadyExists"}));
        assert!(exists.is_already_exists() && !exists.is_conflict());
        let fields = refused(serde_json::json!({
            "code": 409, "reason": "Conflict", "details": {"causes": [{
                "reason": "FieldManagerConflict", "field": ".spec.replicas",
                "message": "conflict with \"kubectl\"",
            }]},
        }));
        assert!(fields.is_field_conflict() && !fields.is_conflict());
        assert!(!conflict.is_field_conflict() && !exists.is_field_conflict());
    }

    #[test]
    fn a_missing_path_differs_from_a_missing_object() {
        let lookup = |error: ApiError| Lookup::<()>::of(Err(error)).unwrap();
        let object = serde_json::json!({"code": 404, "reason": "NotFound",
            "message": "gears.example.org \"a\" not found",
            "details": {"name": "a", "group": "example.org", "kind": "gears"}});
        assert_eq!(lookup(refused(object)), Lookup::NoObject);
        for path in [
            serde_json::json!({"code": 404, "message": "404 page not found"}),
            serde_json::json!({"code": 404, "reason": "NotFound", "details": {},
                "message": "the server could not find the requested resource"}),
        ] {
            assert_eq!(lookup(refused(path)), Lookup::NoRoute);
        }
        let forbidden = refused(serde_json::json!({"code": 403}));
        assert!(Lookup::<()>::of(Err(forbidden)).is_err());
    }

    #[test]
    fn a_refusal_always_has_a_text() {
        for (json, text) in [
            (
                serde_json::json!({"code": 403, "message": "no", "reason": "Forbidden"}),
                "no",
            ),
            (
                serde_json::json!({"code": 403, "reason": "Forbidden"}),
                "Forbidden",
            ),
            (
                serde_json::json!({"code": 502}),
                "the API server answered with HTTP status 502",
            ),
        ] {
            assert_eq!(refused(json).to_string(), text);
        }
    }

    #[test]
    fn the_delay_of_a_throttling_server_is_read() {
        let throttled = refused(serde_json::json!({
            "code": 429, "message": "slow down", "details": {"retryAfterSeconds": 7},
        }));
        assert_eq!(throttled.retry_after(), Some(Duration::from_secs(7)));
        assert_eq!(
            refused(serde_json::json!({"code": 429})).retry_after(),
            None
        );
    }

    #[tokio::test]
    async fn a_refused_connection_is_reported_by_its_cause() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        drop(listener);
        let url = format!("http://127.0.0.1:{port}").parse().unwrap();
        let client = Client::try_from(kube::Config::new(url)).unwrap();
        let request = kube::core::Request::new("/api").get("v1", &kube::api::GetParams::default());
        let error = Calls::new(client)
            .send::<serde_json::Value>(request)
            .await
            .unwrap_err();
        assert!(error.is_unreachable(), "{error:?}");
        assert!(
            error
                .to_string()
                .starts_with("the API server cannot be reached: Connection refused"),
            "{error}"
        );
    }

    /// What kube-apiserver's priority and fairness answers: a text, and the time in a header.
    #[tokio::test]
    async fn the_header_of_a_throttling_server_is_read() {
        let service = tower::service_fn(|_: Request<Body>| async {
            let answer = http::Response::builder()
                .status(429)
                .header(RETRY_AFTER, "3")
                .body(Body::from(
                    b"Too many requests, please try again later.\n".to_vec(),
                ));
            answer.map_err(tower::BoxError::from)
        });
        let calls = Calls::new(Client::new(service, "default"));
        let request = kube::core::Request::new("/api").get("v1", &kube::api::GetParams::default());
        let error = calls.send::<serde_json::Value>(request).await.unwrap_err();
        assert_eq!(error.retry_after(), Some(Duration::from_secs(3)));
        assert_eq!(
            error.to_string(),
            "Too many requests, please try again later."
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_an_answer_ends_in_time() {
        let error = within_limit(std::future::pending::<kube::Result<()>>())
            .await
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "the API server cannot be reached: no answer within 30 s"
        );
    }

    #[test]
    fn size_limits_of_the_server_and_of_etcd_are_recognized() {
        for (code, message, expected) in [
            (413, "Request entity too large", true),
            (500, "etcdserver: request is too large", true),
            (500, "trying to send message larger than max", true),
            (500, "etcdserver: request timed out", false),
        ] {
            let error = refused(serde_json::json!({"code": code, "message": message}));
            assert_eq!(error.is_too_large(), expected, "{message}");
        }
    }
}
