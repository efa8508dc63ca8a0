//! Checks values against schemas, with the texts of `k8s.io/kube-openapi`.

use serde_json::{Value, json};

use super::format;
use super::structural::{Additional, ListType, Schema};
use super::type_check::{type_fits, wrong_type};
use crate::model::field_error::{FieldError, MAX_ERRORS};
use crate::model::path::Path;

/// Fields of an object that are checked elsewhere.
const OBJECT_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Maximum number of values and alternatives that are looked at for one object. An object and a
/// schema that fit into requests can have a million values and as many alternatives for each of
/// them.
const MAX_STEPS: usize = 20_000_000;
/// Characters of a text that count as one step.
const STEP_BYTES: usize = 64;
/// So many items are compared pairwise, which needs no allocation.
const FEW_ITEMS: usize = 8;

/// The errors so far, and the remaining budget.
pub(super) struct Errors {
    found: Vec<FieldError>,
    most: usize,
    steps: usize,
    /// The path at which the budget ran out.
    ran_out: Option<String>,
}

impl Errors {
    /// Returns a budget that also ends with the first error.
    pub(super) const fn until_first(steps: usize) -> Self {
        Self {
            found: Vec::new(),
            most: 1,
            steps,
            ran_out: None,
        }
    }

    fn push(&mut self, error: FieldError) {
        if self.found.len() < self.most && self.ran_out.is_none() {
            // Errors quote values, and every failed alternative builds one.
            self.steps = self.steps.saturating_sub(error.message.len() / STEP_BYTES);
            self.found.push(error);
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.found.len() >= self.most || self.ran_out.is_some()
    }

    /// Charges for some work. Returns false once validation should stop.
    pub(super) fn step(&mut self, steps: usize, path: Path<'_>) -> bool {
        if self.is_done() {
            return false;
        }
        match self.steps.checked_sub(steps) {
            Some(left) if !muster_watchdog::is_cancelled() => self.steps = left,
            _ => self.ran_out = Some(path.to_string()),
        }
        self.ran_out.is_none()
    }
}

/// Checks an object, up to a number of errors and of steps.
pub(crate) fn validate(schema: &Schema, object: &Value, errors: &mut Vec<FieldError>) {
    validate_within(MAX_STEPS, schema, object, errors);
}

fn validate_within(steps: usize, schema: &Schema, object: &Value, errors: &mut Vec<FieldError>) {
    let mut all = Errors {
        found: std::mem::take(errors),
        most: MAX_ERRORS,
        steps,
        ran_out: None,
    };
    check(schema, object, Path::ROOT, &mut all);
    *errors = all.found;
    if let Some(path) = all.ran_out {
        errors.push(FieldError::invalid_text(
            path,
            "\"object\"",
            "validation failed due to running out of cost budget, no further validation will be run",
        ));
    }
}

/// Checks a value and its parts, as deep as the object is.
fn check(schema: &Schema, value: &Value, path: Path<'_>, errors: &mut Errors) {
    if !errors.step(1 + schema.allowed.len(), path) {
        return;
    }
    if value.is_null() && schema.nullable {
        return;
    }
    if !type_fits(schema.kind, value) {
        errors.push(wrong_type(schema, value, path));
        return;
    }
    if !schema.allowed.is_empty() && !schema.allowed.contains(value) {
        let supported: Vec<String> = schema
            .allowed
            .iter()
            .map(|v| v.as_str().map_or_else(|| v.to_string(), str::to_owned))
            .collect();
        errors.push(FieldError::not_supported(path, value, &supported));
    }
    match value {
        Value::String(text) => check_string(schema, text, path, errors),
        Value::Number(number) => check_number(schema, number, path, errors),
        Value::Array(items) => check_array(schema, items, path, errors),
        Value::Object(_) => check_object(schema, value, path, errors),
        _ => {}
    }
    check_combinations(schema, value, path, errors);
}

fn invalid(path: Path<'_>, value: &Value, text: &str) -> FieldError {
    FieldError::invalid(path, value, &format!("{path} in body {text}"))
}

pub(super) fn check_string(schema: &Schema, text: &str, path: Path<'_>, errors: &mut Errors) {
    if !errors.step(text.len() / STEP_BYTES, path) {
        return;
    }
    let value = || Value::String(text.to_owned());
    let characters = || text.chars().count() as u64;
    if let Some(max) = schema.length.max.filter(|max| characters() > *max) {
        errors.push(FieldError::too_long(path, max));
    }
    if let Some(min) = schema.length.min.filter(|min| characters() < *min) {
        errors.push(invalid(
            path,
            &value(),
            &format!("should be at least {min} chars long"),
        ));
    }
    if let Some((pattern, compiled)) = &schema.pattern
        && errors.step(compiled.steps(text), path)
        && !compiled.is_match(text)
    {
        errors.push(invalid(
            path,
            &value(),
            &format!("should match '{pattern}'"),
        ));
    }
    if let Some(wanted) = schema.format.as_ref().filter(|f| !format::matches(f, text)) {
        errors.push(FieldError::type_invalid(
            path,
            text,
            &format!("{path} in body must be of type {wanted}: {text:?}"),
        ));
    }
}

pub(super) fn check_number(
    schema: &Schema,
    number: &serde_json::Number,
    path: Path<'_>,
    errors: &mut Errors,
) {
    let bounds = &schema.bounds;
    let value = Value::Number(number.clone());
    let compare = |bound: &serde_json::Number| match (number.as_i64(), bound.as_i64()) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => number
            .as_f64()
            .unwrap_or_default()
            .total_cmp(&bound.as_f64().unwrap_or_default()),
    };
    if let Some(max) = &bounds.maximum {
        let order = compare(max);
        if order.is_gt() {
            let words = if bounds.exclusive_maximum {
                "less than"
            } else {
                "less than or equal to"
            };
            errors.push(invalid(
                path,
                &value,
                &format!("should be {words} {}", go_number(max)),
            ));
        } else if order.is_eq() && bounds.exclusive_maximum {
            errors.push(invalid(
                path,
                &value,
                &format!("should be less than {}", go_number(max)),
            ));
        }
    }
    if let Some(min) = &bounds.minimum {
        let order = compare(min);
        if order.is_lt() {
            let words = if bounds.exclusive_minimum {
                "greater than"
            } else {
                "greater than or equal to"
            };
            errors.push(invalid(
                path,
                &value,
                &format!("should be {words} {}", go_number(min)),
            ));
        } else if order.is_eq() && bounds.exclusive_minimum {
            errors.push(invalid(
                path,
                &value,
                &format!("should be greater than {}", go_number(min)),
            ));
        }
    }
    if let Some(factor) = bounds.multiple_of {
        let ratio = number.as_f64().unwrap_or_default() / factor;
        if (ratio - ratio.round()).abs() > 1e-9 {
            errors.push(invalid(
                path,
                &value,
                &format!("should be a multiple of {factor}"),
            ));
        }
    }
    let fits = match schema.format.as_deref() {
        Some("int32") => number.as_i64().is_some_and(|n| i32::try_from(n).is_ok()),
        Some("int64") => {
            number.as_i64().is_some() || number.as_f64().is_some_and(|f| f.fract() == 0.0)
        }
        _ => true,
    };
    if !fits {
        let wanted = schema.format.as_deref().unwrap_or_default();
        errors.push(invalid(
            path,
            &value,
            &format!("Checked value must be of type integer with format {wanted}"),
        ));
    }
}

