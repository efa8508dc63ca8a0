//! What the hub adds to a work so that OCM's agent keeps muster's promises.
//!
//! That agent knows neither the strategy for all objects nor the label that protects data. It matches
//! the group and the resource of `manifestConfigs` literally, and all four fields of an orphaning rule.
//! So the hub spells both out, after a marker that matches no object. muster's agent stops at that marker.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::work::{ManifestConfigOption, UpdateStrategy, UpdateStrategyType};
use muster_contract::consent::key_of;
use muster_contract::entries::STAND_INS_MARKER;
use muster_contract::manifest::Gvk;
use muster_contract::safeguard::seal;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::health::by_feedback;
use crate::keys::{Replacement, may_be_key};
use crate::manifest_config::ManifestConfigs;
use crate::ownership::ObjectId;
use crate::protection::{deletes_its_claims, has_kept_values, is_custom, keep_annotation};

/// Annotation on a custom resource: the plural name of its resource, if the hub cannot guess that for OCM's agent.
pub const RESOURCE_ANNOTATION: &str = "muster.dev/resource";

fn marker() -> Value {
    let (group, resource) = STAND_INS_MARKER;
    json!({"group": group, "resource": resource, "name": "for-other-agents"})
}

/// Returns the names that the resource of a manifest may have. The hub cannot ask the cluster.
fn resources(manifest: &Value, all: &[&Value]) -> BTreeSet<String> {
    let Gvk { group, kind, .. } = Gvk::of(manifest);
    let specs = all.iter().map(|it| &it["spec"]);
    let mut defining = specs.filter(|it| it["group"] == group && it["names"]["kind"] == kind);
    let named = manifest["metadata"]["annotations"][RESOURCE_ANNOTATION].as_str();
    if let Some(plural) = named.or_else(|| defining.find_map(|it| it["names"]["plural"].as_str())) {
        return [plural.to_owned()].into();
    }
    let singular = kind.to_lowercase();
    let stem = singular.strip_suffix('y');
    let plural = match stem.filter(|it| !it.ends_with(['a', 'e', 'i', 'o', 'u'])) {
        Some(stem) => format!("{stem}ies"),
        None if singular == "endpoints" => singular.clone(),
        None if ["s", "x", "z", "ch", "sh"]
            .iter()
            .any(|it| singular.ends_with(it)) =>
        {
            format!("{singular}es")
        }
        None => format!("{singular}s"),
    };
    is_custom(group)
        .then_some(singular)
        .into_iter()
        .chain([plural])
        .collect()
}

/// Returns whether the object of a manifest may be data, or asks to be kept.
pub fn must_stay(manifest: &Value) -> bool {
    let Gvk { group, kind, .. } = Gvk::of(manifest);
    matches!(
        (group, kind),
        (
            "",
            "Namespace" | "PersistentVolume" | "PersistentVolumeClaim"
        ) | ("apiextensions.k8s.io", "CustomResourceDefinition")
    ) || is_custom(group)
        || deletes_its_claims(manifest)
        || has_kept_values(manifest)
        || keep_annotation(manifest).is_some()
}

/// Returns the namespaces in which OCM's agent may look for the object of a manifest. That agent
/// ignores the namespace of a cluster-scoped kind.
fn namespaces(manifest: &Value) -> BTreeSet<&str> {
    let written = manifest["metadata"]["namespace"]
        .as_str()
        .unwrap_or_default();
    match manifest["kind"].as_str() {
        Some("PersistentVolumeClaim" | "StatefulSet" | "Secret") if !written.is_empty() => {
            [written].into()
        }
        Some("Namespace" | "PersistentVolume" | "CustomResourceDefinition") => [""].into(),
        _ => [
            "",
            if written.is_empty() {
                "default"
            } else {
                written
            },
        ]
        .into(),
    }
}

/// Returns the identifiers under which OCM's agent may know the object of a manifest.
pub(crate) fn identifiers(manifest: &Value, all: &[&Value]) -> Vec<Value> {
    let (group, name) = (Gvk::of(manifest).group, &manifest["metadata"]["name"]);
    let mut found = Vec::new();
    for resource in resources(manifest, all).iter().filter(|_| name.is_string()) {
        found.extend(namespaces(manifest).iter().map(|namespace| {
            json!({"group": group, "resource": resource, "namespace": namespace, "name": name})
        }));
    }
    found
}

