//! Semantic equality of fields, as an API server sees it.

use serde_json::Value;

use super::contains::same_number;

/// String map fields that the server does not store when empty.
const MAPS: [&str; 4] = ["data", "binaryData", "parameters", "matchLabels"];

/// Returns whether two values of a field are equivalent. Neither may have extra fields.
///
/// Null and an empty list equal an absent field, since servers store neither. An empty object does
/// so only in a map field: the label selector `{}` selects everything, while an absent one selects
/// nothing. Numbers compare by value.
pub(super) fn same(field: &str, a: Option<&Value>, b: Option<&Value>) -> bool {
    same_counted(field, a, b, &mut 0)
}

/// Implements [`same`] and counts the compared pairs in `steps`. Each value is in at most one pair,
/// so the cost is linear.
fn same_counted(field: &str, a: Option<&Value>, b: Option<&Value>, steps: &mut usize) -> bool {
    *steps += 1;
    match (stored(field, a), stored(field, b)) {
        (Some(Value::Object(a)), Some(Value::Object(b))) => {
            a.iter()
                .all(|(key, value)| same_counted(key, Some(value), b.get(key), steps))
                && b.iter()
                    .filter(|(key, _)| !a.contains_key(*key))
                    .all(|(key, value)| same_counted(key, None, Some(value), steps))
        }
        (Some(Value::Array(a)), Some(Value::Array(b))) => {
            a.len() == b.len()
                && a.iter()
                    .zip(b)
                    .all(|(a, b)| same_counted("", Some(a), Some(b), steps))
        }
        (Some(Value::Number(a)), Some(Value::Number(b))) => same_number(a, b),
        (a, b) => a == b,
    }
}

/// Returns the value as the server would store it.
fn stored<'a>(field: &str, value: Option<&'a Value>) -> Option<&'a Value> {
    value.filter(|value| match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(entries) => !entries.is_empty() || !MAPS.contains(&field),
        _ => true,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn equality_ignores_only_values_that_are_not_stored() {
        let same = |a: Value, b: Value| {
            assert_eq!(
                super::same("f", Some(&a), Some(&b)),
                super::same("f", Some(&b), Some(&a))
            );
            super::same("f", Some(&a), Some(&b))
        };
        assert!(same(
            json!({"a": [1, "x"], "n": null}),
            json!({"a": [1.0, "x"]})
        ));
        assert!(same(json!(null), json!([])));
        assert!(same(json!({"l": []}), json!({})));
        assert!(same(
            json!({"matchLabels": {}, "x": 1}),
            json!({"x": 1, "matchLabels": null})
        ));
        assert!(!same(json!({"a": 1, "b": 1}), json!({"a": 1})));
        assert!(
            !same(json!([{}]), json!([])),
            "match-all differs from match-none"
        );
        assert!(!same(json!({"namespaceSelector": {}}), json!({})));
        assert!(!same(json!({"a": false}), json!({})));
        assert!(!same(json!({"a": ""}), json!({})));
        assert!(!same(json!(1), json!("1")));
        assert!(!same(json!([1, 2]), json!([2, 1])));
    }

    /// Regression test: comparing deep objects used to take 2^depth steps.
    #[test]
    fn each_value_is_compared_once_however_deep_and_wide() {
        let nested = |depth: usize, leaf: Value| {
            (0..depth).fold(leaf, |child, _| json!({"properties": {"p": child}}))
        };
        let (deep, other) = (nested(60, json!(1)), nested(60, json!(2)));
        let wide: Value = (0..20_000).map(|n| json!({"n": n, "x": null})).collect();
        for (a, b, expected, values) in [
            (&deep, &deep, true, 2 * 60 + 1),
            (&deep, &other, false, 2 * 60 + 1),
            (&wide, &wide, true, 1 + 3 * 20_000),
        ] {
            let mut steps = 0;
            assert_eq!(same_counted("spec", Some(a), Some(b), &mut steps), expected);
            assert!(steps <= values, "{steps} steps for {values} values");
        }
        let mut steps = 0;
        assert!(!same_counted(
            "spec",
            Some(&json!({})),
            Some(&deep),
            &mut steps
        ));
        assert_eq!(steps, 2, "values missing on one side are not traversed");
    }
}
