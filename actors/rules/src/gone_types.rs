//! Finds what a sink has of types that the cluster no longer serves. No watch covers those.

use std::sync::Arc;

use muster_watchrules::watch_plan::Resource;
use muster_watchrules::watch_rules::{
    Catalog, Exclusions, ItemSelector, Operation, RuleNames, RuleSnapshot, TypeFacts,
};

use crate::sinks::Stored;

/// Returns whether no version of a type is served. A failing API group proves nothing.
pub(crate) fn is_gone(catalog: &Catalog, resource: &Resource) -> bool {
    let group = resource.group();
    let mut served = catalog.named(resource.resource());
    !served.any(|it| it.resource.group() == group)
        && !catalog.degraded().any(|(of, _)| *of.group == *group)
}

/// Returns the rules of a sink that would select the deletion of an object if its type were served.
pub(crate) fn deleting_rules(
    rules: &RuleSnapshot,
    exclusions: &Exclusions,
    sink: &str,
    Stored { key, labels, .. }: &Stored,
) -> RuleNames {
    let namespace = Some(&*key.namespace).filter(|it| !it.is_empty());
    let facts = TypeFacts {
        group: key.resource.group(),
        version: key.resource.version(),
        resource: key.resource.resource(),
        namespaced: namespace.is_some(),
    };
    let is_allowed =
        !exclusions.contains(&key.resource) && exclusions.refusal(sink, &key.resource).is_none();
    let selects = |item: &ItemSelector| item.matches(Operation::Delete, facts, namespace, labels);
    (rules.rules.values())
        .filter(|rule| is_allowed && *rule.destination == *sink && rule.items.iter().any(selects))
        .map(|rule| Arc::<str>::from(rule.name.to_string()))
        .collect()
}
