//! Metrics of the Event recorder.

use metrics::counter;
use muster_metrics::{Label, Metric};

const EVENTS: Metric = Metric::counter(
    "muster_kubernetes_events_total",
    "Kubernetes Events emitted, by result.",
)
.labels(&[Label::one_of(
    "result",
    &[
        ("created", "a new Event was created"),
        ("repeated", "added to the count of an existing Event"),
        ("dropped", "too many at once, or for one object"),
        ("error", "rejected or no response; not retried"),
    ],
)]);

/// The metrics of this module.
pub const METRICS: &[Metric] = &[EVENTS];

pub(super) fn recorded(result: &'static str) {
    counter!(EVENTS.name, "result" => result).increment(1);
}
