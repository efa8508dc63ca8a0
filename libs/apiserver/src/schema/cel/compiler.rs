//! Compiles the rules of a schema and estimates their cost.

use crate::model::object::Json as _;
use muster_cel::{Environment, Failure, Program};
use serde_json::{Value as Json, json};

use super::sizes::{Sizes, sizes_of};
use crate::model::field_error::{FieldError, MAX_ERRORS};

/// Maximum estimated cost of one rule, in CEL units.
const MAX_RULE_ESTIMATE: u64 = 10_000_000;
/// Maximum estimated cost of all rules of a schema.
const MAX_SCHEMA_ESTIMATE: u64 = 100_000_000;
/// How many of the most expensive rules are named when the sum is too high.
const NAMED_EXPENSIVE_RULES: usize = 4;
/// Longest text of one rule, in characters, as in cel-go.
pub(super) const MAX_RULE_CHARACTERS: usize = 100_000;
/// Longest text of all rules of a schema together, in bytes: parsing takes time with each.
const MAX_RULES_BYTES: usize = 512 << 10;
const RULES: &str = "x-kubernetes-validations";

/// The variables of rules and message expressions.
const ENVIRONMENT: Environment = Environment {
    variables: &["self", "oldSelf"],
    functions: &["sets.contains", "sets.equivalent", "sets.intersects"],
    max_characters: MAX_RULE_CHARACTERS,
};
/// Place of `oldSelf` among the variables.
const OLD: usize = 1;

/// The compiled rules of a schema.
pub(crate) struct Rules {
    pub(super) root: Level,
}

impl Rules {
    /// Compiles the rules of a schema that has some. Those that do not compile refuse every
    /// object; [`rule_problems`] names them before a schema is stored.
    pub(crate) fn compile(document: &Json) -> Option<Self> {
        let (root, _) = Compiler::new(false).level(document, "", true, Some(1));
        (!root.is_empty()).then_some(Self { root })
    }

    /// Returns whether the object has a part that has rules.
    pub(crate) fn apply_to(&self, object: &Json) -> bool {
        self.root.applies_to(object)
    }

    /// Returns whether there are rules within a top-level field.
    pub(crate) fn cover(&self, field: &str) -> bool {
        self.root.properties.iter().any(|(name, _)| name == field)
    }

    /// Returns whether a rule spans all fields, or is a transition rule, which can reject a value
    /// for not having changed.
    pub(crate) fn need_whole_objects(&self) -> bool {
        !self.root.rules.is_empty() || self.root.has_transition_rule()
    }
}

impl std::fmt::Debug for Rules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Rules")
    }
}

/// The rules of one schema, and those of the schemas below it that have some.
#[derive(Default)]
pub(super) struct Level {
    pub(super) rules: Vec<Rule>,
    pub(super) properties: Vec<(String, Self)>,
    pub(super) items: Option<Box<Self>>,
    pub(super) additional: Option<Box<Self>>,
}

impl Level {
    fn applies_to(&self, value: &Json) -> bool {
        let in_field = |(name, below): &(String, Self)| below.applies_to(&value[name]);
        let in_items = |below: &Self| value.items().iter().any(|item| below.applies_to(item));
        let in_values = |below: &Self| value.entries().any(|(_, item)| below.applies_to(item));
        !value.is_null()
            && (!self.rules.is_empty()
                || self.properties.iter().any(in_field)
                || self.items.as_deref().is_some_and(in_items)
                || self.additional.as_deref().is_some_and(in_values))
    }

    fn has_transition_rule(&self) -> bool {
        let fields = self.properties.iter().map(|(_, below)| below);
        let mut below = fields
            .chain(self.items.as_deref())
            .chain(self.additional.as_deref());
        self.rules
            .iter()
            .any(|rule| rule.optional_old || rule.needs_old())
            || below.any(Self::has_transition_rule)
    }

    fn is_empty(&self) -> bool {
        self.rules.is_empty()
            && self.properties.is_empty()
            && self.items.is_none()
            && self.additional.is_none()
    }
}

pub(super) struct Rule {
    /// The program, or its compile error. A schema stored by another release may have invalid
    /// rules.
    pub(super) program: Result<Program, Failure>,
    pub(super) text: String,
    pub(super) message: Option<String>,
    pub(super) message_program: Option<Program>,
    pub(super) reason: Option<String>,
    pub(super) field_path: Option<String>,
    pub(super) optional_old: bool,
}

