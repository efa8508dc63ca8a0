//! Endpoints that serve no objects: discovery, OpenAPI, version and health.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use super::response::{json_response, text_response, value_response};
use super::{discovery, openapi};
use crate::model::api_error::{ApiError, ApiResult};
use crate::verbs::state::ServerState;
use crate::wire::body::ApiBody;
use crate::wire::negotiate::{self, Form};
use crate::wire::path::Target;

pub(super) fn get(
    server: &ServerState,
    target: &Target,
    headers: &HeaderMap,
) -> ApiResult<Response<ApiBody>> {
    let types = server.registry.types();
    let form = negotiate::accepted(headers).unwrap_or(Form::Object);
    let aggregated = form == Form::AggregatedDiscovery;
    let value = match target {
        Target::CoreVersions | Target::Groups if aggregated => {
            let value = discovery::aggregated(&types, *target == Target::CoreVersions);
            let mut response = value_response(StatusCode::OK, &value);
            response.headers_mut().insert(
                CONTENT_TYPE,
                HeaderValue::from_static(
                    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
                ),
            );
            return Ok(response);
        }
        Target::CoreVersions => Some(discovery::core_versions()),
        Target::Groups => Some(discovery::groups(&types)),
        Target::Group(group) => discovery::one_group(&types, group),
        Target::GroupVersion { group, version } => discovery::resources(&types, group, version),
        Target::Plain(path) => match path.trim_end_matches('/') {
            "/version" => Some(discovery::version()),
            "/openapi/v2" if negotiate::wants_openapi_protobuf(headers) => {
                // An empty protobuf message has no bytes.
                let mut response = json_response(StatusCode::OK, Bytes::new());
                response.headers_mut().insert(
                    CONTENT_TYPE,
                    HeaderValue::from_static(negotiate::OPENAPI_PROTOBUF),
                );
                return Ok(response);
            }
            "/openapi/v2" => Some(openapi::version_2()),
            "/openapi/v3" => Some(openapi::index(&types)),
            path if path.starts_with("/openapi/v3/") => {
                openapi::document(server, &path["/openapi/v3/".len()..])
            }
            "/readyz" => return Ok(readiness(server)),
            "/healthz" | "/livez" => return Ok(text_response("ok")),
            _ => None,
        },
        Target::Resource(_) => None,
    };
    value
        .map(|v| value_response(StatusCode::OK, &v))
        .ok_or_else(ApiError::no_such_page)
}

fn readiness(server: &ServerState) -> Response<ApiBody> {
    let failure = server.store.failure();
    if failure.is_none_or(|failure| failure.borrow().is_none()) {
        return text_response("ok");
    }
    let mut response = text_response("[-]storage failed\nreadyz check failed\n");
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}
