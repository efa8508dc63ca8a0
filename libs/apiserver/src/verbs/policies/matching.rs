//! Decides whether a policy or a binding applies to a request.

use muster_apimachinery::labels::{Selector, selector_text};
use serde_json::Value;

use crate::authz::admission::{AdmissionRequest, Operation};
use crate::model::object::Json;

/// Evaluates a `MatchResources`. `namespace` is null for a cluster-wide object.
pub(super) fn matches(
    resources: &Value,
    request: &AdmissionRequest<'_>,
    namespace: &Value,
) -> bool {
    let selects = |field: &str, object: &Value| {
        selector(&resources[field]).matches_with(|key| object["metadata"]["labels"][key].as_str())
    };
    let mut objects = [request.object]
        .into_iter()
        .chain(request.old)
        .filter(|o| !o.is_null());
    let namespace = match (request.group, request.resource) {
        ("", "namespaces") => objects.clone().next().unwrap_or(namespace),
        _ => namespace,
    };
    let exact = resources["matchPolicy"] == "Exact";
    let any_rule = |field: &str| {
        resources[field]
            .items()
            .iter()
            .any(|rule| rule_matches(rule, request, exact))
    };
    (resources["resourceRules"].is_null() || any_rule("resourceRules"))
        && !any_rule("excludeResourceRules")
        && (namespace.is_null() || selects("namespaceSelector", namespace))
        && objects.any(|object| selects("objectSelector", object))
}

/// An invalid selector matches everything, so that it cannot switch a policy off.
pub(super) fn selector(selector: &Value) -> Selector {
    Selector::parse(&selector_text(selector)).unwrap_or_default()
}

pub(super) fn operation_name(operation: Operation) -> &'static str {
    match operation {
        Operation::Create => "CREATE",
        Operation::Update => "UPDATE",
        Operation::Delete => "DELETE",
    }
}

fn rule_matches(rule: &Value, request: &AdmissionRequest<'_>, exact_version: bool) -> bool {
    let fits = |pattern: &str, value: &str| pattern == "*" || pattern == value;
    let lists = |field: &str, value: &str| {
        rule[field]
            .items()
            .iter()
            .any(|item| fits(item.text(), value))
    };
    let names_resource = |item: &Value| {
        let (resource, subresource) = item.text().split_once('/').unwrap_or((item.text(), ""));
        fits(resource, request.resource)
            && fits(subresource, request.subresource.unwrap_or_default())
    };
    lists("operations", operation_name(request.operation))
        && lists("apiGroups", request.group)
        && (!exact_version || lists("apiVersions", request.version))
        && rule["resources"].items().iter().any(names_resource)
        && (rule["resourceNames"].is_null() || lists("resourceNames", request.name))
        && fits(
            rule["scope"].as_str().unwrap_or("*"),
            request.namespace.map_or("Cluster", |_| "Namespaced"),
        )
}
