//! The observations that a work has received but not yet acted on.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_informers::{
    Coverage, CoverageChanged, ObjectPath, ObjectState, Observation, Observed, SubscriptionId,
};
use muster_workqueue::Coalescer;

use super::subscriptions::Subscriptions;
use crate::object_key::key_of_path;

/// What a work has to do about its observations.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The observations to write to the status.
    pub(crate) reportable: Vec<(SubscriptionId, Observation)>,
    /// The keys of the objects that have changed outside their status.
    pub(crate) edited: Vec<Arc<str>>,
    /// An object has gone, or its reason for being polled has changed.
    pub(crate) needs_pass: bool,
    /// An object was deleted or is missing.
    pub(crate) any_gone: bool,
}

/// Each queue holds at most one entry per subscription.
#[derive(Debug, Default)]
pub(crate) struct PendingObservations {
    /// Not yet compared with the subscriptions, which a running pass or report takes with it.
    received: Coalescer<SubscriptionId, Observation>,
    received_coverage: Coalescer<SubscriptionId, Coverage>,
    /// Real changes, waiting for the next report.
    accepted: Coalescer<SubscriptionId, Observation>,
    poll_reason_changed: bool,
    /// The keys of the polled objects that have been edited.
    edited: BTreeSet<Arc<str>>,
}

impl PendingObservations {
    pub(crate) fn receive(&mut self, Observed { mut observations }: Observed) {
        if self.received.is_empty() {
            self.received = observations;
            return;
        }
        for (id, observation) in observations.drain() {
            self.received.merge(id, observation, Observation::coalesce);
        }
    }

    pub(crate) fn receive_coverage(&mut self, mut changed: CoverageChanged) {
        for (id, coverage) in changed.coverage.drain() {
            self.received_coverage.push(id, coverage);
        }
    }

    pub(crate) fn receive_edits(&mut self, paths: &[ObjectPath]) {
        (self.edited).extend(paths.iter().map(|it| key_of_path(it).into()));
    }

    /// Drops those edits, because a pass is about to read every object.
    pub(crate) fn forget_edits(&mut self) {
        self.edited.clear();
    }

    /// Applies everything received to `subscriptions`. Drops late and unchanged states, such as
    /// those in the first list of a replacement informer.
    pub(crate) fn accept(&mut self, subscriptions: &mut Subscriptions) {
        for (id, coverage) in self.received_coverage.drain() {
            if let Some(object) = subscriptions.by_id(&id) {
                self.poll_reason_changed |= object.set_coverage(coverage);
            }
        }
        for (id, observation) in self.received.drain() {
            if let Some(object) = subscriptions.by_id(&id)
                && let Some(observation) = object.accept(observation)
            {
                self.accepted.merge(id, observation, Observation::coalesce);
            }
        }
    }

    /// Returns whether any accepted change is waiting.
    pub(crate) fn has_changes(&self) -> bool {
        self.poll_reason_changed || !self.accepted.is_empty() || !self.edited.is_empty()
    }

    /// Empties the queues. Skips states that a pass has already read.
    pub(crate) fn take(&mut self, subscriptions: &mut Subscriptions) -> Changes {
        self.accept(subscriptions);
        let mut changes = Changes {
            needs_pass: std::mem::take(&mut self.poll_reason_changed),
            ..Changes::default()
        };
        for (id, observation) in self.accepted.drain() {
            let is_gone = !matches!(observation.state, ObjectState::Present(_));
            changes.any_gone |= is_gone;
            let object = subscriptions.by_id(&id);
            if object.is_some_and(|object| object.is_behind(&observation)) {
                changes.needs_pass |= observation.change.drifted && is_gone;
                if observation.change.drifted && !is_gone {
                    self.edited.insert(Arc::clone(id.key()));
                }
                if observation.change.reportable {
                    changes.reportable.push((id, observation));
                }
            }
        }
        changes.edited.extend(std::mem::take(&mut self.edited));
        changes
    }
}
