//! Authorizes an incoming request.

use std::sync::Arc;

use http::request;

use super::attributes::Attributes;
use super::authorizer::{Authorization, Authorizer};
use super::impersonation;
use super::user::UserInfo;
use crate::model::api_error::ApiResult;
use crate::wire::path::Target;
use crate::wire::query::Query;

/// Authorizes a request and returns the user it runs as, after impersonation.
pub(crate) fn authorize_request(
    authorizer: &Authorizer,
    user: &Arc<UserInfo>,
    request: &request::Parts,
    target: &Target,
    query: &Query,
) -> ApiResult<Arc<UserInfo>> {
    let wanted = impersonation::wanted(&request.headers)?;
    let free = authorizer.mode == Authorization::AlwaysAllow || user.is_master();
    if wanted.is_none() && free {
        return Ok(user.clone());
    }
    let asked = Attributes::of(&request.method, request.uri.path(), target, query);
    let user = match wanted {
        Some(wanted) => Arc::new(impersonation::impersonate(
            authorizer, user, &wanted, &asked,
        )?),
        None => user.clone(),
    };
    authorizer.require(&user, &asked)?;
    Ok(user)
}
