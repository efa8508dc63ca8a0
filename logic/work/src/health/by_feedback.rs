//! Judges workloads in the hub, for an agent that reports feedback and knows no health.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use muster_api::conditions::{FALSE, TRUE, find};
use muster_api::constants::{WORK_AVAILABLE, WORK_DEGRADED, WORK_PROGRESSING};
use muster_api::work::{FeedbackValue, ManifestResourceMeta};
use muster_contract::annotations::{FEEDBACK_ANNOTATION, HEALTH_ANNOTATION};
use muster_contract::hash::value_hash;
use muster_contract::manifest::Gvk;
use muster_contract::reasons::HEALTH_EVALUATED;
use serde_json::{Value, json};

use super::state::Health;

/// Starts the name of each value that the hub has asked for.
pub const PREFIX: &str = "muster-health";

/// Stands for the annotation by which an object asks not to be judged.
const CHECK: &str = "check";
/// Stands for the annotation that [`stamp`] writes.
const STAMP: &str = "stamp";
const COMMON: [&str; 4] = [
    "metadata.generation",
    "status.observedGeneration",
    CHECK,
    STAMP,
];
/// The resource and the kind of each workload, and the fields that its health depends on.
const WORKLOADS: [(&str, &str, &[&str]); 3] = [
    (
        "deployments",
        "Deployment",
        &[
            "spec.replicas",
            "status.replicas",
            "status.updatedReplicas",
            "status.readyReplicas",
            "status.availableReplicas",
            "Available.status",
            "Progressing.reason",
        ],
    ),
    (
        "statefulsets",
        "StatefulSet",
        &[
            "spec.replicas",
            "spec.updateStrategy.type",
            "spec.updateStrategy.rollingUpdate.partition",
            "status.replicas",
            "status.currentReplicas",
            "status.updatedReplicas",
            "status.readyReplicas",
            "status.currentRevision",
            "status.updateRevision",
        ],
    ),
    (
        "daemonsets",
        "DaemonSet",
        &[
            "spec.updateStrategy.type",
            "status.desiredNumberScheduled",
            "status.currentNumberScheduled",
            "status.updatedNumberScheduled",
            "status.numberAvailable",
            "status.numberReady",
        ],
    ),
];

/// Returns the type and the field, if a name stands for a field of a condition.
fn condition(field: &str) -> Option<(&str, &str)> {
    field
        .split_once('.')
        .filter(|it| it.0.starts_with(char::is_uppercase))
}

/// Returns the resource of a workload, and the feedback rule that its health needs.
pub fn rules_for(manifest: &Value) -> Option<(&'static str, Value)> {
    let Gvk { group, kind, .. } = Gvk::of(manifest);
    let (resource, _, fields) = WORKLOADS
        .iter()
        .find(|it| it.1 == kind && group == "apps")?;
    let annotation = |key: &str| format!(".metadata.annotations.{}", key.replace('.', "\\."));
    let paths = COMMON.iter().chain(*fields).map(|field| {
        let path = match condition(field) {
            Some((type_, field)) => format!(".status.conditions[?(@.type==\"{type_}\")].{field}"),
            None if *field == CHECK => annotation(HEALTH_ANNOTATION),
            None if *field == STAMP => annotation(FEEDBACK_ANNOTATION),
            None => format!(".{field}"),
        };
        json!({"name": format!("{PREFIX}.{field}"), "path": path})
    });
    let paths: Vec<_> = paths.collect();
    Some((resource, json!({"type": "JSONPaths", "jsonPaths": paths})))
}

fn stamp_prefix(kind: &str, namespace: &str, name: &str) -> String {
    format!("{kind}/{namespace}/{name}@")
}

/// Marks the manifest of a workload, so that its feedback says which manifest it is for. OCM's agent
/// reports a new generation together with the feedback from before it.
pub(crate) fn stamp(manifest: &mut Value) {
    let text = |field: &str| manifest["metadata"][field].as_str().unwrap_or_default();
    let prefix = stamp_prefix(Gvk::of(manifest).kind, text("namespace"), text("name"));
    let hash = value_hash(&*manifest);
    let hash = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    if let Some(metadata) = manifest.get_mut("metadata").filter(|it| it.is_object()) {
        let annotations = &mut metadata["annotations"];
        if annotations.is_null() || annotations.is_object() {
            annotations[FEEDBACK_ANNOTATION] = format!("{prefix}{hash:08x}").into();
        }
    }
}

