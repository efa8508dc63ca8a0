//! Looks up keys in the merged layers.

use config::{Value, ValueKind};

/// Returns the origin of a key or a list entry such as `sinks[0]`, or `None` if the user did not
/// set it.
pub(super) fn origin_of(merged: &Value, key: &str) -> Option<String> {
    let mut value = merged;
    for part in key.split('.') {
        let (name, index) = match part.split_once('[') {
            Some((name, index)) => (name, index.trim_end_matches(']').parse::<usize>().ok()),
            None => (part, None),
        };
        value = field(value, name)?;
        if let Some(index) = index {
            let ValueKind::Array(entries) = &value.kind else {
                return None;
            };
            value = entries.get(index)?;
        }
    }
    let origin = value.origin()?;
    (origin != "default").then(|| origin.to_owned())
}

pub(super) fn field<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    match &value.kind {
        ValueKind::Table(fields) => fields.get(name),
        _ => None,
    }
}
