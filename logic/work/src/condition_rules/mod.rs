//! User-defined conditions derived from live objects (`manifestConfigs[].conditionRules`; `ocm`:
//! `pkg/work/spoke/conditions`).
//!
//! A rule is either well-known or a list of CEL expressions over `object`. `muster_cel` evaluates
//! rules within a budget, which bounds the time and memory that a hostile rule can use.

#[cfg(test)]
mod tests;
mod well_known;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::constants as names;
use muster_api::work::{ConditionRule, ConditionRuleType};
use muster_contract::reasons::{CONDITION_RULES_REFUSED, STATUS_TRUNCATED};
use regex::Regex;
use serde_json::Value as Json;

use crate::conditions::{self, Status};
use crate::expressions::RULE_ENVIRONMENT;
use crate::health::Health;
use muster_cel::{Environment, Evaluation, Failure, Patterns, Program, Value};
use muster_contract::manifest::Gvk;
use muster_contract::secrets;

/// Cost limit of one expression, in cel-go units.
pub const EXPRESSION_BUDGET: u64 = 1_000_000;
/// Cost limit of all rules of a manifest. Their messages have a separate budget of the same size.
pub const MANIFEST_BUDGET: u64 = 10_000_000;
/// Maximum number of rules per manifest.
pub const MAX_RULES: usize = 100;
/// Maximum total size of a manifest's expressions, including `EXPRESSION_OVERHEAD_BYTES` for each.
/// This limits compilation to a few tenths of a second.
pub const MAX_EXPRESSIONS_BYTES: usize = 64 << 10;
/// Fixed overhead added to the length of each expression.
const EXPRESSION_OVERHEAD_BYTES: usize = 64;
/// Timeout for an evaluation on a blocking thread. The budgets stop an evaluation much earlier,
/// unless the machine is overloaded.
pub const EVALUATION_DEADLINE: Duration = Duration::from_secs(5);

/// The environment of a message, which can also refer to the rule's result.
const MESSAGE_ENVIRONMENT: Environment = Environment {
    variables: &["object", "result"],
    ..RULE_ENVIRONMENT
};

/// Conditions that the agent itself sets on a manifest or a work.
const RESERVED_CONDITIONS: [&str; 6] = [
    names::MANIFEST_APPLIED,
    names::WORK_AVAILABLE,
    names::STATUS_FEEDBACK_SYNCED,
    STATUS_TRUNCATED,
    names::WORK_DELETING,
    CONDITION_RULES_REFUSED,
];

/// Maximum length of a condition type that the API accepts.
const MAX_TYPE_BYTES: usize = 316;

/// Condition types that the API accepts. Any other type would make the whole status write fail.
static CONDITION_TYPE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(concat!(
        r"^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?",
        r"(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$"
    ))
    .expect("the pattern is a constant")
});

/// The compiled rules of one manifest. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RulePlan {
    rules: Arc<[Rule]>,
    /// The reasons why rules were skipped. Empty if none were.
    refused: Arc<str>,
    /// Whether the health rules set `Progressing` and `Degraded`.
    has_health: bool,
    /// The [hub's rule](crate::health::hub_rules), which replaces those for the kind.
    hub_rule: Option<Arc<Self>>,
    /// Whether messages must not show the object's data.
    is_secret: bool,
}

#[derive(Debug)]
struct Rule {
    condition: String,
    predicate: Predicate,
    message: String,
    /// The compiled message expression. A compile error becomes the message.
    message_expression: Option<Result<Program, Failure>>,
}

#[derive(Debug)]
enum Predicate {
    /// All expressions must be true. A compile error is only reported when evaluation reaches it.
    All(Vec<Result<Program, Failure>>),
    /// The rule is invalid for the given reason.
    Invalid(String),
}

impl RulePlan {
    /// Returns whether both plans come from the same compilation.
    pub fn is_same(&self, other: &Self) -> bool {
        (Arc::ptr_eq(&self.rules, &other.rules) || !self.has_rules() && !other.has_rules())
            && self.has_health == other.has_health
            && self.hub_rule.as_ref().map(Arc::as_ptr) == other.hub_rule.as_ref().map(Arc::as_ptr)
    }

    /// Adds the hub's health rule for the kind, unless that is empty.
    #[must_use]
    pub fn with_hub_rule(mut self, rule: Self) -> Self {
        self.hub_rule = rule.has_rules().then(|| Arc::new(rule));
        self
    }

    /// Returns the plan whose conditions are for [`Health::by_hub_rule`].
    pub fn hub_rule(&self) -> Option<&Self> {
        self.hub_rule.as_deref()
    }

