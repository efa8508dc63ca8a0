//! Status feedback: values that a work reports from its live objects (`ocm`:
//! `pkg/work/spoke/statusfeedback`).
//!
//! A manifest's feedback rules are compiled into a [`FeedbackPlan`] once per work spec. Evaluating
//! the plan returns both values and errors, so one failing path does not hide the other values.
//!
//! Differs from upstream: a value with a duplicate name is omitted with an error, since the API
//! server would reject the whole status. Values that would expose Secret data are rejected. More
//! kinds have well-known values, and a kind without any is not an error. An integer beyond 64 bits
//! is reported exactly or as an error, never rounded. Type errors name the actual type and the
//! supported ones.

mod collector;
mod error;
mod refused;
mod secret;
mod truncation;
mod value_query;
mod well_known;

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::constants::{
    NO_STATUS_FEEDBACK_SYNCED, STATUS_FEEDBACK_SYNC_FAILED, STATUS_FEEDBACK_SYNCED,
    STATUS_FEEDBACK_SYNCED_REASON,
};
use muster_api::work::{FeedBackType, FeedbackRule, FieldValue, ManifestCondition};
use muster_apimachinery::go_format::{NotExact, Numeric, write_exact_json};
use muster_apimachinery::jsonpath::{Found, MAX_VISITS, Matches};
use serde_json::Value;

use crate::apply::value_hash;
use crate::conditions::{self, Status};
use crate::recent::Recent;
use collector::{Collector, total_size_exceeded};
pub use collector::{Feedback, MAX_VALUE_BYTES};
use error::ValueError;
use muster_contract::manifest::Gvk;
pub use refused::RefusedValues;
use secret::SecretGuard;
pub use truncation::{StatusBudget, is_truncated};
use value_query::ValueQuery;

/// Maximum number of values that all paths of a manifest may visit in one object, about 40 ms of
/// work. Any remaining paths report errors.
pub const MAX_PLAN_VISITS: usize = 2 * MAX_VISITS;

/// The feedback rules of a manifest, compiled.
#[derive(Debug, Clone, Default)]
pub struct FeedbackPlan {
    rules: Vec<Rule>,
}

#[derive(Debug, Clone)]
enum Rule {
    WellKnown,
    Paths(Vec<ValueQuery>),
    /// An unknown rule type. As in upstream, it produces neither values nor an error.
    Unrecognized,
}

/// Agent settings that affect how values are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedbackLimits {
    /// Whether to report lists, objects and floats as raw JSON (upstream's feature gate
    /// `RawFeedbackJsonString`).
    pub raw_json: bool,
    /// Maximum length of raw JSON in bytes (upstream's flag `--max-json-raw-length`). The
    /// ManifestWork CRD allows 1,024.
    pub max_json_raw_bytes: usize,
}

impl Default for FeedbackLimits {
    fn default() -> Self {
        Self {
            raw_json: false,
            max_json_raw_bytes: 1024,
        }
    }
}

impl FeedbackPlan {
    /// Compiles the rules. An invalid path affects only its own value.
    pub fn compile(rules: &[FeedbackRule]) -> Self {
        let compile_rule = |rule: &FeedbackRule| match rule.type_ {
            FeedBackType::WellKnownStatus => Rule::WellKnown,
            FeedBackType::JsonPaths => Rule::Paths(
                rule.json_paths
                    .iter()
                    .map(|query| ValueQuery {
                        version: query.version.clone(),
                        ..ValueQuery::new(&query.name, &query.path)
                    })
                    .collect(),
            ),
            FeedBackType::Unrecognized(_) => Rule::Unrecognized,
        };
        Self {
            rules: rules.iter().map(compile_rule).collect(),
        }
    }

