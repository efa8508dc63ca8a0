//! Client metrics.

use std::sync::Arc;

use metrics::{counter, gauge};
use muster_metrics::{Label, Metric};

const SIDE: Label = Label::one_of(
    "side",
    &[
        ("source", "sends resources and receives their statuses"),
        ("agent", "receives resources and sends their statuses"),
    ],
);
const CLIENT: Label = Label::names("client", "source id, or the agent's cluster name");
const EVENT: Label = Label::one_of(
    "event",
    &[
        ("spec.create_request", "a new resource"),
        ("spec.update_request", "a changed resource"),
        ("spec.delete_request", "a resource being deleted"),
        (
            "spec.resync_request",
            "an agent requests specs it may have missed",
        ),
        (
            "spec.resync_response",
            "a response to a spec resync request",
        ),
        ("status.update_request", "a status update"),
        (
            "status.resync_request",
            "a source requests statuses it may have missed",
        ),
        (
            "status.resync_response",
            "a response to a status resync request",
        ),
        ("other", "any other type"),
    ],
);

const CONNECTED: Metric = Metric::gauge(
    "muster_event_client_connected",
    "1 while the client is subscribed to its broker, otherwise 0.",
)
.labels(&[SIDE, CLIENT]);
const WAITING: Metric = Metric::gauge(
    "muster_event_client_waiting",
    "Changed resources not yet sent to the broker.",
)
.labels(&[SIDE, CLIENT]);
const SENT: Metric = Metric::counter("muster_events_sent_total", "Attempts to send an event.")
    .labels(&[
        SIDE,
        CLIENT,
        EVENT,
        Label::one_of(
            "result",
            &[
                ("sent", "accepted by the broker"),
                ("not_connected", "no connection; sent after reconnecting"),
                ("lost", "connection lost; resent after reconnecting"),
                (
                    "timeout",
                    "no response from the broker; resent after reconnecting",
                ),
                ("refused", "rejected by the broker; retried after 1 to 60 s"),
                (
                    "busy",
                    "the agent's gRPC queue is full, or OCM's server had a conflict; retried after 1 to 60 s",
                ),
                (
                    "too_large",
                    "exceeds the broker's size limit; not retried until the resource changes",
                ),
                ("malformed", "cannot be converted to a message"),
                (
                    "unsendable",
                    "cannot be encoded or has no valid topic, for example if the cluster name \
                     contains a dot",
                ),
            ],
        ),
    ]);
const RECEIVED: Metric = Metric::counter("muster_events_received_total", "Events received.")
    .labels(&[
        SIDE,
        CLIENT,
        EVENT,
        Label::one_of(
            "result",
            &[
                ("taken", "stored"),
                ("asked", "a resync request, answered"),
                (
                    "part",
                    "part of a request; answered once the last part arrives",
                ),
                ("presence", "the other side went online or offline"),
                (
                    "failed",
                    "could not be stored and is requested again; see the log",
                ),
                (
                    "stale",
                    "on an agent: an older version; on a source: an older status, or one for a \
                     spec the source does not have",
                ),
                (
                    "imposter",
                    "the event's source or cluster does not match its topic, or the resource \
                     belongs to another source or cluster. Either two sources use the same uid, or \
                     the sender is spoofing",
                ),
                ("elsewhere", "addressed to another cluster or source"),
                (
                    "type",
                    "an unexpected type: another data type (such as the other dialect), presence \
                     sent to an agent, or a type that this side sends",
                ),
                (
                    "payload",
                    "unreadable data or invalid manifests: none at all, no name, `generateName`, \
                     or too large. As with OCM's agent, no reply is sent",
                ),
                ("extension", "an extension is missing or malformed"),
                ("request", "the list in a resync request cannot be parsed"),
                ("no_event", "not a CloudEvent"),
                (
                    "repeated",
                    "a spec, or a status without a sequence ID, that has arrived before",
                ),
                (
                    "deleting",
                    "on an agent: a spec for a resource that is being deleted",
                ),
                (
                    "unknown",
                    "on a source: a status for an unknown resource; the agent is asked to delete \
                     the resource",
                ),
                (
                    "incomparable",
                    "on a source: the sequence id is invalid or from another generator",
                ),
            ],
        ),
    ]);
const RESYNCS: Metric =
    Metric::counter("muster_event_resyncs_total", "Resync requests.").labels(&[SIDE, CLIENT]);

/// The metrics that clients record. The application describes them to its recorder.
pub const METRICS: &[Metric] = &[CONNECTED, WAITING, SENT, RECEIVED, RESYNCS];

/// The metric labels of one client.
#[derive(Debug, Clone)]
pub(super) struct Meter {
    side: &'static str,
    name: Arc<str>,
}

impl Meter {
    pub(super) fn new(side: &'static str, name: &str) -> Self {
        Self {
            side,
            name: name.into(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn received(&self, event: &'static str, result: &'static str) {
        let name = self.name.clone();
        counter!(RECEIVED.name, "side" => self.side, "client" => name, "event" => event, "result" => result)
            .increment(1);
    }

    pub(super) fn sent(&self, event: &'static str, result: &'static str) {
        let name = self.name.clone();
        counter!(SENT.name, "side" => self.side, "client" => name, "event" => event, "result" => result)
            .increment(1);
    }

    pub(super) fn resync(&self) {
        counter!(RESYNCS.name, "side" => self.side, "client" => self.name.clone()).increment(1);
    }

    pub(super) fn connected(&self, online: bool) {
        gauge!(CONNECTED.name, "side" => self.side, "client" => self.name.clone()).set(if online {
            1.0
        } else {
            0.0
        });
    }

    pub(super) fn waiting(&self, number: usize) {
        #[allow(clippy::cast_precision_loss, reason = "far below 2^52")]
        gauge!(WAITING.name, "side" => self.side, "client" => self.name.clone()).set(number as f64);
    }
}

/// Returns the `event` label for an event type. The set is fixed, because peers can send any type.
pub(super) fn event_name(kind: &str) -> &'static str {
    const NAMES: [&str; 8] = [
        "spec.create_request",
        "spec.update_request",
        "spec.delete_request",
        "spec.resync_request",
        "spec.resync_response",
        "status.update_request",
        "status.resync_request",
        "status.resync_response",
    ];
    let mut names = NAMES.into_iter();
    names
        .find(|name| {
            let rest = kind.strip_suffix(name);
            rest.is_some_and(|rest| rest.ends_with('.'))
        })
        .unwrap_or("other")
}
