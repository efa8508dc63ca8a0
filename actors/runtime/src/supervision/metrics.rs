//! Metrics of actors and streams.

use metrics::{counter, gauge};
use muster_metrics::{Label, Metric};

const ROLE: Label = Label::names("role", "actor type, as in `/debug/actors`");

const ACTORS: Metric = Metric::gauge("muster_actors", "Running actors.").labels(&[ROLE]);
const PANICS: Metric = Metric::counter(
    "muster_actor_panics_total",
    "Caught actor panics. Each indicates a bug.",
)
.labels(&[ROLE]);
const RESTARTS: Metric = Metric::counter(
    "muster_actor_restarts_total",
    "Actor restarts after a panic.",
)
.labels(&[ROLE]);
const REFUSED: Metric = Metric::counter(
    "muster_actor_mail_refused_total",
    "Messages rejected by a mailbox. The sender keeps the message.",
)
.labels(&[
    Label::names("message", "message type"),
    Label::one_of(
        "reason",
        &[
            ("full", "mailbox full"),
            ("closed", "the actor had stopped"),
        ],
    ),
]);
const STREAM_ERRORS: Metric = Metric::counter(
    "muster_watch_errors_total",
    "Failed lists and watches. They are retried.",
);
const NOT_READY: Metric = Metric::gauge(
    "muster_streams_not_ready",
    "Streams that are down or have not started, as listed by `/readyz`; 0 means ready.",
);
const STALLS: Metric = Metric::counter(
    "muster_thread_stalls_total",
    "Times a thread was blocked for more than 5 seconds. Each indicates a bug; the log names the \
     actor and the object.",
)
.labels(&[ROLE]);
const STALLED: Metric = Metric::gauge(
    "muster_threads_stalled",
    "Threads currently blocked for more than 5 seconds, as listed by `/readyz`.",
);

/// The metrics of this module.
pub const METRICS: &[Metric] = &[
    ACTORS,
    PANICS,
    RESTARTS,
    REFUSED,
    STREAM_ERRORS,
    NOT_READY,
    STALLS,
    STALLED,
];

pub(super) fn actor_began(role: &'static str) {
    gauge!(ACTORS.name, "role" => role).increment(1.0);
}

pub(super) fn actor_ended(role: &'static str) {
    gauge!(ACTORS.name, "role" => role).decrement(1.0);
}

pub(super) fn panicked(role: &'static str) {
    counter!(PANICS.name, "role" => role).increment(1);
}

pub(super) fn restarted(role: &'static str) {
    counter!(RESTARTS.name, "role" => role).increment(1);
}

pub(super) fn mail_refused(message: &'static str, reason: &'static str) {
    counter!(REFUSED.name, "message" => message, "reason" => reason).increment(1);
}

/// Counts a failed list or watch.
pub(crate) fn stream_failed() {
    counter!(STREAM_ERRORS.name).increment(1);
}

pub(super) fn stalled(role: &'static str) {
    counter!(STALLS.name, "role" => role).increment(1);
}

#[allow(clippy::cast_precision_loss, reason = "there are few")]
pub(super) fn threads_stalled(threads: usize) {
    gauge!(STALLED.name).set(threads as f64);
}

#[allow(clippy::cast_precision_loss, reason = "there are few")]
pub(super) fn not_ready(streams: usize) {
    gauge!(NOT_READY.name).set(streams as f64);
}
