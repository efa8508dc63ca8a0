//! Authentication: the server's keys, and the credentials that it accepts.

mod authenticator;
pub(crate) mod bootstrap_token;
pub(crate) mod identity;
pub(crate) mod oidc;
pub(crate) mod service_account;
pub(crate) mod static_tokens;

pub(crate) use authenticator::{Authenticator, bearer_token};
