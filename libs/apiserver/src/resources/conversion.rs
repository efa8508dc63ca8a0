//! Converts objects between the versions of their kind.

use serde_json::{Value, json};

use crate::model::go_types::{Struct, normalize};
use crate::model::object::Json;
use crate::model::path::Path;

/// The fields of an Event that have another name in `events.k8s.io`.
pub(crate) const EVENT_FIELDS: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
];

/// Holds what `autoscaling/v1` cannot express, so that an update in v1 does not lose it.
pub(crate) const V2_ANNOTATION: &str = "muster.dev/autoscaling-v2";

/// Converts an object to `api_version`. A custom resource only changes that field.
pub(crate) fn convert(object: &mut Value, api_version: &str) {
    let from = std::mem::replace(&mut object["apiVersion"], api_version.into());
    match (from.text(), api_version) {
        ("v1", "events.k8s.io/v1") => rename(object, EVENT_FIELDS),
        ("events.k8s.io/v1", "v1") => rename(object, EVENT_FIELDS.map(|(old, new)| (new, old))),
        ("autoscaling/v2", "autoscaling/v1") => autoscaler_to_v1(object),
        ("autoscaling/v1", "autoscaling/v2") => autoscaler_to_v2(object),
        _ => return,
    }
    if let Some(ty) = Struct::of_kind(api_version, object["kind"].text()) {
        // This only adjusts empty fields. Decoding reports wrong types.
        let _ = normalize(ty, object, Path::ROOT);
    }
}

fn rename(object: &mut Value, names: [(&str, &str); 7]) {
    for (from, to) in names {
        let value = object.remove(from);
        object.set(to, value);
    }
}

/// Returns the `autoscaling/v2` metric for a target CPU utilization.
pub(crate) fn cpu_target(percent: &Value) -> Value {
    json!({"type": "Resource", "resource": {"name": "cpu",
        "target": {"type": "Utilization", "averageUtilization": percent}}})
}

fn autoscaler_to_v1(object: &mut Value) {
    let mut rest = Value::Null;
    for (part, metrics, value, percent, other) in [
        (
            "spec",
            "metrics",
            "target",
            "targetCPUUtilizationPercentage",
            "behavior",
        ),
        (
            "status",
            "currentMetrics",
            "current",
            "currentCPUUtilizationPercentage",
            "conditions",
        ),
    ] {
        let mut cpu = Value::Null;
        object[part].retain_items(metrics, |metric| {
            if !cpu.is_null() || metric["resource"]["name"] != "cpu" {
                return true;
            }
            cpu = metric["resource"][value]["averageUtilization"].clone();
            cpu.is_null()
        });
        object[part].set(percent, cpu);
        let mut kept = Value::Null;
        for field in [metrics, other] {
            kept.set(field, object[part].remove(field));
        }
        rest.set(part, kept);
    }
    if !rest.is_null() {
        object["metadata"]["annotations"].set(V2_ANNOTATION, rest.to_string());
    }
}

fn autoscaler_to_v2(object: &mut Value) {
    let annotation = object["metadata"]["annotations"].remove(V2_ANNOTATION);
    let mut rest: Value = annotation.text().parse().unwrap_or_default();
    let v2 = Struct::of_kind("autoscaling/v2", "HorizontalPodAutoscaler");
    if v2.is_some_and(|ty| normalize(ty, &mut rest, Path::ROOT).is_ok()) {
        for (part, field) in [
            ("spec", "metrics"),
            ("spec", "behavior"),
            ("status", "currentMetrics"),
            ("status", "conditions"),
        ] {
            object[part].set(field, rest[part].remove(field));
        }
    }
    if let target @ Value::Number(_) = object["spec"].remove("targetCPUUtilizationPercentage") {
        object["spec"].add_item("metrics", cpu_target(&target));
    }
    if let current @ Value::Number(_) = object["status"].remove("currentCPUUtilizationPercentage") {
        let resource = json!({"name": "cpu", "current": {"averageUtilization": current}});
        object["status"].add_item(
            "currentMetrics",
            json!({"type": "Resource", "resource": resource}),
        );
    }
    object["spec"].set_default("metrics", [cpu_target(&json!(80))]);
}
