//! The two calls of Maestro's REST API from which its Go client reads works.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use http_body_util::Full;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use muster_api::work::ManifestWork;
use muster_apimachinery::validation::{is_dns_label, is_dns_subdomain};
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::{Code, Status};

use super::search::Search;
use super::{SOURCE_LABEL, Sources, bundle};
use crate::server::caller::Caller;
use crate::server::reviews::User;
use crate::server::route::source_right;

pub(in crate::server) const PATH: &str = "/api/maestro/v1/resource-bundles";
/// The page size of the Go client, which takes a smaller page for the last one.
const MAX_PAGE_SIZE: usize = 400;
const DEFAULT_PAGE_SIZE: usize = 100;
/// Works per request to the hub's API.
const CHUNK: u32 = 500;

/// Answers a get or a list. Both need the right to subscribe as the source.
pub(in crate::server) async fn read(
    sources: &Sources,
    caller: &Caller,
    user: &User,
    request: &Parts,
) -> Result<Value, Status> {
    if request.method != Method::GET {
        return Err(Status::unimplemented("works are written over gRPC"));
    }
    let path = request.uri.path().strip_prefix(PATH).unwrap_or_default();
    if path.is_empty() {
        let query = Query::parse(request.uri.query().unwrap_or_default())?;
        caller
            .authorize(user, &source_right("sub", &query.search.source)?)
            .await?;
        return list(sources, &query).await;
    }
    let missing = || Status::not_found("resource bundle not found");
    let id = path
        .strip_prefix('/')
        .filter(|id| is_dns_subdomain(id))
        .ok_or_else(missing)?;
    let _reading = sources.readers.acquire().await;
    let params = ListParams::default()
        .labels(SOURCE_LABEL)
        .fields(&format!("metadata.name={id}"));
    let found = Api::all(sources.hub.clone()).list(&params).await;
    for work in found.map_err(unavailable)? {
        match caller
            .authorize(user, &source_right("sub", bundle::source_of(&work))?)
            .await
        {
            Ok(()) => return Ok(to_json(&bundle::from_stored(work))),
            Err(status) if status.code() == Code::PermissionDenied => {}
            Err(status) => return Err(status),
        }
    }
    Err(missing())
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn unavailable(error: kube::Error) -> Status {
    Status::unavailable(error.to_string())
}

struct Query {
    search: Search,
    page: usize,
    size: usize,
}

impl Query {
    fn parse(query: &str) -> Result<Self, Status> {
        let value = |name| {
            let mut pairs = url::form_urlencoded::parse(query.as_bytes());
            pairs.find_map(|(key, value)| (key == name).then_some(value))
        };
        let number = |name, default| match value(name) {
            None => Ok(default),
            Some(text) => (text.parse().ok().filter(|number| *number > 0)).ok_or_else(|| {
                Status::invalid_argument(format!("{name} must be a positive number"))
            }),
        };
        let unsupported =
            "search must begin with source='ID', followed by consumer names and labels";
        let search = value("search").and_then(|text| Search::parse(&text));
        Ok(Self {
            search: search.ok_or_else(|| Status::invalid_argument(unsupported))?,
            page: number("page", 1)?,
            size: number("size", DEFAULT_PAGE_SIZE)?.min(MAX_PAGE_SIZE),
        })
    }
}

async fn list(sources: &Sources, Query { search, page, size }: &Query) -> Result<Value, Status> {
    let _reading = sources.readers.acquire().await;
    let works: Api<ManifestWork> = match search.clusters.as_slice() {
        [only] if is_dns_label(only) => Api::namespaced(sources.hub.clone(), only),
        _ => Api::all(sources.hub.clone()),
    };
    let own = format!("{SOURCE_LABEL}={}", search.source);
    let mut params = ListParams::default().labels(&own).limit(CHUNK);
    let (skip, mut total, mut items) = ((page - 1).saturating_mul(*size), 0, Vec::new());
    loop {
        let chunk = works.list(&params).await.map_err(unavailable)?;
        for work in chunk.items.into_iter().map(bundle::from_stored) {
            if search.matches(&work.namespace().unwrap_or_default(), work.labels()) {
                if total >= skip && items.len() < *size {
                    items.push(to_json(&work));
                }
                total += 1;
            }
        }
        params.continue_token = chunk.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(json!({
                "kind": "ResourceBundleList", "page": page, "size": items.len(), "total": total,
                "items": items,
            }));
        }
    }
}

/// The Go client rejects unknown keys.
fn to_json(work: &ManifestWork) -> Value {
    let (meta, spec) = (&work.metadata, bundle::spec_payload(work));
    let id = meta.uid.as_deref().unwrap_or_default();
    let status = work.status.as_ref().map(|status| {
        json!({"conditions": status.conditions, "resourceStatus": status.resource_status.manifests})
    });
    let mut bundle = json!({
        "kind": "ResourceBundle", "id": id, "name": id, "href": format!("{PATH}/{id}"),
        "consumer_name": meta.namespace, "version": meta.generation, "metadata": meta,
        "created_at": meta.creation_timestamp, "deleted_at": meta.deletion_timestamp,
        "manifests": spec["manifests"], "manifest_configs": spec["manifestConfigs"],
        "delete_option": spec["deleteOption"], "status": status,
    });
    if let Some(keys) = bundle.as_object_mut() {
        keys.retain(|_, value| !value.is_null());
    }
    bundle
}

pub(in crate::server) fn response(result: Result<Value, Status>) -> Response<Body> {
    let code = match result.as_ref().map_err(Status::code) {
        Ok(_) => StatusCode::OK,
        Err(Code::InvalidArgument) => StatusCode::BAD_REQUEST,
        Err(Code::Unauthenticated) => StatusCode::UNAUTHORIZED,
        Err(Code::PermissionDenied) => StatusCode::FORBIDDEN,
        Err(Code::NotFound) => StatusCode::NOT_FOUND,
        Err(Code::Unimplemented) => StatusCode::METHOD_NOT_ALLOWED,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let body = result.unwrap_or_else(|status| json!({"kind": "Error", "reason": status.message()}));
    let mut response = Response::new(Body::new(Full::new(Bytes::from(body.to_string()))));
    *response.status_mut() = code;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