    /// Adds the health rules, unless a rule already sets one of their conditions.
    #[must_use]
    pub fn with_health(mut self) -> Self {
        let taken = [names::MANIFEST_PROGRESSING, names::MANIFEST_DEGRADED];
        self.has_health = !self
            .rules
            .iter()
            .any(|rule| taken.contains(&&*rule.condition));
        self
    }

    /// Returns whether the caller must add the conditions of [`Health::of`] to those of
    /// [`Self::evaluate`].
    pub const fn has_health(&self) -> bool {
        self.has_health
    }

    /// Returns whether [`Self::evaluate`] has anything to do.
    pub fn has_rules(&self) -> bool {
        !self.rules.is_empty() || !self.refused.is_empty()
    }

    /// Compiles rules for objects of one type. An invalid rule reports its error in its condition.
    ///
    /// An unnamed rule produces no condition, nor does a well-known rule without a built-in
    /// definition for the type.
    ///
    /// ```
    /// use muster_api::work::{ConditionRule, ConditionRuleType};
    /// use muster_contract::manifest::Gvk;
    /// use muster_work::condition_rules::RulePlan;
    /// use serde_json::json;
    ///
    /// let rule = ConditionRule {
    ///     condition: "Ready".into(),
    ///     type_: ConditionRuleType::Cel,
    ///     cel_expressions: vec!["object.status.?ready.orValue(0) > 1".into()],
    ///     message: String::new(),
    ///     message_expression: "string(object.status.ready) + ' are ready'".into(),
    /// };
    /// let plan = RulePlan::compile(&[rule], Gvk::new("example.org/v1", "Widget"));
    /// let now = jiff::Timestamp::UNIX_EPOCH;
    /// let conditions = plan.evaluate(&json!({"status": {"ready": 2}}), 7, now);
    /// assert_eq!(conditions[0].status, "True");
    /// assert_eq!(conditions[0].message, "2 are ready");
    /// ```
    pub fn compile(rules: &[ConditionRule], gvk: Gvk<'_>) -> Self {
        let mut refused = Vec::new();
        if rules.len() > MAX_RULES {
            refused.push(format!(
                "conditionRules: {} rules, of which only the first {MAX_RULES} are evaluated",
                rules.len()
            ));
        }
        let mut bytes_left = MAX_EXPRESSIONS_BYTES;
        let rules = rules
            .iter()
            .take(MAX_RULES)
            .filter_map(|rule| {
                let Some(left) = bytes_left.checked_sub(expression_bytes(rule)) else {
                    refused.push(format!(
                        "conditionRules: rule {:?} brings the total expression size above \
                         {MAX_EXPRESSIONS_BYTES} bytes",
                        rule.condition
                    ));
                    return None;
                };
                bytes_left = left;
                refused.extend(unknown_condition(rule));
                let compiled = Rule::compile(rule, gvk)?;
                match rejection_reason(&rule.condition) {
                    Some(cause) => {
                        refused.push(cause);
                        None
                    }
                    None => Some(compiled),
                }
            })
            .collect();
        Self {
            rules,
            refused: refused.join("; ").into(),
            has_health: false,
            hub_rule: None,
            is_secret: secrets::is_secret(gvk),
        }
    }

    /// Returns whether the plan produces no conditions.
    pub fn is_empty(&self) -> bool {
        !self.has_rules() && !self.has_health
    }

    /// Returns the conditions of an object, in rule order. Exhausting the budgets takes seconds in
    /// a debug build; see [`EVALUATION_DEADLINE`].
    pub fn evaluate(&self, object: &Json, generation: i64, now: Timestamp) -> Vec<Condition> {
        self.evaluate_within(MANIFEST_BUDGET, object, generation, now)
    }

    /// Evaluates like [`Self::evaluate`], with a custom total budget for the rules.
    pub fn evaluate_within(
        &self,
        budget: u64,
        object: &Json,
        generation: i64,
        now: Timestamp,
    ) -> Vec<Condition> {
        let without_data = self
            .is_secret
            .then(|| muster_cel::from_json(&secrets::without_data(object)));
        let object = muster_cel::from_json(object);
        let mut budgets = Budgets {
            rules: budget,
            messages: MANIFEST_BUDGET,
            patterns: Patterns::default(),
        };
        let rules = self.rules.iter().map(|rule| {
            let verdict = rule.evaluate(&object, without_data.as_ref(), &mut budgets);
            verdict.condition(&rule.condition, generation, now)
        });
        rules
            .chain(self.refused_condition(generation, now))
            .collect()
    }

