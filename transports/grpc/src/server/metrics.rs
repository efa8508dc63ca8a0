//! The metrics of the server.

use metrics::{counter, gauge};
use muster_metrics::{Label, Metric};
use tonic::Code;

const CALLS: Metric = Metric::counter(
    "muster_grpc_calls_total",
    "Finished gRPC calls, by method and status code.",
)
.labels(&[
    Label::one_of(
        "method",
        &[
            ("Publish", "an event from a client"),
            ("Subscribe", "a stream of events to a client"),
        ],
    ),
    Label::names(
        "code",
        "name of the gRPC status code, such as OK or PermissionDenied",
    ),
]);
const SUBSCRIPTIONS: Metric =
    Metric::gauge("muster_grpc_subscriptions", "Open gRPC subscriptions.");
const RELAYED: Metric = Metric::counter(
    "muster_grpc_relayed_connections_total",
    "Connections that this hub passed on to the leading hub.",
);

/// The metrics of this crate.
pub const METRICS: &[Metric] = &[CALLS, SUBSCRIPTIONS, RELAYED];

/// Returns the value of the label `code`.
const fn code_label(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Cancelled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

pub(super) fn finished(method: &'static str, code: Code) {
    counter!(CALLS.name, "method" => method, "code" => code_label(code)).increment(1);
}

pub(super) fn relayed() {
    counter!(RELAYED.name).increment(1);
}

/// Counts a subscription while it is open, and its call when it ends.
pub(super) struct OpenSubscription {
    /// Stays `Cancelled` if the client leaves.
    pub(super) code: Code,
}

impl OpenSubscription {
    pub(super) fn new() -> Self {
        gauge!(SUBSCRIPTIONS.name).increment(1);
        Self {
            code: Code::Cancelled,
        }
    }
}

impl Drop for OpenSubscription {
    fn drop(&mut self) {
        gauge!(SUBSCRIPTIONS.name).decrement(1);
        finished("Subscribe", self.code);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_the_labels_of_the_releases() {
        let labels: Vec<_> = (0..=16).map(|it| code_label(Code::from_i32(it))).collect();
        assert_eq!(
            labels.join(" "),
            "OK Cancelled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists \
             PermissionDenied ResourceExhausted FailedPrecondition Aborted OutOfRange \
             Unimplemented Internal Unavailable DataLoss Unauthenticated"
        );
    }
}
