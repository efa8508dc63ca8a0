//! The identity providers whose tokens a hub accepts.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;

use super::identities::Auth;
use super::list_entry::{Entry, EntryError};
use super::problem::Conflict;

/// An `[[issuers]]` entry. The name of a claim may be a path, such as `realm_access.roles`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Issuer {
    /// The claim `iss` of its tokens.
    pub url: String,
    /// The audiences that are accepted beside [`Self::client_id`].
    pub audiences: Vec<String>,
    /// The file or HTTPS URL of its keys. `None` finds them by discovery.
    pub jwks: Option<String>,
    /// The CAs that verify it, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// Precedes the user name and each group.
    pub prefix: String,
    /// The claim with the user name.
    pub username_claim: String,
    /// The claim with the groups.
    pub groups_claim: String,
    /// The values that claims must have.
    pub required_claims: BTreeMap<String, String>,
    /// The client as which people log in there. `None` for an issuer of machines.
    pub client_id: Option<String>,
    /// The secret of that client, if the provider demands one from the dashboard.
    pub client_secret_file: Option<PathBuf>,
    /// The scopes of a login, beside `openid`.
    pub scopes: Vec<String>,
}

impl Default for Issuer {
    fn default() -> Self {
        Self {
            url: String::new(),
            audiences: Vec::new(),
            jwks: None,
            ca_file: None,
            prefix: "oidc:".to_owned(),
            username_claim: "sub".to_owned(),
            groups_claim: "groups".to_owned(),
            required_claims: BTreeMap::new(),
            client_id: None,
            client_secret_file: None,
            scopes: vec!["email".to_owned(), "profile".to_owned()],
        }
    }
}

impl Issuer {
    /// Returns the one that the keys `auth.oidc_*` describe.
    pub(super) fn of(auth: &Auth) -> Option<Self> {
        Some(Self {
            url: auth.oidc_issuer.clone()?,
            jwks: auth.oidc_jwks.clone(),
            prefix: auth.oidc_prefix.clone(),
            username_claim: auth.oidc_username_claim.clone(),
            groups_claim: auth.oidc_groups_claim.clone(),
            client_id: auth.oidc_audience.clone(),
            ..Self::default()
        })
    }
}

impl Entry for Issuer {
    fn name(&self) -> Option<&str> {
        Some(&*self.url).filter(|it| !it.is_empty())
    }

    fn check(&self) -> Result<(), EntryError> {
        self.name().ok_or(EntryError::MissingKey("url"))?;
        if self.audiences.is_empty() && self.client_id.is_none() {
            return Err(EntryError::MissingKey("audiences, and no client_id"));
        }
        let is_safe = match &self.jwks {
            None => self.url.starts_with("https://"),
            Some(keys) => !keys.starts_with("http://"),
        };
        is_safe.then_some(()).ok_or(EntryError::KeysWithoutTls)
    }
}

/// Finds an issuer that could name the users of another, or those of Kubernetes.
pub(super) fn conflict(all: &[Issuer]) -> Option<Conflict> {
    let overlap = |a: &str, b: &str| a.starts_with(b) || b.starts_with(a);
    all.iter().enumerate().find_map(|(at, it)| {
        let (found, rule) = if all[..at].iter().any(|other| other.url == it.url) {
            (&it.url, "is in auth.oidc_issuer too")
        } else if all[..at]
            .iter()
            .any(|other| overlap(&other.prefix, &it.prefix))
        {
            (
                &it.prefix,
                "needs a prefix for each issuer, of which none starts with another",
            )
        } else if overlap(&it.prefix, "system:") {
            (&it.prefix, "must have no prefix that can spell system:")
        } else {
            return None;
        };
        Some(Conflict {
            key: "issuers",
            found: format!("{found:?}"),
            rule: rule.to_owned(),
            others: &["issuers[0]", "auth.oidc_prefix"],
        })
    })
}