/// Gives a workload's manifest the form that it has both with and without the hub's stamp.
pub fn unstamp(manifest: &mut Value) {
    if rules_for(manifest).is_none() {
        return;
    }
    if let Some(Value::Object(metadata)) = manifest.get_mut("metadata") {
        let is_empty = match metadata.get_mut("annotations") {
            Some(Value::Object(all)) => {
                all.remove(FEEDBACK_ANNOTATION);
                all.is_empty()
            }
            other => other.is_some_and(|it| it.is_null()),
        };
        if is_empty {
            metadata.remove("annotations");
        }
    }
}

/// Returns the stamps in a spec, which is compact JSON. Those of the hub need no escapes.
fn stamps(spec: &str) -> Vec<&str> {
    let key = format!("\"{FEEDBACK_ANNOTATION}\":\"");
    // Much faster than a split, and most specs have none.
    if !spec.contains(FEEDBACK_ANNOTATION) {
        return Vec::new();
    }
    let texts = spec.split(key.as_str()).skip(1);
    let stamps = texts.filter_map(|it| Some(it.split_once('"')?.0));
    stamps.filter(|it| !it.contains('\\')).collect()
}

/// Returns values whose JSON has the same stamps as a spec, and [`PREFIX`] if the spec has that.
pub fn traces(spec: &str) -> Vec<Value> {
    let stamps = stamps(spec).into_iter();
    let stamps = stamps.map(|it| json!({FEEDBACK_ANNOTATION: it}));
    let prefix = spec.contains(PREFIX).then(|| Value::from(PREFIX));
    stamps.chain(prefix).collect()
}

/// Judges a workload of a `spec`, which is compact JSON, by its feedback. Returns `None` for any other
/// object.
pub fn judge(meta: &ManifestResourceMeta, values: &[FeedbackValue], spec: &str) -> Option<Health> {
    let (group, version, kind) = (&*meta.group, &*meta.version, &*meta.kind);
    WORKLOADS
        .iter()
        .find(|it| it.1 == kind && group == "apps")?;
    let (mut object, mut conditions) = (Value::Null, Vec::new());
    let (stamps, prefix) = (
        stamps(spec),
        stamp_prefix(kind, &meta.namespace, &meta.name),
    );
    let mut is_old = stamps.iter().any(|it| it.starts_with(&prefix));
    for FeedbackValue { name, value } in values {
        let field = name
            .strip_prefix(PREFIX)
            .and_then(|it| it.strip_prefix('.'));
        let mut known = WORKLOADS.iter().flat_map(|it| it.2).chain(&COMMON);
        let Some(field) = field.filter(|it| known.any(|known| known == it)) else {
            continue;
        };
        let value = value
            .integer
            .map_or_else(|| json!(value.string), Value::from);
        match condition(field) {
            Some((type_, field)) => conditions.push(json!({"type": type_, field: value})),
            None if field == STAMP => {
                is_old &= !value.as_str().is_some_and(|it| stamps.contains(&it));
            }
            None if field == CHECK => object["metadata"]["annotations"][HEALTH_ANNOTATION] = value,
            None => *field.split('.').fold(&mut object, |it, step| &mut it[step]) = value,
        }
    }
    if is_old || object.is_null() {
        return Some(Health::progressing("", "its agent has yet to report on it"));
    }
    object["status"]["conditions"] = conditions.into();
    Some(Health::of(
        Gvk {
            group,
            version,
            kind,
        },
        &object,
    ))
}

