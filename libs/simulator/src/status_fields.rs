//! Conditions, counters and timestamps in the status of a workload.

use jiff::Timestamp;
use serde_json::{Value, json};

/// Sets a condition of a status. The transition time moves with the condition's status, the
/// update time (which Deployments have) with any change.
pub(crate) fn set(status: &mut Value, kind: &str, value: &str, reason: &str, message: &str) {
    let conditions = &mut status["conditions"];
    if !conditions.is_array() {
        *conditions = json!([]);
    }
    let list = conditions.as_array_mut().expect("made a list above");
    let now = now();
    let Some(found) = list.iter_mut().find(|c| c["type"] == kind) else {
        list.push(json!({
            "type": kind, "status": value, "reason": reason, "message": message,
            "lastTransitionTime": now, "lastUpdateTime": now,
        }));
        return;
    };
    if found["status"] == value && found["reason"] == reason && found["message"] == message {
        return;
    }
    if found["status"] != value {
        found["lastTransitionTime"] = json!(now);
    }
    found["status"] = json!(value);
    found["reason"] = json!(reason);
    found["message"] = json!(message);
    found["lastUpdateTime"] = json!(now);
}

/// The reason of a condition, empty when it is not there.
pub(crate) fn reason<'a>(status: &'a Value, kind: &str) -> &'a str {
    status["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|c| c["type"] == kind)
        .and_then(|c| c["reason"].as_str())
        .unwrap_or_default()
}

/// A number of a status, 0 when absent.
pub(crate) fn number(status: &Value, field: &str) -> i32 {
    status[field]
        .as_i64()
        .and_then(|n| i32::try_from(n).ok())
        .unwrap_or_default()
}

/// Sets a number of a status; Go leaves out zeros.
pub(crate) fn set_number(status: &mut Value, field: &str, number: i32) {
    if !status.is_object() {
        *status = json!({});
    }
    if number != 0 {
        status[field] = json!(number);
    } else if let Some(fields) = status.as_object_mut() {
        fields.remove(field);
    }
}

/// Returns the current time as a `metav1.Time`: RFC 3339 in whole seconds.
pub(crate) fn now() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}
