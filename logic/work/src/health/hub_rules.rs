//! The health rules that a hub's settings give for kinds, in CEL.
//!
//! Each travels as the condition rules of an entry of `manifestConfigs` that matches no object. So it
//! passes every schema and driver, and other agents ignore it.

use std::collections::HashSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::conditions::{TRUE, find};
use muster_api::constants::CONDITION_RULE_EVALUATED;
use muster_api::work::{ConditionRule, ManifestConfigOption};
use muster_contract::entries::{GROUP, HEALTH_RULES};
use muster_contract::manifest::Gvk;
use muster_contract::secrets::is_secret;
use serde::Deserialize;
use serde_json::{Value, json};

use super::state::Health;
use crate::expressions::check_expression;

/// The most JSON in the entries of all rules of a hub. The carrier of a query has room for that.
pub const MAX_RULES_BYTES: usize = 32 << 10;
const MAX_KIND_BYTES: usize = 317;
const HEALTHY: &str = "Healthy";
const FAILED: &str = "Failed";

/// The rule for one kind. It takes the place of muster's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HubRule {
    /// `KIND.GROUP`, or a bare kind of the core group.
    pub kind: String,
    /// Whether the object works.
    pub healthy: String,
    /// Whether it has failed. This goes first.
    pub failed: Option<String>,
    /// The cause of either verdict.
    pub message: Option<String>,
}

/// A rule that no agent could evaluate.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRule {
    /// Its kind is not one.
    #[error("kind: expected KIND.GROUP, such as Widget.example.org")]
    Kind,
    /// Its verdicts could reveal data.
    #[error("kind: a Secret can have no rule")]
    Secret,
    /// An expression does not compile.
    #[error("{field}: {problem}")]
    Expression {
        /// The key of the expression.
        field: &'static str,
        /// The first line of the compiler's message.
        problem: String,
    },
}

impl HubRule {
    /// Checks the kind, and compiles the expressions.
    pub fn check(&self) -> Result<(), InvalidRule> {
        let (kind, group) = self.kind.split_once('.').unwrap_or((&self.kind, ""));
        let is_kind = kind.starts_with(|it: char| it.is_ascii_alphabetic())
            && kind
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || it == '-');
        let is_group =
            muster_apimachinery::validation::is_dns_subdomain(group) || kind == self.kind;
        if !is_kind || !is_group || self.kind.len() > MAX_KIND_BYTES {
            return Err(InvalidRule::Kind);
        } else if self.kind == "Secret" {
            return Err(InvalidRule::Secret);
        }
        for (field, text) in [
            ("healthy", Some(&self.healthy)),
            ("failed", self.failed.as_ref()),
            ("message", self.message.as_ref()),
        ] {
            if let Some(Err(failure)) = text.map(|it| check_expression(it)) {
                let problem = first_line(&failure.to_string()).to_owned();
                return Err(InvalidRule::Expression { field, problem });
            }
        }
        Ok(())
    }

    /// Returns the entry for `manifestConfigs`.
    pub fn entry(&self) -> Value {
        let rule = |condition: &str, expression: &String, fallback: &str| {
            json!({"condition": condition, "type": "CEL", "celExpressions": [expression],
                "message": format!("{fallback}, by the hub's rule for {}", self.kind),
                "messageExpression": self.message.as_deref().unwrap_or_default()})
        };
        let failed = self
            .failed
            .iter()
            .map(|it| rule(FAILED, it, "it has failed"));
        let rules: Value = failed
            .chain([rule(HEALTHY, &self.healthy, "it is not healthy yet")])
            .collect();
        json!({"resourceIdentifier": {"group": GROUP, "resource": HEALTH_RULES, "name": self.kind},
            "conditionRules": rules})
    }
}

fn name_of(gvk: Gvk<'_>) -> String {
    match gvk.group {
        "" => gvk.kind.to_owned(),
        group => format!("{}.{group}", gvk.kind),
    }
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

/// Returns the entries of the rules for the kinds in a work's spec.
pub fn entries_for(rules: &[HubRule], spec: &str) -> Vec<Value> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Manifest {
        api_version: Value,
        kind: Value,
    }
    #[derive(Deserialize)]
    struct Workload<'a> {
        #[serde(borrow)]
        manifests: Vec<&'a serde_json::value::RawValue>,
    }
    #[derive(Deserialize)]
    struct Spec<'a> {
        #[serde(borrow)]
        workload: Workload<'a>,
    }
    let Some(Ok(Spec { workload })) = (!rules.is_empty()).then(|| serde_json::from_str(spec))
    else {
        return Vec::new();
    };
    let kinds = workload.manifests.iter().filter_map(|manifest| {
        let Manifest { api_version, kind } = serde_json::from_str(manifest.get()).ok()?;
        Some(name_of(Gvk::new(api_version.as_str()?, kind.as_str()?)))
    });
    let kinds: HashSet<_> = kinds.collect();
    let used = rules.iter().filter(|it| kinds.contains(&it.kind));
    used.map(HubRule::entry).collect()
}

