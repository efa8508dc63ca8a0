//! Policies: spec fields added on the cluster are removed.

use serde_json::{Value, json};

use super::fields::{Object, fill, object, objects};
use super::rule::Rule;

#[derive(Debug)]
pub(super) struct NetworkPolicy;

impl Rule for NetworkPolicy {
    fn owned(&self) -> &'static [&'static str] {
        &["spec"]
    }

    fn fill_defaults(&self, policy: &mut Object) {
        let Some(spec) = object(policy, "spec") else {
            return;
        };
        fill(spec, "podSelector", json!({}));
        // The server adds the `Egress` type if the policy has egress rules.
        let egress = spec.get("egress").and_then(Value::as_array);
        let types = match egress {
            Some(rules) if !rules.is_empty() => json!(["Ingress", "Egress"]),
            _ => json!(["Ingress"]),
        };
        fill(spec, "policyTypes", types);
        for direction in ["ingress", "egress"] {
            for rule in objects(spec, direction) {
                for port in objects(rule, "ports") {
                    fill(port, "protocol", "TCP");
                }
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct PodDisruptionBudget;

impl Rule for PodDisruptionBudget {
    fn owned(&self) -> &'static [&'static str] {
        &["spec"]
    }
}

/// ValidatingAdmissionPolicy and ValidatingAdmissionPolicyBinding.
#[derive(Debug)]
pub(super) struct AdmissionPolicy;

impl Rule for AdmissionPolicy {
    fn owned(&self) -> &'static [&'static str] {
        &["spec"]
    }

    fn fill_defaults(&self, policy: &mut Object) {
        let Some(spec) = object(policy, "spec") else {
            return;
        };
        // Bindings lack this field. Filling it in on both sides does not affect the comparison.
        fill(spec, "failurePolicy", "Fail");
        for field in ["matchConstraints", "matchResources"] {
            let Some(criteria) = object(spec, field) else {
                continue;
            };
            fill_match_defaults(criteria);
            for field in ["resourceRules", "excludeResourceRules"] {
                for rule in objects(criteria, field) {
                    fill(rule, "scope", "*");
                }
            }
        }
    }
}

/// Fills in the defaults shared by admission policies and webhooks.
pub(super) fn fill_match_defaults(criteria: &mut Object) {
    fill(criteria, "matchPolicy", "Equivalent");
    fill(criteria, "namespaceSelector", json!({}));
    fill(criteria, "objectSelector", json!({}));
}