    /// Like [`Self::compile`], but reuses a plan that this thread has recently compiled from equal
    /// rules. A plan takes more memory than everything else that is kept about an object.
    pub fn shared(rules: &[FeedbackRule]) -> Arc<Self> {
        thread_local! {
            static RECENT: RefCell<Recent<Weak<FeedbackPlan>>> = const { RefCell::new(Recent::new()) };
        }
        let key = value_hash(&rules);
        RECENT.with_borrow_mut(|recent| {
            recent.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
                let plan = Arc::new(Self::compile(rules));
                recent.insert(&key, Arc::downgrade(&plan));
                plan
            })
        })
    }

    /// Returns whether the plan has no rules.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns whether the values may depend on this top-level field. [`FeedbackPlan::evaluate`]
    /// needs only those fields, plus `apiVersion` and `kind`. For a Secret it needs every field.
    pub fn may_read(&self, gvk: Gvk<'_>, field: &str) -> bool {
        let any = |queries: &[ValueQuery]| queries.iter().any(|it| it.may_read(field));
        muster_contract::secrets::is_secret(gvk)
            || self.rules.iter().any(|rule| match rule {
                Rule::WellKnown => well_known::values_for(gvk).map_or(field == "status", any),
                Rule::Paths(queries) => any(queries),
                Rule::Unrecognized => false,
            })
    }

    /// Reads the values of a live object.
    pub fn evaluate(&self, object: &Value, limits: FeedbackLimits) -> Feedback {
        let gvk = Gvk::of(object);
        let mut evaluation = Evaluation {
            object,
            version: gvk.version,
            limits,
            secret: SecretGuard::new(object, gvk),
            visits: MAX_PLAN_VISITS,
            values: Collector::default(),
        };
        for rule in &self.rules {
            match rule {
                Rule::WellKnown => match well_known::values_for(gvk) {
                    Some(values) => evaluation.read_all(values),
                    None => evaluation.read_common(gvk),
                },
                Rule::Paths(queries) => evaluation.read_all(queries),
                Rule::Unrecognized => {}
            }
        }
        evaluation.values.feedback
    }
}

struct Evaluation<'o> {
    object: &'o Value,
    version: &'o str,
    limits: FeedbackLimits,
    secret: Option<SecretGuard>,
    /// Remaining budget of visited values.
    visits: usize,
    values: Collector,
}

impl Evaluation<'_> {
    fn read_all(&mut self, queries: &[ValueQuery]) {
        for query in queries {
            if let Err(error) = self.read(query) {
                self.values.fail(&error);
            }
        }
    }

    /// Reads the values that any kind may have. Their absence is not an error, but adds a note so
    /// that the user does not wait for them.
    fn read_common(&mut self, gvk: Gvk<'_>) {
        let mut any = false;
        for (name, integer) in well_known::common_values(self.object) {
            any = true;
            self.values.report(name, FieldValue::integer(integer));
        }
        if !any {
            let note = format!("{gvk} has no well-known status values");
            if !self.values.feedback.notes.contains(&note) {
                self.values.feedback.notes.push(note);
            }
        }
    }

    fn read(&mut self, query: &ValueQuery) -> Result<(), ValueError> {
        let name = &query.name;
        if !query.version.is_empty() && query.version != self.version {
            return Err(ValueError::VersionMismatch { name: name.clone() });
        }
        let path = query.path.as_ref().map_err(Clone::clone)?;
        let found = path.eval_within(query.root(self.object), &mut self.visits);
        if let Some(secret) = &self.secret
            && secret.is_exposed_by(&found, path)
        {
            return Err(ValueError::ExposesSecret { name: name.clone() });
        }
        let blocks = found.map_err(|source| ValueError::Evaluation {
            name: name.clone(),
            source,
        })?;
        let bytes_left = self.values.bytes_left();
        if let Some(value) = field_value(name, &blocks, query.first_only, self.limits, bytes_left)?
        {
            self.values.report(name, value);
        }
        Ok(())
    }
}

