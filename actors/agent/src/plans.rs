//! The compiled rules of a manifest.

use std::sync::Arc;

use muster_work::condition_rules::RulePlan;
use muster_work::feedback::FeedbackPlan;

/// The compiled feedback and condition rules of a manifest.
#[derive(Debug, Clone, Default)]
pub(crate) struct Plans {
    pub(crate) feedback: Arc<FeedbackPlan>,
    pub(crate) rules: RulePlan,
}

impl Plans {
    /// Returns whether each plan is either shared with `other`, or empty in both.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let same_feedback = Arc::ptr_eq(&self.feedback, &other.feedback)
            || self.feedback.is_empty() && other.feedback.is_empty();
        let same_rules =
            self.rules.is_same(&other.rules) || self.rules.is_empty() && other.rules.is_empty();
        same_feedback && same_rules
    }
}

/// A cache key for compiled rules: the addresses of their sources, and the group, version and kind.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct RulesOfKind {
    pub(crate) feedback_rules: usize,
    pub(crate) condition_rules: usize,
    pub(crate) hub_rule: usize,
    pub(crate) gvk: [String; 3],
}
