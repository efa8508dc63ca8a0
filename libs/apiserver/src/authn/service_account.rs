//! The tokens of service accounts, with kube-apiserver's claims.

use jiff::Timestamp;
use muster_pki::jwt::KeySet;
use serde_json::{Value, json};

use crate::authz::UserInfo;
use crate::model::object::{self, Json};
use crate::store::{ObjectKey, Store, Stored};

/// The issuer of the tokens, and the audience of those that are meant for this server.
pub(crate) const ISSUER: &str = "https://kubernetes.default.svc";
const ACCOUNTS: &str = "serviceaccounts";

/// Returns the claims of a token for `account`.
pub(crate) fn claims(
    account: &Stored,
    audiences: &Value,
    now: Timestamp,
    until: Timestamp,
) -> Value {
    let ObjectKey { namespace, name } = &account.key;
    json!({
        "iss": ISSUER, "aud": audiences, "jti": object::new_uid(),
        "sub": UserInfo::service_account(namespace, name).username,
        "iat": now.as_second(), "nbf": now.as_second(), "exp": until.as_second(),
        "kubernetes.io": {
            "namespace": namespace, "serviceaccount": {"name": name, "uid": account.uid()},
        },
    })
}

/// Returns the user of a token. Deleting its account revokes it, even if the name is used again.
pub(super) fn user(store: &Store, keys: &KeySet, token: &str, audience: &str) -> Option<UserInfo> {
    let claims = keys.verify(token, ISSUER, &[audience]).ok()?;
    let bound = &claims["kubernetes.io"];
    let (namespace, name) = (
        bound["namespace"].text(),
        bound.at("serviceaccount.name").text(),
    );
    let account = store.get(ACCOUNTS, &ObjectKey::new(namespace, name))?;
    (!account.deleting && bound.at("serviceaccount.uid") == account.uid()).then(|| UserInfo {
        uid: account.uid().to_owned(),
        ..UserInfo::service_account(namespace, name)
    })
}
