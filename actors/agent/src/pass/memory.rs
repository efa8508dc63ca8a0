//! The state that a work keeps between passes.

use std::collections::HashMap;
use std::sync::Arc;

use muster_core::apply::server_side::IgnoreFields;
use tokio::time::Instant;

use crate::cache::records::KnownRecord;
use crate::client::hub_works::Refused;
use crate::observe::Subscriptions;
use crate::pass::apply::Last;
use crate::plans::Plans;
use crate::work::Work;

/// A work's cache between passes. All of it can be rebuilt.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub(crate) uid: Arc<str>,
    pub(crate) generation: i64,
    /// By object.
    pub(crate) applied: HashMap<Box<str>, Last>,
    /// The record after the last pass.
    pub(crate) record: Option<KnownRecord>,
    /// Compiled rules by ordinal; manifests without rules have none.
    pub(crate) plans: HashMap<usize, Plans>,
    /// Compiled fields to ignore by ordinal.
    pub(crate) ignore_fields: HashMap<usize, Arc<IgnoreFields>>,
    /// Values that the hub rejected.
    pub(crate) refused: Refused,
    /// The watched objects.
    pub(crate) subscriptions: Subscriptions,
    /// Nothing is watched, because the work is ready (`watch.stop_when_ready`).
    pub(crate) resting: bool,
    /// When the work last changed.
    pub(crate) quiet_since: Option<Instant>,
    /// The generation of the last complete pass.
    pub(crate) reconciled_generation: Option<i64>,
}

impl Memory {
    /// Drops the parts that are stale for this state of the work.
    pub(crate) fn for_work(mut self, work: &Work) -> Self {
        if self.uid != work.uid {
            return Self {
                uid: Arc::clone(&work.uid),
                generation: work.generation,
                ..Self::default()
            };
        }
        if self.generation != work.generation {
            self.generation = work.generation;
            self.plans.clear();
            self.ignore_fields.clear();
            self.refused = Refused::default();
            self.resting = false;
            self.quiet_since = None;
        }
        self
    }

    /// Returns whether this generation of the work has had a complete pass.
    pub(crate) fn is_of(&self, work: &Work) -> bool {
        self.uid == work.uid && self.reconciled_generation == Some(work.generation)
    }
}
