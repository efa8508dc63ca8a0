//! ID tokens of OpenID Connect providers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_pki::jwt::{KeySet, TokenError};
use serde_json::Value;
use tokio::sync::{Notify, watch};

use crate::authz::UserInfo;

/// How long a request waits for the keys that its token has asked for.
const KEYS_WAIT: Duration = Duration::from_secs(4);

/// An OpenID Connect provider, like an entry of kube-apiserver's structured authentication.
///
/// The name of a claim may be a path, such as `realm_access.roles`.
#[derive(Clone, Debug)]
pub struct Oidc {
    /// The required claim `iss`.
    pub issuer: String,
    /// The claim `aud` must have one of these.
    pub audiences: Vec<String>,
    /// The claim with the user name. An `email` is rejected if the token marks it as unverified.
    pub username_claim: String,
    /// The claim with the groups.
    pub groups_claim: String,
    /// Precedes the user name and each group, so that a provider cannot name `system:masters`.
    pub prefix: String,
    /// Claims that must have these values, or be lists with them.
    pub required_claims: BTreeMap<String, String>,
    /// The provider's current keys.
    pub keys: watch::Receiver<KeySet>,
    /// Notified when a token needs a key that is not among those.
    pub wants_keys: Arc<Notify>,
}

/// Why a token stands for no user.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("the claim {0} is missing, or is no name")]
    Name(String),
    #[error("the token's email is not verified")]
    Unverified,
    #[error("the claim {0} lacks the required value {1:?}")]
    Required(String, String),
    #[error(
        "the provider has left the claim {0} out, as it does for a user with many groups; have it \
         send only the groups that are assigned to the application"
    )]
    Overage(String),
}

/// A name with dots, such as a URL, goes before a path.
fn claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    let nested = || {
        let mut splits = name
            .match_indices('.')
            .map(|(at, _)| (&name[..at], &name[at + 1..]));
        splits.find_map(|(first, rest)| Some(claim(claims.get(first)?, rest)))
    };
    claims.get(name).or_else(nested).unwrap_or(&Value::Null)
}

fn items(claim: &Value) -> &[Value] {
    match claim {
        Value::Null => &[],
        Value::Array(all) => all,
        one => std::slice::from_ref(one),
    }
}

impl Oidc {
    fn verify(&self, token: &str) -> Result<Value, TokenError> {
        let verified = self
            .keys
            .borrow()
            .verify(token, &self.issuer, &self.audiences);
        if verified == Err(TokenError::Signature) {
            self.wants_keys.notify_one();
        }
        verified
    }

    /// If no known key has signed the token, returns the wait for new keys. Some providers sign with a
    /// key as soon as they publish it.
    pub(crate) fn next_keys(&self, token: &str) -> Option<impl Future<Output = ()> + use<>> {
        let mut keys = self.keys.clone();
        keys.mark_unchanged();
        (self.verify(token) == Err(TokenError::Signature)).then_some(async move {
            let _ = tokio::time::timeout(KEYS_WAIT, keys.changed()).await;
        })
    }

    pub(super) fn user(&self, token: &str) -> Result<UserInfo, Refusal> {
        self.user_of(&self.verify(token)?)
    }

    fn user_of(&self, claims: &Value) -> Result<UserInfo, Refusal> {
        for (name, required) in &self.required_claims {
            let is_required =
                |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned) == *required;
            if !items(claim(claims, name)).iter().any(is_required) {
                return Err(Refusal::Required(name.clone(), required.clone()));
            }
        }
        if self.username_claim == "email"
            && claims.get("email_verified").is_some_and(|it| it != true)
        {
            return Err(Refusal::Unverified);
        }
        let groups = claim(claims, &self.groups_claim);
        let is_elsewhere = claims["_claim_names"]
            .as_object()
            .into_iter()
            .flatten()
            .any(|(name, _)| self.groups_claim.starts_with(name))
            || claims["hasgroups"] == true;
        if groups.is_null() && is_elsewhere {
            return Err(Refusal::Overage(self.groups_claim.clone()));
        }
        let name = |value: &Value, claim: &String| match value.as_str() {
            Some(name) if !name.is_empty() && !name.contains(char::is_control) => {
                Ok(format!("{}{name}", self.prefix))
            }
            _ => Err(Refusal::Name(claim.clone())),
        };
        let groups = items(groups).iter().filter(|it| *it != "");
        let user = UserInfo {
            username: name(claim(claims, &self.username_claim), &self.username_claim)?,
            groups: groups
                .map(|it| name(it, &self.groups_claim))
                .collect::<Result<_, _>>()?,
            ..UserInfo::default()
        };
        Ok(user.authenticated())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_become_a_user_or_name_their_fault() {
        let oidc = Oidc {
            issuer: String::new(),
            audiences: Vec::new(),
            username_claim: "email".to_owned(),
            groups_claim: "https://a.org/realm.roles".to_owned(),
            prefix: "id:".to_owned(),
            required_claims: [("org.paid".to_owned(), "true".to_owned())].into(),
            keys: watch::channel(KeySet::default()).1,
            wants_keys: Arc::default(),
        };
        let realm = "https://a.org/realm";
        let user = |key: &str, value: Value| {
            let mut claims = json!({"email": "ann", "org": {"paid": true}});
            claims[key] = value;
            oidc.user_of(&claims).map(|it| it.groups.join(" "))
        };
        let named = |it: &str| it.to_owned();
        assert_eq!(
            user(realm, json!({"roles": ["a", "", "b"]})).unwrap(),
            "id:a id:b system:authenticated"
        );
        assert_eq!(
            user(&oidc.groups_claim, json!("a")).unwrap(),
            "id:a system:authenticated"
        );
        for (key, value, refusal) in [
            (
                realm,
                json!({"roles": [1]}),
                Refusal::Name(oidc.groups_claim.clone()),
            ),
            ("email", json!(""), Refusal::Name(named("email"))),
            ("email", json!("ann\nbob"), Refusal::Name(named("email"))),
            ("email_verified", json!(false), Refusal::Unverified),
            (
                "org",
                json!({"paid": false}),
                Refusal::Required(named("org.paid"), named("true")),
            ),
            (
                "_claim_names",
                json!({&oidc.groups_claim: "src1"}),
                Refusal::Overage(oidc.groups_claim.clone()),
            ),
        ] {
            assert_eq!(user(key, value), Err(refusal));
        }
    }
}
