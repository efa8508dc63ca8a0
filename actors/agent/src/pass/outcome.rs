//! The result of a pass or a report.

use muster_informers::ObjectRead;

use crate::client::calls::ApiError;
use crate::env::Env;
use crate::metrics::ReconcileResult;
use crate::pass::memory::Memory;
use crate::requeue::RequeueReasons;
use crate::work::Work;

/// How a pass ended.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The work after the pass, or `None` if it was deleted on the hub.
    pub(crate) work: Option<Work>,
    pub(crate) memory: Memory,
    pub(crate) requeue: RequeueReasons,
    pub(crate) result: ReconcileResult,
    /// A description of the first error or blocker.
    pub(crate) error: Option<String>,
    /// Whether the work is applied for an executor.
    pub(crate) has_executor: bool,
    /// Whether to reconcile again immediately.
    pub(crate) again: bool,
    /// The objects, if another pass would change nothing for as long as they stay as they are.
    pub(crate) settled_at: Option<Vec<ObjectRead>>,
}

impl Outcome {
    pub(crate) fn new(work: Option<Work>, memory: Memory, result: ReconcileResult) -> Self {
        Self {
            work,
            memory,
            requeue: RequeueReasons::default(),
            result,
            error: None,
            has_executor: false,
            again: false,
            settled_at: None,
        }
    }

    /// Adds a failed request to `side` (hub or spoke).
    pub(crate) fn failed(mut self, error: &ApiError, side: &str) -> Self {
        self.fail(error, side);
        self
    }

    fn fail(&mut self, error: &ApiError, side: &str) {
        self.result = ReconcileResult::Failed;
        self.requeue.retry(error);
        self.error.get_or_insert_with(|| format!("{side}: {error}"));
    }

    /// Adds the result of a write to the application's work at this position.
    pub(crate) fn written(&mut self, env: &Env, at: usize, work: Result<Option<Work>, ApiError>) {
        match work {
            Ok(work) if at == 0 => self.work = work,
            Ok(Some(work)) => env.claims.refresh(&work),
            Ok(None) => {}
            Err(error) => self.fail(&error, "hub"),
        }
    }
}
