//! Why an application cannot become a set.

use muster_api::set_options::AnnotationError;

use crate::replicaset::NameTooLong;
use crate::rollout::{GateError, SizedStageError, StrategyError};

/// The most bytes of JSON in the manifests of one set.
pub const MAX_APPLICATION_BYTES: usize = 32 << 20;
/// The most parts of a set, besides its template.
pub const MAX_PARTS: usize = 160;
/// The most bytes of JSON in the further hooks of one name: half of what Kubernetes allows for an
/// object's annotations.
pub(super) const MAX_VARIANT_BYTES: usize = 128 << 10;

/// Manifests or flags that cannot be used. A message about an object starts with its place.
#[derive(Debug, thiserror::Error)]
pub enum ApplicationError {
    /// Nothing is left to deliver.
    #[error("the input has only Helm hooks that are left out")]
    Empty,
    /// Two documents describe one object differently.
    #[error("{0}: the same object is at {1}, with other contents")]
    Duplicate(String, String),
    /// Two hooks for different events are one Secret.
    #[error(
        "{0}: the same Secret is a hook at {1}; give them different names, because the values \
         of the second could not be hidden"
    )]
    SecretVariant(String, String),
    /// Hooks of one name do not fit into one manifest.
    #[error("{0}: the other hooks of this name have more than {MAX_VARIANT_BYTES} bytes as JSON")]
    VariantsTooLarge(String),
    /// A list has two entries with one key, and neither can be dropped.
    #[error("{entry}, {why}")]
    RepeatedKey {
        /// The object, the list and the key.
        entry: String,
        /// Why that is refused.
        why: &'static str,
    },
    /// A flag has a name that the manifests lack.
    #[error("{0} {1}: the input has no such Secret")]
    NoSuchSecret(&'static str, String),
    /// Two flags contradict each other.
    #[error("--replace-secret {0}: --keep-values names this Secret too")]
    KeptAndReplaced(String),
    /// A Secret has no values, and the set has none for it.
    #[error(
        "Secret {0} has no values in this set; copy them with --copy-secrets, or apply the set \
         once from files with its own"
    )]
    NoValues(String),
    /// An override would show values of this Secret.
    #[error(
        "Secret {0}: an override changes its values, which every reader of the set would see; ship \
         the Secret in one set for each group of clusters, or use a variable"
    )]
    OverriddenSecret(String),
    /// A promotion would copy values unasked.
    #[error("{0}: it contains the values of a Secret; copy them with --copy-secrets")]
    SecretInside(String),
    /// A promotion would point the other set at the namespace of its source.
    #[error(
        "{object}: it has the address {address} in the namespace of the source; leave the \
         namespace out of the address, or apply this set from files"
    )]
    SourceAddress {
        /// Its place and name.
        object: String,
        /// The name of a Service with that namespace.
        address: String,
    },
    /// Nothing says which clusters a set has.
    #[error(
        "a new set needs --placement, -l, --stage or --all-clusters, and so does every muster.yaml; \
         a stage with a number selects no clusters"
    )]
    NoClusters,
    /// Two stages have one name.
    #[error("--stage {0}: that name is given twice")]
    RepeatedStage(String),
    /// The object could not be tracked.
    #[error("{0}: metadata.generateName must not be set")]
    GenerateName(String),
    /// One object does not fit into a work.
    #[error("{object}: has {bytes} bytes as JSON, and one object can have {limit}")]
    ObjectTooLarge {
        /// Its place and name.
        object: String,
        /// Its size.
        bytes: usize,
        /// The most that it may have.
        limit: usize,
    },
    /// See [`MAX_APPLICATION_BYTES`].
    #[error("the manifests have {0} bytes as JSON, and a set can have {MAX_APPLICATION_BYTES}")]
    TooLarge(usize),
    /// See [`MAX_PARTS`].
    #[error("the manifests need {0} parts, and a set can have {MAX_PARTS}")]
    TooManyParts(usize),
    /// Flags are missing, or do not fit together.
    #[error("{0}")]
    Flags(&'static str),
    /// The Placement that `-l` would write belongs to something else.
    #[error("placement {0} exists and does not belong to this set; use it with --placement {0}")]
    ForeignPlacement(String),
    /// A gate names a group that the set's own placement lacks.
    #[error(
        "there is no group {0:?}, which a gate of the set names; --gate replaces the gates, --stage names groups, and --canary creates the group canary, before group 1"
    )]
    UnknownGroup(String),
    /// The existing set has an invalid option.
    #[error(transparent)]
    Annotation(#[from] AnnotationError),
    /// The strategy is invalid.
    #[error("rolloutStrategy.{0}")]
    Strategy(#[from] Box<StrategyError>),
    /// A gate is invalid.
    #[error(transparent)]
    Gate(#[from] GateError),
    /// A sized stage is invalid.
    #[error(transparent)]
    Stage(#[from] SizedStageError),
    /// The name of the set is too long for its parts.
    #[error(transparent)]
    Name(#[from] NameTooLong),
    /// An object could not be converted.
    #[error("failed to encode the set: {0}")]
    Json(#[from] serde_json::Error),
}
