//! Protects the dashboard and `/debug` from other machines.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;

/// Decides whether the user of a token may get a path. The error is the status of the response.
pub type Login =
    Arc<dyn Fn(String, String) -> BoxFuture<'static, Result<(), StatusCode>> + Send + Sync>;

/// The token with which a request has logged in.
#[derive(Clone)]
#[cfg_attr(
    not(feature = "dashboard"),
    allow(dead_code, reason = "only the dashboard reads it")
)]
pub(super) struct Token(pub(super) String);

/// Answers in place of the private pages, for a client on another machine without TLS.
pub(super) async fn only_local() -> (StatusCode, &'static str) {
    let message = "this page is only open on loopback: use a port forward or telemetry.https_listen, \
                   or set telemetry.open_dashboard\n";
    (StatusCode::FORBIDDEN, message)
}

/// Passes on the requests that `login` allows.
pub(super) async fn guard(
    State(login): State<Login>,
    mut request: Request,
    next: Next,
) -> Response {
    let verdict = match token(request.headers()) {
        Some(token) => {
            request.extensions_mut().insert(Token(token.clone()));
            login(token, request.uri().path().to_owned()).await
        }
        None => Err(StatusCode::UNAUTHORIZED),
    };
    match verdict {
        Ok(()) => next.run(request).await,
        // Makes a browser ask.
        Err(StatusCode::UNAUTHORIZED) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"muster\"")];
            (
                StatusCode::UNAUTHORIZED,
                challenge,
                "log in with a token as the password\n",
            )
                .into_response()
        }
        Err(status) => status.into_response(),
    }
}

/// Returns a bearer token, or the password of a browser's login.
pub(super) fn token(headers: &HeaderMap) -> Option<String> {
    let (scheme, value) = headers
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?
        .split_once(' ')?;
    if scheme.eq_ignore_ascii_case("basic") {
        let login = String::from_utf8(STANDARD.decode(value).ok()?).ok()?;
        return Some(login.split_once(':')?.1.to_owned());
    }
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_a_bearer_token_or_a_password() {
        let basic = format!("Basic {}", STANDARD.encode("any:a:b"));
        for (value, expected) in [
            ("bearer t", Some("t")),
            (&basic, Some("a:b")),
            ("Basic !", None),
            ("Digest t", None),
        ] {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
            assert_eq!(token(&headers).as_deref(), expected);
        }
    }
}
