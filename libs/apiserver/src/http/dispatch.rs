//! Selects the verb of a resource request and runs it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::header::IF_NONE_MATCH;
use http::{HeaderMap, Method, Response, StatusCode, request};
use serde_json::json;

use super::response::{response, value_response};
use crate::model::api_error::{ApiError, ApiResult};
use crate::resources::builtin::{CRDS, NAMESPACES};
use crate::resources::strategy::Part;
use crate::store::Stored;
use crate::verbs::call::{Answer, Call, NEEDS_THREAD};
use crate::verbs::policies::POLICIES;
use crate::verbs::table::Table;
use crate::verbs::{
    delete, field_manager, patch, read, renewal, scale, sent_spec, token_request, watch, write,
};
use crate::wire::body::ApiBody;
use crate::wire::encoding::Encoding;
use crate::wire::negotiate::Form;
use crate::wire::path::ResourcePath;
use crate::wire::receipt;

/// A write runs in the blocking pool if its body and the stored object together exceed this size.
const MAX_INLINE_BYTES: usize = 32 << 10;

/// Checks the options of a call and runs its verb.
pub(super) async fn run(request: &request::Parts, mut call: Call) -> ApiResult<Response<ApiBody>> {
    let verb = Verb::of(&request.method, &call)?;
    if call.counted {
        call.server.meter.request(verb.name(), &call.def.key);
    }
    call.check_dry_run(verb.options())?;
    field_manager::check_options(&call, verb.options())?;
    if verb == Verb::Get && is_known(&request.headers, &call) {
        return Ok(empty(StatusCode::NOT_MODIFIED));
    }
    if let (Verb::Create | Verb::Patch, Some(sent)) = (verb, request.extensions.get()) {
        sent_spec::recognise(&mut call, sent);
    }
    let call = Arc::new(call);
    if !verb.is_write() {
        return dispatch(verb, call).await;
    }
    let server = call.server.clone();
    let stored = server.store.get(&call.def.key, &call.key());
    if let Some(stored) = stored.as_ref().filter(|_| call.remote) {
        // Capped, so that an object that is stored can always be deleted.
        call.reserve_for(&stored.text(), call.budget.limit() / 2)?;
    }
    let may_read_spec = call.remote && (verb == Verb::Update || call.subresource().is_none());
    let size = if may_read_spec {
        Stored::whole_len
    } else {
        Stored::json_len
    };
    let bytes = call.body.len() + stored.as_deref().map_or(0, size);
    let is_expensive = bytes > MAX_INLINE_BYTES
        || matches!(&*call.def.key, CRDS | POLICIES)
        || call.has_policies();
    if !is_expensive {
        // Few objects have the parts that their type has rules for.
        match dispatch(verb, call.clone()).await {
            Err(error) if error.reason == NEEDS_THREAD => {}
            response => return response,
        }
    }
    call.on_worker.store(false, Ordering::Relaxed);
    let request = move || dispatch(verb, call);
    server.blocking_pool.run(bytes, request).await
}

/// Returns whether the client has the object already. Its entity tag is its resource version.
fn is_known(headers: &HeaderMap, call: &Call) -> bool {
    headers.get(IF_NONE_MATCH).is_some_and(|tag| {
        (call.stored()).is_ok_and(|stored| *tag == format!("\"{}\"", stored.revision))
    })
}

