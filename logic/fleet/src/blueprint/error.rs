//! Why a template cannot be rendered, and the limits of templates.

use muster_apimachinery::labels::SelectorError;

use super::variables::VariableError;

/// The most overrides of a set.
pub const MAX_OVERRIDES: usize = 64;
/// The most requirements in the selectors of all overrides, and the most distinct variables. Each is
/// looked up for every cluster.
pub const MAX_LOOKUPS: usize = 256;
/// The largest manifest after an override, in bytes.
pub(super) const MAX_PATCHED_BYTES: usize = muster_api::work::MAX_OBJECT_BYTES;
/// The most parts of a set, besides its template.
pub const MAX_PARTS: usize = 160;
/// The most references to Secrets.
pub const MAX_SECRET_REFS: usize = 256;

/// A template that can be rendered for no cluster. The message starts with the field.
#[derive(Debug, thiserror::Error)]
pub enum BlueprintError {
    /// The template is not a work spec.
    #[error("manifestWorkTemplate: {0}")]
    Template(#[from] serde_json::Error),
    /// A variable is malformed.
    #[error("substitute: {0}")]
    Variable(#[from] VariableError),
    /// A selector is malformed.
    #[error(transparent)]
    Selector(#[from] SelectorError),
    /// The override at this position has no patch or two.
    #[error("overrides[{0}]: expected either jsonPatch or strategicMerge")]
    Patches(usize),
    /// The override at this position would have no effect.
    #[error("overrides[{0}].target: expected one manifest of this kind and name, found {1}")]
    Target(usize, usize),
    /// There are too many parts.
    #[error("parts: more than {MAX_PARTS}")]
    Parts,
    /// The part at this position is not a list of manifests.
    #[error("parts[{0}]: expected a ControllerRevision with a list in data.manifests")]
    Part(usize),
    /// There are too many references.
    #[error("secretRefs: more than {MAX_SECRET_REFS}")]
    SecretRefs,
    /// The name at this position is not that of a Secret.
    #[error("secretRefs[{0}].name: expected the name of a Secret")]
    SecretName(usize),
    /// The reference at this position would have no effect.
    #[error(
        "secretRefs[{0}].target: expected one Secret of this name among the manifests, found {1}"
    )]
    SecretTarget(usize, usize),
    /// A limit is exceeded.
    #[error(
        "overrides: more than {MAX_OVERRIDES}, or more than {MAX_LOOKUPS} requirements and variables"
    )]
    TooLarge,
}

/// A template cannot be rendered for one cluster.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    /// Without its labels, the wrong overrides could apply.
    #[error("there is no ManagedCluster to take values from")]
    NoCluster,
    /// A value is missing or has the wrong type.
    #[error(transparent)]
    Variable(#[from] VariableError),
    /// The override at this position does not fit its manifest.
    #[error("overrides[{0}]: {1}: {2}")]
    Patch(usize, String, String),
    /// The override at this position copies too much.
    #[error("overrides[{0}]: the manifest grows beyond {MAX_PATCHED_BYTES} bytes")]
    TooLarge(usize),
    /// Other values would drop most of the workloads or the data of a work, such as this one.
    #[error(
        "the cluster's labels or claims have changed, and would replace {0}; change them back, or \
         start a new release, as with muster rollout restart"
    )]
    Renamed(String),
    /// The result is not a work spec.
    #[error("the rendered template is invalid: {0}")]
    Invalid(#[from] serde_json::Error),
}
