//! Endpoints that serve no objects: discovery, OpenAPI, version and health.

use std::sync::Arc;

use http::{HeaderMap, Response, StatusCode};

use super::response::{response, text_response, value_response};
use super::{discovery, openapi};
use crate::authz::UserInfo;
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::budget::Budget;
use crate::verbs::backup::{self, BACKUP_PATH};
use crate::verbs::state::ServerState;
use crate::wire::body::ApiBody;
use crate::wire::encoding::Encoding;
use crate::wire::negotiate::{self, Form};
use crate::wire::path::Target;

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

pub(super) async fn get(
    server: &Arc<ServerState>,
    user: &UserInfo,
    budget: &Arc<Budget>,
    target: &Target,
    headers: &HeaderMap,
) -> ApiResult<Response<ApiBody>> {
    let ok = |media_type, body| Ok(response(StatusCode::OK, media_type, body));
    let path = if let Target::Plain(path) = target {
        path.trim_end_matches('/')
    } else {
        ""
    };
    // Probes work even when the budget is used up.
    match path {
        "/readyz" => return Ok(readiness(server)),
        "/healthz" | "/livez" => return Ok(text_response(StatusCode::OK, "ok")),
        _ => drop(budget.reserve(0)?),
    }
    let types = server.registry.types();
    let media = negotiate::accepted(headers, |media| {
        media.form == Form::Object || media.encoding == Encoding::Json
    });
    let value = match (target, path) {
        (Target::CoreVersions | Target::Groups, _)
            if media.is_some_and(|m| m.form == Form::AggregatedDiscovery) =>
        {
            let value = discovery::aggregated(&types, *target == Target::CoreVersions);
            return ok(AGGREGATED, ApiBody::whole(value.to_string()));
        }
        (Target::CoreVersions, _) => Some(discovery::core_versions()),
        (Target::Groups, _) => Some(discovery::groups(&types)),
        (Target::Group(group), _) => discovery::one_group(&types, group),
        (Target::GroupVersion { group, version }, _) => {
            discovery::resources(&types, group, version)
        }
        (_, "/version") => {
            return Ok(value_response(
                StatusCode::OK,
                Encoding::Json,
                &discovery::version(),
            ));
        }
        (_, BACKUP_PATH) if user.is_master() => {
            return ok("application/yaml", backup::stream(server, budget.clone()));
        }
        // A role for all non-resource URLs must not reveal every Secret.
        (_, BACKUP_PATH) => {
            return Err(ApiError::forbidden(
                &Subject::default(),
                "a backup requires the group system:masters",
            ));
        }
        _ if path.starts_with("/openapi/") => {
            let protobuf = path == "/openapi/v2" && negotiate::wants_openapi_protobuf(headers);
            let media_type = if protobuf {
                negotiate::OPENAPI_PROTOBUF
            } else {
                "application/json"
            };
            return ok(
                media_type,
                ApiBody::whole(openapi::get(server, path, media_type).await?),
            );
        }
        _ => None,
    };
    let value = value.ok_or_else(ApiError::no_such_page)?;
    Ok(value_response(
        StatusCode::OK,
        negotiate::encoding(headers),
        &value,
    ))
}

fn readiness(server: &ServerState) -> Response<ApiBody> {
    if server
        .store
        .failure()
        .is_none_or(|failure| failure.borrow().is_none())
    {
        return text_response(StatusCode::OK, "ok");
    }
    text_response(
        StatusCode::SERVICE_UNAVAILABLE,
        "[-]storage failed\nreadyz check failed\n",
    )
}