fn strategies(
    manifests: &[&Value],
    configs: &[Value],
    strategy: Option<&UpdateStrategy>,
    keys: &[&Value],
) -> Vec<Value> {
    let entry = |identifier: Value, strategy: Value| {
        let own = configs.iter().filter(|it| {
            ["group", "resource"].iter().all(|field| {
                it["resourceIdentifier"][field].as_str().unwrap_or_default() == identifier[field]
            })
        });
        // OCM's agent takes `feedbackScrapeType` from the last entry that matches.
        let is_watched = own
            .into_iter()
            .any(|it| it["feedbackScrapeType"] == "Watch");
        let mut entry = json!({"resourceIdentifier": identifier, "updateStrategy": strategy});
        if is_watched {
            entry["feedbackScrapeType"] = "Watch".into();
        }
        entry
    };
    let fixed = manifests.iter().copied().filter(|it| has_kept_values(it));
    let unasked = keys
        .iter()
        .filter(|it| Replacement::of(it) == Replacement::Nothing);
    let fixed = fixed
        .chain(unasked.copied())
        .filter(|_| strategy.is_none_or(|it| it.type_ != UpdateStrategyType::ReadOnly))
        .flat_map(|it| identifiers(it, manifests));
    let mut entries: Vec<_> = fixed
        .map(|it| entry(it, json!({"type": "CreateOnly"})))
        .collect();
    let Some(strategy) = strategy else {
        return entries;
    };
    let types = manifests.iter().copied().map(|it| {
        let Gvk { group, kind, .. } = Gvk::of(it);
        ((group, kind), it)
    });
    for ((group, _), manifest) in types.collect::<BTreeMap<_, _>>() {
        entries.extend(resources(manifest, manifests).iter().map(|resource| {
            let all = json!({"group": group, "resource": resource, "namespace": "*", "name": "*"});
            entry(all, json!(strategy))
        }));
    }
    entries
}

/// Returns a manifest without the schemas of a CRD, which are large and have no effect on stand-ins.
pub fn abridged(mut manifest: Value) -> Value {
    if manifest["kind"] == "CustomResourceDefinition"
        && let Some(Value::Object(spec)) = manifest.get_mut("spec")
    {
        spec.remove("versions");
    }
    manifest
}

/// Adds the stand-ins for the `strategy` of all objects to a spec, and for the protection of its data
/// if it `is_protected`. A manifest in `left_out` counts instead of the one at its position in the spec.
pub fn add(
    spec: &mut Value,
    left_out: &[Option<Value>],
    strategy: Option<&UpdateStrategy>,
    is_protected: bool,
) {
    let list = |pointer| {
        spec.pointer(pointer)
            .and_then(Value::as_array)
            .map_or(&[][..], Vec::as_slice)
    };
    let (manifests, configs) = (list("/workload/manifests"), list("/manifestConfigs"));
    let manifests = manifests.iter().enumerate();
    let manifests: Vec<&Value> = manifests
        .map(|(index, own)| left_out.get(index).and_then(Option::as_ref).unwrap_or(own))
        .collect();
    let keys = manifests
        .iter()
        .copied()
        .filter(|it| is_protected && may_be_key(it));
    let keys: Vec<_> = keys.collect();
    let entries = strategies(&manifests, configs, strategy, &keys);
    let policy = &spec["deleteOption"]["propagationPolicy"];
    let staying = manifests
        .iter()
        .copied()
        .filter(|it| must_stay(it))
        .chain(keys);
    let staying = staying.filter(|_| is_protected && policy != "Orphan");
    let rules: Vec<_> = staying.flat_map(|it| identifiers(it, &manifests)).collect();
    let own = list("/deleteOption/selectivelyOrphans/orphaningRules").iter();
    let own: Vec<_> = own
        .filter(|_| policy == "SelectivelyOrphan")
        .cloned()
        .collect();
    if !entries.is_empty() {
        let all = configs
            .iter()
            .cloned()
            .chain([json!({"resourceIdentifier": marker()})]);
        spec["manifestConfigs"] = all.chain(entries).collect();
    }
    if !rules.is_empty() {
        let rules: Value = own.into_iter().chain([marker()]).chain(rules).collect();
        spec["deleteOption"]["propagationPolicy"] = "SelectivelyOrphan".into();
        spec["deleteOption"]["selectivelyOrphans"] = json!({"orphaningRules": rules});
    }
}

