//! The logins of browsers at the identity provider.
//!
//! The provider's tokens stay in the memory of this process. A page holds only the name of its
//! session, which opens nothing but the dashboard, and nothing after the logout.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use jiff::Timestamp;
use muster_pki::jwt::unverified_claims;
use tokio::time::Instant;
use tracing::warn;

use crate::provider::{Provider, Tokens};

const PREFIX: &str = "muster-session-";
const MAX_AGE: Duration = Duration::from_secs(12 * 3600);
/// One more ends the oldest.
const MAX_SESSIONS: usize = 2000;
/// A token with fewer seconds left is renewed.
const RENEW_WITHIN: i64 = 30;

/// Its lock keeps two requests from spending one refresh token.
type Session = (Instant, Arc<tokio::sync::Mutex<Tokens>>);

/// The open sessions.
#[derive(Clone, Default)]
#[expect(missing_debug_implementations, reason = "they are secret")]
pub struct Sessions {
    provider: Option<Provider>,
    open: Arc<Mutex<HashMap<String, Session>>>,
}

/// Returns 256 random bits.
pub fn secret() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

fn expires_soon(token: &str) -> bool {
    let expiry = unverified_claims(token)
        .ok()
        .and_then(|it| it["exp"].as_i64());
    expiry.is_some_and(|it| it - Timestamp::now().as_second() < RENEW_WITHIN)
}

impl Sessions {
    /// Without a provider, there never are any.
    pub fn at(provider: Option<Provider>) -> Self {
        Self {
            provider,
            ..Self::default()
        }
    }

    /// Returns where people log in.
    pub const fn provider(&self) -> Option<&Provider> {
        self.provider.as_ref()
    }

    fn current(&self) -> MutexGuard<'_, HashMap<String, Session>> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, (since, _)| since.elapsed() < MAX_AGE);
        open
    }

    /// Returns the name of the new session.
    pub fn begin(&self, tokens: Tokens) -> String {
        let (name, mut open) = (PREFIX.to_owned() + &secret(), self.current());
        if open.len() >= MAX_SESSIONS {
            let oldest = open.values().map(|it| it.0).min();
            open.retain(|_, it| Some(it.0) != oldest);
        }
        open.insert(name.clone(), (Instant::now(), Arc::new(tokens.into())));
        name
    }

    /// Forgets a session and its tokens.
    pub fn end(&self, name: &str) {
        self.current().remove(name);
    }

    /// Returns the token for the hub's API: that of a session, or else `credential` itself.
    ///
    /// # Errors
    ///
    /// Fails if the session has ended, or the provider does not renew its token.
    pub async fn token(&self, credential: &str) -> Result<String, StatusCode> {
        let Some(provider) = self.provider().filter(|_| credential.starts_with(PREFIX)) else {
            return Ok(credential.to_owned());
        };
        let session = self.current().get(credential).cloned();
        let mut tokens = session
            .ok_or(StatusCode::UNAUTHORIZED)?
            .1
            .lock_owned()
            .await;
        if let Some(refresh) = tokens
            .refresh_token
            .clone()
            .filter(|_| expires_soon(&tokens.id_token))
        {
            let grant = [("grant_type", "refresh_token"), ("refresh_token", &refresh)];
            match provider.tokens(&grant).await {
                Ok(next) => {
                    tokens.id_token = next.id_token;
                    tokens.refresh_token = next.refresh_token.or(Some(refresh));
                }
                Err(error) if error.is_refusal => {
                    self.end(credential);
                    return Err(StatusCode::UNAUTHORIZED);
                }
                Err(error) => {
                    warn!(%error, "failed to renew a login");
                    return Err(StatusCode::SERVICE_UNAVAILABLE);
                }
            }
        }
        Ok(tokens.id_token.clone())
    }
}

#[cfg(test)]
mod tests {
    use muster_settings::Issuer;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_session_ends_at_the_logout_with_its_age_or_as_the_oldest_of_too_many() {
        let sessions = Sessions::at(Some(Provider(Issuer::default())));
        let begin = || {
            sessions.begin(Tokens {
                id_token: "t".to_owned(),
                refresh_token: None,
            })
        };
        let (oldest, left) = (begin(), begin());
        sessions.end(&left);
        assert_eq!(sessions.token(&left).await, Err(StatusCode::UNAUTHORIZED));
        assert_eq!(sessions.token(&oldest).await.as_deref(), Ok("t"));
        assert_eq!(sessions.token("typed").await.as_deref(), Ok("typed"));

        tokio::time::advance(Duration::from_secs(1)).await;
        let later: Vec<_> = (0..MAX_SESSIONS).map(|_| begin()).collect();
        assert_eq!(sessions.token(&oldest).await, Err(StatusCode::UNAUTHORIZED));
        assert!(sessions.token(&later[0]).await.is_ok());
        tokio::time::advance(MAX_AGE).await;
        assert_eq!(
            sessions.token(&later[0]).await,
            Err(StatusCode::UNAUTHORIZED)
        );
    }
}
