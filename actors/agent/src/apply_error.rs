//! The reasons for which a manifest is not applied.

use muster_contract::manifest::DuplicateManifest;
use muster_work::adoption::Refusal;
use muster_work::apply::server_side::IntentError;
use muster_work::conditions::ApplyFailure;
use muster_work::executor::ExecutorError;
use muster_work::plan::object::Failure;

use crate::client::calls::ApiError;
use crate::pass::work_status::NotApplied;

/// Why a manifest was not applied. The texts are what users read in the manifest's condition.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    /// Its plan has no way to what it wants.
    #[error(transparent)]
    Plan(#[from] Failure),
    /// The cluster refused, or did not answer.
    #[error("{0}")]
    Api(#[from] ApiError),
    /// The work could not be recorded on the cluster, without which nothing is applied.
    #[error("failed to record the work as AppliedManifestWork {name}: {source}")]
    Record {
        /// Name of the record.
        name: String,
        /// The cause.
        #[source]
        source: ApiError,
    },
    /// Objects of the kind need a namespace.
    #[error("metadata.namespace: Required value: objects of kind {0} have a namespace")]
    NoNamespace(String),
    /// Another manifest of the work is for the same object.
    #[error(transparent)]
    Duplicate(#[from] DuplicateManifest),
    /// An unknown update strategy.
    #[error("the update strategy {0} is not supported by this version of the agent")]
    Strategy(String),
    /// Settings of server-side apply that cannot be used.
    #[error(transparent)]
    ServerSide(#[from] IntentError),
    /// The executor is invalid.
    #[error(transparent)]
    Executor(#[from] ExecutorError),
    /// The executor lacks a permission; see [`muster_work::executor::denial_message`].
    #[error("{0}")]
    Denied(String),
    /// The access review failed, so nothing is applied.
    #[error("failed to ask what the executor may do: {0}")]
    Review(#[source] ApiError),
    /// The update would delete this claim, and the agent or the executor may not change its owners.
    #[error(
        "not scaled down, because that deletes claim {0}; allow get and patch on claims, so that it can be kept, or set whenScaled to Retain"
    )]
    ClaimAtRisk(String),
    /// The deletion would take this Secret along, and the agent or the executor may not change its owners.
    #[error(
        "not deleted, because it owns {0}, which is the key to a claim; allow get and patch on that Secret, so that it can be kept"
    )]
    KeyAtRisk(String),
    /// The write would have Kubernetes reclaim a volume.
    #[error(
        "not applied, because Kubernetes would erase the volume, whose claim is gone; set spec.persistentVolumeReclaimPolicy to Retain, or delete the volume yourself"
    )]
    VolumeAtRisk,
    /// The update of a CRD would take this away, and also adds something.
    #[error(
        "not applied, because the CRD would lose {0}; remove those values first, or keep the field"
    )]
    SchemaAtRisk(String),
    /// The update of a CRD would take this away. The manifest counts as applied without it.
    #[error("left as it is, because it would lose {0}")]
    Withheld(String),
    /// The earlier object of this name has not gone yet.
    #[error("waiting for the deletion of the earlier {0}")]
    Terminating(String),
    /// The manifest has not been applied, and nothing is written during a freeze.
    #[error("waiting for the end of the freeze at {0}")]
    Frozen(jiff::Timestamp),
    /// A hook has not finished.
    #[error("waiting for hook {0}")]
    HookRunning(String),
    /// A hook has failed for this reason.
    #[error("the hook failed: {0}")]
    HookFailed(String),
}

impl ApplyError {
    /// Returns the category that determines the condition's reason.
    pub(crate) const fn failure(&self) -> ApplyFailure {
        match self {
            Self::Plan(Failure::IgnoreFields(_)) => ApplyFailure::IgnoreFields,
            Self::Plan(Failure::Adoption(Refusal::Key { .. } | Refusal::DeletedKey { .. })) => {
                ApplyFailure::Key
            }
            Self::Terminating(_) | Self::Frozen(_) => ApplyFailure::WaitingForCluster,
            Self::HookRunning(_) => ApplyFailure::WaitingForHook,
            _ => ApplyFailure::Apply,
        }
    }

    /// Returns whether only a person can end it. A failed hook has a health of its own.
    fn is_final(&self) -> bool {
        match self {
            Self::Api(error) => error.is_final(),
            // The other set may be next to get the same change.
            Self::Plan(failure) => !matches!(failure, Failure::Conflict { .. }),
            Self::NoNamespace(_)
            | Self::Duplicate(_)
            | Self::Strategy(_)
            | Self::ServerSide(_)
            | Self::Executor(_)
            | Self::Denied(_)
            | Self::ClaimAtRisk(_)
            | Self::KeyAtRisk(_)
            | Self::VolumeAtRisk
            | Self::SchemaAtRisk(_)
            | Self::Withheld(_) => true,
            Self::Record { .. }
            | Self::Review(_)
            | Self::Terminating(_)
            | Self::Frozen(_)
            | Self::HookRunning(_)
            | Self::HookFailed(_) => false,
        }
    }

    /// The failed request, if it was one.
    pub(crate) const fn request(&self) -> Option<&ApiError> {
        match self {
            Self::Api(error) | Self::Review(error) | Self::Record { source: error, .. } => {
                Some(error)
            }
            _ => None,
        }
    }

    /// Returns the failed request, or else the error as that of a request which was not sent.
    pub(crate) fn into_request(self) -> ApiError {
        (self.request().cloned()).unwrap_or_else(|| ApiError::Malformed(self.to_string()))
    }
}

impl From<ApplyError> for NotApplied {
    fn from(error: ApplyError) -> Self {
        Self {
            reason: error.failure(),
            message: error.to_string(),
            is_final: error.is_final(),
        }
    }
}
