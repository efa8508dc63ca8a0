//! Converts the times in the status of a work to the hub's clock.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use muster_contract::annotations::ROLLOUT_STARTED_ANNOTATION;
use muster_contract::clock::AgentClock;

use super::node::Node;
use super::reasons;

/// Returns when a work received its template, if the hub recorded it.
pub(super) fn started(metadata: &ObjectMeta) -> Option<Timestamp> {
    let annotations = metadata.annotations.as_ref()?;
    let started = annotations.get(ROLLOUT_STARTED_ANNOTATION)?;
    started.parse().ok()
}

/// The earliest time at which a state of a work can have begun, by the hub's clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WorkStart(Option<Timestamp>);

impl WorkStart {
    /// Reads it in whole seconds, which is what conditions have.
    pub fn of(metadata: &ObjectMeta) -> Self {
        let created = metadata.creation_timestamp.as_ref().map(|it| it.0);
        let time = started(metadata).or(created);
        Self(time.and_then(|it| Timestamp::from_second(it.as_second()).ok()))
    }

    /// Converts the time of a condition of the work.
    pub fn of_condition(self, clock: AgentClock, written: Timestamp) -> Option<Timestamp> {
        let time = clock.earlier(written, self.0, None)?;
        Some(time.max(self.0.unwrap_or(time)))
    }

    /// Converts the time of a verdict with this reason.
    pub fn of_verdict(
        self,
        clock: AgentClock,
        reason: &str,
        since: Option<Timestamp>,
    ) -> Option<Timestamp> {
        // These have their times from the work's metadata, which the hub writes.
        if [reasons::NOT_SEEN, reasons::DELETING].contains(&reason) {
            return since;
        }
        self.of_condition(clock, since?)
    }

    /// Converts the times of the work's node and its children.
    pub(super) fn convert(self, clock: AgentClock, node: &mut Node) {
        node.since = self.of_verdict(clock, &node.reason, node.since);
        for child in &mut node.children {
            self.convert(clock, child);
        }
    }
}
