//! Evaluates compiled rules against an object, within a cost budget.

use muster_cel::{Evaluation, Failure, Patterns, Value};
use serde_json::Value as Json;

use super::compiler::{Level, Rule, Rules};
use super::identifiers::escape;
use super::values::value_of;
use crate::model::field_error::{FieldError, MAX_ERRORS, go_value};
use crate::model::path::Path;
use crate::schema::structural::{Additional, ListType, Schema};

/// The cost limit of one evaluation.
pub(super) const CALL_BUDGET: u64 = 1_000_000;
/// The cost limit of all evaluations for one object.
pub(super) const OBJECT_BUDGET: u64 = 10_000_000;
/// The minimum cost of an evaluation, which bounds the number of free ones.
const MIN_COST: u64 = 5;
/// Longest message that an expression gives, in bytes.
const MAX_MESSAGE_BYTES: usize = 5120;

/// Checks an object against the rules of its schema. Transition rules compare it with the
/// stored one.
pub(crate) fn validate_rules(
    rules: &Rules,
    schema: &Schema,
    object: &Json,
    old: Option<&Json>,
    errors: &mut Vec<FieldError>,
) {
    validate_within(rules, OBJECT_BUDGET, schema, object, old, errors);
}

pub(super) fn validate_within(
    rules: &Rules,
    budget: u64,
    schema: &Schema,
    object: &Json,
    old: Option<&Json>,
    errors: &mut Vec<FieldError>,
) -> u64 {
    let mut check = Check {
        errors,
        left: budget,
        patterns: Patterns::default(),
    };
    let (seen, old) = (Seen::json(object), old.map(Seen::json));
    // The reason for stopping has already been reported.
    let _ = check.level(&rules.root, schema, seen, old, Path::ROOT);
    budget - check.left
}

/// A part of an object.
#[derive(Clone, Copy)]
struct Seen<'a> {
    json: &'a Json,
    /// Its CEL value. Converting costs more than most rules, so parts above all rules have none.
    value: Option<&'a Value>,
}

impl<'a> Seen<'a> {
    const fn json(json: &'a Json) -> Self {
        Self { json, value: None }
    }

    fn with(self, value: &'a Value) -> Self {
        Self {
            value: Some(value),
            ..self
        }
    }

    /// Returns the value of a part that has rules.
    fn value(self) -> Value {
        self.value.cloned().unwrap_or(Value::Null)
    }

    fn field(self, name: &str, known_as: &str) -> Option<Self> {
        let field = Self::json(self.json.get(name)?);
        match self.value {
            Some(value) => Some(field.with(muster_cel::field(value, known_as)?)),
            None => Some(field),
        }
    }

    fn items(self) -> impl Iterator<Item = Self> + 'a {
        let json = self.json.as_array().map(Vec::as_slice).unwrap_or_default();
        let mut values = self.value.into_iter().flat_map(muster_cel::items);
        json.iter().map(move |json| Self {
            json,
            value: values.next(),
        })
    }
}

/// Evaluation has stopped, and the reason has been reported.
struct Aborted;

struct Check<'a> {
    errors: &'a mut Vec<FieldError>,
    /// The remaining budget.
    left: u64,
    /// Shared by all evaluations, so that a rule on list items compiles its pattern once.
    patterns: Patterns,
}