/// Converts the matches of a path to a value. Only the first block is used.
fn field_value(
    name: &str,
    blocks: &[Matches<'_>],
    first_only: bool,
    limits: FeedbackLimits,
    bytes_left: usize,
) -> Result<Option<FieldValue>, ValueError> {
    let Some(matches) = blocks.first() else {
        return Ok(None);
    };
    let mut non_null = matches.iter().filter(|found| !found.value().is_null());
    let Some(first) = non_null.next() else {
        return Ok(None);
    };
    let several = !first_only && (blocks.len() > 1 || matches.len() > 1);
    if limits.raw_json && several {
        return raw_json_list(name, matches, limits).map(Some);
    }
    if let (Value::Number(number), Found::Object(_)) = (first.value(), first)
        && let Numeric::Integer(integer) = number.into()
    {
        return Ok(Some(FieldValue::integer(integer)));
    }
    match first.value() {
        Value::Null => Ok(None),
        // Check the size before copying.
        Value::String(text) if text.len() > bytes_left => Err(total_size_exceeded(name)),
        Value::String(text) => Ok(Some(FieldValue::string(text))),
        Value::Bool(flag) => Ok(Some(FieldValue::boolean(*flag))),
        value if limits.raw_json => raw_json(name, value, limits).map(Some),
        _ => Err(ValueError::UnsupportedType {
            name: name.to_owned(),
            found: describe_type(*first),
        }),
    }
}

/// Describes the type of an unsupported value for an error message.
fn describe_type(found: Found<'_>) -> &'static str {
    match (found, found.value()) {
        (_, Value::Null) => "null",
        (_, Value::Bool(_)) => "a boolean",
        (_, Value::String(_)) => "a string",
        (_, Value::Array(_)) => "a list",
        (_, Value::Object(_)) => "an object",
        (_, Value::Number(number)) if number.is_f64() => "a floating-point number",
        (Found::Literal(_), Value::Number(_)) => "a numeric literal in the path",
        (Found::Object(_), Value::Number(_)) => "an integer outside the int64 range",
    }
}

fn raw_json(name: &str, value: &Value, limits: FeedbackLimits) -> Result<FieldValue, ValueError> {
    let mut json = String::new();
    write_exact_json(&mut json, value, limits.max_json_raw_bytes)
        .map_err(|error| raw_json_error(name, error, limits))?;
    Ok(FieldValue::json_raw(json))
}

fn raw_json_list(
    name: &str,
    matches: &Matches<'_>,
    limits: FeedbackLimits,
) -> Result<FieldValue, ValueError> {
    let limit = limits.max_json_raw_bytes;
    let mut json = String::from("[");
    for (position, found) in matches.iter().enumerate() {
        if position > 0 {
            json.push(',');
        }
        // Reserve one byte for the closing bracket.
        write_exact_json(&mut json, found.value(), limit.saturating_sub(1))
            .map_err(|error| raw_json_error(name, error, limits))?;
    }
    json.push(']');
    Ok(FieldValue::json_raw(json))
}

fn raw_json_error(name: &str, error: NotExact, limits: FeedbackLimits) -> ValueError {
    let name = name.to_owned();
    match error {
        NotExact::TooLong => ValueError::RawJsonTooLong {
            name,
            limit: limits.max_json_raw_bytes,
        },
        NotExact::Rounded => ValueError::PrecisionLost { name },
    }
}

/// Stores feedback in a manifest's status and returns whether the status changed.
///
/// An empty plan clears earlier values. When values change, the transition time is updated even if
/// the condition stays True, so that readers can see when they changed.
pub fn record(
    status: &mut ManifestCondition,
    plan: &FeedbackPlan,
    feedback: Feedback,
    now: Timestamp,
) -> bool {
    let condition = feedback_condition(plan, &feedback, now);
    if status.status_feedback.values == feedback.values {
        return conditions::set(&mut status.conditions, condition);
    }
    status.status_feedback.values = feedback.values;
    conditions::replace(&mut status.conditions, condition);
    true
}

/// Returns the manifest's `StatusFeedbackSynced` condition.
pub fn feedback_condition(plan: &FeedbackPlan, feedback: &Feedback, now: Timestamp) -> Condition {
    let notes = feedback.notes.join("; ");
    let (status, reason, message) = match feedback.errors.as_slice() {
        _ if plan.is_empty() => (Status::True, NO_STATUS_FEEDBACK_SYNCED, notes),
        [] => (Status::True, STATUS_FEEDBACK_SYNCED_REASON, notes),
        errors => {
            let errors = join_errors(errors);
            let mut message = format!("Sync status feedback failed with error {errors}");
            if !notes.is_empty() {
                message = format!("{message}; {notes}");
            }
            (Status::False, STATUS_FEEDBACK_SYNC_FAILED, message)
        }
    };
    conditions::new(STATUS_FEEDBACK_SYNCED, status, reason, message, None, now)
}

/// Joins error messages in the format of Go's aggregate errors.
pub fn join_errors(errors: &[String]) -> String {
    match errors {
        [error] => error.clone(),
        errors => format!("[{}]", errors.join(", ")),
    }
}

#[cfg(test)]
mod tests;
