//! Protects the dashboard and `/debug` from other machines.

use std::sync::{Arc, OnceLock};

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube::Client;
use serde_json::json;

use super::{Sessions, User};

/// Knows the users.
#[derive(Clone, Default)]
#[expect(missing_debug_implementations, reason = "it has secrets")]
pub struct Login {
    /// The hub's API once that has started, with the rights of the hub itself.
    pub hub: Arc<OnceLock<Client>>,
    /// The logins at the identity provider.
    pub sessions: Sessions,
}

impl Login {
    /// Returns the user of a token or a session. The error is the status of the response.
    pub(super) async fn user(&self, credential: &str) -> Result<User, StatusCode> {
        let token = self.sessions.token(credential).await?;
        User::of(self.hub.get().cloned(), &token).await
    }
}

/// Says why a login was not accepted.
pub(super) fn explain(status: StatusCode) -> (StatusCode, String) {
    let why = match status {
        StatusCode::UNAUTHORIZED => "the login is missing, unknown or expired: log in\n",
        _ => "the hub cannot check logins now; its log has the cause\n",
    };
    (status, why.to_owned())
}

/// The token or the session with which a request has logged in.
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

/// Passes on the requests of every user. The routes behind it narrow their answers.
pub(super) async fn users(
    State(login): State<Login>,
    mut request: Request,
    next: Next,
) -> Response {
    let token = token(request.headers()).unwrap_or_default();
    if let Err(status) = login.user(&token).await {
        return explain(status).into_response();
    }
    request.extensions_mut().insert(Token(token));
    next.run(request).await
}

/// Passes on the requests of users who may get their path.
pub(super) async fn by_path(State(login): State<Login>, request: Request, next: Next) -> Response {
    let token = token(request.headers()).unwrap_or_default();
    let path = request.uri().path().to_owned();
    let asked = json!({"nonResourceAttributes": {"path": path, "verb": "get"}});
    match async { login.user(&token).await?.may(asked).await }.await {
        Ok(true) => next.run(request).await,
        Ok(false) => {
            let why = format!("you need a role with the verb get on the nonResourceURL {path}\n");
            (StatusCode::FORBIDDEN, why).into_response()
        }
        // Makes a browser ask.
        Err(status) => (
            [(header::WWW_AUTHENTICATE, "Basic realm=\"muster\"")],
            explain(status),
        )
            .into_response(),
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
