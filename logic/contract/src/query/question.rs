//! What a user asks each cluster.

use muster_apimachinery::labels::Selector;
use muster_apimachinery::validation::is_dns_label;
use serde::{Deserialize, Serialize};

/// The most lines of one log.
pub const MAX_LOG_LINES: u32 = 10_000;
const MAX_NAME_BYTES: usize = 512;
const MAX_SELECTOR_BYTES: usize = 4096;

/// A read of one type or several. An agent refuses a field that it does not know, since that may
/// narrow it. So newer fields are sent only if they are set.
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Question {
    /// The type as kubectl takes it: `deploy`, `Deployment` or `deployments.v1.apps`.
    pub resource: String,
    /// Empty for all namespaces.
    pub namespace: String,
    /// Empty for all objects.
    pub name: String,
    /// A label selector.
    pub labels: String,
    /// A field selector.
    pub fields: String,
    /// Whether to read the pods of the named workload in its place.
    pub pods: bool,
    /// What to return.
    pub form: Form,
    /// Whether to answer again after each change.
    pub watch: bool,
    /// Whether `resource` is a list such as `pods,svc`, in which `all` is the category.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub several: bool,
    /// Whether to leave out the objects that the health rules pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unhealthy: bool,
}

/// What an answer holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Form {
    /// The rows that the cluster's API server makes for kubectl.
    #[default]
    Table,
    /// Whole objects.
    Objects,
    /// The log of the named pod, or of the worst pod of the named workload.
    Log(Log),
}

/// The options of `kubectl logs`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Log {
    /// Defaults to the container that fails, then to the pod's default.
    pub container: Option<String>,
    /// The number of lines from the end.
    pub tail: Option<u32>,
    /// The age of the oldest line.
    pub since_seconds: Option<u32>,
    /// Whether to read the container's previous run.
    pub previous: bool,
    /// Whether each line begins with its time.
    pub timestamps: bool,
    /// If set, the question names a set by its owner label, and asks for the lines that the agent has
    /// kept of the failure of this template.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// A question that no cluster could answer.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct InvalidQuestion {
    field: &'static str,
    problem: String,
}

fn require(holds: bool, field: &'static str, problem: &str) -> Result<(), InvalidQuestion> {
    let problem = problem.to_owned();
    holds
        .then_some(())
        .ok_or(InvalidQuestion { field, problem })
}

impl Question {
    /// Returns the question for the last log lines of the container that has failed a set's template.
    pub fn failure_log(set: &str, template: &str) -> Self {
        Self {
            resource: "pods".to_owned(),
            name: set.to_owned(),
            form: Form::Log(Log {
                failure: Some(template.to_owned()),
                ..Log::default()
            }),
            ..Self::default()
        }
    }

    /// Returns the options, if this asks for a log.
    pub const fn log(&self) -> Option<&Log> {
        match &self.form {
            Form::Log(log) => Some(log),
            Form::Table | Form::Objects => None,
        }
    }

    /// Checks the limits, and that no name could change the path of a request.
    pub fn validate(&self) -> Result<(), InvalidQuestion> {
        let is_word = |it: char| it.is_ascii_alphanumeric() || ".-".contains(it);
        let is_type = (1..=MAX_NAME_BYTES).contains(&self.resource.len());
        let mut types = self.resource.split(|it| self.several && it == ',');
        let is_type = is_type && types.all(|it| !it.is_empty() && it.chars().all(is_word));
        require(is_type, "type", "expected one, such as pods or deploy")?;
        require(
            !(self.several && self.watch),
            "watch",
            "it takes a single type",
        )?;
        let is_namespace = self.namespace.is_empty() || is_dns_label(&self.namespace);
        require(is_namespace, "namespace", "it is not a valid name")?;
        let problem = format!("it is longer than {MAX_NAME_BYTES} bytes");
        require(self.name.len() <= MAX_NAME_BYTES, "name", &problem)?;
        let is_name = !self.name.contains(['/', '%']) && ![".", ".."].contains(&&*self.name);
        require(is_name, "name", "it is not a valid name")?;
        for (field, selector) in [("selector", &self.labels), ("field selector", &self.fields)] {
            let problem = format!("it is longer than {MAX_SELECTOR_BYTES} bytes");
            require(selector.len() <= MAX_SELECTOR_BYTES, field, &problem)?;
            let is_alone = selector.is_empty() || self.name.is_empty();
            require(is_alone, field, "it cannot be combined with a name")?;
        }
        if let Err(error) = Selector::parse(&self.labels) {
            require(false, "selector", &error.to_string())?;
        }
        if self.pods || self.log().is_some() {
            let is_of_set = self.log().is_some_and(|it| it.failure.is_some());
            let is_named = !self.name.is_empty() && (is_of_set || !self.namespace.is_empty());
            require(is_named, "name", "expected a workload and its namespace")?;
            require(!self.watch, "watch", "only a type can be watched")?;
            require(!self.several, "type", "expected a single one")?;
        }
        let log = self.log().cloned().unwrap_or_default();
        let is_container = log.container.as_deref().is_none_or(is_dns_label);
        require(is_container, "container", "it is not a valid name")?;
        let is_template = log.failure.as_deref().is_none_or(is_dns_label);
        require(
            is_template,
            "failure",
            "it is not the identifier of a template",
        )?;
        let problem = format!("it is more than {MAX_LOG_LINES} lines");
        require(log.tail <= Some(MAX_LOG_LINES), "tail", &problem)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(mut fields: Value) -> Result<(), String> {
        fields["resource"] = fields.get("resource").cloned().unwrap_or("pods".into());
        let question: Question = serde_json::from_value(fields).map_err(|it| it.to_string())?;
        question.validate().map_err(|it| it.to_string())
    }

    #[test]
    fn a_plain_question_has_only_the_fields_that_every_agent_knows() {
        let plain = json!(Question::default());
        assert_eq!([plain.get("several"), plain.get("unhealthy")], [None; 2]);
    }

    #[test]
    fn bad_questions_name_their_field() {
        let log = |log: Value| json!({"namespace": "a", "name": "b", "form": {"log": log}});
        for (question, field) in [
            (json!({"resource": "pods,services"}), "type: "),
            (json!({"resource": "pods,", "several": true}), "type: "),
            (json!({"several": true, "watch": true}), "watch: "),
            (json!({"resource": "pods/exec"}), "type: "),
            (json!({"namespace": "a/../b"}), "namespace: "),
            (json!({"name": "web/proxy"}), "name: "),
            (json!({"name": ".."}), "name: "),
            (json!({"name": "%2e%2e"}), "name: "),
            (json!({"labels": "a b"}), "selector: "),
            (json!({"fields": "a".repeat(4097)}), "field selector: "),
            (json!({"name": "web", "labels": "a=b"}), "selector: "),
            (json!({"pods": true}), "name: "),
            (json!({"verb": "delete"}), "unknown field"),
            (log(json!({"tail": 10_001})), "tail: "),
            (log(json!({"container": "a&b"})), "container: "),
        ] {
            let error = check(question.clone()).unwrap_err();
            assert!(error.starts_with(field), "{question}: {error}");
        }
        for question in [
            json!({"resource": "clusterroles.rbac.authorization.k8s.io", "name": "system:node"}),
            json!({"fields": "a".repeat(4096), "watch": true}),
            json!({"resource": "all,cm", "several": true, "unhealthy": true}),
            log(json!({"tail": 10_000})),
            json!(Question::failure_log("shop.web", "00ff")),
        ] {
            assert_eq!(check(question), Ok(()));
        }
    }
}
