//! The differences between two states of an object, as text of bounded size.
//!
//! ```text
//! - spec.replicas: 3
//! + spec.replicas: 5
//! ```

use std::fmt::{self, Write as _};
use std::sync::Arc;

use serde_json::Value;

/// The longest diff of one object, in bytes.
pub const MAX_DIFF_BYTES: usize = 2048;
/// The longest value or path in a line, in characters.
const MAX_VALUE_CHARS: usize = 160;
/// Fields that change without anyone asking, or that only repeat other fields.
const IGNORED: [&str; 12] = [
    "apiVersion",
    "kind",
    "status",
    "metadata.creationTimestamp",
    "metadata.generation",
    "metadata.managedFields",
    "metadata.ownerReferences",
    "metadata.resourceVersion",
    "metadata.uid",
    "metadata.annotations.deployment.kubernetes.io/revision",
    "metadata.annotations.kubectl.kubernetes.io/last-applied-configuration",
    "metadata.annotations.operator.openshift.io/spec-hash",
];

/// A field in a [`Diff`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedField {
    /// Where it is.
    pub path: String,
    /// Whether it had a value before.
    pub had_value: bool,
}

/// The changed fields of an object. The values of a Secret never appear. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diff(Arc<Found>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Found {
    lines: String,
    /// The fields in `lines`.
    fields: Vec<ChangedField>,
    /// Changed fields that did not fit.
    omitted: usize,
}

impl Diff {
    /// Compares all fields. Pass null for an object that does not exist.
    pub fn between(before: &Value, after: &Value) -> Self {
        Self::of(before, after, None)
    }

    /// Compares only the fields that `manifest` has, so the server's defaults do not count.
    /// `has_value` decides about a field at a path.
    pub fn missing(live: &Value, manifest: &Value, has_value: HasValue) -> Self {
        Self::of(live, manifest, Some(has_value))
    }

    fn of(before: &Value, after: &Value, subset: Option<HasValue>) -> Self {
        let mut walk = Walk {
            diff: Found::default(),
            path: String::new(),
            is_secret: [before, after].iter().any(|it| it["kind"] == "Secret"),
            subset,
        };
        walk.compare(before, after);
        Self(Arc::new(walk.diff))
    }

    /// Returns whether nothing differs.
    pub fn is_empty(&self) -> bool {
        self.0.lines.is_empty()
    }

    /// Returns the path of the first field that differs.
    pub fn first_field(&self) -> Option<&str> {
        Some(&self.0.fields.first()?.path)
    }

    /// Returns the fields that are listed.
    pub fn into_fields(self) -> Vec<ChangedField> {
        Arc::unwrap_or_clone(self.0).fields
    }
}

impl fmt::Display for Diff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.lines.trim_end())?;
        if self.0.omitted > 0 {
            write!(f, "\n… more fields that differ: {}", self.0.omitted)?;
        }
        Ok(())
    }
}

/// Takes a path, the live value and that of a manifest.
pub type HasValue = fn(&str, &Value, &Value) -> bool;

struct Walk {
    diff: Found,
    path: String,
    is_secret: bool,
    subset: Option<HasValue>,
}

