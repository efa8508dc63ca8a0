//! Compiles and evaluates the CEL expressions of a policy.

use std::collections::HashMap;

use muster_cel::{Environment, Evaluation, Failure, Program, from_json};
use serde_json::{Value, json};

use super::authorizer::{self, Library};
use super::matching::operation_name;
use crate::authz::admission::AdmissionRequest;
use crate::model::field_error::FieldError;
use crate::model::object::Json;
use crate::model::warnings::Warnings;
use crate::store::Stored;

const ENVIRONMENT: Environment = Environment {
    variables: &[
        "params",
        "variables",
        "object",
        "oldObject",
        "request",
        "namespaceObject",
        "authorizer",
    ],
    functions: &[
        "sets.contains",
        "sets.equivalent",
        "sets.intersects",
        "allowed",
        "check",
        "error",
        "errored",
        "fieldSelector",
        "group",
        "labelSelector",
        "name",
        "namespace",
        "path",
        "reason",
        "resource",
        "serviceAccount",
        "subresource",
    ],
    max_characters: MAX_CHARACTERS,
};
const PARAMS: usize = 0;
const VARIABLES: usize = 1;
const AUTHORIZER: usize = 6;

/// The length of a policy's expressions together.
const MAX_CHARACTERS: usize = 100_000;
/// The number of match conditions, of variables and of validations in a policy.
const MAX_EXPRESSIONS: usize = 256;
/// The cost limit of one expression, as in kube-apiserver.
const CALL_BUDGET: u64 = 1_000_000;
/// The cost limit of all policies for one request. kube-apiserver allows this much per binding.
const REQUEST_BUDGET: u64 = 10_000_000;
/// The minimum cost of an evaluation, which bounds the number of free ones.
const MIN_COST: u64 = 100;

pub(super) struct Policy {
    pub(super) spec: Value,
    /// Programs by their source.
    programs: HashMap<String, Program>,
    /// Why it has no programs, so that every evaluation fails.
    error: Option<String>,
}

/// A failed validation.
pub(super) struct Violation {
    pub(super) message: String,
    pub(super) reason: String,
}

/// The variables of one request, and its remaining budget.
pub(super) struct Input<'a> {
    values: [muster_cel::Value; 7],
    library: Library<'a>,
    budget: u64,
}

impl<'a> Input<'a> {
    pub(super) fn new(request: &'a AdmissionRequest<'a>, dry_run: bool, namespace: &Value) -> Self {
        let (group, version, null) = (request.group, request.version, &Value::Null);
        let kind = json!({"group": group, "version": version,
            "kind": request.old.unwrap_or(request.object)["kind"]});
        let resource = json!({"group": group, "version": version, "resource": request.resource});
        let mut attributes = json!({
            "kind": kind, "requestKind": kind, "resource": resource, "requestResource": resource,
            "name": request.name, "operation": operation_name(request.operation),
            "userInfo": request.user, "dryRun": dry_run,
        });
        attributes.set("namespace", request.namespace);
        attributes.set("subResource", request.subresource);
        let values = [
            null,
            null,
            request.object,
            request.old.unwrap_or(null),
            &attributes,
            namespace,
            null,
        ];
        let mut values = values.map(from_json);
        values[AUTHORIZER] = authorizer::variable(request);
        Self {
            values,
            library: Library(request),
            budget: REQUEST_BUDGET,
        }
    }

