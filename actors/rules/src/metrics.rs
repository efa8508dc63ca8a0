//! Declares and records the metrics of watch rules.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use metrics::{Label as Pair, counter, gauge, histogram};
use muster_metrics::{Label, Metric};
use muster_watchrules::rule_events::{Operation, Pending};
use muster_watchrules::watch_rules::{RulePlan, UnresolvedReason};

const SINK: Label = Label::names("sink", "name of the sink in the settings");

const EVENTS: Metric = Metric::counter(
    "muster_rule_events_total",
    "Observed states of objects that match a rule, by result.",
)
.labels(&[
    Label::CLUSTER,
    SINK,
    Label::one_of(
        "operation",
        &[
            ("CREATE", "the sink did not have the object"),
            ("UPDATE", "the object has changed"),
            (
                "DELETE",
                "the object was deleted or no longer matches a rule",
            ),
            ("", "not determined"),
        ],
    ),
    Label::one_of(
        "result",
        &[
            ("queued", "an event was queued for the sink"),
            ("known", "the sink already has this state"),
            ("filtered", "no rule selects this operation"),
            (
                "missed",
                "the queue was full; picked up again once it has room",
            ),
        ],
    ),
]);
const DEPTH: Metric = Metric::gauge("muster_rule_queue_depth", "Events queued for a sink.")
    .labels(&[Label::CLUSTER, SINK]);
const AGE: Metric = Metric::gauge(
    "muster_rule_queue_age_seconds",
    "Age of the oldest event queued for a sink; 0 if the queue is empty.",
)
.in_seconds()
.labels(&[Label::CLUSTER, SINK]);
const DELIVERIES: Metric =
    Metric::counter("muster_rule_deliveries_total", "Batches sent to a sink.").labels(&[
        Label::CLUSTER,
        SINK,
        Label::one_of(
            "result",
            &[
                ("ok", "delivered"),
                ("error", "failed, will be retried with backoff"),
            ],
        ),
    ]);
const LATENCY: Metric = Metric::durations(
    "muster_rule_delivery_latency_seconds",
    "Time from observing an object's state to delivering it to the sink.",
)
.labels(&[Label::CLUSTER, SINK]);
const SIGNALS: Metric = Metric::counter("muster_rule_signals_total", "Effective rule changes.")
    .labels(&[Label::one_of(
        "result",
        &[
            ("sent", "a signal was sent"),
            ("coalesced", "a signal was already pending"),
        ],
    )]);
const SIGNAL_DEPTH: Metric = Metric::gauge(
    "muster_rule_signal_depth",
    "Pending rule change signals; at most 1 per cluster.",
);
const GVRS: Metric = Metric::gauge(
    "muster_watch_manager_gvrs_active",
    "Resource types with an open rule watch, excluding watches that are waiting or failing.",
)
.labels(&[Label::CLUSTER]);
const UPDATES: Metric = Metric::counter(
    "muster_watch_manager_updates_total",
    "Updates of the watch plan for rules.",
)
.labels(&[
    Label::one_of(
        "result",
        &[
            (
                "applied",
                "watches changed, and every resource in the rules is watched",
            ),
            (
                "partial",
                "watches changed, but some resources in the rules are not watched",
            ),
            ("routed", "only the routing of events to sinks changed"),
            ("noop", "no change was needed"),
            ("error", "API discovery failed"),
        ],
    ),
    Label::one_of(
        "trigger",
        &[
            ("rule", "rules changed"),
            ("discovery", "a resource type was added or removed"),
            ("periodic", "periodic check (watch.heartbeat)"),
        ],
    ),
]);
const UPDATE_DURATION: Metric = Metric::durations(
    "muster_watch_manager_update_duration_seconds",
    "Time from computing a watch plan until all its watches have synced.",
);
const UNRESOLVED: Metric = Metric::gauge(
    "muster_watch_manager_unresolved",
    "Resources named in rules that are not watched.",
)
.labels(&[
    Label::CLUSTER,
    Label::one_of(
        "reason",
        &[
            ("TypeUnknown", "the API server does not serve the type"),
            ("Ambiguous", "the name matches several types"),
            ("Excluded", "excluded in the settings"),
            ("RefusedBySink", "the rule's sink does not accept the type"),
            ("NotWatchable", "the type does not support list and watch"),
            (
                "WrongScope",
                "the type is namespaced but the rule expects cluster scope, or vice versa",
            ),
            ("DiscoveryFailed", "API discovery failed for the type"),
        ],
    ),
]);