fn empty(status: StatusCode) -> Response<ApiBody> {
    let mut response = Response::new(ApiBody::Whole(None));
    *response.status_mut() = status;
    response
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
            ("GET" | "HEAD", _) if call.path.is_watch(&call.query) => Self::Watch,
            ("GET" | "HEAD", true) => Self::Get,
            ("GET" | "HEAD", false) => Self::List,
            ("POST", true) if needs_kubelet(call) => Self::Get,
            ("POST", true) if subresource.is_some() => Self::Create,
            ("POST", false) => Self::Create,
            ("PUT", true) => Self::Update,
            ("PATCH", true) => Self::Patch,
            ("DELETE", true) => Self::Delete,
            ("DELETE", false)
                if &*call.def.key != NAMESPACES
                    && call.def.namespaced == call.path.namespace.is_some() =>
            {
                Self::DeleteCollection
            }
            _ => return Err(not_allowed()),
        };
        let review = call.def.builtin.is_some_and(|b| b.review);
        if review && verb != Self::Create {
            return Err(not_allowed());
        }
        let version = call.version();
        let others = call.def.builtin.map_or(&[][..], |b| b.other_subresources());
        match subresource.as_deref() {
            None => {}
            Some("status") if version.status => {}
            Some("scale") if version.scale.is_some() => {}
            Some(name) if others.iter().any(|(other, _)| *other == name) => {}
            Some(_) if call.def.builtin.is_none() => {
                return Err(ApiError::not_found(&call.subject(call.name())));
            }
            Some(_) => return Err(ApiError::no_such_path()),
        }
        let on_subresource = match subresource.as_deref() {
            Some("token") => verb == Self::Create,
            _ => matches!(verb, Self::Get | Self::Update | Self::Patch),
        };
        if subresource.is_some() && !on_subresource {
            return Err(not_allowed());
        }
        Ok(verb)
    }

    /// Whether the verb changes objects.
    fn is_write(self) -> bool {
        !matches!(self, Self::Get | Self::List | Self::Watch)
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

fn needs_kubelet(call: &Call) -> bool {
    call.builtin_kind() == "Pod"
        && matches!(
            call.subresource(),
            Some("attach" | "exec" | "log" | "portforward")
        )
}

/// Responds as for a pod that has not been scheduled, because none ever runs.
fn without_kubelet(call: &Call) -> ApiResult<Answer> {
    call.stored()?;
    if call.subresource() == Some("log") {
        return Ok(Answer::NoContent);
    }
    Err(ApiError::bad_request(format!(
        "pod {} does not have a host assigned",
        call.name()
    )))
}

async fn dispatch(verb: Verb, call: Arc<Call>) -> ApiResult<Response<ApiBody>> {
    if let Some(warning) = &call.version().deprecation_warning {
        call.warnings.add(warning);
    }
    let part = match call.subresource() {
        Some("status") => Part::Status,
        Some("finalize") => Part::Finalize,
        Some("approval") => Part::Approval,
        Some("ephemeralcontainers") => Part::EphemeralContainers,
        _ => Part::Main,
    };
    let is_scale = call.subresource() == Some("scale");
    let answer = match verb {
        _ if needs_kubelet(&call) => without_kubelet(&call)?,
        Verb::Get if is_scale => scale::get(&call)?,
        Verb::Update | Verb::Patch if is_scale => {
            Box::pin(scale::change(&call, verb == Verb::Patch)).await?
        }
        Verb::Get => read::get(&call)?,
        Verb::List => Box::pin(read::list(&call)).await?,
        Verb::Watch => watch::watch(call.clone())?,
        Verb::Create if call.subresource() == Some("token") => token_request::create(&call)?,
        Verb::Create => Box::pin(write::create(&call)).await?,
        Verb::Update if renewal::is_renewal(&call) => Box::pin(renewal::renew(&call)).await?,
        Verb::Update => Box::pin(write::update(&call, part)).await?,
        Verb::Patch => Box::pin(patch::patch(&call, part)).await?,
        Verb::Delete => Box::pin(delete::delete(&call)).await?,
        Verb::DeleteCollection => Box::pin(delete::delete_collection(&call)).await?,
    };
    Ok(encode(verb, &call, answer))
}

fn encode(verb: Verb, call: &Call, answer: Answer) -> Response<ApiBody> {
    let encoding = call.media.encoding;
    match (answer, call.media.form) {
        (Answer::Object(code, stored), Form::Table) => {
            value_response(code, encoding, &Table::of_one(call, &stored, true))
        }
        (Answer::Object(code, stored), Form::Receipt) => {
            let body = ApiBody::whole(receipt::of(&stored.metadata()));
            response(code, encoding.media_type(), body)
        }
        (Answer::Object(code, stored), _) => response(
            code,
            encoding.media_type(),
            ApiBody::whole(encoding.transcode(call.json(&stored))),
        ),
        (Answer::Value(code, value), Form::Metadata | Form::Receipt)
            if value["kind"] != "Status" =>
        {
            let metadata = json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1",
                "metadata": value["metadata"]});
            value_response(code, encoding, &metadata)
        }
        (Answer::Value(code, value), _) => value_response(code, encoding, &value),
        (Answer::Stream(body), _) if verb == Verb::Watch => {
            let media_type = match encoding {
                Encoding::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
                _ => encoding.media_type(),
            };
            let mut watch = response(StatusCode::OK, media_type, body);
            // Otherwise nginx holds the events back until its buffer is full.
            (watch.headers_mut()).insert("x-accel-buffering", http::HeaderValue::from_static("no"));
            watch
        }
        (Answer::Stream(body), _) => response(StatusCode::OK, encoding.media_type(), body),
        (Answer::NoContent, _) => empty(StatusCode::NO_CONTENT),
    }
}
