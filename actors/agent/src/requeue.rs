//! Why and when a work is reconciled again before its next poll.

use std::time::Duration;

use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_workqueue::Retry;

use crate::client::calls::ApiError;

/// For kinds that the cluster does not have yet. CRDs come and go, and discovery is shared by all
/// works of the cluster, at most one request a second for each group version.
const TYPES: BackoffPolicy = BackoffPolicy {
    first: Duration::from_secs(1),
    max: Duration::from_secs(5),
    reset_after: Duration::from_secs(60),
};

/// For objects that a finalizer holds; upstream's bounds for deletions.
pub(crate) const PENDING: BackoffPolicy = BackoffPolicy {
    first: Duration::from_millis(50),
    max: Duration::from_secs(60),
    reset_after: Duration::from_secs(300),
};

/// For workloads that are not ready: only their pods say why, and those are not watched. Also for
/// hooks, conflicts and fights.
const PODS: BackoffPolicy = BackoffPolicy {
    first: Duration::from_millis(250),
    max: Duration::from_secs(15),
    reset_after: Duration::from_secs(60),
};

/// For missing executor permissions. The RBAC watches detect earlier grants.
const DENIED: Duration = Duration::from_secs(muster_work::executor::RETRY_SECONDS);

/// Reasons to reconcile again before the next poll.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "independent reasons, each with its own backoff"
)]
pub(crate) struct RequeueReasons {
    /// A request failed.
    pub(crate) requests: bool,
    /// A kind is not served yet.
    pub(crate) types: bool,
    /// Objects are being deleted.
    pub(crate) pending: bool,
    /// The executor lacks a permission.
    pub(crate) denied: bool,
    /// A workload is not ready, or the work waits for something else on the cluster.
    pub(crate) pods: bool,
    /// The time after which the status changes by itself.
    pub(crate) due: Option<Duration>,
    /// The minimum delay that a server asked for.
    pub(crate) after: Option<Duration>,
}

impl RequeueReasons {
    /// Records a failed request.
    pub(crate) fn retry(&mut self, error: &ApiError) {
        self.requests = true;
        if let Retry::After(delay) = error.retry() {
            self.after = self.after.max(Some(delay));
        }
    }
}

/// A separate backoff for each reason.
#[derive(Debug)]
pub(crate) struct RequeueBackoff {
    pub(crate) requests: Backoff,
    types: Backoff,
    pending: Backoff,
    pods: Backoff,
    /// For the pods that are polled without a pass.
    pub(crate) rechecks: Backoff,
}

impl RequeueBackoff {
    pub(crate) const fn new() -> Self {
        Self {
            requests: Backoff::new(BackoffPolicy::REQUEST),
            types: Backoff::new(TYPES),
            pending: Backoff::new(PENDING),
            pods: Backoff::new(PODS),
            rechecks: Backoff::new(PODS),
        }
    }

    /// Returns the shortest delay among `reasons`, and resets the backoff of all other reasons.
    pub(crate) fn delay(&mut self, reasons: RequeueReasons) -> Option<Duration> {
        let next = |applies: bool, backoff: &mut Backoff| {
            if !applies {
                backoff.succeeded();
            }
            applies.then(|| backoff.failed())
        };
        let delays = [
            next(reasons.requests, &mut self.requests),
            next(reasons.types, &mut self.types),
            next(reasons.pending, &mut self.pending),
            next(reasons.pods, &mut self.pods),
            reasons.denied.then_some(DENIED),
            reasons.due,
        ];
        delays.into_iter().flatten().min().max(reasons.after)
    }
}
