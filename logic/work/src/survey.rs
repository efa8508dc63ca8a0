//! Finds out, through OCM's agent, which objects exist already.
//!
//! That agent overwrites whatever has the name of a manifest, and deletes it with the work. It knows no
//! dry run, but it reports on objects that a work only reads.

use std::collections::BTreeSet;

use muster_api::conditions::{TRUE, find};
use muster_api::constants::{DEFAULT_FIELD_MANAGER, MANIFEST_APPLIED, MANIFEST_AVAILABLE};
use muster_api::work::{ManifestCondition, ManifestConfigOption, ManifestWorkStatus};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::keys::{Replacement, may_be_key};
use crate::manifest_config::ManifestConfigs;
use crate::ownership::ObjectId;
use crate::protection::has_kept_values;
use crate::protection::is_custom;
use crate::stand_ins::RESOURCE_ANNOTATION;
use crate::stand_ins::{identifiers, must_stay};
use muster_contract::annotations::{KEEP_VALUES_ANNOTATION, REPLACE_ANNOTATION};
use muster_contract::consent::{key_of, object_key};
use muster_contract::manifest::Gvk;
use muster_contract::safeguard::seal;

/// The name of the value that has the first field manager of an object.
const WRITER: &str = "writer";
/// The name of the value that has the AppliedManifestWork which owns an object.
const RECORD: &str = "record";

/// Keeps a survey and its answer well within the size of a work.
pub const OBJECTS_PER_WORK: usize = 200;

/// Returns whether a field manager is that of a work agent. OCM's updates have the name of its program.
pub(crate) fn is_of_any_agent(manager: &str) -> bool {
    manager.starts_with(DEFAULT_FIELD_MANAGER)
        || ["work", "registration-operator"].contains(&manager)
}

/// Returns whether a work could harm an existing object with this manifest.
pub fn includes(manifest: &Value) -> bool {
    Gvk::of(manifest).kind != "Namespace" && !has_kept_values(manifest)
}

fn manifests(spec: &Value) -> &[Value] {
    let all = spec["workload"]["manifests"].as_array();
    all.map_or(&[], Vec::as_slice)
}

/// Returns the keys of the objects in a spec.
pub fn keys(spec: &Value) -> BTreeSet<String> {
    manifests(spec).iter().map(key_of).collect()
}

/// Says why a work must not go back from `old`, which is the spec of a takeover, to `new`. The objects
/// with the keys `elsewhere` are in other works of the set.
pub fn rollback_refusal(old: &Value, new: &Value, elsewhere: &BTreeSet<String>) -> Option<String> {
    let wanted = keys(new);
    let deletable = manifests(old)
        .iter()
        .filter(|it| !must_stay(it) && !may_be_key(it));
    let key = deletable
        .map(key_of)
        .find(|it| !wanted.contains(it) && !elsewhere.contains(it))?;
    Some(format!(
        "the agent would delete {key}, which the set may have taken over; apply a release with that \
         object to keep it, or one without it to delete it"
    ))
}

fn key_in_status(entry: &ManifestCondition) -> String {
    let meta = &entry.resource_meta;
    let gvk = Gvk {
        group: &meta.group,
        version: &meta.version,
        kind: &meta.kind,
    };
    object_key(gvk, &meta.namespace, &meta.name)
}

/// Returns the keys of the objects that a work has failed to apply. Someone else may have created them since.
pub fn unapplied(status: &ManifestWorkStatus) -> BTreeSet<String> {
    let has_failed = |it: &&ManifestCondition| {
        find(&it.conditions, MANIFEST_APPLIED).is_some_and(|it| it.status != TRUE)
    };
    status
        .resource_status
        .manifests
        .iter()
        .filter(has_failed)
        .map(key_in_status)
        .collect()
}