    /// Returns the conditions for a missing object. All are Unknown, except that `Complete=True` is
    /// kept. A completed object is not written again, and the cluster may remove it, as it does
    /// finished Jobs.
    ///
    /// `known` holds the manifest's current conditions.
    ///
    /// Differs from upstream: there, all conditions keep their last value.
    pub fn without_object(
        &self,
        known: &[Condition],
        generation: i64,
        now: Timestamp,
    ) -> Vec<Condition> {
        let complete = muster_api::conditions::find(known, names::WORK_COMPLETE)
            .filter(|known| known.status == muster_api::conditions::TRUE);
        let rules = self.rules.iter().map(|rule| match complete {
            Some(known) if rule.condition == names::WORK_COMPLETE => Condition {
                observed_generation: Some(generation),
                ..known.clone()
            },
            _ => rule.unknown("the object does not exist", generation, now),
        });
        let health = self.has_health.then(|| {
            let last = complete.and_then(|_| Health::from_conditions(known));
            let missing = || Health::Progressing("the object does not exist".into());
            last.unwrap_or_else(missing).conditions(generation, now)
        });
        rules
            .chain(health.into_iter().flatten())
            .chain(self.refused_condition(generation, now))
            .collect()
    }

    /// Returns Unknown conditions for an evaluation that did not finish.
    pub fn unknown(&self, cause: &str, generation: i64, now: Timestamp) -> Vec<Condition> {
        let rules = self.rules.iter();
        let rules = rules.map(|rule| rule.unknown(cause, generation, now));
        rules
            .chain(self.refused_condition(generation, now))
            .collect()
    }

    fn refused_condition(&self, generation: i64, now: Timestamp) -> Option<Condition> {
        let refused = RuleResult {
            status: Status::True,
            reason: names::CONDITION_RULE_INVALID,
            message: self.refused.to_string(),
        };
        (!self.refused.is_empty())
            .then(|| refused.condition(CONDITION_RULES_REFUSED, generation, now))
    }
}

fn expression_bytes(rule: &ConditionRule) -> usize {
    let expressions = rule
        .cel_expressions
        .iter()
        .chain([&rule.message_expression]);
    expressions
        .map(|text| text.len() + EXPRESSION_OVERHEAD_BYTES)
        .sum()
}

/// Returns the reason why a rule may not set this condition type, if any.
fn rejection_reason(condition: &str) -> Option<String> {
    let field = "conditionRules.condition";
    if RESERVED_CONDITIONS.contains(&condition) {
        Some(format!("{field}: {condition} is set by the agent"))
    } else if condition.len() > MAX_TYPE_BYTES || !CONDITION_TYPE.is_match(condition) {
        Some(format!(
            "{field}: {condition:?} is not a valid condition type"
        ))
    } else {
        None
    }
}

/// The remaining budgets of one evaluation.
struct Budgets {
    rules: u64,
    messages: u64,
    /// Shared by all expressions, so that a manifest gets only one free compilation.
    patterns: Patterns,
}

/// A condition without its type, generation and timestamp.
struct RuleResult {
    status: Status,
    reason: &'static str,
    message: String,
}

impl RuleResult {
    fn condition(self, type_: &str, generation: i64, now: Timestamp) -> Condition {
        let Self {
            status,
            reason,
            message,
        } = self;
        conditions::new(type_, status, reason, message, Some(generation), now)
    }

    fn failed(failure: &Failure) -> Self {
        let (status, reason) = match failure {
            Failure::Broken(_) => (Status::Unknown, names::CONDITION_RULE_INTERNAL_ERROR),
            _ => (Status::False, names::CONDITION_RULE_EXPRESSION_ERROR),
        };
        Self {
            status,
            reason,
            message: failure.to_string(),
        }
    }

    fn over_budget() -> Self {
        Self {
            status: Status::False,
            reason: names::CONDITION_RULE_EXPRESSION_ERROR,
            message: "CEL evaluation budget exceeded".into(),
        }
    }
}

impl Rule {
    fn unknown(&self, cause: &str, generation: i64, now: Timestamp) -> Condition {
        let verdict = RuleResult {
            status: Status::Unknown,
            reason: names::CONDITION_RULE_INTERNAL_ERROR,
            message: cause.to_owned(),
        };
        verdict.condition(&self.condition, generation, now)
    }

