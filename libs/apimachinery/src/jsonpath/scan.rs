//! Deprecated shortcuts for paths that find at most one scalar. They call [`JsonPath::eval`].

#![allow(deprecated, reason = "they are built on each other")]

use serde_json::Value;

use super::{JsonPath, MAX_VISITS};

/// Maximum number of paths in one scan.
pub const MAX_SCANNED_PATHS: usize = 16;

/// The result of a path that finds at most one scalar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalar<'a> {
    /// The path found nothing, or null.
    Missing,
    /// A boolean.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// A string.
    Text(&'a str),
}

/// Returns the result of each path, in order. Returns `None` if the caller has to decode the text
/// and use [`JsonPath::eval`] instead.
#[deprecated(note = "decode the text and use `JsonPath::eval`")]
pub fn scan<'a, 'p>(
    json: &'a str,
    paths: impl IntoIterator<Item = &'p JsonPath>,
) -> Option<[Scalar<'a>; MAX_SCANNED_PATHS]> {
    let object = serde_json::from_str(json).ok()?;
    let mut results = [Scalar::Missing; MAX_SCANNED_PATHS];
    for (index, path) in paths.into_iter().enumerate() {
        *results.get_mut(index)? = match only_scalar(path, &object, &mut MAX_VISITS.clone())? {
            Scalar::Missing => Scalar::Missing,
            Scalar::Boolean(value) => Scalar::Boolean(value),
            Scalar::Integer(value) => Scalar::Integer(value),
            // The result must borrow from the input. Any place with the same text will do.
            Scalar::Text(text) => Scalar::Text(json.matches(text).next()?),
        };
    }
    Some(results)
}

/// Evaluates paths in a decoded object.
#[derive(Debug)]
#[deprecated(note = "use `JsonPath::eval_within`")]
pub struct Lookup<'a> {
    object: &'a Value,
}

impl<'a> Lookup<'a> {
    /// Starts with this object.
    pub const fn new(object: &'a Value) -> Self {
        Self { object }
    }

    /// Like [`JsonPath::eval_within`] for a path that finds at most one scalar. Returns `None` in
    /// all other cases.
    pub fn find(&mut self, path: &JsonPath, visits: &mut usize) -> Option<Scalar<'a>> {
        let mut left = *visits;
        let found = match only_scalar(path, self.object, &mut left)? {
            Scalar::Missing => Scalar::Missing,
            Scalar::Boolean(value) => Scalar::Boolean(value),
            Scalar::Integer(value) => Scalar::Integer(value),
            Scalar::Text(text) => Scalar::Text(same_text(self.object, text)?),
        };
        *visits = left;
        Some(found)
    }
}

fn only_scalar<'a>(
    path: &'a JsonPath,
    object: &'a Value,
    visits: &mut usize,
) -> Option<Scalar<'a>> {
    let blocks = path.eval_within(object, visits).ok()?;
    let [matches] = &blocks[..] else {
        return None;
    };
    match &matches[..] {
        [] => Some(Scalar::Missing),
        [found] => match found.value() {
            Value::Null => Some(Scalar::Missing),
            Value::Bool(value) => Some(Scalar::Boolean(*value)),
            Value::Number(number) => number.as_i64().map(Scalar::Integer),
            Value::String(text) => Some(Scalar::Text(text)),
            Value::Array(_) | Value::Object(_) => None,
        },
        _ => None,
    }
}

/// Finds a string in an object, so that the result does not borrow from a path.
fn same_text<'a>(value: &'a Value, text: &str) -> Option<&'a str> {
    match value {
        Value::String(own) if own == text => Some(own),
        Value::Array(items) => items.iter().find_map(|it| same_text(it, text)),
        Value::Object(fields) => fields.values().find_map(|it| same_text(it, text)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn scanned(json: &str, path: &str) -> Option<Value> {
        let path = JsonPath::parse(path).unwrap();
        let found = value_of(scan(json, [&path])?[0]);
        let object = serde_json::from_str(json).unwrap_or_default();
        let looked_up = Lookup::new(&object).find(&path, &mut 1_000).map(value_of);
        assert_eq!(looked_up.as_ref(), Some(&found));
        Some(found)
    }

    #[test]
    fn a_lookup_follows_each_path_from_its_own_first_field() {
        let object = json!({"a": {"x": 1}, "b": {"x": 2}});
        let mut lookup = Lookup::new(&object);
        let found = [".a.x", ".a.x", ".b.x", ".c.x", ".a.x"].map(|path| {
            let path = JsonPath::parse(path).unwrap();
            value_of(lookup.find(&path, &mut 10).unwrap())
        });
        assert_eq!(json!(found), json!([1, 1, 2, null, 1]));
    }

    fn value_of(scalar: Scalar<'_>) -> Value {
        match scalar {
            Scalar::Missing => Value::Null,
            Scalar::Boolean(value) => value.into(),
            Scalar::Integer(value) => value.into(),
            Scalar::Text(value) => value.into(),
        }
    }

    #[test]
    fn the_common_cases_are_scanned() {
        let json = r#"{"a": {"n": 3, "l": [{"s": "no", "t": "x"}, {"s": "yes", "t": "y"}]}}"#;
        assert_eq!(scanned(json, ".a.n"), Some(json!(3)));
        assert_eq!(scanned(json, ".a.other"), Some(Value::Null));
        assert_eq!(scanned(json, r#".a.l[?(@.t=="y")].s"#), Some(json!("yes")));
    }

    #[test]
    fn other_cases_are_left_to_the_evaluator() {
        for (json, path) in [
            (r#"{"a": [1, 2]}"#, ".a[*]"),
            (r#"{"a": "\n"}"#, ".a"),
            (r#"{"a": 9223372036854775808}"#, ".a"),
            (r#"{"a": {"b": 1}}"#, ".a"),
        ] {
            assert_eq!(scanned(json, path), None, "{json}");
        }
        let path = JsonPath::parse(".a").unwrap();
        assert_eq!(scan("{}", [&path; MAX_SCANNED_PATHS + 1]), None);
    }
}