/// Go prints a whole float without its fraction.
fn go_number(number: &serde_json::Number) -> String {
    let text = number.to_string();
    text.strip_suffix(".0").map_or(text.clone(), str::to_owned)
}

fn check_array(schema: &Schema, items: &[Value], path: Path<'_>, errors: &mut Errors) {
    let count = items.len() as u64;
    if let Some(max) = schema.item_count.max.filter(|max| count > *max) {
        errors.push(FieldError::too_many(path, items.len(), max));
    }
    if let Some(min) = schema.item_count.min.filter(|min| count < *min) {
        errors.push(invalid(
            path,
            &json!(count),
            &format!("should have at least {min} items"),
        ));
    }
    if let Some(schema) = &schema.items {
        for (at, item) in items.iter().enumerate() {
            check(schema, item, path.item(at), errors);
            if errors.is_done() {
                return;
            }
        }
    }
    match &schema.list_type {
        ListType::Atomic => {}
        ListType::Set => check_unique(items.iter().cloned(), path, errors),
        ListType::Map(keys) if has_few_distinct_names(items, keys) => {}
        ListType::Map(keys) => {
            // A key that is absent takes its default for the comparison.
            let key_of = |item: &Value| {
                let parts = keys.iter().filter_map(|key| {
                    let value = item
                        .get(key)
                        .cloned()
                        .or_else(|| schema.items.as_ref()?.property(key)?.default.clone());
                    value.map(|v| (key.clone(), v))
                });
                Value::Object(parts.collect())
            };
            if errors.step(items.len().saturating_mul(keys.len()), path) {
                check_unique(items.iter().map(key_of), path, errors);
            }
        }
    }
}

