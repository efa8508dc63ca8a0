//! Resolves repeated keys in the lists of built-in kinds.
//!
//! `kubectl apply` and Helm take a variable that is set twice, and server-side apply does not.

use std::collections::{HashMap, HashSet};

use muster_contract::manifest::Gvk;
use muster_yaml::documents::Document;
use serde_json::Value;

use super::error::ApplicationError;

/// A list whose entries have a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum List {
    Variables,
    ContainerPorts,
    HostAliases,
    /// The names of Secrets.
    References,
    /// Kubernetes refuses a repeated value of this field from every client.
    Unique(&'static str),
}

impl List {
    fn key(self, entry: &Value) -> Option<String> {
        let field = match self {
            Self::Variables | Self::References => "name",
            Self::ContainerPorts => "containerPort",
            Self::HostAliases => "ip",
            Self::Unique(field) => field,
        };
        match &entry[field] {
            Value::String(text) => Some(text.clone()),
            Value::Number(port) => {
                let protocol = entry["protocol"].as_str().unwrap_or("TCP");
                Some(format!("{port}/{protocol}"))
            }
            _ => None,
        }
    }
}

/// Returns the lists that an object may have, by their JSON pointers.
fn lists(object: &Value) -> Vec<(String, List)> {
    let Gvk { group, kind, .. } = Gvk::of(object);
    let pod = match (group, kind) {
        ("", "Service") => return vec![("/spec/ports".to_owned(), List::Unique("port"))],
        ("", "ServiceAccount") => return vec![("/secrets".to_owned(), List::References)],
        ("", "Pod") => "/spec",
        ("", "PodTemplate") => "/template/spec",
        ("", "ReplicationController") | ("apps", _) | ("batch", "Job") => "/spec/template/spec",
        ("batch", "CronJob") => "/spec/jobTemplate/spec/template/spec",
        _ => return Vec::new(),
    };
    let mut all = vec![
        (format!("{pod}/imagePullSecrets"), List::References),
        (format!("{pod}/hostAliases"), List::HostAliases),
        (format!("{pod}/volumes"), List::Unique("name")),
    ];
    for containers in ["initContainers", "containers"].map(|it| format!("{pod}/{it}")) {
        let found = object.pointer(&containers).and_then(Value::as_array);
        for at in 0..found.map_or(0, Vec::len) {
            all.extend([
                (format!("{containers}/{at}/env"), List::Variables),
                (format!("{containers}/{at}/ports"), List::ContainerPorts),
                (
                    format!("{containers}/{at}/volumeMounts"),
                    List::Unique("mountPath"),
                ),
            ]);
        }
        all.push((containers, List::Unique("name")));
    }
    all
}

/// Leaves one entry for each key, and returns a warning for each that it drops.
pub(super) fn deduplicate(document: &mut Document) -> Result<Vec<String>, ApplicationError> {
    let (place, mut warnings) = (document.to_string(), Vec::new());
    for (pointer, list) in lists(&document.object) {
        let Some(Value::Array(entries)) = document.object.pointer_mut(&pointer) else {
            continue;
        };
        let (mut kept, mut positions) = (Vec::<Option<Value>>::new(), HashMap::<_, usize>::new());
        // The variables that a later one has referred to.
        let mut used = HashSet::new();
        for mut new in std::mem::take(entries) {
            used.extend(references(&new));
            let Some(key) = list.key(&new) else {
                kept.push(Some(new));
                continue;
            };
            if let Some(slot) = positions.get(&key).and_then(|at| kept.get_mut(*at)) {
                let entry = format!("{place}: {} has {key} twice", path(&pointer));
                let outcome = match list {
                    List::HostAliases => "their hostnames are merged",
                    _ => "the last one counts",
                };
                warnings.push(format!("{entry}; {outcome}"));
                let is_used = used.contains(&key);
                if is_used && slot.as_ref() == Some(&new) {
                    continue;
                }
                let earlier = slot.take().unwrap_or_default();
                if let Some(why) = objection(list, &earlier, &new, is_used) {
                    return Err(ApplicationError::RepeatedKey { entry, why });
                }
                if list == List::HostAliases {
                    inherit_hostnames(earlier, &mut new);
                }
            }
            used.remove(&key);
            positions.insert(key, kept.len());
            kept.push(Some(new));
        }
        entries.extend(kept.into_iter().flatten());
    }
    Ok(warnings)
}

/// Returns why an earlier entry cannot give way to a later one.
fn objection(list: List, earlier: &Value, later: &Value, is_used: bool) -> Option<&'static str> {
    match list {
        List::Unique(_) => Some("which Kubernetes refuses"),
        List::Variables if is_used => {
            Some("and a variable refers to the first value; give that one another name")
        }
        List::ContainerPorts if earlier["name"].is_string() && earlier["name"] != later["name"] => {
            Some("with different names; keep one, and use it in Services and probes")
        }
        _ => None,
    }
}

fn inherit_hostnames(mut earlier: Value, later: &mut Value) {
    if let Value::Array(mut all) = earlier["hostnames"].take() {
        all.extend(later["hostnames"].as_array().cloned().unwrap_or_default());
        later["hostnames"] = all.into();
    }
}

/// Returns the names in the `$(NAME)`s of a variable. `$$` is an escaped dollar sign.
fn references(entry: &Value) -> Vec<String> {
    let pieces = entry["value"].as_str().unwrap_or_default().split("$$");
    let starts = pieces.flat_map(|it| it.split("$(").skip(1));
    starts
        .filter_map(|it| Some(it.split_once(')')?.0.to_owned()))
        .collect()
}

/// Turns `/spec/containers/0/env` into `spec.containers[0].env`.
fn path(pointer: &str) -> String {
    let mut path = String::new();
    for step in pointer.split('/').skip(1) {
        if step.parse::<usize>().is_ok() {
            path.extend(["[", step, "]"]);
        } else {
            path.extend([if path.is_empty() { "" } else { "." }, step]);
        }
    }
    path
}
