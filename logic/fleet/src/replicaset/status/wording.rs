//! How the messages of a set write counts and times.

use jiff::Timestamp;

/// Formats a count as `1 cluster` or `3 clusters`.
pub(crate) fn clusters<N: std::fmt::Display + PartialEq + From<u8> + Copy>(number: N) -> String {
    let s = if number == N::from(1) { "" } else { "s" };
    format!("{number} cluster{s}")
}

/// Formats a timestamp in whole seconds.
pub(crate) fn format_time(time: Timestamp) -> impl std::fmt::Display {
    time.strftime("%Y-%m-%dT%H:%M:%SZ")
}