/// Returns whether the hub may be wrong about the resource of a manifest.
pub fn may_be_misnamed(manifest: &Value) -> bool {
    is_custom(Gvk::of(manifest).group)
}

/// [Seals](seal) the manifests of a spec that the stand-in for `ReadOnly` may not match.
pub fn seal_misnamed(spec: &mut Value) {
    let manifests = spec.pointer_mut("/workload/manifests");
    let all = manifests.and_then(Value::as_array_mut).into_iter();
    all.flatten()
        .filter(|it| may_be_misnamed(it))
        .for_each(seal);
}

/// Lets the `spec` of a rollback write the keys whose values the `failed` spec was asked to replace.
/// Returns whether that changes it.
pub fn restore_keys(failed: &Value, spec: &mut Value) -> bool {
    let manifests = |spec: &Value| {
        let all = spec["workload"]["manifests"].as_array().into_iter();
        let keys = all.flatten().filter(|it| may_be_key(it));
        keys.cloned().collect::<Vec<_>>()
    };
    let mut replaced = manifests(failed);
    replaced.retain(|it| Replacement::of(it) == Replacement::Any);
    let replaced: BTreeSet<_> = replaced.iter().map(key_of).collect();
    let mut keys = manifests(spec);
    keys.retain(|it| replaced.contains(&key_of(it)) && !has_kept_values(it));
    let keys: Vec<_> = keys.iter().flat_map(|it| identifiers(it, &[])).collect();
    let Some(Value::Array(entries)) = spec.get_mut("manifestConfigs") else {
        return false;
    };
    let (before, mut is_stand_in) = (entries.len(), false);
    entries.retain(|it| {
        is_stand_in |= it["resourceIdentifier"] == marker();
        !is_stand_in || !keys.contains(&it["resourceIdentifier"])
    });
    entries.len() < before
}

/// Stamps the workloads whose strategy brings a new annotation to the object.
fn stamp_workloads(spec: &mut Value) {
    let entries = Vec::<ManifestConfigOption>::deserialize(&spec["manifestConfigs"]);
    let entries = entries.unwrap_or_default();
    let mut configs = ManifestConfigs::new(&entries);
    let manifests = spec.pointer_mut("/workload/manifests");
    for manifest in manifests
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        let Some((resource, _)) = by_feedback::rules_for(manifest) else {
            continue;
        };
        let found = configs.find(ObjectId {
            group: "apps",
            resource,
            namespace: manifest["metadata"]["namespace"]
                .as_str()
                .unwrap_or_default(),
            name: manifest["metadata"]["name"].as_str().unwrap_or_default(),
        });
        let is_written_whole = found.is_ok_and(|it| {
            let options = it
                .update_strategy
                .and_then(|it| it.server_side_apply.as_ref());
            matches!(
                it.strategy(),
                UpdateStrategyType::Update | UpdateStrategyType::ServerSideApply
            ) && options.is_none_or(|it| it.ignore_fields.is_empty())
        });
        if is_written_whole {
            by_feedback::stamp(manifest);
        }
    }
}

/// Asks OCM's agent for the feedback by which the hub [judges](by_feedback) the workloads of a spec.
pub fn ask_for_health(spec: &mut Value) {
    stamp_workloads(spec);
    let manifests = spec["workload"]["manifests"].as_array();
    let all = manifests.into_iter().flatten();
    let wanted: BTreeMap<_, _> = all.filter_map(by_feedback::rules_for).collect();
    let mut configs = spec["manifestConfigs"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let marker = json!({"resourceIdentifier": marker()});
    if wanted.is_empty() {
        return;
    } else if !configs.contains(&marker) {
        configs.push(marker);
    }
    for (resource, rule) in wanted {
        let id = json!({"group": "apps", "resource": resource, "namespace": "*", "name": "*"});
        let mut entry = json!({"resourceIdentifier": id, "feedbackRules": [rule]});
        // That agent takes the rules of the first entry that has any, and the scrape type of the last.
        for own in
            (configs.iter_mut()).filter(|it| it["resourceIdentifier"]["resource"] == resource)
        {
            if own["feedbackScrapeType"] == "Watch" {
                entry["feedbackScrapeType"] = "Watch".into();
            }
            if let Some(Value::Array(rules)) = own.get_mut("feedbackRules") {
                rules.push(rule.clone());
            }
        }
        configs.push(entry);
    }
    spec["manifestConfigs"] = configs.into();
}