/// A shortcut for lists such as conditions, whose few items differ in one short string.
fn has_few_distinct_names(items: &[Value], keys: &[String]) -> bool {
    has_distinct_names::<FEW_ITEMS, _>(items, keys, |item, key| {
        item[key].as_str().filter(|name| name.len() <= STEP_BYTES)
    })
}

/// Returns whether a list has at most `MAX` items and one key field, whose text differs in all.
pub(super) fn has_distinct_names<'a, const MAX: usize, T>(
    items: &'a [T],
    keys: &[String],
    text_of: impl Fn(&'a T, &str) -> Option<&'a str>,
) -> bool {
    let ([key], true) = (keys, items.len() <= MAX) else {
        return false;
    };
    let mut names = [""; MAX];
    items.iter().enumerate().all(|(at, item)| {
        let name = text_of(item, key);
        names[at] = name.unwrap_or_default();
        name.is_some_and(|name| !names[..at].contains(&name))
    })
}

fn check_unique(keys: impl Iterator<Item = Value>, path: Path<'_>, errors: &mut Errors) {
    let mut seen = std::collections::HashSet::new();
    let mut reported = std::collections::HashSet::new();
    for (at, key) in keys.enumerate() {
        let text = key.to_string();
        if !errors.step(1 + text.len() / STEP_BYTES, path) {
            return;
        }
        if !seen.insert(text.clone()) && reported.insert(text) {
            errors.push(FieldError::duplicate(path.item(at), &key));
        }
    }
}

fn check_object(schema: &Schema, value: &Value, path: Path<'_>, errors: &mut Errors) {
    let Some(fields) = value.as_object() else {
        return;
    };
    if !errors.step(fields.len() + schema.required.len(), path) {
        return;
    }
    let count = fields.len() as u64;
    if let Some(max) = schema.property_count.max.filter(|max| count > *max) {
        errors.push(FieldError::too_many(path, fields.len(), max));
    }
    if let Some(min) = schema.property_count.min.filter(|min| count < *min) {
        errors.push(invalid(
            path,
            value,
            &format!("should have at least {min} properties"),
        ));
    }
    if schema.embedded {
        for name in ["apiVersion", "kind"] {
            let child = path.field(name);
            match fields.get(name) {
                None => errors.push(FieldError::required(child, "")),
                Some(Value::String(text)) if text.is_empty() => {
                    errors.push(FieldError::invalid_text(child, "\"\"", "must not be empty"));
                }
                Some(Value::String(_)) => {}
                Some(other) => errors.push(FieldError::invalid(child, other, "must be a string")),
            }
        }
    }
    for (name, value) in fields {
        let is_object = path.is_root() || schema.embedded;
        if is_object && OBJECT_FIELDS.contains(&name.as_str()) {
            continue;
        }
        let child = path.field(name);
        match (schema.property(name), &schema.additional) {
            (Some(property), _) => check(property, value, child, errors),
            (None, Additional::Schema(additional)) => check(additional, value, child, errors),
            _ => {}
        }
    }
    for name in &schema.required {
        if !fields.contains_key(name) {
            errors.push(FieldError::required(path.field(name), ""));
        }
    }
}

fn check_combinations(schema: &Schema, value: &Value, path: Path<'_>, errors: &mut Errors) {
    let passes = |schema: &Schema, errors: &mut Errors| {
        let mut alone = Errors {
            ran_out: errors.ran_out.take(),
            ..Errors::until_first(errors.steps)
        };
        check(schema, value, path, &mut alone);
        (errors.steps, errors.ran_out) = (alone.steps, alone.ran_out);
        alone.found.is_empty()
    };
    let fail = |errors: &mut Errors, text: &str| {
        let name = if path.is_root() {
            "<nil>".to_owned()
        } else {
            path.to_string()
        };
        errors.push(FieldError::invalid_text(
            path,
            "\"\"",
            &format!("{name:?} {text}"),
        ));
    };
    if !schema.any_of.is_empty() && !schema.any_of.iter().any(|s| passes(s, errors)) {
        fail(errors, "must validate at least one schema (anyOf)");
    }
    if !schema.one_of.is_empty() {
        match schema.one_of.iter().filter(|s| passes(s, errors)).count() {
            1 => {}
            0 => fail(
                errors,
                "must validate one and only one schema (oneOf). Found none valid",
            ),
            n => fail(
                errors,
                &format!(
                    "must validate one and only one schema (oneOf). Found {n} valid alternatives"
                ),
            ),
        }
    }
    if schema.not.as_ref().is_some_and(|s| passes(s, errors)) {
        fail(errors, "must not validate the schema (not)");
    }
    for part in &schema.all_of {
        check(part, value, path, errors);
    }
}

