//! The input and output of a verb.

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use serde_json::{Value, json};

use super::state::ServerState;
use crate::authz::UserInfo;
use crate::authz::admission::{AdmissionRequest, Operation};
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::field_error::FieldError;
use crate::resources::managed::Tracker;
use crate::resources::registry::{ResourceDef, VersionDef, api_version};
use crate::store::{ObjectKey, Scope, Stored, WriteError};
use crate::wire::body::Lines;
use crate::wire::negotiate::Form;
use crate::wire::path::ResourcePath;
use crate::wire::query::Query;

/// A parsed and authorized resource request.
pub(crate) struct Call {
    pub(crate) server: Arc<ServerState>,
    pub(crate) def: Arc<ResourceDef>,
    pub(crate) path: ResourcePath,
    pub(crate) query: Query,
    pub(crate) form: Form,
    pub(crate) content_type: String,
    pub(crate) body: Bytes,
    /// The field manager.
    pub(crate) manager: String,
    /// The requesting user, after impersonation.
    pub(crate) user: Arc<UserInfo>,
    /// The request appears in the statistics.
    pub(crate) counted: bool,
}

/// The response body of a verb.
pub(crate) enum Answer {
    /// A stored object, to be encoded in the requested form.
    Object(StatusCode, Arc<Stored>),
    /// An object that is not stored as such (dry runs, Scale, Status).
    Value(StatusCode, Value),
    /// Encoded JSON.
    Json(Bytes),
    /// A watch stream.
    Lines(Lines),
}

/// A successful response and its warnings.
pub(crate) struct Outcome {
    pub(crate) answer: Answer,
    pub(crate) warnings: Vec<String>,
}

impl From<Answer> for Outcome {
    fn from(answer: Answer) -> Self {
        Self {
            answer,
            warnings: Vec::new(),
        }
    }
}

impl Call {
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

    /// Returns the request's group and version.
    pub(crate) fn api_version(&self) -> String {
        api_version(&self.path.group, &self.path.version)
    }

    /// Whether the body is an object for server-side apply.
    pub(crate) fn is_apply(&self) -> bool {
        self.content_type == "application/apply-patch+yaml"
    }

    /// Returns the managed fields tracker for this write.
    pub(crate) fn tracker(&self) -> Tracker<'_> {
        Tracker {
            def: &self.def,
            api_version: self.api_version(),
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
        Subject::new(&self.def.group, &self.def.kind, name)
    }

    pub(crate) fn scope(&self) -> Scope {
        match &self.path.namespace {
            Some(namespace) => Scope::Namespace(namespace.clone()),
            None => Scope::All,
        }
    }

    pub(crate) fn stored(&self) -> ApiResult<Arc<Stored>> {
        self.server
            .store
            .get(&self.def.key, &self.key())
            .ok_or_else(|| ApiError::not_found(&self.subject(self.name())))
    }

    /// Calls the admission hook.
    pub(crate) fn admit(
        &self,
        operation: Operation,
        name: &str,
        object: &Value,
        old: Option<&Value>,
    ) -> ApiResult<()> {
        let Some(admission) = &self.server.admission else {
            return Ok(());
        };
        let request = AdmissionRequest {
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
        };
        admission.admit(&request).map_err(|why| {
            ApiError::bad_request(format!(
                "admission webhook {:?} denied the request: {why}",
                admission.name()
            ))
        })
    }

    /// Converts a storage error to an API error.
    pub(crate) fn write_error(&self, name: &str, error: WriteError) -> ApiError {
        let subject = self.subject(name);
        match error {
            WriteError::Exists => ApiError::already_exists(&subject),
            WriteError::Missing => ApiError::not_found(&subject),
            WriteError::Modified => ApiError::modified(&subject),
            WriteError::Busy => ApiError::too_many_requests(),
            WriteError::Failed(why) => ApiError::internal(why),
        }
    }
}
