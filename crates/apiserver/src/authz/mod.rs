//! Users, impersonation, RBAC and the admission hook.

pub(crate) mod admission;
pub(crate) mod attributes;
mod authorizer;
mod bootstrap;
mod impersonation;
pub(crate) mod policy;
mod request;
pub(crate) mod rule;
pub(crate) mod tokens;
mod user;

pub(crate) use authorizer::Authorizer;
pub use authorizer::{Authorization, Authorize, Decision};
pub(crate) use bootstrap::objects as first_objects;
pub(crate) use request::authorize_request;
pub use user::UserInfo;