/// Returns the manifests of the spec `new` that `old` lacks or has not applied, and that could harm an
/// object unasked. An update strategy that the user has written for an object is permission.
pub fn unknown<'a>(old: &Value, unapplied: &BTreeSet<String>, new: &'a Value) -> Vec<&'a Value> {
    let known = manifests(old).iter().map(key_of);
    let known: BTreeSet<_> = known.filter(|it| !unapplied.contains(it)).collect();
    let entries = Vec::<ManifestConfigOption>::deserialize(&new["manifestConfigs"]);
    let entries = entries.unwrap_or_default();
    let mut configs = ManifestConfigs::new(&entries);
    let mut is_permitted = |id: &Value| {
        let field = |name| id[name].as_str().unwrap_or_default();
        let found = configs.find(ObjectId {
            group: field("group"),
            resource: field("resource"),
            namespace: field("namespace"),
            name: field("name"),
        });
        found.is_ok_and(|it| it.has_own_strategy)
    };
    let all: Vec<&Value> = manifests(new).iter().collect();
    all.iter()
        .copied()
        .filter(|it| includes(it) && !known.contains(&key_of(it)))
        .filter(|it| !identifiers(it, &all).iter().any(&mut is_permitted))
        .collect()
}

/// Says why the `found` objects forbid a write, if one of them belongs to no work.
pub fn refusal(found: &[Existing]) -> Option<String> {
    let foreign = found.iter().filter(|it| it.is_foreign).map(|it| &*it.key);
    let foreign = foreign.collect::<Vec<_>>().join(", ");
    (!foreign.is_empty()).then(|| {
        format!(
            "muster did not create {foreign}, and the agent would overwrite that and delete it with \
             the set; if that is meant, use --take-over, or set adoptionPolicy: Always"
        )
    })
}

/// Says why the `found` objects forbid a write, if one of these manifests would replace the values of a key.
pub fn key_refusal<'a>(
    found: &[Existing],
    added: impl IntoIterator<Item = &'a Value>,
) -> Option<String> {
    let keys = added
        .into_iter()
        .filter(|it| may_be_key(it) && Replacement::of(it) != Replacement::Any);
    let key = keys
        .map(key_of)
        .find(|key| found.iter().any(|it| it.key == *key))?;
    Some(format!(
        "{key} exists, and may be the key to a claim; give its manifest the annotation \
         {KEEP_VALUES_ANNOTATION} or {REPLACE_ANNOTATION} with the value \"true\""
    ))
}