impl Walk {
    /// Recurses at most as deep as the JSON parser allows.
    fn compare(&mut self, before: &Value, after: &Value) {
        if before == after || IGNORED.contains(&&*self.path) {
            return;
        }
        let length = self.path.len();
        match (before, after) {
            (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => {
                let mut all = keys(after);
                if self.subset.is_none() {
                    all.extend(
                        keys(before)
                            .into_iter()
                            .filter(|key| after.get(key).is_none()),
                    );
                    all.sort_unstable();
                }
                for key in all {
                    self.path.extend([if length == 0 { "" } else { "." }, &key]);
                    self.compare(&before[&key], &after[&key]);
                    self.path.truncate(length);
                }
            }
            (Value::Array(_) | Value::Null, Value::Array(_) | Value::Null) => {
                let len = |value: &Value| value.as_array().map_or(0, Vec::len);
                for index in 0..len(before).max(len(after)) {
                    let _ = write!(self.path, "[{index}]");
                    // A list is replaced whole, so an extra item goes.
                    let subset = self.subset.take_if(|_| index >= len(after));
                    self.compare(&before[index], &after[index]);
                    self.subset = self.subset.or(subset);
                    self.path.truncate(length);
                }
            }
            _ if self
                .subset
                .is_some_and(|has_value| has_value(&self.path, before, after)) => {}
            _ => self.record(before, after),
        }
    }

    fn record(&mut self, before: &Value, after: &Value) {
        if self.diff.omitted > 0 {
            self.diff.omitted += 1;
            return;
        }
        let is_hidden = self.is_secret
            && (self.path.starts_with("data") || self.path.starts_with("stringData"));
        let texts = [before, after].map(Value::to_string);
        // Of two long values, show the part where they begin to differ.
        let common = texts[0]
            .chars()
            .zip(texts[1].chars())
            .take_while(|(a, b)| a == b)
            .count();
        let skip = if common < MAX_VALUE_CHARS / 2 {
            0
        } else {
            common - MAX_VALUE_CHARS / 4
        };
        let path = excerpt(&self.path, 0);
        let mut lines = String::new();
        for (sign, text) in ['-', '+']
            .into_iter()
            .zip(&texts)
            .filter(|(_, text)| *text != "null")
        {
            let text = if is_hidden {
                "***".to_owned()
            } else {
                excerpt(text, skip)
            };
            let _ = writeln!(lines, "{sign} {path}: {text}");
        }
        if self.diff.lines.len() + lines.len() > MAX_DIFF_BYTES && !self.diff.lines.is_empty() {
            self.diff.omitted = 1;
        } else {
            self.diff.lines += &lines;
            let had_value = !before.is_null();
            self.diff.fields.push(ChangedField { path, had_value });
        }
    }
}

fn keys(value: &Value) -> Vec<String> {
    value
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.keys().cloned())
        .collect()
}

fn excerpt(text: &str, skip: usize) -> String {
    let mut rest = text.chars().skip(skip);
    let shown: String = rest.by_ref().take(MAX_VALUE_CHARS).collect();
    let dots = |is_cut| if is_cut { "…" } else { "" };
    format!("{}{shown}{}", dots(skip > 0), dots(rest.next().is_some()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn changed_added_and_removed_fields_are_listed_by_path() {
        let before = json!({"metadata": {"generation": 1}, "spec": {"a": 1, "b": [{"c": 1}, 2]}, "status": 1});
        let after =
            json!({"metadata": {"generation": 2}, "spec": {"a": "1", "b": [{"c": 1, "d": true}]}});
        let diff = Diff::between(&before, &after);
        assert_eq!(
            diff.to_string(),
            "- spec.a: 1\n+ spec.a: \"1\"\n+ spec.b[0].d: true\n- spec.b[1]: 2"
        );
        assert_eq!(diff.first_field(), Some("spec.a"));
        assert!(Diff::between(&before, &before).is_empty());
    }

    #[test]
    fn the_values_of_a_secret_are_hidden() {
        let secret = |value| {
            json!({"kind": "Secret", "data": {"a": value}, "stringData": {"b": value},
            "metadata": {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": value}}})
        };
        for before in [secret("hunter1"), Value::Null] {
            let text = Diff::between(&before, &secret("hunter2")).to_string();
            assert!(
                text.contains("+ data.a: ***") && !text.contains("hunter"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_diff_is_bounded_and_shows_where_long_values_differ() {
        let long = |end: &str| json!({"a": "é".repeat(10_000) + end, "b": vec![end; 10_000]});
        let text = Diff::between(&long("x"), &long("y")).to_string();
        assert!(
            text.len() < MAX_DIFF_BYTES + 50 && text.contains("éy\""),
            "{text}"
        );
        assert!(text.contains("more fields that differ: 9"), "{text}");
    }

    #[test]
    fn a_field_is_named_whatever_its_key_contains() {
        let diff = Diff::between(&json!({"a: b": 1}), &json!({"a: b": 2, "c": 1}));
        assert_eq!(diff.first_field(), Some("a: b"));
        let had_values: Vec<_> = diff.into_fields().iter().map(|it| it.had_value).collect();
        assert_eq!(had_values, [true, false]);
    }
}
