//! ID tokens of an OpenID Connect provider.

use jiff::Timestamp;
use muster_pki::jwt::{Expected, KeySet};
use serde_json::Value;
use tokio::sync::watch;

use crate::authz::UserInfo;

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
    pub(super) fn user(&self, token: &str, now: Timestamp) -> Option<UserInfo> {
        let (issuer, audience) = (self.issuer.as_str(), self.audience.as_str());
        let claims = self
            .keys
            .borrow()
            .verify(
                token,
                Expected {
                    issuer,
                    audience,
                    now,
                },
            )
            .ok()?;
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
