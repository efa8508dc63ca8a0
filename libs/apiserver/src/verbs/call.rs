//! The input and output of a verb.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use http::StatusCode;
use muster_net::packing::{self, Mode, Pieces};
use serde_json::{Value, json};

use super::sent_spec::Sent;
use super::state::ServerState;
use crate::authz::UserInfo;
use crate::authz::admission::{AdmissionRequest, Forbidden, Operation};
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::budget::{Budget, Lease};
use crate::model::field_error::FieldError;
use crate::model::warnings::Warnings;
use crate::resources::conversion;
use crate::resources::managed::Tracker;
use crate::resources::registry::{ResourceDef, VersionDef};
use crate::store::{self, ObjectKey, Scope, Stored, WriteError};
use crate::wire::body::ApiBody;
use crate::wire::encoding::Encoding;
use crate::wire::json::tree_bytes;
use crate::wire::negotiate::{Form, Media};
use crate::wire::path::ResourcePath;
use crate::wire::query::Query;

/// How many parsed copies of an object a write holds, including its managed fields.
const COPIES: usize = 3;

/// The reason of the error of [`Call::require_thread`]. Clients never see it.
pub(crate) const NEEDS_THREAD: &str = "NeedsThread";

/// A check that is repeated while a request runs.
pub(crate) type Recheck = Arc<dyn Fn() -> bool + Send + Sync>;

/// A parsed and authorized resource request.
pub(crate) struct Call {
    pub(crate) server: Arc<ServerState>,
    pub(crate) def: Arc<ResourceDef>,
    pub(crate) path: ResourcePath,
    pub(crate) query: Query,
    /// The group and version in the path.
    pub(crate) api_version: String,
    /// The media type of the response.
    pub(crate) media: Media,
    pub(crate) warnings: Warnings,
    /// The budget for this request and its response.
    pub(crate) budget: Arc<Budget>,
    /// The memory that the request holds.
    pub(crate) memory: Mutex<Lease>,
    pub(crate) content_type: String,
    pub(crate) body: Bytes,
    /// The field manager.
    pub(crate) manager: String,
    /// The requesting user, after impersonation.
    pub(crate) user: Arc<UserInfo>,
    /// For a watch whose access can end while it runs: whether the user still has it.
    pub(crate) still_allowed: Option<Recheck>,
    /// The request appears in the statistics.
    pub(crate) counted: bool,
    /// The client is in another process.
    pub(crate) remote: bool,
    /// Set if the client reads [packed](muster_net::packing) objects.
    pub(crate) packing: Option<Mode>,
    /// The client reads the outlines of shared specs.
    pub(crate) reads_outlines: bool,
    pub(crate) sent: Sent,
    /// The request runs on an async worker, so it must not compute for long.
    pub(crate) on_worker: AtomicBool,
}

/// The response body of a verb.
pub(crate) enum Answer {
    /// A stored object, to be encoded in the requested form.
    Object(StatusCode, Arc<Stored>),
    /// An object that is not stored as such (dry runs, Scale, Status).
    Value(StatusCode, Value),
    /// A list or a watch, already encoded.
    Stream(ApiBody),
    NoContent,
}

impl Call {
    /// Returns a request that the server makes to itself.
    pub(super) fn of_server(
        server: &Arc<ServerState>,
        resource: &str,
        key: &ObjectKey,
    ) -> ApiResult<Self> {
        let def = server
            .registry
            .types()
            .by_key(resource)
            .cloned()
            .ok_or_else(ApiError::no_such_path)?;
        Ok(Self {
            server: server.clone(),
            path: ResourcePath {
                group: def.group.clone(),
                version: def
                    .storage_api_version
                    .rsplit('/')
                    .next()
                    .unwrap_or_default()
                    .to_owned(),
                namespace: def.namespaced.then(|| key.namespace.to_string()),
                plural: def.plural.clone(),
                name: Some(key.name.to_string()),
                ..ResourcePath::default()
            },
            api_version: def.storage_api_version.clone(),
            def,
            query: Query::default(),
            media: Media::default(),
            warnings: Warnings::default(),
            budget: server.local_budget.clone(),
            memory: Mutex::new(server.local_budget.charge(0)),
            content_type: String::new(),
            body: Bytes::new(),
            manager: String::new(),
            user: Arc::new(UserInfo::server()),
            still_allowed: None,
            counted: false,
            remote: false,
            packing: None,
            reads_outlines: false,
            sent: Sent::Unknown,
            on_worker: false.into(),
        })
    }

    /// Fails on an async worker, with an error that makes the request start over on a blocking
    /// thread. Call it before the request has any effect.
    pub(super) fn require_thread(&self) -> ApiResult<()> {
        if self.on_worker.load(Ordering::Relaxed) {
            return Err(ApiError {
                reason: NEEDS_THREAD,
                ..ApiError::internal("the request needs a thread of its own")
            });
        }
        Ok(())
    }

