//! Encodes the times in conditions and metadata.

use jiff::fmt::temporal::DateTimePrinter;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serializer;

/// Writes the same text as [`Time`] does, without interpreting a format string each time.
pub(super) fn serialize<S: Serializer>(time: &Time, serializer: S) -> Result<S::Ok, S::Error> {
    const WHOLE_SECONDS: DateTimePrinter = DateTimePrinter::new().precision(Some(0));
    serializer.serialize_str(&WHOLE_SECONDS.timestamp_to_string(&time.0))
}
