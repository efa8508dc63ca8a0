//! The login at the identity provider: OAuth's code flow, with PKCE.
//!
//! The page keeps the state and the verifier while the browser is at the provider, and is itself
//! the address of the way back.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{Answer, Refusal};
use crate::http::login::token;
use crate::http::sessions::secret;
use crate::http::{Login, User};
use crate::provider::Provider;

pub(super) fn routes(login: Login) -> Router {
    Router::new()
        .route("/dashboard/authorize", post(authorize))
        .route("/dashboard/session", post(session))
        .route("/dashboard/logout", post(logout))
        .with_state(login)
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Step {
    redirect: String,
    code: String,
    verifier: String,
}

fn provider(login: &Login) -> Result<&Provider, Refusal> {
    let provider = login.sessions.provider();
    provider.ok_or_else(|| Refusal::invalid("no issuer of the hub has a client_id"))
}

async fn authorize(State(login): State<Login>, Json(step): Json<Step>) -> Answer {
    let (state, verifier) = (secret(), secret());
    let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()));
    let parameters = [
        ("redirect_uri", &*step.redirect),
        ("state", &state),
        ("code_challenge", &challenge),
        ("code_challenge_method", "S256"),
    ];
    let url = provider(&login)?.login_url(&parameters).await;
    let url = url.map_err(Refusal::unavailable)?;
    Ok(Json(
        json!({"url": url.as_str(), "state": state, "verifier": verifier}),
    ))
}

async fn session(State(login): State<Login>, Json(step): Json<Step>) -> Answer {
    let grant = [
        ("grant_type", "authorization_code"),
        ("code", &step.code),
        ("code_verifier", &step.verifier),
        ("redirect_uri", &step.redirect),
    ];
    let tokens = provider(&login)?.tokens(&grant).await;
    let tokens = tokens.map_err(|error| {
        if error.is_refusal {
            Refusal(StatusCode::UNAUTHORIZED, error.to_string())
        } else {
            Refusal::unavailable(error)
        }
    })?;
    match User::of(login.hub.get().cloned(), &tokens.id_token).await {
        Ok(_) => Ok(Json(json!({"session": login.sessions.begin(tokens)}))),
        Err(StatusCode::UNAUTHORIZED) => {
            let why = "the provider knows you, but the hub's API refuses its token; the API's log names the cause";
            Err(Refusal(StatusCode::FORBIDDEN, why.to_owned()))
        }
        Err(status) => Err(status.into()),
    }
}

async fn logout(State(login): State<Login>, headers: HeaderMap) -> Json<Value> {
    login.sessions.end(&token(&headers).unwrap_or_default());
    Json(json!({}))
}