/// Returns the spec of a work that reads the objects of these manifests. `all` has the CRDs of their work.
pub fn spec(manifests: &[&Value], all: &[&Value]) -> Value {
    let stub = |it: &&Value| {
        let mut metadata = it["metadata"].as_object().cloned().unwrap_or_default();
        metadata.retain(|field, _| field == "name" || field == "namespace");
        let mut stub =
            json!({"apiVersion": it["apiVersion"], "kind": it["kind"], "metadata": metadata});
        seal(&mut stub);
        stub
    };
    let path = json!({"name": WRITER, "path": ".metadata.managedFields[0].manager"});
    let record = r#".metadata.ownerReferences[?(@.kind=="AppliedManifestWork")].name"#;
    let record = json!({"name": RECORD, "path": record});
    let configs = manifests
        .iter()
        .flat_map(|it| identifiers(it, all))
        .map(|identifier| {
            json!({"resourceIdentifier": identifier, "updateStrategy": {"type": "ReadOnly"},
            "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [path, record]}]})
        });
    json!({"workload": {"manifests": manifests.iter().map(stub).collect::<Value>()},
        "manifestConfigs": configs.collect::<Value>()})
}

/// An object that exists, or that the agent has tried to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Existing {
    /// Its kind, namespace and name.
    pub key: String,
    /// Whether it comes from something else than a work.
    pub is_foreign: bool,
    /// The names of the AppliedManifestWorks that own it. Each ends with the name of its work.
    pub records: Vec<String>,
    /// Its resource, if the agent has tried that, because no stand-in has named it.
    pub misnamed: Option<String>,
}

/// Explains why a work must not be written even for a takeover: no rule would keep one of its objects.
pub fn misnamed_refusal(found: &[Existing]) -> Option<String> {
    found.iter().find_map(|it| {
        let (key, resource) = (&it.key, it.misnamed.as_ref()?);
        Some(format!(
            "the hub cannot guess the resource of {key}, so the agent would delete it with the set; \
             give its manifest the annotation {RESOURCE_ANNOTATION}: {resource}"
        ))
    })
}

/// Returns the objects that exist, once the agent has looked.
pub fn existing(status: &ManifestWorkStatus) -> Option<Vec<Existing>> {
    let entries = &status.resource_status.manifests;
    let has_failed = |it: &ManifestCondition| {
        find(&it.conditions, MANIFEST_APPLIED).is_some_and(|it| it.status != TRUE)
    };
    // Only an object whose type the cluster lacks is known not to exist before the agent has looked.
    let is_open = |it: &ManifestCondition| {
        find(&it.conditions, MANIFEST_AVAILABLE).is_none()
            && !(has_failed(it) && it.resource_meta.resource.is_empty())
    };
    if entries.is_empty() || entries.iter().any(is_open) {
        return None;
    }
    let is_there = |it: &ManifestCondition| {
        find(&it.conditions, MANIFEST_AVAILABLE).is_some_and(|it| it.status == TRUE)
    };
    let misnamed = |it: &ManifestCondition| {
        let meta = &it.resource_meta;
        let is_written = has_failed(it) && is_custom(&meta.group) && !meta.resource.is_empty();
        is_written.then(|| meta.resource.clone())
    };
    let all = entries.iter();
    let all = all.filter(|it| is_there(it) || misnamed(it).is_some());
    let all = all.map(|it| {
        // With the gate RawFeedbackJsonString, several matches come as a list. Otherwise only the first.
        let texts = |name: &str| -> Option<Vec<String>> {
            let mut values = it.status_feedback.values.iter();
            let value = &values.find(|it| it.name == name)?.value;
            let list = || serde_json::from_str(value.json_raw.as_deref()?).ok();
            value.string.clone().map(|it| vec![it]).or_else(list)
        };
        Existing {
            key: key_in_status(it),
            is_foreign: !texts(WRITER).is_some_and(|all| all.iter().any(|it| is_of_any_agent(it))),
            records: texts(RECORD).unwrap_or_default(),
            misnamed: misnamed(it),
        }
    });
    Some(all.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_whose_stub_was_refused_may_exist() {
        let found = |resource: &str, conditions: &[(&str, &str)]| {
            let condition = |(kind, status): &(&str, &str)| {
                json!({"type": kind, "status": status, "reason": "Checked", "message": "",
                    "lastTransitionTime": "1970-01-01T00:00:00Z"})
            };
            let meta = json!({"ordinal": 0, "group": "a.org", "version": "v1", "kind": "Db",
                "resource": resource, "namespace": "shop", "name": "one"});
            let conditions: Value = conditions.iter().map(condition).collect();
            let entry = json!({"resourceMeta": meta, "conditions": conditions});
            let status = json!({"resourceStatus": {"manifests": [entry]}});
            existing(&serde_json::from_str(&status.to_string()).unwrap())
        };
        let refused = ("Applied", "False");
        assert_eq!(found("", &[refused]), Some(Vec::new()));
        assert_eq!(found("datenbanken", &[refused]), None);
        assert!(found("datenbanken", &[refused, ("Available", "True")]).unwrap()[0].is_foreign);
        let absent = found("datenbanken", &[refused, ("Available", "False")]).unwrap();
        let refusal = misnamed_refusal(&absent).unwrap();
        assert!(refusal.ends_with("muster.dev/resource: datenbanken"));
    }

    #[test]
    fn an_annotation_or_a_crd_names_a_resource() {
        let plain = json!({"apiVersion": "a.org/v1", "kind": "Db", "metadata": {"name": "one"}});
        let mut named = plain.clone();
        named["metadata"]["annotations"] = json!({RESOURCE_ANNOTATION: "datenbanken"});
        let crd =
            json!({"spec": {"group": "a.org", "names": {"kind": "Db", "plural": "datenbanken"}}});
        for spec in [spec(&[&named], &[]), spec(&[&plain], &[&crd])] {
            let id = &spec["manifestConfigs"][0]["resourceIdentifier"];
            assert_eq!(id["resource"], "datenbanken");
        }
    }
}
