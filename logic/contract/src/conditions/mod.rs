//! Builds conditions, and sets them with their transition times.

pub mod notes;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use muster_api::work::ManifestResourceMeta;

/// Maximum message length that the condition schema allows, in characters.
const MAX_MESSAGE_CHARS: usize = 32_768;

/// The status of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The condition is met.
    True,
    /// The condition is not met.
    False,
    /// The status cannot be determined.
    Unknown,
}

impl Status {
    /// Returns the serialized form.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::True => muster_api::conditions::TRUE,
            Self::False => muster_api::conditions::FALSE,
            Self::Unknown => muster_api::conditions::UNKNOWN,
        }
    }
}

impl From<bool> for Status {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

/// Truncates a message to the schema's limit of 32,768 characters.
pub fn truncate_message(mut message: String) -> String {
    // Check the byte length first, to avoid counting the characters of short messages.
    if message.len() > MAX_MESSAGE_CHARS
        && let Some((end, _)) = message.char_indices().nth(MAX_MESSAGE_CHARS - 1)
        && message[end..].chars().nth(1).is_some()
    {
        message.truncate(end);
        message.push('…');
    }
    message
}

/// Builds a condition with `now` as its transition time. Truncates the message to fit the schema.
pub fn new(
    type_: &str,
    status: Status,
    reason: &str,
    message: impl Into<String>,
    observed_generation: Option<i64>,
    now: Timestamp,
) -> Condition {
    Condition {
        type_: type_.into(),
        status: status.as_str().into(),
        reason: reason.into(),
        message: truncate_message(message.into()),
        observed_generation,
        last_transition_time: Time(now),
    }
}

/// Sets a condition and returns whether anything changed. The transition time is only updated if
/// the status changes.
pub fn set(conditions: &mut Vec<Condition>, mut condition: Condition) -> bool {
    let Some(existing) = conditions
        .iter_mut()
        .find(|existing| existing.type_ == condition.type_)
    else {
        conditions.push(condition);
        return true;
    };
    if existing.status == condition.status {
        condition.last_transition_time = existing.last_transition_time.clone();
    }
    let changed = *existing != condition;
    *existing = condition;
    changed
}

/// Replaces a condition, including its transition time, and moves it to the end of the list.
pub fn replace(conditions: &mut Vec<Condition>, condition: Condition) {
    conditions.retain(|existing| existing.type_ != condition.type_);
    conditions.push(condition);
}

/// Formats an object as `ConfigMap ns/name`, or by ordinal if it has no kind or name.
pub fn describe(meta: &ManifestResourceMeta) -> String {
    let ManifestResourceMeta {
        ordinal,
        kind,
        namespace,
        name,
        ..
    } = meta;
    match (kind.is_empty() || name.is_empty(), namespace.is_empty()) {
        (true, _) => format!("manifest {ordinal}"),
        (false, true) => format!("{kind} {name}"),
        (false, false) => format!("{kind} {namespace}/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn ready(status: Status, message: &str, second: i64) -> Condition {
        new("Ready", status, "Reason", message, Some(1), at(second))
    }

    #[test]
    fn the_transition_time_changes_only_with_the_status() {
        let mut conditions = Vec::new();
        assert!(set(&mut conditions, ready(Status::True, "", 1)));
        assert!(
            !set(&mut conditions, ready(Status::True, "", 2)),
            "nothing changed"
        );
        assert!(set(&mut conditions, ready(Status::True, "new", 3)));
        assert_eq!(conditions, [ready(Status::True, "new", 1)]);
        assert!(set(&mut conditions, ready(Status::False, "new", 4)));
        assert_eq!(conditions, [ready(Status::False, "new", 4)]);
    }

    #[test]
    fn a_replaced_condition_goes_to_the_end_with_a_new_time() {
        let other = new("Other", Status::Unknown, "R", "", None, at(1));
        let mut conditions = vec![ready(Status::True, "", 1), other.clone()];
        replace(&mut conditions, ready(Status::True, "", 2));
        assert_eq!(conditions, [other, ready(Status::True, "", 2)]);
    }

    #[test]
    fn messages_fit_the_schema() {
        let long = "é".repeat(MAX_MESSAGE_CHARS);
        assert_eq!(ready(Status::True, &long, 1).message, long);
        let cut = ready(Status::True, &(long.clone() + "é"), 1).message;
        assert_eq!(cut.chars().count(), MAX_MESSAGE_CHARS);
        assert!(cut.ends_with("é…"));
    }
}