/// The metrics of watch rules.
pub const METRICS: &[Metric] = &[
    EVENTS,
    DEPTH,
    AGE,
    DELIVERIES,
    LATENCY,
    SIGNALS,
    SIGNAL_DEPTH,
    GVRS,
    UPDATES,
    UPDATE_DURATION,
    UNRESOLVED,
];

/// Records the metrics of one sink of one cluster.
#[derive(Debug, Clone)]
pub(crate) struct SinkMetrics([Pair; 2]);

impl SinkMetrics {
    pub(crate) fn new(cluster: &str, sink: &Arc<str>) -> Self {
        Self([
            Pair::new("cluster", Arc::<str>::from(cluster)),
            Pair::new("sink", Arc::clone(sink)),
        ])
    }

    fn labels<const N: usize>(&self, extra: [(&'static str, &'static str); N]) -> Vec<Pair> {
        let extra = extra.map(|(name, value)| Pair::from_static_parts(name, value));
        self.0.iter().cloned().chain(extra).collect()
    }

    pub(crate) fn event(&self, operation: Option<Operation>, result: &'static str) {
        let operation = operation.map_or("", Operation::as_str);
        let labels = self.labels([("operation", operation), ("result", result)]);
        counter!(EVENTS.name, labels).increment(1);
    }

    #[allow(clippy::cast_precision_loss, reason = "queues are short")]
    pub(crate) fn queue(&self, pending: &Pending) {
        gauge!(DEPTH.name, self.labels([])).set(pending.len() as f64);
        let age = pending.oldest().map(age).unwrap_or_default();
        gauge!(AGE.name, self.labels([])).set(age.as_secs_f64());
    }

    pub(crate) fn delivery(&self, oldest: Option<Timestamp>, delivered: bool) {
        let result = if delivered { "ok" } else { "error" };
        counter!(DELIVERIES.name, self.labels([("result", result)])).increment(1);
        if let Some(observed) = oldest.filter(|_| delivered) {
            histogram!(LATENCY.name, self.labels([])).record(age(observed));
        }
    }
}

fn age(observed: Timestamp) -> Duration {
    Duration::try_from(Timestamp::now().duration_since(observed)).unwrap_or_default()
}

pub(crate) fn signal(sent: bool) {
    // Literal labels need no allocation.
    if sent {
        counter!(SIGNALS.name, "result" => "sent").increment(1);
    } else {
        counter!(SIGNALS.name, "result" => "coalesced").increment(1);
    }
}

/// Counts as one pending signal until it is dropped.
#[derive(Debug)]
pub(crate) struct PendingSignal(());

impl PendingSignal {
    pub(crate) fn new() -> Self {
        gauge!(SIGNAL_DEPTH.name).increment(1.0);
        Self(())
    }
}

impl Drop for PendingSignal {
    fn drop(&mut self) {
        gauge!(SIGNAL_DEPTH.name).decrement(1.0);
    }
}

/// Records the number of unresolved resources in a plan, by reason.
#[allow(clippy::cast_precision_loss, reason = "there are few")]
pub(crate) fn unresolved(cluster: &str, plan: &RulePlan) {
    for reason in UnresolvedReason::ALL {
        let all = plan.rules.values().flat_map(|part| &part.unresolved);
        let count = all.filter(|resource| resource.reason == reason).count();
        gauge!(UNRESOLVED.name, "cluster" => cluster.to_owned(), "reason" => reason.as_str())
            .set(count as f64);
    }
}

/// Records the number of types with an open watch.
#[allow(clippy::cast_precision_loss, reason = "there are few")]
pub(crate) fn types(cluster: &str, types: usize) {
    gauge!(GVRS.name, "cluster" => cluster.to_owned()).set(types as f64);
}

pub(crate) fn update(result: &'static str, trigger: &'static str) {
    counter!(UPDATES.name, "result" => result, "trigger" => trigger).increment(1);
}

pub(crate) fn update_took(duration: Duration) {
    histogram!(UPDATE_DURATION.name).record(duration);
}