/// Adds `Progressing` and `Degraded` to the conditions of a work, unless its own rules have set those.
/// Feedback has no times, so neither has one.
pub fn summarize(all: &[(&ManifestResourceMeta, Health)], conditions: &mut Vec<Condition>) {
    let has_rules = find(conditions, WORK_PROGRESSING).or(find(conditions, WORK_DEGRADED));
    let available = find(conditions, WORK_AVAILABLE).filter(|_| has_rules.is_none());
    let Some(available) = available.filter(|_| !all.is_empty()).cloned() else {
        return;
    };
    let failed = all.iter().find(|it| it.1.is_failed());
    let worst = failed.or_else(|| all.iter().find(|it| it.1 != Health::Succeeded));
    let message = match worst {
        Some((meta, Health::Progressing(cause) | Health::Failed(cause))) => {
            format!(
                "{} {}/{}: {}",
                meta.kind, meta.namespace, meta.name, cause.text
            )
        }
        _ if available.status != TRUE => available.message.clone(),
        _ => String::new(),
    };
    let is_progressing = worst.is_some() || available.status != TRUE;
    for (type_, is_true) in [
        (WORK_PROGRESSING, is_progressing),
        (WORK_DEGRADED, failed.is_some()),
    ] {
        conditions.push(Condition {
            type_: type_.to_owned(),
            status: if is_true { TRUE } else { FALSE }.to_owned(),
            reason: HEALTH_EVALUATED.to_owned(),
            message: message.clone(),
            last_transition_time: Time(Timestamp::UNIX_EPOCH),
            ..available.clone()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta(kind: &str) -> ManifestResourceMeta {
        serde_json::from_value(
            json!({"ordinal": 0, "group": "apps", "version": "v1", "kind": kind}),
        )
        .unwrap()
    }

    #[test]
    fn a_deployment_is_healthy_once_its_new_pods_are_available() {
        let judged = |available: i64, reason: &str| {
            let counts = [
                "metadata.generation",
                "status.observedGeneration",
                "status.replicas",
            ];
            let counts = counts
                .into_iter()
                .chain(["status.updatedReplicas"])
                .map(|it| (it, 1));
            let ready = ["status.readyReplicas", "status.availableReplicas"];
            let counts = counts.chain(ready.map(|it| (it, available)));
            let counts = counts.map(|(it, n)| (it, json!({"type": "Integer", "integer": n})));
            let texts = [("Available.status", "True"), ("Progressing.reason", reason)];
            let texts = texts.map(|(it, text)| (it, json!({"type": "String", "string": text})));
            let value =
                |(it, value)| json!({"name": format!("{PREFIX}.{it}"), "fieldValue": value});
            let all: Value = counts.chain(texts).map(value).collect();
            let all: Vec<FeedbackValue> = serde_json::from_value(all).unwrap();
            judge(&meta("Deployment"), &all, "").unwrap()
        };
        assert_eq!(judged(1, "NewReplicaSetAvailable"), Health::Succeeded);
        assert!(matches!(
            judged(0, "ReplicaSetUpdated"),
            Health::Progressing(_)
        ));
        assert!(judged(0, "ProgressDeadlineExceeded").is_failed());
        assert_ne!(judge(&meta("Deployment"), &[], ""), Some(Health::Succeeded));
        assert_eq!(judge(&meta("ReplicaSet"), &[], ""), None);
    }

    #[test]
    fn feedback_counts_only_for_the_manifest_that_it_is_from() {
        let manifest = |image: &str| json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {}, "spec": {"image": image}});
        let (mut old, mut new) = (manifest("web:1"), manifest("web:2"));
        stamp(&mut old);
        stamp(&mut new);
        let value = |name: &str, text: &Value| json!({"name": format!("{PREFIX}.{name}"), "fieldValue": {"type": "String", "string": text}});
        let values = json!([
            value(STAMP, &old["metadata"]["annotations"][FEEDBACK_ANNOTATION]),
            value(CHECK, &json!("ignore")),
        ]);
        let values: Vec<FeedbackValue> = serde_json::from_value(values).unwrap();
        let judged = |spec: &Value| judge(&meta("Deployment"), &values, &spec.to_string());
        let waiting = Some(Health::progressing("", "its agent has yet to report on it"));
        assert_eq!(judged(&new), waiting);
        assert_ne!(judged(&old), waiting);
        unstamp(&mut new);
        assert_eq!(new, manifest("web:2"));
    }
}
