//! Informer metrics.

use metrics::{counter, gauge};
use muster_metrics::{Label, Metric};

const OPEN: Metric = Metric::gauge(
    "muster_watches_open",
    "Open watches on the cluster's API server, for feedback and rules. A failing watch is not \
     counted until it recovers.",
)
.labels(&[Label::CLUSTER]);
const CAP: Metric = Metric::gauge(
    "muster_watches_cap",
    "Limit on open watches (watch.max_watches).",
)
.labels(&[Label::CLUSTER]);
const LENT: Metric = Metric::gauge(
    "muster_watches_lent",
    "Slots under the watch limit that are lent to metadata watches of polled objects.",
)
.labels(&[Label::CLUSTER]);
const WAITING: Metric = Metric::gauge(
    "muster_watches_waiting",
    "Watches waiting for a free slot. Their objects are polled in the meantime.",
)
.labels(&[Label::CLUSTER]);
const REFUSED: Metric = Metric::gauge(
    "muster_watches_refused",
    "Watches the API server refused because of missing permissions or an unknown type. They are \
     retried, and their objects are polled in the meantime.",
)
.labels(&[Label::CLUSTER]);
const EVENTS: Metric = Metric::counter(
    "muster_watch_events_total",
    "Objects received from watches, in lists and events.",
)
.labels(&[Label::one_of(
    "wanted",
    &[
        ("true", "the object has a subscriber"),
        (
            "false",
            "the watch covers the object, but it has no subscriber",
        ),
    ],
)]);
const OPENED: Metric = Metric::counter("muster_watches_opened_total", "Watches opened.");
const RESTARTS: Metric = Metric::counter(
    "muster_watch_restarts_total",
    "Times all watches of a cluster were restarted.",
);

/// The metrics that this crate records.
pub const METRICS: &[Metric] = &[OPEN, CAP, LENT, WAITING, REFUSED, EVENTS, OPENED, RESTARTS];

#[allow(clippy::cast_precision_loss, reason = "no agent has 2^52 watches")]
pub(super) fn state(cluster: &str, open: usize, cap: usize, waiting: usize, refused: usize) {
    let set = |metric: Metric, value: usize| {
        gauge!(metric.name, "cluster" => cluster.to_owned()).set(value as f64);
    };
    set(OPEN, open);
    set(CAP, cap);
    set(WAITING, waiting);
    set(REFUSED, refused);
}

#[allow(clippy::cast_precision_loss, reason = "no agent has 2^52 watches")]
pub(super) fn lent(cluster: &str, slots: usize) {
    gauge!(LENT.name, "cluster" => cluster.to_owned()).set(slots as f64);
}

pub(super) fn event(wanted: bool) {
    counter!(EVENTS.name, "wanted" => if wanted { "true" } else { "false" }).increment(1);
}

pub(super) fn opened() {
    counter!(OPENED.name).increment(1);
}

pub(super) fn restarted() {
    counter!(RESTARTS.name).increment(1);
}