#[cfg(test)]
mod tests {
    use super::super::compile;
    use super::*;

    #[track_caller]
    fn check(schema: &Value, value: &Value, want: &[&str]) {
        let schema = compile(schema).unwrap();
        let mut errors = Vec::new();
        validate(&schema, value, &mut errors);
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(errors, want);
    }

    #[test]
    #[allow(clippy::too_many_lines, reason = "a table")]
    fn each_rule_refuses_in_the_real_servers_words() {
        let cases = [
            (
                json!({"type": "integer"}),
                json!("x"),
                r#"f: Invalid value: "string": f in body must be of type integer: "string""#,
            ),
            (
                json!({"type": "string"}),
                json!(null),
                r#"f: Invalid value: "null": f in body must be of type string: "null""#,
            ),
            (
                json!({"enum": ["a", "b"]}),
                json!("c"),
                r#"f: Unsupported value: "c": supported values: "a", "b""#,
            ),
            (
                json!({"pattern": "^[a-z]+$"}),
                json!("A"),
                r#"f: Invalid value: "A": f in body should match '^[a-z]+$'"#,
            ),
            (
                json!({"minLength": 2}),
                json!("é"),
                r#"f: Invalid value: "é": f in body should be at least 2 chars long"#,
            ),
            (
                json!({"maxLength": 1}),
                json!("ab"),
                "f: Too long: may not be more than 1 byte",
            ),
            (
                json!({"minimum": 1.0}),
                json!(0),
                "f: Invalid value: 0: f in body should be greater than or equal to 1",
            ),
            (
                json!({"minimum": 1, "exclusiveMinimum": true}),
                json!(1),
                "f: Invalid value: 1: f in body should be greater than 1",
            ),
            (
                json!({"maximum": 1.5}),
                json!(2),
                "f: Invalid value: 2: f in body should be less than or equal to 1.5",
            ),
            (
                json!({"multipleOf": 2}),
                json!(3),
                "f: Invalid value: 3: f in body should be a multiple of 2",
            ),
            (
                json!({"minItems": 1}),
                json!([]),
                "f: Invalid value: 0: f in body should have at least 1 items",
            ),
            (
                json!({"maxItems": 1}),
                json!([1, 2]),
                "f: Too many: 2: must have at most 1 item",
            ),
            (
                json!({"x-kubernetes-list-type": "set"}),
                json!(["a", "a", "a"]),
                r#"f[1]: Duplicate value: "a""#,
            ),
            (
                json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["n"]}),
                json!([{"n": "a"}, {"n": "b"}, {"n": "a", "x": 1}]),
                r#"f[2]: Duplicate value: {"n":"a"}"#,
            ),
            (
                json!({"x-kubernetes-int-or-string": true}),
                json!(true),
                r#"f: Invalid value: "boolean": f in body must be of type integer,string: "boolean""#,
            ),
            (
                json!({"format": "date-time"}),
                json!("x"),
                r#"f: Invalid value: "x": f in body must be of type date-time: "x""#,
            ),
            (
                json!({"properties": {"a": {}}, "required": ["a"]}),
                json!({}),
                "f.a: Required value",
            ),
            (
                json!({"anyOf": [{"minLength": 5}, {"pattern": "^b"}]}),
                json!("a"),
                r#"f: Invalid value: "": "f" must validate at least one schema (anyOf)"#,
            ),
            (
                json!({"not": {"minLength": 1}}),
                json!("a"),
                r#"f: Invalid value: "": "f" must not validate the schema (not)"#,
            ),
            (
                json!({"x-kubernetes-embedded-resource": true}),
                json!({"kind": "A"}),
                "f.apiVersion: Required value",
            ),
            (
                json!({"additionalProperties": {"type": "integer"}}),
                json!({"k": "v"}),
                r#"f.k: Invalid value: "string": f.k in body must be of type integer: "string""#,
            ),
        ];
        for (schema, value, want) in cases {
            check(
                &json!({"properties": {"f": schema}}),
                &json!({"f": value}),
                &[want],
            );
        }
    }

    #[test]
    fn what_fits_passes() {
        let cases = [
            (
                json!({"type": "integer", "minimum": 0, "maximum": 5}),
                json!(5),
            ),
            (json!({"type": "integer"}), json!(1.0)),
            (json!({"type": "string", "nullable": true}), json!(null)),
            (json!({"x-kubernetes-int-or-string": true}), json!("25%")),
            (
                json!({"oneOf": [{"required": ["a"]}, {"required": ["b"]}]}),
                json!({"a": 1}),
            ),
            (
                json!({"type": "array", "items": {"type": "string"}}),
                json!(["a"]),
            ),
        ];
        for (schema, value) in cases {
            check(
                &json!({"properties": {"f": schema}}),
                &json!({"f": value}),
                &[],
            );
        }
    }

    /// Each item is compared with each alternative.
    #[test]
    fn a_schema_with_many_alternatives_has_a_budget() {
        let alternatives: Vec<Value> = (0..100).map(|n| json!({"enum": [n]})).collect();
        let schema = json!({"properties": {"l": {"items": {"anyOf": alternatives}}}});
        let schema = compile(&schema).unwrap();
        let object = json!({"l": vec![99; 1000]});
        let check = |steps: usize| {
            let mut errors = Vec::new();
            validate_within(steps, &schema, &object, &mut errors);
            let errors = errors.iter().map(ToString::to_string);
            errors.collect::<Vec<_>>()
        };
        assert_eq!(check(1000 * 201 + 3), [""; 0]);
        let [error] = &check(1000 * 100)[..] else {
            panic!("one error");
        };
        assert!(error.contains("running out of cost budget"), "{error}");
    }

    #[test]
    fn a_cancelled_validation_rejects_the_object() {
        let schema = compile(&json!({"type": "object"})).unwrap();
        let mut errors = Vec::new();
        let (guard, job) =
            muster_watchdog::cancellable(|| validate(&schema, &json!({}), &mut errors));
        drop(guard);
        job();
        assert_eq!(errors.len(), 1);
    }

    #[test]
    fn fields_uniqueness_and_discarded_errors_count_against_the_budget() {
        let wide: Value = (0..1000).map(|n| (format!("field{n}"), n)).collect();
        let list: Value = (0..1000).collect();
        let map = json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]});
        let cases = [
            (json!({}), wide),
            (json!({"required": vec!["a"; 1000]}), json!({"a": 1})),
            (json!({"x-kubernetes-list-type": "set"}), list),
            (map, json!([{"k": "x".repeat(64_000)}])),
            (json!({"not": {"enum": [0]}}), json!(["x".repeat(64_000)])),
        ];
        for (part, value) in cases {
            let schema = json!({"properties": {"f": {"allOf": vec![&part; 10]}}});
            let schema = compile(&schema).unwrap();
            let mut errors = Vec::new();
            validate_within(5_000, &schema, &json!({"f": value}), &mut errors);
            assert_eq!(errors.len(), 1, "{part}");
            assert!(errors[0].message.contains("cost budget"), "{part}");
        }
    }

    #[test]
    fn a_repeated_word_class_fits_the_pattern_limit() {
        let schema = json!({"properties": {"f": {"pattern": r"^\w{1,253}$"}}});
        check(&schema, &json!({"f": "a_1"}), &[]);
        let error = r#"f: Invalid value: "é": f in body should match '^\w{1,253}$'"#;
        check(&schema, &json!({"f": "é"}), &[error]);
    }

    #[test]
    fn matching_is_charged_by_the_size_of_the_pattern() {
        let schema = |pattern: &str| json!({"properties": {"f": {"pattern": pattern}}});
        let text = |bytes: usize| json!({"f": "a".repeat(bytes)});
        check(&schema("^[a-z]"), &text(3 << 20), &[]);
        let large = schema("^a|([ab]{1000}){10}");
        check(&large, &text(10_000), &[]);
        let mut errors = Vec::new();
        validate(&compile(&large).unwrap(), &text(200_000), &mut errors);
        assert_eq!(errors.len(), 1);
        assert!(errors[0].message.contains("cost budget"));
    }
}
