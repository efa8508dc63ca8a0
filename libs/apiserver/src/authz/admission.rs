//! An in-process equivalent of a validating webhook.

use std::fmt;

use serde_json::Value;

use super::UserInfo;
use super::authorizer::Authorize;

/// The operation that a request performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates an object.
    Create,
    /// Changes an object by update, patch or server-side apply.
    Update,
    /// Deletes an object.
    Delete,
}

/// One request as a validating webhook sees it.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionRequest<'a> {
    /// The requested operation.
    pub operation: Operation,
    /// API group, empty for core.
    pub group: &'a str,
    /// Version of the request.
    pub version: &'a str,
    /// Plural resource name, for example `deployments`.
    pub resource: &'a str,
    /// Subresource, for example `status`.
    pub subresource: Option<&'a str>,
    /// Namespace; absent for cluster-wide objects.
    pub namespace: Option<&'a str>,
    /// Name of the object.
    pub name: &'a str,
    /// The object as it would be stored; null for a deletion.
    pub object: &'a Value,
    /// The stored object, for updates and deletions.
    pub old: Option<&'a Value>,
    /// The requesting user, after impersonation.
    pub user: &'a UserInfo,
    /// Answers access reviews for the hook.
    pub authorizer: &'a dyn Authorize,
}

/// The error with which a hook denies a request. The client receives its message.
pub type Denial = Box<dyn std::error::Error + Send + Sync>;

/// A [`Denial`] because of who the user is.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Forbidden(pub String);

/// Admits or denies writes after validation. It runs on the request's task, so it must be fast and
/// must not block.
///
/// ```
/// use muster_apiserver::{Admission, AdmissionRequest, ApiServer, Denial, Operation};
///
/// struct NoDeletes;
///
/// impl Admission for NoDeletes {
///     fn name(&self) -> &str {
///         "no-deletes.example.com"
///     }
///
///     fn admit(&self, request: &AdmissionRequest<'_>) -> Result<(), Denial> {
///         match request.operation {
///             Operation::Delete => Err(format!("{} is protected", request.name).into()),
///             _ => Ok(()),
///         }
///     }
/// }
///
/// let builder = ApiServer::builder().admission(std::sync::Arc::new(NoDeletes));
/// ```
pub trait Admission: Send + Sync {
    /// Returns the webhook name that appears in denial messages.
    fn name(&self) -> &str;

    /// Admits or denies the request.
    ///
    /// # Errors
    ///
    /// Any error denies the request with status 400, or 403 if it is [`Forbidden`].
    fn admit(&self, request: &AdmissionRequest<'_>) -> Result<(), Denial>;

    /// Returns the key and the value of an annotation to give the object, before any hook admits it.
    /// It is not called for subresources and deletions.
    fn annotation(&self, _request: &AdmissionRequest<'_>) -> Option<(String, String)> {
        None
    }

    /// Returns whether the hook reads a spec, a status or managed fields that the request does not
    /// change. If not, they may be missing from both objects of an update, which makes most patches
    /// much cheaper.
    fn needs_unchanged_fields(&self) -> bool {
        true
    }

    /// Returns whether the hook is called for the `status` subresource. If no hook is, a status can
    /// be patched without decoding its object.
    fn reviews_status(&self) -> bool {
        true
    }
}

impl fmt::Debug for dyn Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Admission({})", self.name())
    }
}
