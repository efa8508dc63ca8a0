//! Selects the verb of a resource request and runs it.

use http::header::WARNING;
use http::{HeaderValue, Method, Response, StatusCode};
use serde_json::json;

use super::response::{json_response, lines_response, value_response};
use crate::model::api_error::{ApiError, ApiResult};
use crate::resources::builtin::{CRDS, NAMESPACES};
use crate::resources::strategy::Part;
use crate::verbs::call::{Answer, Call};
use crate::verbs::{delete, field_manager, patch, read, scale, table, watch, write};
use crate::wire::body::ApiBody;
use crate::wire::negotiate::Form;
use crate::wire::path::ResourcePath;

/// A write runs in the blocking pool if its body and the stored object together exceed this size.
const MAX_INLINE_BYTES: usize = 32 << 10;

/// Checks the options of a call and runs its verb.
pub(super) async fn run(method: &Method, call: Call) -> ApiResult<Response<ApiBody>> {
    let verb = Verb::of(method, &call)?;
    if call.counted {
        call.server.meter.request(verb.name(), &call.def.key);
    }
    call.check_dry_run(verb.options())?;
    field_manager::check_options(&call, verb.options())?;
    if verb.is_write()
        && let Some(bytes) = expensive_write_bytes(&call)
    {
        let server = call.server.clone();
        return server
            .blocking_pool
            .run(bytes, move || dispatch(verb, call))
            .await;
    }
    dispatch(verb, call).await
}

/// Returns the size of a write's input, or `None` if it is cheap enough for a worker.
fn expensive_write_bytes(call: &Call) -> Option<usize> {
    let stored = call.server.store.get(&call.def.key, &call.key());
    let bytes = call.body.len() + stored.map_or(0, |stored| stored.bytes().len());
    let has_rules = || {
        let schema = call.version().schema.get();
        schema.is_some_and(|schema| schema.rules.is_some())
    };
    (bytes > MAX_INLINE_BYTES || &*call.def.key == CRDS || has_rules()).then_some(bytes)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
}

impl Verb {
    fn of(method: &Method, call: &Call) -> ApiResult<Self> {
        let ResourcePath {
            name, subresource, ..
        } = &call.path;
        let verb = match (method.as_str(), name.is_some()) {
            ("GET" | "HEAD", _) if call.query.flag("watch") => Self::Watch,
            ("GET" | "HEAD", true) => Self::Get,
            ("GET" | "HEAD", false) => Self::List,
            ("POST", false) => Self::Create,
            ("PUT", true) => Self::Update,
            ("PATCH", true) => Self::Patch,
            ("DELETE", true) => Self::Delete,
            ("DELETE", false) => Self::DeleteCollection,
            _ => return Err(not_allowed()),
        };
        let review = call.def.builtin.is_some_and(|b| b.review);
        if review && verb != Self::Create {
            return Err(not_allowed());
        }
        let version = call.version();
        match subresource.as_deref() {
            None => {}
            Some("status") if version.status => {}
            Some("scale") if version.scale.is_some() => {}
            Some("finalize") if &*call.def.key == NAMESPACES => {}
            Some(_) if call.def.builtin.is_none() => {
                return Err(ApiError::not_found(&call.subject(call.name())));
            }
            Some(_) => return Err(ApiError::no_such_path()),
        }
        let on_subresource = matches!(verb, Self::Get | Self::Update | Self::Patch);
        if subresource.is_some() && !on_subresource {
            return Err(not_allowed());
        }
        Ok(verb)
    }

    /// Whether an object in the request is checked and stored.
    fn is_write(self) -> bool {
        matches!(self, Self::Create | Self::Update | Self::Patch)
    }

    /// The kind of the verb's options, for errors about them.
    fn options(self) -> &'static str {
        match self {
            Self::Get | Self::List | Self::Watch => "ListOptions",
            Self::Create => "CreateOptions",
            Self::Update => "UpdateOptions",
            Self::Patch => "PatchOptions",
            Self::Delete | Self::DeleteCollection => "DeleteOptions",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
        }
    }
}

fn not_allowed() -> ApiError {
    ApiError::method_not_allowed("the server does not allow this method on the requested resource")
}

async fn dispatch(verb: Verb, call: Call) -> ApiResult<Response<ApiBody>> {
    if verb == Verb::Watch {
        let outcome = watch::watch(call)?;
        return Ok(lines_response(outcome));
    }
    let part = match call.subresource() {
        Some("status") => Part::Status,
        Some("finalize") => Part::Finalize,
        _ => Part::Main,
    };
    let is_scale = call.subresource() == Some("scale");
    let outcome = match verb {
        Verb::Get if is_scale => scale::get(&call)?,
        Verb::Update | Verb::Patch if is_scale => {
            Box::pin(scale::change(&call, verb == Verb::Patch)).await?
        }
        Verb::Get => read::get(&call)?,
        Verb::List => read::list(&call)?,
        Verb::Create => Box::pin(write::create(&call)).await?,
        Verb::Update => Box::pin(write::update(&call, part)).await?,
        Verb::Patch => Box::pin(patch::patch(&call, part)).await?,
        Verb::Delete => Box::pin(delete::delete(&call)).await?,
        Verb::DeleteCollection => Box::pin(delete::delete_collection(&call)).await?,
        Verb::Watch => unreachable!("answered above"),
    };
    let warnings = match &call.version().deprecation_warning {
        Some(text) => outcome.warnings.iter().chain([text]).cloned().collect(),
        None => outcome.warnings,
    };
    let mut response = match outcome.answer {
        Answer::Json(bytes) => json_response(StatusCode::OK, bytes),
        Answer::Value(code, value) => value_response(code, &value),
        Answer::Object(code, stored) => {
            let bytes = match call.form {
                Form::Table => {
                    let metadata = json!({"resourceVersion": stored.revision.to_string()});
                    let table = table::render(&call, &metadata, &[stored], true);
                    return Ok(value_response(code, &table));
                }
                Form::Metadata => stored.metadata_bytes(),
                _ => stored.bytes_as(&call.def.kind, &call.api_version()),
            };
            json_response(code, bytes)
        }
        Answer::Lines(_) => unreachable!("only watches stream"),
    };
    for text in warnings {
        let text = text.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{text}\"")) {
            response.headers_mut().append(WARNING, value);
        }
    }
    Ok(response)
}
