//! Finds the user of a bearer token.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use jiff::Timestamp;
use muster_pki::jwt::{TokenError, unverified_claims};
use tokio::time::Instant;

use super::identity::Identity;
use super::oidc::Oidc;
use super::static_tokens::Tokens;
use super::{bootstrap_token, service_account};
use crate::authz::UserInfo;
use crate::store::Store;

/// Each cause of a refusal is logged once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Anyone can make causes up, so only this many are logged in that time.
const MAX_LOGGED: usize = 32;

/// The tokens that one listener accepts.
pub(crate) struct Authenticator {
    pub(crate) identity: Arc<Identity>,
    pub(crate) tokens: Tokens,
    pub(crate) issuers: Vec<Oidc>,
    /// When each cause of a refusal was logged.
    pub(crate) logged: Mutex<HashMap<String, Instant>>,
}

impl Authenticator {
    /// Returns the user of a token that is meant for this server.
    pub(crate) fn user(&self, store: &Store, token: &str) -> Option<Arc<UserInfo>> {
        self.tokens.user(token).or_else(|| {
            bootstrap_token::user(store, token, Timestamp::now())
                .or_else(|| self.service_account(store, token, service_account::ISSUER))
                .or_else(|| self.issuer(token)?.user(token).ok())
                .map(Arc::new)
        })
    }

    /// Returns the service account of a token that is meant for `audience`.
    pub(crate) fn service_account(
        &self,
        store: &Store,
        token: &str,
        audience: &str,
    ) -> Option<UserInfo> {
        service_account::user(store, self.identity.signer.key_set(), token, audience)
    }

    /// Returns the provider that a token names.
    pub(crate) fn issuer(&self, token: &str) -> Option<&Oidc> {
        let claims = unverified_claims(token).ok()?;
        self.issuers.iter().find(|it| claims["iss"] == it.issuer)
    }

    /// Logs and returns why a token stands for no user, if it is a JSON Web Token.
    pub(crate) fn explain_refusal(&self, token: &str) -> Option<String> {
        let why = match (unverified_claims(token), self.issuer(token)) {
            (Err(TokenError::Malformed), _) => return None,
            (Err(error), _) => error.to_string(),
            (_, Some(oidc)) => format!("{}: {}", oidc.issuer, oidc.user(token).err()?),
            (Ok(claims), None) if claims["iss"] == service_account::ISSUER => {
                "the token has expired, or its service account is gone".to_owned()
            }
            (Ok(claims), None) => {
                format!(
                    "the token's issuer {:.200} is unknown",
                    claims["iss"].to_string()
                )
            }
        };
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        logged.retain(|_, since| since.elapsed() < LOG_INTERVAL);
        if logged.len() < MAX_LOGGED && !logged.contains_key(&why) {
            logged.insert(why.clone(), Instant::now());
            tracing::warn!(why, "refused a token");
        }
        Some(why)
    }
}

pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    Some(token.trim()).filter(|token| scheme.eq_ignore_ascii_case("bearer") && !token.is_empty())
}
