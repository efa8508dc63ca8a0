//! The unions of the built-in kinds: groups of fields of which only one may be set.
//!
//! Server-side apply does not know them. It adds the manifest's member beside one that the server has
//! defaulted or another manager owns, and the result is invalid.

use std::collections::HashMap;

use muster_apimachinery::fieldpath::{Branch, Element, FieldSet, Ordered};
use serde_json::{Map, Value};

use crate::protection::is_custom;
use muster_contract::manifest::Gvk;

type Object = Map<String, Value>;

/// The lists that lead to a union. Their items are identified by name.
const LISTS: [&str; 5] = ["containers", "initContainers", "env", "volumes", "webhooks"];

/// The fields that hold a probe or a lifecycle handler.
const HANDLERS: [&str; 5] = [
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
    "postStart",
    "preStop",
];

/// Returns whether a field of a built-in kind is invalid with only the parts that others add to it.
pub(super) fn is_indivisible(field: &str) -> bool {
    HANDLERS.contains(&field)
        || ["lifecycle", "valueFrom", "conversion", "webhook"].contains(&field)
}

/// Returns the fields of `live` that cannot stay beside those of `desired`.
pub(super) fn displaced(desired: &Value, live: &Value) -> FieldSet {
    let Gvk { group, kind, .. } = Gvk::of(desired);
    if is_custom(group) {
        return FieldSet::default();
    }
    let displaced = below("", desired, live);
    if kind == "DaemonSet" {
        // A DaemonSet may keep `rollingUpdate` under any strategy, and does under kubectl.
        return displaced
            .recursive_difference(&FieldSet::of_fields(&[&["spec", "updateStrategy"]]));
    }
    displaced
}

/// `parent` is the field that holds both values, or the list whose items they are.
fn below(parent: &str, desired: &Value, live: &Value) -> FieldSet {
    match (desired, live) {
        (Value::Object(desired), Value::Object(live)) => {
            let branch = |(name, value): (&String, &Value)| {
                let wanted = desired.get(name);
                Branch {
                    step: Element::field(name),
                    member: wanted.is_none() && excludes(parent, desired, live, name),
                    below: wanted.map(|it| below(name, it, value)).unwrap_or_default(),
                }
            };
            let content = live.iter().filter(|(name, _)| *name != "metadata");
            content.map(branch).collect()
        }
        (Value::Array(desired), Value::Array(live)) if LISTS.contains(&parent) => {
            let named = live
                .iter()
                .filter_map(|it| Some((it["name"].as_str()?, it)));
            let live: HashMap<_, _> = named.collect();
            let branch = |item: &Value| {
                let name = item["name"].as_str()?;
                Some(Branch {
                    step: Element::Key(vec![("name".to_owned(), Ordered(name.into()))]),
                    member: false,
                    below: below(parent, item, live.get(name)?),
                })
            };
            desired.iter().filter_map(branch).collect()
        }
        _ => FieldSet::default(),
    }
}

/// Returns whether `desired` rules out the `field` of `live`, which it does not have itself.
fn excludes(parent: &str, desired: &Object, live: &Object, field: &str) -> bool {
    let one_of = |members: &[&str]| {
        let is_set = |member: &&str| desired.get(*member).is_some_and(|it| *it != "");
        members.contains(&field) && members.iter().any(is_set)
    };
    // A discriminator changes from the value that the field belongs to.
    let leaves = |discriminator: &str, value: &str| {
        live.get(discriminator).is_some_and(|it| it == value)
            && (desired.get(discriminator)).is_some_and(|it| it != value && it != "")
    };
    match (parent, field) {
        ("strategy" | "updateStrategy", "rollingUpdate") => leaves("type", "RollingUpdate"),
        ("strategy", "type") => {
            desired.contains_key("rollingUpdate") && live[field] != "RollingUpdate"
        }
        ("seccompProfile" | "appArmorProfile", "localhostProfile") => leaves("type", "Localhost"),
        ("conversion", "webhook") => leaves("strategy", "Webhook"),
        // The server itself drops what it has allocated for a Service's type.
        ("spec", "externalName") => leaves("type", "ExternalName"),
        ("spec", "loadBalancerSourceRanges") => leaves("type", "LoadBalancer"),
        ("spec", _) => one_of(&["minAvailable", "maxUnavailable"]),
        ("env", _) => one_of(&["value", "valueFrom"]),
        ("clientConfig", _) => one_of(&["service", "url"]),
        ("defaultBackend", _) => one_of(&["service", "resource"]),
        ("volumes" | "valueFrom", _) => desired.keys().any(|it| it != "name"),
        _ => {
            HANDLERS.contains(&parent) && one_of(&["exec", "grpc", "httpGet", "sleep", "tcpSocket"])
        }
    }
}
