//! The spans that give log lines their context.
//!
//! An actor runs in the span that was current when it was started, and so do its children and its
//! tasks on the workers. The spans have level `ERROR`, so that they appear at every log level.

use std::fmt::Display;

use tracing::{Span, error_span};

/// Returns the span of a managed cluster's agent.
pub fn cluster(name: impl Display) -> Span {
    error_span!("cluster", %name)
}

/// Returns the span of a ManifestWork.
pub fn work(name: impl Display) -> Span {
    error_span!("work", %name)
}

/// Returns the span of a ManifestWorkReplicaSet.
pub fn set(name: impl Display) -> Span {
    error_span!("set", %name)
}

/// Returns the span of a watch rule.
pub fn rule(name: impl Display) -> Span {
    error_span!("rule", %name)
}
