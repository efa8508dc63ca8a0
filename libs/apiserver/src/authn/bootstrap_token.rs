//! Bootstrap tokens, which are Secrets in `kube-system`.
//!
//! See <https://kubernetes.io/docs/reference/access-authn-authz/bootstrap-tokens/>.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::Value;

use super::static_tokens::same;
use crate::authz::UserInfo;
use crate::model::object::{self, Json};
use crate::resources::builtin::SECRETS;
use crate::store::{ObjectKey, Store};

pub(crate) const NAMESPACE: &str = "kube-system";
pub(crate) const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
const GROUP: &str = "system:bootstrappers";

/// Returns the user of a token such as `abcdef.0123456789abcdef`.
pub(super) fn user(store: &Store, token: &str, now: Timestamp) -> Option<UserInfo> {
    let parts = token.split_once('.');
    let (id, password) = parts.filter(|(id, password)| (id.len(), password.len()) == (6, 16))?;
    let key = ObjectKey::new(NAMESPACE, &format!("bootstrap-token-{id}"));
    let secret = store.get(SECRETS, &key)?.value();
    let is_valid = secret["type"] == SECRET_TYPE
        && !object::is_deleting(&secret)
        && entry(&secret, "token-id") == id
        && same(
            entry(&secret, "token-secret").as_bytes(),
            password.as_bytes(),
        )
        && entry(&secret, "usage-bootstrap-authentication") == "true"
        && !has_expired(&secret, now);
    let mut user =
        is_valid.then(|| UserInfo::new(format!("system:bootstrap:{id}")).group(GROUP))?;
    for group in entry(&secret, "auth-extra-groups").split_terminator(',') {
        // Otherwise the right to write a Secret would be the right to join `system:masters`.
        group.strip_prefix(GROUP)?.strip_prefix(':')?;
        user = user.group(group);
    }
    Some(user.authenticated())
}

/// An invalid time counts as expired.
pub(crate) fn has_expired(secret: &Value, now: Timestamp) -> bool {
    let until = entry(secret, "expiration");
    !(until.is_empty() || until.parse::<Timestamp>().is_ok_and(|until| now < until))
}

fn entry(secret: &Value, key: &str) -> String {
    let bytes = STANDARD
        .decode(secret["data"][key].text())
        .unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}