impl Check<'_> {
    /// Runs one evaluation and returns its outcome and its cost.
    fn evaluate<T>(
        &mut self,
        variables: &[Value],
        run: impl FnOnce(&mut Evaluation<'_>) -> T,
    ) -> (T, u64) {
        let mut evaluation = Evaluation::new(variables, self.left.min(CALL_BUDGET))
            .with_patterns(std::mem::take(&mut self.patterns));
        let outcome = run(&mut evaluation);
        let spent = evaluation.used().max(MIN_COST);
        self.patterns = evaluation.into_patterns();
        (outcome, spent)
    }

    /// As deep as the object.
    fn level(
        &mut self,
        level: &Level,
        schema: &Schema,
        seen: Seen<'_>,
        old: Option<Seen<'_>>,
        path: Path<'_>,
    ) -> Result<(), Aborted> {
        if seen.json.is_null() {
            return Ok(());
        }
        if seen.value.is_none() && !level.rules.is_empty() {
            let convert = |seen: Seen<'_>| value_of(Some(schema), seen.json);
            let (value, old_value) = (convert(seen), old.map(convert));
            let old = old.zip(old_value.as_ref());
            let old = old.map(|(old, value)| old.with(value));
            return self.level(level, schema, seen.with(&value), old, path);
        }
        for rule in &level.rules {
            self.rule(rule, seen, old, path)?;
        }
        for (name, below) in &level.properties {
            let Some(property) = schema.property(name) else {
                continue;
            };
            let known_as = escape(name);
            if let Some(field) = seen.field(name, &known_as) {
                let old = old.and_then(|old| old.field(name, &known_as));
                self.level(below, property, field, old, path.field(name))?;
            }
        }
        if let (Some(below), Additional::Schema(values)) = (&level.additional, &schema.additional)
            && let Some(fields) = seen.json.as_object()
        {
            for name in fields.keys() {
                if let Some(field) = seen.field(name, name) {
                    let old = old.and_then(|old| old.field(name, name));
                    self.level(below, values, field, old, path.key(name))?;
                }
            }
        }
        if let (Some(below), Some(of)) = (&level.items, &schema.items) {
            let known = Correlated::new(&schema.list_type, old);
            for (at, item) in seen.items().enumerate() {
                let old = known.get(item.json);
                self.level(below, of, item, old, path.item(at))?;
            }
        }
        Ok(())
    }

    fn rule(
        &mut self,
        rule: &Rule,
        seen: Seen<'_>,
        old: Option<Seen<'_>>,
        path: Path<'_>,
    ) -> Result<(), Aborted> {
        let program = match &rule.program {
            Ok(program) => program,
            Err(failure) => {
                return self.fail(path, seen, &format!("rule compile error: {failure}"));
            }
        };
        if old.is_none() && rule.needs_old() {
            return Ok(());
        }
        let old = match (old, rule.optional_old) {
            (Some(old), true) => muster_cel::some(old.value()),
            (None, true) => muster_cel::none(),
            (Some(old), false) => old.value(),
            (None, false) => Value::Null,
        };
        let variables = [seen.value(), old];
        let (outcome, spent) = self.evaluate(&variables, |e| e.truth(program));
        if spent > self.left {
            return self.run_out(path, seen);
        }
        self.left -= spent;
        match outcome {
            Ok(true) => Ok(()),
            Ok(false) => self.refuse(rule, &variables, seen, path),
            Err(failure @ Failure::TooExpensive) => {
                let name = rule.name();
                let why = format!(
                    "'{failure}': no further validation rules will be run due to call cost exceeds limit for rule: {name}"
                );
                self.fail(path, seen, &why)?;
                Err(Aborted)
            }
            Err(Failure::Error(why)) if why.starts_with("no such overload") => {
                let name = rule.name();
                let why = format!(
                    "'{why}': call arguments did not match a supported operator, function or macro signature for rule: {name}"
                );
                self.fail(path, seen, &why)
            }
            Err(failure) => self.fail(
                path,
                seen,
                &format!("{failure} evaluating rule: {}", rule.name()),
            ),
        }
    }

    /// Reports that a rule does not hold.
    fn refuse(
        &mut self,
        rule: &Rule,
        variables: &[Value],
        seen: Seen<'_>,
        path: Path<'_>,
    ) -> Result<(), Aborted> {
        let mut message = None;
        if let Some(program) = &rule.message_program {
            let (text, spent) = self.evaluate(variables, |e| e.text(program));
            if spent > self.left {
                return self.run_out(path, seen);
            }
            self.left -= spent;
            let text = text.unwrap_or_default();
            let text = text.trim();
            let is_fine =
                !text.is_empty() && text.len() <= MAX_MESSAGE_BYTES && !text.contains('\n');
            message = is_fine.then(|| text.to_owned());
        }
        let detail = message
            .or_else(|| rule.message.clone())
            .unwrap_or_else(|| format!("failed rule: {}", rule.text.trim()));
        let (reason, prefix) = match rule.reason.as_deref() {
            Some("FieldValueForbidden") => ("FieldValueForbidden", "Forbidden"),
            Some("FieldValueRequired") => ("FieldValueRequired", "Required value"),
            Some("FieldValueDuplicate") => ("FieldValueDuplicate", "Duplicate value"),
            _ => ("FieldValueInvalid", "Invalid value"),
        };
        // A value with fields or items is left out, and so is that of another field.
        let is_plain = !seen.json.is_object() && !seen.json.is_array();
        let is_reported = reason == "FieldValueInvalid" && is_plain && rule.field_path.is_none();
        let value = if is_reported {
            format!(" {}:", go_value(seen.json))
        } else {
            String::new()
        };
        let field = match rule.field_path.as_deref() {
            Some(below) => format!("{path}{below}").trim_start_matches('.').to_owned(),
            None => path.to_string(),
        };
        self.push(FieldError {
            reason,
            message: format!("{prefix}:{value} {detail}"),
            field,
        })
    }

    fn run_out(&mut self, path: Path<'_>, seen: Seen<'_>) -> Result<(), Aborted> {
        self.left = 0;
        let why = "validation failed due to running out of cost budget, no further validation rules will be run";
        self.fail(path, seen, why)?;
        Err(Aborted)
    }

    /// Reports a rule that gave no answer, with the type of the value.
    fn fail(&mut self, path: Path<'_>, seen: Seen<'_>, why: &str) -> Result<(), Aborted> {
        let kind = match seen.json {
            Json::Object(_) => "object",
            Json::Array(_) => "array",
            Json::String(_) => "string",
            Json::Bool(_) => "boolean",
            Json::Number(number) if number.is_f64() => "number",
            Json::Number(_) => "integer",
            Json::Null => "null",
        };
        self.push(FieldError::invalid_text(
            path.to_string(),
            &format!("{kind:?}"),
            why,
        ))
    }

    fn push(&mut self, error: FieldError) -> Result<(), Aborted> {
        self.errors.push(error);
        if self.errors.len() < MAX_ERRORS {
            Ok(())
        } else {
            Err(Aborted)
        }
    }
}

/// The items of a stored list, found by their keys.
struct Correlated<'a> {
    keys: &'a [String],
    known: std::collections::HashMap<String, Seen<'a>>,
}

impl<'a> Correlated<'a> {
    fn new(list_type: &'a ListType, old: Option<Seen<'a>>) -> Self {
        let keys: &[String] = match list_type {
            ListType::Map(keys) => keys,
            // Items without keys cannot be matched with old ones.
            ListType::Atomic | ListType::Set => &[],
        };
        let old = old.filter(|_| !keys.is_empty());
        let items = old.into_iter().flat_map(Seen::items);
        let known = items.map(|item| (key_of(keys, item.json), item)).collect();
        Self { keys, known }
    }

    fn get(&self, item: &Json) -> Option<Seen<'a>> {
        if self.known.is_empty() {
            return None;
        }
        self.known.get(&key_of(self.keys, item)).copied()
    }
}

fn key_of(keys: &[String], item: &Json) -> String {
    let parts = keys.iter().map(|key| item.get(key).unwrap_or(&Json::Null));
    Json::Array(parts.cloned().collect()).to_string()
}
