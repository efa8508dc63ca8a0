//! Bootstrap tokens, which let an agent ask to join and nothing else.
//!
//! See <https://kubernetes.io/docs/reference/access-authn-authz/bootstrap-tokens/>.

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use rand::Rng;
use serde::Serialize;

use crate::names::{AUTO_ACCEPT_GROUP, BOOTSTRAP_GROUP};

/// The namespace of the tokens' Secrets.
pub const NAMESPACE: &str = "kube-system";
/// The type of those Secrets.
pub const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
const ID_CHARS: usize = 6;
const SECRET_CHARS: usize = 16;

/// The public part of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Token {
    /// The part before the dot.
    pub id: String,
    /// When it expires, if ever.
    pub expires: Option<Timestamp>,
    /// Whether its new clusters are accepted automatically.
    pub auto_accept: bool,
}

impl Token {
    /// Reads a token's Secret. Returns `None` if the token is not for joining a fleet.
    pub fn read(secret: &Secret) -> Option<Self> {
        let field = |key: &str| str::from_utf8(&secret.data.as_ref()?.get(key)?.0).ok();
        let groups = field("auth-extra-groups")?;
        let has = |wanted: &str| groups.split(',').any(|group| group.trim() == wanted);
        has(BOOTSTRAP_GROUP).then_some(Self {
            id: field("token-id")?.to_owned(),
            expires: field("expiration").and_then(|time| time.parse().ok()),
            auto_accept: has(AUTO_ACCEPT_GROUP),
        })
    }
}

/// Returns a new bearer token and its Secret.
pub fn generate(expires: Timestamp, auto_accept: bool) -> (String, Secret) {
    let (id, private) = (random_name(ID_CHARS), random_name(SECRET_CHARS));
    let mut groups = vec![BOOTSTRAP_GROUP];
    groups.extend(auto_accept.then_some(AUTO_ACCEPT_GROUP));
    let data = [
        ("token-id", id.clone()),
        ("token-secret", private.clone()),
        ("expiration", format!("{expires:.0}")),
        ("usage-bootstrap-authentication", "true".to_owned()),
        ("auth-extra-groups", groups.join(",")),
    ];
    let data = data.map(|(key, value)| (key.to_owned(), ByteString(value.into_bytes())));
    let mut secret = Secret {
        type_: Some(SECRET_TYPE.to_owned()),
        data: Some(data.into()),
        ..Secret::default()
    };
    secret.metadata.name = Some(secret_name(&id));
    (format!("{id}.{private}"), secret)
}

/// Returns the name of the Secret of a token, given as its ID or in full.
pub fn secret_name(token: &str) -> String {
    let id = token.split('.').next().unwrap_or_default();
    format!("bootstrap-token-{id}")
}

/// Returns unpredictable lowercase letters and digits.
pub fn random_name(length: usize) -> String {
    let digit = || char::from_digit(rand::rng().random_range(0..36), 36);
    std::iter::from_fn(digit).take(length).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_back_from_its_secret() {
        let expires = Timestamp::from_second(1_800_000_000).unwrap();
        for auto_accept in [false, true] {
            let (text, secret) = generate(expires, auto_accept);
            let (id, private) = text.split_once('.').unwrap();
            assert_eq!((id.len(), private.len()), (6, 16));
            assert_eq!(secret.metadata.name, Some(secret_name(&text)));
            let (id, expires) = (id.to_owned(), Some(expires));
            assert_eq!(
                Token::read(&secret),
                Some(Token {
                    id,
                    expires,
                    auto_accept
                })
            );
        }
        assert_eq!(Token::read(&Secret::default()), None);
    }
}