    /// Compiles a rule. Returns `None` if it produces no condition.
    fn compile(rule: &ConditionRule, gvk: Gvk<'_>) -> Option<Self> {
        if rule.condition.is_empty() {
            return None;
        }
        let mut message_expression = rule.message_expression.as_str();
        let compile = |expressions: &[&str]| {
            let compile = |source: &&str| Program::compile(source, &RULE_ENVIRONMENT);
            Predicate::All(expressions.iter().map(compile).collect())
        };
        let predicate = match &rule.type_ {
            // Differs from upstream, where a rule without expressions is true.
            ConditionRuleType::Cel if rule.cel_expressions.is_empty() => Predicate::Invalid(
                "conditionRules.celExpressions: a rule of type CEL needs an expression".into(),
            ),
            ConditionRuleType::Cel => {
                let expressions: Vec<&str> =
                    rule.cel_expressions.iter().map(String::as_str).collect();
                compile(&expressions)
            }
            ConditionRuleType::WellKnownConditions => {
                let known = well_known::rule_for(gvk, &rule.condition)?;
                if message_expression.is_empty() {
                    message_expression = known.message;
                }
                compile(&[known.expression])
            }
            ConditionRuleType::Unrecognized(text) => {
                Predicate::Invalid(format!("unrecognized condition rule type {text}"))
            }
        };
        Some(Self {
            condition: rule.condition.clone(),
            predicate,
            message: rule.message.clone(),
            message_expression: (!message_expression.is_empty())
                .then(|| Program::compile(message_expression, &MESSAGE_ENVIRONMENT)),
        })
    }

    /// For a Secret, the message is made from `without_data`.
    fn evaluate(
        &self,
        object: &Value,
        without_data: Option<&Value>,
        budgets: &mut Budgets,
    ) -> RuleResult {
        let expressions = match &self.predicate {
            Predicate::All(expressions) => expressions,
            Predicate::Invalid(message) => {
                return RuleResult {
                    status: Status::Unknown,
                    reason: names::CONDITION_RULE_INVALID,
                    message: message.clone(),
                };
            }
        };
        let mut satisfied = true;
        for expression in expressions {
            let program = match expression {
                Ok(program) => program,
                Err(failure) => return RuleResult::failed(failure),
            };
            let limit = budgets.rules.min(EXPRESSION_BUDGET);
            let mut evaluation = Evaluation::new(std::slice::from_ref(object), limit)
                .with_patterns(std::mem::take(&mut budgets.patterns));
            let outcome = evaluation.truth(program);
            // Differs from upstream, where an expression that fails costs nothing.
            budgets.rules = budgets.rules.saturating_sub(evaluation.used());
            budgets.patterns = evaluation.into_patterns();
            satisfied = match outcome {
                Ok(satisfied) => satisfied,
                Err(Failure::TooExpensive) if limit < EXPRESSION_BUDGET => {
                    return RuleResult::over_budget();
                }
                // The error may quote a value.
                Err(failure) if without_data.is_some() => {
                    let message =
                        "the expression failed; the details are hidden for a Secret".to_owned();
                    return RuleResult {
                        message,
                        ..RuleResult::failed(&failure)
                    };
                }
                Err(failure) => return RuleResult::failed(&failure),
            };
            if !satisfied {
                break;
            }
        }
        RuleResult {
            status: satisfied.into(),
            reason: names::CONDITION_RULE_EVALUATED,
            message: self.message(without_data.unwrap_or(object), satisfied, budgets),
        }
    }

    fn message(&self, object: &Value, satisfied: bool, budgets: &mut Budgets) -> String {
        let text = match &self.message_expression {
            None => Ok(String::new()),
            Some(Ok(program)) => {
                let limit = budgets.messages.min(EXPRESSION_BUDGET);
                let variables = [object.clone(), Value::Bool(satisfied)];
                let mut evaluation = Evaluation::new(&variables, limit)
                    .with_patterns(std::mem::take(&mut budgets.patterns));
                let text = evaluation.text(program);
                budgets.messages = budgets.messages.saturating_sub(evaluation.used());
                budgets.patterns = evaluation.into_patterns();
                text
            }
            Some(Err(failure)) => Err(failure.clone()),
        };
        match text {
            Ok(text) if !text.is_empty() => text,
            Ok(_) if !self.message.is_empty() => self.message.clone(),
            Ok(_) if satisfied => format!("Manifest is {}", self.condition),
            Ok(_) => format!("Manifest is not {}", self.condition),
            // Drop the lines that quote the source.
            Err(failure) => {
                let text = failure.to_string();
                text.lines().next().unwrap_or_default().into()
            }
        }
    }
}

/// Names the condition of a well-known rule that has no definition for any kind.
///
/// Differs from upstream, which ignores such a rule silently.
fn unknown_condition(rule: &ConditionRule) -> Option<String> {
    let is_unknown = rule.type_ == ConditionRuleType::WellKnownConditions
        && !rule.condition.is_empty()
        && !well_known::CONDITIONS.contains(&rule.condition.as_str());
    is_unknown.then(|| {
        format!(
            "conditionRules.condition: {:?} is not a well-known condition (expected {})",
            rule.condition
                .chars()
                .take(MAX_TYPE_BYTES)
                .collect::<String>(),
            well_known::CONDITIONS.join(", ")
        )
    })
}
