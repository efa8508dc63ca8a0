//! Finds the user of a bearer token.

use std::sync::Arc;

use jiff::Timestamp;

use super::identity::Identity;
use super::oidc::Oidc;
use super::static_tokens::Tokens;
use super::{bootstrap_token, service_account};
use crate::authz::UserInfo;
use crate::store::Store;

/// The tokens that one listener accepts.
pub(crate) struct Authenticator {
    pub(crate) identity: Arc<Identity>,
    pub(crate) tokens: Tokens,
    pub(crate) oidc: Option<Oidc>,
}

impl Authenticator {
    /// Returns the user of a token that is meant for this server.
    pub(crate) fn user(&self, store: &Store, token: &str) -> Option<Arc<UserInfo>> {
        let now = Timestamp::now();
        self.tokens.user(token).or_else(|| {
            bootstrap_token::user(store, token, now)
                .or_else(|| self.service_account(store, token, service_account::ISSUER))
                .or_else(|| self.oidc.as_ref()?.user(token, now))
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
        let keys = self.identity.signer.key_set();
        service_account::user(store, keys, token, audience, Timestamp::now())
    }
}