impl Rule {
    /// The rule as failures name it.
    pub(super) fn name(&self) -> &str {
        self.message.as_deref().unwrap_or(self.text.trim())
    }

    pub(super) fn needs_old(&self) -> bool {
        let refers = |program: &Program| program.refers_to(OLD);
        !self.optional_old && self.program.as_ref().is_ok_and(refers)
    }
}

/// Validates the rules of the schema document at `path`.
pub(crate) fn rule_problems(document: &Json, path: &str) -> Vec<FieldError> {
    let mut compiler = Compiler::new(true);
    compiler.level(document, path, true, Some(1));
    let mut errors = compiler.errors;
    if compiler.total > MAX_SCHEMA_ESTIMATE {
        let mut expensive = compiler.estimates;
        expensive.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        expensive.truncate(NAMED_EXPENSIVE_RULES);
        for (_, path) in expensive {
            errors.push(FieldError::forbidden(
                path,
                "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema",
            ));
        }
        let name = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        let text = too_expensive(name, compiler.total, MAX_SCHEMA_ESTIMATE);
        errors.push(FieldError::forbidden(path, &text));
    }
    errors
}

/// In the words of kube-apiserver.
fn too_expensive(what: &str, cost: u64, limit: u64) -> String {
    #[allow(clippy::cast_precision_loss, reason = "the factor is only displayed")]
    let factor = cost as f64 / limit as f64;
    let factor = if factor > 100.0 {
        "more than 100x".to_owned()
    } else if factor < 1.5 {
        format!("{factor:.6}x")
    } else {
        format!("{factor:.1}x")
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, \
         maxProperties, and maxLength where arrays, maps, and strings are declared)"
    )
}

/// Compiles the rules of a document and, at admission, estimates their cost.
struct Compiler {
    estimates_wanted: bool,
    errors: Vec<FieldError>,
    /// Of all rules.
    total: u64,
    estimates: Vec<(u64, String)>,
    bytes: usize,
}

impl Compiler {
    fn new(estimates_wanted: bool) -> Self {
        Self {
            estimates_wanted,
            errors: Vec::new(),
            total: 0,
            estimates: Vec::new(),
            bytes: 0,
        }
    }

    /// `count` is how many values of this schema an object can have; none if that has no bound
    /// but the size of a request.
    fn level(
        &mut self,
        document: &Json,
        path: &str,
        is_resource: bool,
        count: Option<u64>,
    ) -> (Level, Sizes) {
        let mut level = Level::default();
        let times = |name: &str| {
            let most = document.get(name).and_then(Json::as_u64);
            Some(count?.saturating_mul(most?))
        };
        let sizes = sizes_of(document, is_resource, |name, child| {
            let (kind, path, count) = match name {
                "items" if document.get("type") == Some(&json!("array")) => {
                    (name, format!("{path}.items"), times("maxItems"))
                }
                "additionalProperties" if document.get(name) == Some(child) => {
                    (name, format!("{path}.{name}"), times("maxProperties"))
                }
                _ => ("", format!("{path}.properties[{name}]"), count),
            };
            let (below, sizes) = self.level(child, &path, false, count);
            if !below.is_empty() {
                match kind {
                    "items" => level.items = Some(Box::new(below)),
                    "additionalProperties" => level.additional = Some(Box::new(below)),
                    _ => level.properties.push((name.to_owned(), below)),
                }
            }
            sizes
        });
        for keyword in ["allOf", "anyOf", "oneOf"] {
            let parts = document.get(keyword).and_then(Json::as_array);
            for (at, part) in parts.into_iter().flatten().enumerate() {
                self.forbid(part, &format!("{path}.{keyword}[{at}]"));
            }
        }
        if let Some(part) = document.get("not") {
            self.forbid(part, &format!("{path}.not"));
        }
        let rules = document.get(RULES).and_then(Json::as_array);
        for (at, rule) in rules.into_iter().flatten().enumerate() {
            let path = format!("{path}.{RULES}[{at}]");
            level.rules.push(self.rule(rule, &path, &sizes, count));
        }
        (level, sizes)
    }