    fn run<T>(
        &mut self,
        evaluate: impl FnOnce(&mut Evaluation<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.budget = self
            .budget
            .checked_sub(MIN_COST)
            .ok_or(Failure::TooExpensive)?;
        let mut evaluation =
            Evaluation::new(&self.values, self.budget.min(CALL_BUDGET)).with_host(&self.library);
        let outcome = evaluate(&mut evaluation);
        self.budget = self.budget.saturating_sub(evaluation.used());
        outcome
    }
}

/// Rejects invalid expressions. Unless `is_strict`, a name that only kube-apiserver knows yields a warning
/// instead.
pub(crate) fn validate(
    policy: &Value,
    is_strict: bool,
    warnings: &Warnings,
    errors: &mut Vec<FieldError>,
) {
    match Policy::compile(policy) {
        Err(error) if !is_strict && error.message.contains("undeclared reference") => {
            warnings.add(&format!(
                "the embedded API server stores this policy but does not enforce it: {}",
                error.to_string().replace('\n', " ")
            ));
        }
        result => errors.extend(result.err()),
    }
}

impl Policy {
    pub(super) fn compile(policy: &Value) -> Result<Self, FieldError> {
        let (spec, mut programs, mut length) = (&policy["spec"], HashMap::new(), 0);
        for (list, field) in [
            ("matchConditions", "expression"),
            ("variables", "expression"),
            ("validations", "expression"),
            ("validations", "messageExpression"),
        ] {
            let items = spec[list].items();
            if items.len() > MAX_EXPRESSIONS {
                return Err(FieldError::too_many(
                    format!("spec.{list}"),
                    items.len(),
                    MAX_EXPRESSIONS as u64,
                ));
            }
            for (at, item) in items.iter().enumerate() {
                let (source, path) = (item[field].text(), format!("spec.{list}[{at}].{field}"));
                length += source.len();
                if length > MAX_CHARACTERS {
                    return Err(FieldError::too_long(path, MAX_CHARACTERS as u64));
                }
                if field == "expression" || !source.is_empty() {
                    let program = Program::compile(source, &ENVIRONMENT).map_err(|e| {
                        FieldError::invalid(path, &item[field], &format!("compilation failed: {e}"))
                    })?;
                    programs.insert(source.to_owned(), program);
                }
            }
        }
        Ok(Self {
            spec: spec.clone(),
            programs,
            error: None,
        })
    }

    /// Like [`Self::compile`], but an invalid policy fails as its `failurePolicy` says.
    pub(super) fn compile_or_fail(policy: &Value) -> Self {
        Self::compile(policy).unwrap_or_else(|error| Self {
            spec: policy["spec"].clone(),
            programs: HashMap::new(),
            error: Some(error.to_string()),
        })
    }

    /// Turns an error into a violation, unless the policy ignores failures.
    pub(super) fn failure(&self, message: String) -> Option<Violation> {
        (self.spec["failurePolicy"] != "Ignore").then(|| Violation {
            message,
            reason: String::new(),
        })
    }

    pub(super) fn evaluate(
        &self,
        input: &mut Input<'_>,
        params: Option<&Stored>,
    ) -> Vec<Violation> {
        if let Some(error) = &self.error {
            return Vec::from_iter(self.failure(error.clone()));
        } else if input.budget < MIN_COST {
            return Vec::from_iter(self.failure(Failure::TooExpensive.to_string()));
        }
        input.values[PARAMS] = from_json(&params.map(Stored::value).unwrap_or_default());
        // A variable that fails stays undefined, so it only fails the expressions that use it.
        let mut variables = Vec::new();
        input.values[VARIABLES] = muster_cel::object([]);
        for variable in self.spec["variables"].items() {
            if let Ok(value) = input.run(|e| e.value(self.program(variable))) {
                variables.push((variable["name"].text().to_owned(), value));
                input.values[VARIABLES] = muster_cel::object(variables.clone());
            }
        }
        let mut error = None;
        for condition in self.spec["matchConditions"].items() {
            match input.run(|e| e.truth(self.program(condition))) {
                Ok(true) => {}
                Ok(false) => return Vec::new(),
                Err(failure) => error = Some(self.error(condition, &failure)),
            }
        }
        match error {
            Some(violation) => Vec::from_iter(violation),
            None => self.spec["validations"]
                .items()
                .iter()
                .filter_map(|v| self.check(v, input))
                .collect(),
        }
    }

    fn program(&self, of: &Value) -> &Program {
        &self.programs[of["expression"].text()]
    }

    fn error(&self, of: &Value, failure: &Failure) -> Option<Violation> {
        self.failure(format!(
            "expression '{}' resulted in error: {failure}",
            of["expression"].text()
        ))
    }

    fn check(&self, validation: &Value, input: &mut Input<'_>) -> Option<Violation> {
        match input.run(|e| e.truth(self.program(validation))) {
            Ok(true) => return None,
            Ok(false) => {}
            Err(failure) => return self.error(validation, &failure),
        }
        let computed = self.programs.get(validation["messageExpression"].text());
        let message = computed
            .and_then(|program| input.run(|e| e.text(program)).ok())
            .filter(|text| !text.trim().is_empty())
            .or_else(|| validation["message"].as_str().map(str::to_owned))
            .unwrap_or_else(|| {
                format!(
                    "failed expression: {}",
                    validation["expression"].text().trim()
                )
            });
        Some(Violation {
            message,
            reason: validation["reason"].text().to_owned(),
        })
    }
}
