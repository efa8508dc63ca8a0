//! Manifests, and objects that an agent reads from its cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::work::{FeedbackRule, ServerSideApplyConfig};
use muster_apimachinery::fieldpath::FieldSet;
use muster_contract::manifest::{Gvk, ParsedManifest};
use muster_fuzz::Corpus;
use muster_work::apply::Desired;
use muster_work::apply::server_side::{IgnoreFields, Intent};
use muster_work::feedback::{FeedbackLimits, FeedbackPlan};
use muster_work::health::Health;
use serde_json::{Value, json};

use crate::corpora::{golden_objects, objects};

#[test]
fn fuzz_feedback() {
    let rules: Vec<FeedbackRule> = serde_json::from_value(json!([{"type": "WellKnownStatus"},
        {"type": "JSONPaths", "jsonPaths": [
            {"name": "app", "path": ".spec.template.metadata.labels.app"},
            {"name": "available", "path": ".status.conditions[?(@.type==\"Available\")].status"},
            {"name": "paused", "path": ".spec.paused"}]}]))
    .unwrap();
    let plan = FeedbackPlan::compile(&rules);
    let mut deployments = golden_objects("feedback");
    deployments.retain(|object| object["kind"] == "Deployment");
    Corpus::json(deployments).fuzz_json(|object| {
        let values = plan.evaluate(&object, FeedbackLimits::default()).values;
        let names: BTreeSet<_> = values.iter().map(|it| &it.name).collect();
        assert_eq!(names.len(), values.len());
    });
}

#[test]
fn fuzz_health() {
    let mut reported = objects();
    reported.retain(|object| object.get("status").is_some());
    Corpus::json(reported).fuzz_json(|object| {
        let _ = Health::of(Gvk::of(&object), &object);
    });
}

#[test]
fn fuzz_manifests() {
    let config = ServerSideApplyConfig::default();
    let ignore = Arc::new(IgnoreFields::compile(&config).unwrap());
    Corpus::json(objects()).fuzz_text(|text| {
        let parse = || ParsedManifest::parse(0, text).ok();
        let (Some(manifest), Some(again), Ok(live)) =
            (parse(), parse(), serde_json::from_str(text))
        else {
            return;
        };
        let _ = Desired::new(manifest, true).map(|desired| desired.missing_in(&live));
        let intent = Intent::new(again, true, &config, Arc::clone(&ignore)).unwrap();
        intent.plan(Some(&live), None).unwrap();
    });
}

#[test]
fn fuzz_managed_fields() {
    let fields = json!({"f:metadata": {"f:finalizers": {".": {}, "v:\"a\"": {}}},
        "f:spec": {"f:ports": {"k:{\"port\":80,\"protocol\":\"TCP\"}": {".": {}, "f:name": {}}, "i:3": {}}}});
    Corpus::json([fields]).fuzz_json(|fields| {
        if let Ok(set) = FieldSet::from_json(&fields) {
            let again = FieldSet::from_json(&set.to_json()).unwrap();
            assert!(again.difference(&set).is_empty() && set.difference(&again).is_empty());
        }
    });
}

/// What the Git sink writes must read back as the same object.
#[test]
fn fuzz_yaml_output() {
    Corpus::json(objects())
        .short_run(1_000)
        .fuzz_json(|object| {
            let text = muster_yaml::from_json(&object.to_string()).unwrap();
            assert_eq!(
                serde_saphyr::from_str::<Value>(&text).unwrap(),
                object,
                "{text}"
            );
        });
}
