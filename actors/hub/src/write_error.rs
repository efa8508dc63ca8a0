//! Errors of requests to the hub API.

use std::time::Duration;

use muster_fleet::application::WrongPartSecret;
use muster_fleet::blueprint::{BlueprintError, RenderError};
use muster_fleet::replicaset::WrongSecret;
use muster_runtime::supervision::IoError;
use muster_workqueue::Retry;

/// A failed write, or a failed read that a write depends on.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    /// The API server rejected the request or was unreachable.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The task panicked or was cancelled.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The router has stopped.
    #[error("failed to ask the other sets: {0}")]
    Router(#[from] actix::MailboxError),
    /// The body could not be encoded.
    #[error("failed to build the request: {0}")]
    Encode(#[from] serde_json::Error),
    /// The request parameters are invalid.
    #[error("failed to build the request: {0}")]
    Parameters(#[from] kube::core::request::Error),
    /// The URL is invalid.
    #[error("failed to build the request: {0}")]
    Http(#[from] http::Error),
    /// The template cannot be rendered for the cluster.
    #[error(transparent)]
    Render(#[from] RenderError),
    /// A stored revision is invalid.
    #[error("failed to read an earlier revision: {0}")]
    Blueprint(#[from] Box<BlueprintError>),
    /// The part at this position cannot be read.
    #[error("parts[{0}]: {cause}", cause = .1.text())]
    Part(usize, #[source] Box<Self>),
    /// The Secret of the reference at this position cannot be read or copied.
    #[error("secretRefs[{0}]: {cause}", cause = .1.text())]
    Secret(usize, #[source] Box<Self>),
    /// The Secret of the reference at this position has never existed.
    #[error("secretRefs[{0}]: Secret {1} does not exist")]
    NoSecret(usize, String),
    /// No admission policy checks that the author of a set may read its Secrets.
    #[error(
        "secretRefs: no admission policy checks that the set's author may read these Secrets; install deploy/policies/hub.yaml"
    )]
    Unguarded,
    /// The set is older than the policy's binding with this UID.
    #[error(
        "secretRefs[{0}]: the set is older than the admission policy that checks its author; check \
         where it ships this Secret, and annotate the set with {key}={1}",
        key = muster_api::constants::GUARD_ANNOTATION
    )]
    Unchecked(usize, String),
    /// The hub's copy of the Secret of the reference at this position is gone.
    #[error("secretRefs[{0}]: the snapshot of Secret {1} is missing")]
    NoSnapshot(usize, String),
    /// The content of a revision is gone.
    #[error(transparent)]
    Concealed(#[from] WrongSecret),
    /// The content of a part is gone.
    #[error(transparent)]
    ConcealedPart(#[from] WrongPartSecret),
    /// A part is invalid, or an option does not fit the parts.
    #[error(transparent)]
    InvalidPart(Box<BlueprintError>),
    /// OCM's agent would take over these objects.
    #[error("{0}")]
    Foreign(String),
    /// OCM's agent has not answered a survey.
    #[error(
        "the agent would overwrite any object with the name of a manifest, and does not say which exist"
    )]
    Unsurveyed,
    /// A work of that name exists without this set's label.
    #[error("ManifestWork {0} exists and does not belong to this replica set")]
    WorkNotOwned(String),
    /// A revision of that name exists with another owner.
    #[error("ControllerRevision {0} exists and does not belong to this replica set")]
    RevisionNotOwned(String),
}

impl WriteError {
    pub(super) fn secret(index: usize) -> impl FnOnce(kube::Error) -> Self {
        move |error| Self::Secret(index, Box::new(error.into()))
    }

    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Self::Api(kube::Error::Api(status)) if status.is_not_found())
    }

    /// Returns whether the object changed since it was read.
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Self::Api(kube::Error::Api(status)) if status.is_conflict())
    }

    /// Returns whether and when the same request can succeed.
    ///
    /// [`Retry::Never`] means that a permission, type or namespace is missing. The hub does not
    /// watch those, so callers that cannot do without the write keep retrying with backoff.
    pub(super) fn retry(&self) -> Retry {
        let Self::Api(kube::Error::Api(status)) = self else {
            return Retry::Backoff;
        };
        let details = status.details.as_ref();
        let seconds = details.map_or(0, |details| details.retry_after_seconds);
        if seconds > 0 {
            Retry::After(Duration::from_secs(seconds.into()))
        } else if status.is_forbidden() || status.is_not_found() {
            Retry::Never
        } else if status.is_conflict() {
            Retry::Now
        } else {
            Retry::Backoff
        }
    }

    /// Returns one line for a status: the server's message without the client's prefix.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Api(kube::Error::Api(status)) => status.message.clone(),
            other => other.to_string(),
        }
    }
}