/// Returns the condition rules that judge a kind. The hub's entry follows those of the template.
pub fn find_for<'a>(entries: &'a [ManifestConfigOption], gvk: Gvk<'_>) -> &'a [ConditionRule] {
    let found = entries.iter().rfind(|entry| {
        let id = &entry.resource_identifier;
        id.resource == HEALTH_RULES && id.name == name_of(gvk) && !is_secret(gvk)
    });
    found.map_or(&[], |it| &it.condition_rules)
}

/// Reads the conditions that those rules have yielded. Only a rule that was evaluated passes an object.
pub(super) fn verdict(results: &[Condition]) -> Health {
    let is_evaluated = |it: &&Condition| it.reason == CONDITION_RULE_EVALUATED;
    let result = |type_| find(results, type_).filter(is_evaluated);
    if let Some(failed) = result(FAILED).filter(|it| it.status == TRUE) {
        return Health::failed("", &failed.message);
    }
    match (results.iter().find(|it| !is_evaluated(it)), result(HEALTHY)) {
        (None, Some(healthy)) if healthy.status == TRUE => Health::Succeeded,
        (None, Some(healthy)) => Health::progressing("", &healthy.message),
        (Some(error), _) => Health::progressing(
            "RuleNotEvaluated",
            format_args!(
                "the expression {} of the hub's rule: {}",
                error.type_.to_lowercase(),
                first_line(&error.message)
            ),
        ),
        (None, None) => Health::progressing("RuleNotEvaluated", "the hub's rule has no result"),
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::condition_rules::RulePlan;
    use crate::health::tests::object;

    fn rule() -> HubRule {
        HubRule {
            kind: "Widget.example.org".to_owned(),
            healthy: "object.status.sky == 'clear'".to_owned(),
            failed: Some("object.status.storms > 2".to_owned()),
            message: Some("object.status.?why.orValue('')".to_owned()),
        }
    }

    #[test]
    fn a_rule_replaces_the_conventions_and_passes_nothing_that_it_cannot_judge() {
        let entries = [serde_json::from_value(rule().entry()).unwrap()];
        for (words, expected) in [
            ("sky=clear storms=0 Ready:False Stalled:True", "Succeeded"),
            ("sky=grey storms=0 why=clouds", "Progressing(\"clouds"),
            ("sky=grey storms=0", "Progressing(\"it is not healthy yet"),
            ("sky=clear storms=3", "Failed(\"it has failed, by the hub's"),
            ("storms=3", "Failed"),
            (
                "sky=clear",
                "Progressing(\"RuleNotEvaluated: the expression failed",
            ),
            (
                "storms=0",
                "Progressing(\"RuleNotEvaluated: the expression healthy",
            ),
            (
                "storms=3 observedGeneration=1",
                "Progressing(\"LatestGeneration",
            ),
        ] {
            let widget = object("Widget", words);
            let gvk = Gvk::of(&widget);
            let plan = RulePlan::compile(find_for(&entries, gvk), gvk);
            let results = plan.evaluate(&widget, 1, Timestamp::UNIX_EPOCH);
            let health = format!("{:?}", Health::by_hub_rule(&widget, &results));
            assert!(health.starts_with(expected), "{words}: {health}");
        }
        assert_ne!(verdict(&[]), Health::Succeeded);
        assert!(find_for(&entries, Gvk::new("other.org/v1", "Widget")).is_empty());
    }

    #[test]
    fn a_work_gets_only_the_rules_of_its_kinds() {
        let entries = |manifest| {
            let spec = json!({"workload": {"manifests": [7, {"kind": 1}, manifest]}});
            entries_for(&[rule()], &spec.to_string())
        };
        let widget = object("Widget", "");
        assert!(entries(json!({"apiVersion": "v1", "kind": "Widget", "spec": widget})).is_empty());
        assert_eq!(entries(widget), [rule().entry()]);
        assert!(muster_contract::entries::has_health_rules(
            &rule().entry().to_string()
        ));
    }
}
