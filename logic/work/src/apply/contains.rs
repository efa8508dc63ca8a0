//! Checks whether a live object contains every field of a manifest.

use muster_apimachinery::go_format::Numeric;
use serde_json::{Number, Value};

/// Fields under which all strings and numbers are quantities.
const QUANTITIES: [&str; 6] = [
    "limits",
    "requests",
    "hard",
    "capacity",
    "overhead",
    "sizeLimit",
];

/// Returns whether `live` has every field of `desired` with the same value. Extra fields are
/// ignored, because the server fills in defaults.
///
/// Null, an empty list and an empty object equal an absent field. Lists must have the same length
/// and match element by element. Numbers compare by value, as do quantities in resource
/// requirements (`1000m` equals `1`).
pub(super) fn contains(live: Option<&Value>, desired: &Value) -> bool {
    contains_as(live, desired, false)
}

/// Like [`contains`], for the single field at a dotted path.
pub(super) fn contains_at(path: &str, live: &Value, desired: &Value) -> bool {
    contains_as(
        Some(live),
        desired,
        path.split('.').any(|key| QUANTITIES.contains(&key)),
    )
}

/// Like [`contains_at`], but a zero value equals an absent field, as the server stores most of them.
pub(super) fn contains_stored(path: &str, live: &Value, desired: &Value) -> bool {
    let is_zero = *desired == false || *desired == 0 || *desired == "";
    live.is_null() && is_zero || contains_at(path, live, desired)
}

fn contains_as(live: Option<&Value>, desired: &Value, quantity: bool) -> bool {
    let live = live.unwrap_or(&Value::Null);
    match (live, desired) {
        (Value::Object(live), Value::Object(desired)) => desired.iter().all(|(key, value)| {
            contains_as(
                live.get(key),
                value,
                quantity || QUANTITIES.contains(&key.as_str()),
            )
        }),
        (Value::Null, Value::Object(desired)) => desired
            .values()
            .all(|value| contains_as(None, value, quantity)),
        (Value::Array(live), Value::Array(desired)) => {
            live.len() == desired.len()
                && live
                    .iter()
                    .zip(desired)
                    .all(|(live, desired)| contains_as(Some(live), desired, quantity))
        }
        (Value::Null, Value::Array(desired)) => desired.is_empty(),
        (_, Value::Null) => is_empty(live),
        (Value::Number(live), Value::Number(desired)) => same_number(live, desired),
        _ if quantity && live != desired => {
            parse_quantity(live).is_some_and(|live| parse_quantity(desired) == Some(live))
        }
        _ => live == desired,
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        _ => false,
    }
}

/// Returns whether two numbers are equal, regardless of representation.
pub(super) fn same_number(live: &Number, desired: &Number) -> bool {
    match (live.into(), desired.into()) {
        (Numeric::Integer(live), Numeric::Integer(desired)) => live == desired,
        _ => live.as_f64() == desired.as_f64(),
    }
}

/// Parses a Kubernetes quantity such as `0.5`, `500m`, `1Gi` or `1e3`.
///
/// `f64` is exact for typical values. For others, the two strings are most likely identical anyway.
/// At worst, an unnecessary update is sent.
fn parse_quantity(value: &Value) -> Option<f64> {
    let (number, scale) = match value {
        Value::Number(number) => (number.as_f64()?, 1.0),
        Value::String(text) => {
            // An exponent ends in a digit, so it is not mistaken for a suffix.
            let number = text.trim_end_matches(|character: char| character.is_ascii_alphabetic());
            (number.parse().ok()?, suffix_scale(&text[number.len()..])?)
        }
        _ => return None,
    };
    // Round to nano, the smallest unit, so that `0.1` equals `100m`.
    Some((number * scale * 1e9).round())
}

fn suffix_scale(suffix: &str) -> Option<f64> {
    let (unit, base) = match suffix.strip_suffix('i') {
        Some(unit) => (unit, 1024.0_f64),
        None => (suffix, 1000.0),
    };
    let power = match (unit, base > 1000.0) {
        ("", false) => 0,
        ("n", false) => -3,
        ("u", false) => -2,
        ("m", false) => -1,
        ("k", false) | ("K", true) => 1,
        ("M", _) => 2,
        ("G", _) => 3,
        ("T", _) => 4,
        ("P", _) => 5,
        ("E", _) => 6,
        _ => return None,
    };
    Some(base.powi(power))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn satisfies(live: &Value, desired: &Value) -> bool {
        contains(Some(live), desired)
    }

    #[test]
    fn fields_added_by_the_server_are_ignored() {
        let live =
            json!({"replicas": 3, "strategy": {"type": "R"}, "list": [{"name": "a", "x": 1}]});
        assert!(satisfies(
            &live,
            &json!({"replicas": 3, "list": [{"name": "a"}]})
        ));
        assert!(satisfies(&live, &json!({"replicas": 3.0})));
        assert!(!satisfies(&live, &json!({"replicas": 4})));
        assert!(!satisfies(&live, &json!({"replicas": "3"})));
        assert!(
            !satisfies(&live, &json!({"list": []})),
            "the live list has an extra element"
        );
        assert!(!satisfies(
            &live,
            &json!({"list": [{"name": "a"}, {"name": "b"}]})
        ));
        assert!(!satisfies(&live, &json!({"paused": false})));
        assert!(!satisfies(&json!(1), &json!({"a": 1})));
    }

    #[test]
    fn empty_is_absent() {
        let live = json!({"e": {}, "l": []});
        for desired in [
            json!({"a": null}),
            json!({"a": {}}),
            json!({"a": []}),
            json!({"a": {"b": {"c": null}}}),
            json!({"e": null, "l": null}),
        ] {
            assert!(satisfies(&live, &desired), "{desired}");
        }
        assert!(!satisfies(&json!({"a": 1}), &json!({"a": null})));
        assert!(!satisfies(&json!({}), &json!({"a": {"b": 1}})));
        assert!(!satisfies(&json!({}), &json!({"a": [1]})));
    }

    #[test]
    fn large_integers_keep_their_last_digit() {
        let n = 9_007_199_254_740_993_i64;
        assert!(!satisfies(&json!(n), &json!(n - 1)));
        assert!(satisfies(&json!(n), &json!(n)));
    }

    #[test]
    fn quantities_compare_by_value_only_in_quantity_fields() {
        let pairs = [
            (json!("1"), json!("1000m")),
            (json!("100m"), json!(0.1)),
            (json!(2), json!("2")),
            (json!("1Gi"), json!("1024Mi")),
            (json!("1k"), json!("1e3")),
        ];
        for (live, desired) in pairs {
            let at = |field: &str, value: &Value| json!({"resources": {field: {"cpu": value}}});
            assert!(
                satisfies(&at("limits", &live), &at("limits", &desired)),
                "{live} {desired}"
            );
            assert!(
                !satisfies(&at("env", &live), &at("env", &desired)),
                "{live} {desired}"
            );
        }
        let limit = |value: &str| json!({"limits": {"memory": value}});
        assert!(!satisfies(&limit("1Gi"), &limit("1G")));
        assert!(!satisfies(&limit("1Gi"), &limit("x")));
        assert!(!satisfies(&limit("x"), &limit("y")));
    }
}
