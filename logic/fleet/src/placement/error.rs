//! Why a placement cannot be evaluated.

use muster_apimachinery::labels::SelectorError;

/// Limit on predicate, cluster set and toleration checks per selection. It allows 100 requirements
/// for each of 10,000 clusters, which takes a few tenths of a second.
pub const MAX_COMPARISONS: usize = 1_000_000;

/// A placement that cannot be evaluated. The message names the field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// A selector is malformed.
    #[error(transparent)]
    Selector(#[from] SelectorError),
    /// The selection could exceed [`MAX_COMPARISONS`].
    #[error(
        "spec: selecting among {clusters} clusters takes up to {comparisons} comparisons, more \
         than {MAX_COMPARISONS}"
    )]
    TooLarge {
        /// Worst-case number of comparisons.
        comparisons: usize,
        /// Number of clusters.
        clusters: usize,
    },
    /// The size of decision groups is invalid.
    #[error(
        "spec.decisionStrategy.groupStrategy.clustersPerDecisionGroup: expected a positive number or a percentage"
    )]
    GroupSize,
    /// An expression is invalid, or all of them cost too much.
    #[error("{field}: {cause}")]
    Expression {
        /// Path of the field.
        field: String,
        /// The compiler's or evaluator's message.
        cause: muster_cel::Failure,
    },
    /// A field that this hub does not evaluate. Ignoring it would select the wrong clusters.
    #[error("{field}: not evaluated by the embedded hub")]
    NotSupported {
        /// Path of the field.
        field: String,
    },
}
