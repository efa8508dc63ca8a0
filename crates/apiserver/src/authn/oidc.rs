//! ID tokens of an OpenID Connect provider.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use muster_pki::jwt::{Expected, KeySet, TokenError};
use serde_json::Value;
use tokio::sync::watch;

use crate::authz::UserInfo;

/// How long a request waits for the keys that its token has asked for.
const KEYS_WAIT: Duration = Duration::from_secs(4);

/// An OpenID Connect provider, like kube-apiserver's `--oidc-*` flags.
#[derive(Clone, Debug)]
pub struct Oidc {
    /// The required claim `iss`.
    pub issuer: String,
    /// The required entry of the claim `aud`.
    pub audience: String,
    /// The claim with the user name. An `email` is rejected if the token marks it as unverified.
    pub username_claim: String,
    /// The claim with the groups.
    pub groups_claim: String,
    /// Precedes the user name and each group, so that a provider cannot name `system:masters`.
    pub prefix: String,
    /// The provider's current keys.
    pub keys: watch::Receiver<KeySet>,
}

impl Oidc {
    fn verify(&self, token: &str, now: Timestamp) -> Result<Value, TokenError> {
        let (issuer, audience) = (self.issuer.as_str(), self.audience.as_str());
        let expected = Expected {
            issuer,
            audience,
            now,
        };
        self.keys.borrow().verify(token, expected)
    }

    /// If no known key has signed the token, asks for new keys and returns the wait for them. Some
    /// providers sign with a key as soon as they publish it.
    pub(crate) fn next_keys(&self, token: &str) -> Option<impl Future<Output = ()> + use<>> {
        let mut keys = self.keys.clone();
        keys.mark_unchanged();
        let is_unknown = self.verify(token, Timestamp::now()) == Err(TokenError::Signature);
        let is_asked = is_unknown && keys.borrow().request_refresh();
        is_asked.then_some(async move {
            let _ = tokio::time::timeout(KEYS_WAIT, keys.changed()).await;
        })
    }

    /// Says why a token stands for no user, unless it is no JSON Web Token.
    pub(crate) fn refusal(&self, token: &str) -> Option<String> {
        Some(match self.verify(token, Timestamp::now()) {
            Err(TokenError::Malformed) => return None,
            Err(TokenError::Issuer) => {
                let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
                let found = serde_json::from_slice::<Value>(&claims).ok()?["iss"].to_string();
                format!(
                    "the token's issuer is {found:.200}, and not {:?}",
                    self.issuer
                )
            }
            Err(error) => error.to_string(),
            Ok(_) => format!(
                "the claim {} is missing or unverified, or a group is no name",
                self.username_claim
            ),
        })
    }

    pub(super) fn user(&self, token: &str, now: Timestamp) -> Option<UserInfo> {
        let claims = self.verify(token, now).ok()?;
        if self.username_claim == "email"
            && claims.get("email_verified").is_some_and(|it| it != true)
        {
            return None;
        }
        let name = |claim: &Value| {
            let name = claim.as_str().filter(|name| !name.is_empty())?;
            Some(format!("{}{name}", self.prefix))
        };
        let groups = match &claims[&self.groups_claim] {
            Value::Null => &[],
            Value::Array(groups) => &groups[..],
            group => std::slice::from_ref(group),
        };
        let user = UserInfo {
            username: name(&claims[&self.username_claim])?,
            groups: groups.iter().map(name).collect::<Option<_>>()?,
            ..UserInfo::default()
        };
        Some(user.authenticated())
    }
}