    /// Returns the kind of a built-in type, or else the empty string.
    pub(crate) fn builtin_kind(&self) -> &'static str {
        self.def.builtin.map_or("", |builtin| builtin.kind)
    }

    /// Reserves the memory for working on a document, but no more than `at_most` bytes.
    pub(crate) fn reserve_for(&self, json: &[u8], at_most: usize) -> ApiResult<()> {
        // In-process clients have no limit, and the estimate takes a pass over the text.
        if !self.remote {
            return Ok(());
        }
        let bytes = at_most.min(COPIES * tree_bytes(json));
        self.memory
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .grow(bytes)
    }

    /// Reserves the memory for working on the spec of an object, if that is shared.
    pub(super) fn reserve_spec(&self, stored: &Stored) -> ApiResult<()> {
        let base = stored.base().filter(|_| self.remote);
        base.map_or(Ok(()), |it| {
            self.reserve_for(&it.text(), self.budget.limit() / 4)
        })
    }

    /// Reserves the memory for a value that a patch or a default adds.
    pub(crate) fn reserve_added(&self, json: &str) -> ApiResult<()> {
        self.reserve_for(json.as_bytes(), usize::MAX)
    }

    /// Returns a stored object in the request's version, for a response.
    pub(crate) fn view(&self, stored: &Stored) -> Value {
        let mut object = stored.value();
        conversion::convert(&mut object, &self.api_version);
        object
    }

    /// Like [`Self::view`], for a write. It fails rather than lose a spec that cannot be decoded.
    pub(crate) fn load(&self, stored: &Stored) -> ApiResult<Value> {
        self.reserve_spec(stored)?;
        let mut object = stored
            .decode()
            .map_err(|error| self.undecodable(stored, &error))?;
        conversion::convert(&mut object, &self.api_version);
        Ok(object)
    }

    pub(super) fn undecodable(&self, stored: &Stored, error: &serde_json::Error) -> ApiError {
        let (kind, name) = (&self.def.kind, &stored.key.name);
        ApiError::internal(format!("failed to decode {kind} {name:?}: {error}"))
    }

    /// Returns a stored object as JSON in the request's version, or its metadata if that is asked
    /// for.
    pub(crate) fn json(&self, stored: &Stored) -> Bytes {
        if self.media.form == Form::Metadata {
            let head =
                br#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":"#;
            return [head, &stored.metadata()[..], b"}"].concat().into();
        }
        let head = store::head(&self.def.kind, &self.api_version);
        let json = if self.reads_outlines {
            stored.for_reader_of_outlines()
        } else {
            stored.bytes()
        };
        if json.starts_with(head.as_bytes()) {
            json
        } else if self.def.builtin.is_some() {
            Stored::new(self.view(stored), &[]).bytes()
        } else {
            [head.as_bytes(), &stored.rest()].concat().into()
        }
    }

    /// Returns an object as a packed line, if it is large and the client reads those. `base` is the
    /// state of it that the client has. `event` is empty in a list.
    pub(super) fn packed(
        &self,
        event: &str,
        object: &Stored,
        base: Option<&Stored>,
    ) -> Option<Vec<u8>> {
        let is_large = |it: &&Stored| it.whole_len() >= packing::MIN_BYTES;
        let is_plain = self.media.form == Form::Object
            && self.media.encoding == Encoding::Json
            && self.def.builtin.is_none()
            && !self.reads_outlines;
        let mode = self.packing.filter(|_| is_plain && is_large(&object))?;
        let base = base.filter(is_large).filter(|_| mode == Mode::Differences);
        let (new, old) = (self.pieces(object), base.map(|it| self.pieces(it)));
        let message = self.server.packer.pack_object(&new, old.as_ref());
        Some(packing::line::write(event, object.uid(), &message))
    }

    fn pieces<'a>(&self, stored: &'a Stored) -> Pieces<'a> {
        let as_stored = self.api_version == self.def.storage_api_version;
        let shared = as_stored.then(|| stored.pieces()).flatten();
        shared.unwrap_or_else(|| Pieces::of(&self.json(stored)))
    }

    /// Returns whether a write that was based on `read` failed because another write came first.
    pub(super) fn lost_race(&self, error: &ApiError, read: Option<&Arc<Stored>>) -> bool {
        matches!(error.reason, "Conflict" | "AlreadyExists" | "NotFound")
            && self.stored().ok().map(|now| now.revision) != read.map(|read| read.revision)
    }

    pub(crate) fn namespace(&self) -> &str {
        self.path.namespace.as_deref().unwrap_or_default()
    }

    pub(crate) fn name(&self) -> &str {
        self.path.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn subresource(&self) -> Option<&str> {
        self.path.subresource.as_deref()
    }

    pub(crate) fn key(&self) -> ObjectKey {
        ObjectKey::new(self.namespace(), self.name())
    }

    pub(crate) fn version(&self) -> &VersionDef {
        self.def
            .version(&self.path.version)
            .expect("the service routes served versions only")
    }

    /// Whether the body is an object for server-side apply.
    pub(crate) fn is_apply(&self) -> bool {
        self.content_type == "application/apply-patch+yaml"
    }

    /// Returns the managed fields tracker for this write.
    pub(crate) fn tracker(&self) -> Tracker<'_> {
        Tracker {
            def: &self.def,
            api_version: self.api_version.clone(),
            manager: &self.manager,
            subresource: self.subresource().unwrap_or_default(),
        }
    }

    pub(crate) fn dry_run(&self) -> bool {
        self.query.get("dryRun").is_some()
    }

    /// Refuses a `dryRun` other than `All`.
    pub(crate) fn check_dry_run(&self, options: &str) -> ApiResult<()> {
        match self.query.get("dryRun") {
            None | Some("All") => Ok(()),
            Some(other) => Err(ApiError::invalid(
                &Subject::new("meta.k8s.io", options, ""),
                &[FieldError::not_supported(
                    "dryRun",
                    &json!([other]),
                    &["All".to_owned()],
                )],
            )),
        }
    }

    /// Identifies the object in errors, by resource.
    pub(crate) fn subject(&self, name: &str) -> Subject {
        Subject::new(&self.def.group, &self.def.plural, name)
    }

    /// Identifies the object in validation errors, by kind.
    pub(crate) fn kind_subject(&self, name: &str) -> Subject {
        let storage_group = self.def.key.split_once('.').unwrap_or_default().1;
        Subject::new(storage_group, &self.def.kind, name)
    }

    pub(crate) fn scope(&self) -> Scope {
        match &self.path.namespace {
            _ if self.path.name.is_some() => Scope::Object(self.key()),
            Some(namespace) => Scope::Namespace(namespace.as_str().into()),
            None => Scope::All,
        }
    }

    pub(crate) fn stored(&self) -> ApiResult<Arc<Stored>> {
        self.server
            .store
            .get(&self.def.key, &self.key())
            .ok_or_else(|| ApiError::not_found(&self.subject(self.name())))
    }

    fn admission_request<'a>(
        &'a self,
        operation: Operation,
        name: &'a str,
        object: &'a Value,
        old: Option<&'a Value>,
    ) -> AdmissionRequest<'a> {
        AdmissionRequest {
            operation,
            group: &self.path.group,
            version: &self.path.version,
            resource: &self.def.plural,
            subresource: self.subresource(),
            namespace: self.path.namespace.as_deref(),
            name,
            object,
            old,
            user: &self.user,
            authorizer: &self.server.authorizer,
        }
    }

    /// Gives an object the annotations of the admission hooks.
    pub(crate) fn annotate(&self, name: &str, object: &mut Value, old: Option<&Value>) {
        let operation = old.map_or(Operation::Create, |_| Operation::Update);
        for hook in (self.server.admission.iter()).filter(|_| self.subresource().is_none()) {
            let added = hook.annotation(&self.admission_request(operation, name, object, old));
            if let (Some((key, value)), Some(Value::Object(metadata))) =
                (added, object.get_mut("metadata"))
            {
                // Validation refuses annotations that are no object.
                let all = metadata.entry("annotations").or_insert(Value::Null);
                if all.is_null() || all.is_object() {
                    all[key] = value.into();
                }
            }
        }
    }

    /// Returns whether this write may have to compile or evaluate a policy.
    pub(crate) fn has_policies(&self) -> bool {
        let server = &self.server;
        (server.policies).concern(
            &server.store,
            &self.def.plural,
            self.subresource(),
            &self.user,
        )
    }

    /// Evaluates the admission policies, then calls the admission hooks.
    pub(crate) fn admit(
        &self,
        operation: Operation,
        name: &str,
        object: &Value,
        old: Option<&Value>,
    ) -> ApiResult<()> {
        let request = self.admission_request(operation, name, object, old);
        let server = &self.server;
        server.policies.admit(
            &server.store,
            &server.registry.types(),
            &request,
            self.dry_run(),
            &self.warnings,
        )?;
        let is_status = request.subresource == Some("status");
        let hooks = server.admission.iter();
        let mut hooks = hooks.filter(|hook| !is_status || hook.reviews_status());
        hooks.try_for_each(|hook| {
            hook.admit(&request).map_err(|why| {
                let message = format!(
                    "admission webhook {:?} denied the request: {why}",
                    hook.name()
                );
                if why.is::<Forbidden>() {
                    ApiError::forbidden(&self.subject(name), &message)
                } else {
                    ApiError::bad_request(message)
                }
            })
        })
    }

    /// Converts a storage error to an API error.
    pub(crate) fn write_error(&self, name: &str, error: WriteError) -> ApiError {
        let subject = self.subject(name);
        match error {
            WriteError::Exists => ApiError::already_exists(&subject),
            WriteError::Missing => ApiError::not_found(&subject),
            WriteError::Modified => ApiError::modified(&subject),
            WriteError::Busy => ApiError::too_many_requests(&error.to_string()),
            WriteError::NamespaceTerminating => {
                ApiError::namespace_terminating(&subject, self.namespace())
            }
            WriteError::Full(_) => ApiError::too_large_because(&error.to_string()),
            WriteError::Failed(why) => ApiError::internal(why),
            WriteError::Unavailable(_) => ApiError::unavailable(error),
        }
    }
}
