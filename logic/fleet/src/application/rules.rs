//! The rules by which a set rolls out, as text that can be compared.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use muster_api::placement::Placement;
use muster_api::rollout::{RolloutConfig, RolloutType};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set_options::{Gate, GateType};
use muster_apimachinery::labels::selector_text;
use serde::Serialize;
use serde_json::{Value, json};

use super::objects::{Objects, annotation_text, fields};

/// The options that are compared elsewhere: as objects in the clusters, or in other words.
const NO_RULES: [&str; 8] = [
    "gates",
    "growingWaves",
    "overrides",
    "parts",
    "secretRefs",
    "sizedStages",
    "substitute",
    "takeOver",
];

/// A rule that differs between two versions of a set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RuleChange {
    /// Its name.
    pub rule: String,
    /// The values that it loses.
    pub removed: Vec<String>,
    /// The values that it gains.
    pub added: Vec<String>,
}

type Rules = BTreeMap<String, Vec<String>>;

/// Compares two versions of a set, each with the placements that it refers to.
pub fn changed_rules(
    (old, old_placements): (&ManifestWorkReplicaSet, &[Placement]),
    (new, new_placements): (&ManifestWorkReplicaSet, &[Placement]),
) -> Vec<RuleChange> {
    let (old, new) = (rules(old, old_placements), rules(new, new_placements));
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let compare = |rule: &String| {
        let only = |one: &Rules, other: &Rules| {
            let mut values = one.get(rule).cloned().unwrap_or_default();
            values.retain(|value| !other.get(rule).is_some_and(|it| it.contains(value)));
            values
        };
        RuleChange {
            rule: rule.clone(),
            removed: only(&old, &new),
            added: only(&new, &old),
        }
    };
    let all = names.into_iter().map(compare);
    all.filter(|it| it.removed != it.added).collect()
}

fn rules(set: &ManifestWorkReplicaSet, placements: &[Placement]) -> Rules {
    let options = (set.spec.options.clone()).with_annotations(set.metadata.annotations.as_ref());
    let options = options.unwrap_or_else(|_| set.spec.options.clone());
    let mut rules = Rules::new();
    let mut add = |rule: &str, value: String| rules.entry(rule.to_owned()).or_default().push(value);
    for (field, value) in fields(&options) {
        match value {
            _ if NO_RULES.contains(&&*field) => {}
            Value::Array(all) => all.iter().for_each(|it| add(&field, annotation_text(it))),
            one => add(&field, annotation_text(&one)),
        }
    }
    for gate in options.gates.iter().flatten() {
        add("gate", gate_text(gate));
    }
    for reference in &set.spec.placement_refs {
        let placement = placements.iter().find(|it| it.name_any() == reference.name);
        let spec = placement.map_or(Value::Null, |it| json!(it.spec));
        let is_own = placement.is_some_and(|it| Objects::owns(set, it));
        if !is_own {
            add("placement", reference.name.clone());
        }
        for predicate in entries(&spec["predicates"]) {
            add("clusters", labels(&predicate["requiredClusterSelector"]));
        }
        let mut stages = Vec::new();
        let groups = entries(&spec["decisionStrategy"]["groupStrategy"]["decisionGroups"]);
        for group in groups.map(Some).chain([None]) {
            let name = group.and_then(|it| it["groupName"].as_str());
            let sized = options.sized_stages.iter().flatten();
            for stage in sized.filter(|it| it.group.as_deref() == name) {
                let size = annotation_text(&json!(stage.clusters));
                stages.push(format!("{}={size}", stage.name));
            }
            let members = group.map(|it| labels(&it["groupClusterSelector"]));
            stages.extend(name.zip(members).map(|(name, it)| format!("{name}={it}")));
        }
        if !stages.is_empty() {
            add("stages", stages.join(", then "));
        }
        let strategy = &reference.rollout_strategy;
        let (name, body) = match &strategy.type_ {
            RolloutType::Progressive => ("progressive", json!(strategy.progressive)),
            RolloutType::ProgressivePerGroup => {
                ("per-group", json!(strategy.progressive_per_group))
            }
            _ if options.growing_waves == Some(true) => ("growing", json!(strategy.all)),
            _ => ("all", json!(strategy.all)),
        };
        add("strategy", name.to_owned());
        let defaults = json!(RolloutConfig::default());
        for (field, value) in body.as_object().into_iter().flatten() {
            // The stages of the set's own placement say the same.
            if *value != defaults[field] && !(is_own && field == "mandatoryDecisionGroups") {
                add(field, annotation_text(value));
            }
        }
    }
    rules
}

fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Describes the clusters that a selector of a placement means.
fn labels(selector: &Value) -> String {
    let has_more = |field: &str| selector[field].as_object().is_some_and(|it| !it.is_empty());
    match selector_text(&selector["labelSelector"]) {
        _ if has_more("claimSelector") || has_more("celSelector") => selector.to_string(),
        text if text.is_empty() => "all".to_owned(),
        text => text,
    }
}

fn gate_text(gate: &Gate) -> String {
    let rule = match gate.type_ {
        GateType::Soak => format!("soak of {}", gate.duration.as_deref().unwrap_or_default()),
        GateType::Condition => format!("condition {}", json!(gate.expression)),
        GateType::Window => format!("window {}", json!(gate.window)),
        _ => "approval".to_owned(),
    };
    let places = [
        ("before", &gate.before),
        ("after", &gate.after),
        ("in placement", &gate.placement),
        ("with the deadline", &gate.deadline),
    ];
    let places = places
        .into_iter()
        .filter_map(|(word, value)| match value.as_deref()? {
            "*" => Some(format!(" {word} each stage")),
            value => Some(format!(" {word} {value}")),
        });
    places.fold(rule, |text, place| text + &place)
}
