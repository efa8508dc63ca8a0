//! Users, impersonation, RBAC, the audit policy and the admission hook.

pub(crate) mod admission;
pub(crate) mod attributes;
pub(crate) mod audit_policy;
mod authorizer;
mod bootstrap;
mod impersonation;
pub(crate) mod policy;
mod request;
pub(crate) mod rule;
mod user;

pub(crate) use authorizer::Authorizer;
pub use authorizer::{Authorization, Authorize, Decision};
pub(crate) use bootstrap::objects as first_objects;
pub(crate) use request::authorize_request;
pub(crate) use user::MASTERS;
pub use user::UserInfo;