    /// Rejects rules inside `not` and the other logical keywords.
    fn forbid(&mut self, document: &Json, path: &str) {
        if document.get(RULES).is_some() {
            let path = format!("{path}.{RULES}");
            self.report(|| FieldError::forbidden(path, "must be empty to be structural"));
        }
        let lists = ["allOf", "anyOf", "oneOf"].map(|name| document.get(name));
        let maps = ["properties"].map(|name| document.get(name));
        let children = ["not", "items", "additionalProperties"].map(|name| document.get(name));
        let lists = lists.into_iter().flatten().filter_map(Json::as_array);
        let maps = maps.into_iter().flatten().filter_map(Json::as_object);
        let all = lists
            .flatten()
            .chain(maps.flat_map(|fields| fields.values()))
            .chain(children.into_iter().flatten());
        for child in all {
            self.forbid(child, path);
        }
    }

    fn report(&mut self, error: impl FnOnce() -> FieldError) {
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(error());
        }
    }

    fn rule(&mut self, rule: &Json, path: &str, sizes: &Sizes, count: Option<u64>) -> Rule {
        let text = |name: &str| rule.get(name).and_then(Json::as_str);
        let source = text("rule").unwrap_or_default();
        let program = self.compile(source);
        match &program {
            Ok(program) => self.estimate(program, "rule", path, sizes, count),
            Err(failure) => {
                let path = format!("{path}.rule");
                self.report(|| {
                    let value = spelled(rule);
                    let why = format!("compilation failed: {failure}");
                    FieldError::invalid_text(path, &value, &why)
                });
            }
        }
        let expression = text("messageExpression").filter(|text| !text.trim().is_empty());
        let message_program = expression.map(|source| self.compile(source));
        match &message_program {
            Some(Ok(program)) => self.estimate(program, "messageExpression", path, sizes, count),
            Some(Err(failure)) => {
                let path = format!("{path}.messageExpression");
                self.report(|| {
                    let value = spelled(rule);
                    let why = format!("messageExpression compilation failed: {failure}");
                    FieldError::invalid_text(path, &value, &why)
                });
            }
            None => {}
        }
        Rule {
            program,
            text: source.to_owned(),
            message: text("message").filter(|m| !m.is_empty()).map(str::to_owned),
            message_program: message_program.and_then(Result::ok),
            reason: text("reason").map(str::to_owned),
            field_path: text("fieldPath")
                .filter(|p| !p.is_empty())
                .map(str::to_owned),
            optional_old: rule.get("optionalOldSelf") == Some(&Json::Bool(true)),
        }
    }

    fn compile(&mut self, source: &str) -> Result<Program, Failure> {
        self.bytes = self.bytes.saturating_add(source.len());
        if self.bytes > MAX_RULES_BYTES {
            return Err(Failure::Error(format!(
                "the rules of a schema may have {MAX_RULES_BYTES} bytes together"
            )));
        }
        // Only at admission: the rules of a stored schema are cached for later requests.
        if self.estimates_wanted && muster_watchdog::is_cancelled() {
            return Err(Failure::Cancelled);
        }
        Program::compile(source, &ENVIRONMENT)
    }

    fn estimate(
        &mut self,
        program: &Program,
        what: &str,
        path: &str,
        sizes: &Sizes,
        count: Option<u64>,
    ) {
        if !self.estimates_wanted {
            return;
        }
        let variables = [sizes.declared.clone(), sizes.declared.clone()];
        let times = count.unwrap_or_else(|| sizes.max_count());
        let cost = program.estimate(&variables).saturating_mul(times);
        let path = format!("{path}.{what}");
        if cost > MAX_RULE_ESTIMATE {
            let path = path.clone();
            self.report(|| {
                let name = format!("estimated {what} cost");
                FieldError::forbidden(path, &too_expensive(&name, cost, MAX_RULE_ESTIMATE))
            });
        }
        self.total = self.total.saturating_add(cost);
        self.estimates.push((cost, path));
    }
}

/// A rule as Go spells it in errors.
fn spelled(rule: &Json) -> String {
    // Go escapes these in texts.
    let text = |name: &str| {
        let text = rule.get(name).and_then(Json::as_str).unwrap_or_default();
        let text = json!(text).to_string();
        text.replace('<', "\\u003c")
            .replace('>', "\\u003e")
            .replace('&', "\\u0026")
    };
    let given = |name: &str| rule.get(name).unwrap_or(&Json::Null).to_string();
    format!(
        r#"{{"Rule":{},"Message":{},"MessageExpression":{},"Reason":{},"FieldPath":{},"OptionalOldSelf":{}}}"#,
        text("rule"),
        text("message"),
        text("messageExpression"),
        given("reason"),
        text("fieldPath"),
        given("optionalOldSelf"),
    )
}
