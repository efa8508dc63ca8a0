//! The languages that a work can contain.

use jiff::Timestamp;
use muster_api::work::ConditionRule;
use muster_apimachinery::jsonpath::JsonPath;
use muster_contract::manifest::Gvk;
use muster_fuzz::Corpus;
use muster_work::apply::server_side::IgnoreFields;
use muster_work::condition_rules::RulePlan;
use serde_json::{Value, json};

use crate::corpora::{golden, golden_objects, values_of};

/// Returns the texts in the fields of this name.
fn texts(key: &str, name: &str) -> Vec<String> {
    let values = values_of(key, &golden(name)).into_iter();
    let values = values.flat_map(|value| value.as_array().cloned().unwrap_or_else(|| vec![value]));
    values
        .filter_map(|value| value.as_str().map(str::to_owned))
        .collect()
}

#[test]
fn fuzz_json_paths() {
    let objects = golden_objects("jsonpath");
    Corpus::text(texts("expr", "jsonpath")).fuzz_text(|text| {
        if let Ok(path) = JsonPath::parse(text) {
            for object in &objects {
                let _ = path.eval(object);
            }
        }
    });
}

#[test]
fn fuzz_cel() {
    let object = &golden("conditions")["objects"]["deploy"];
    Corpus::text(texts("celExpressions", "conditions"))
        .short_run(500)
        .fuzz_text(|text| {
            let rule = json!({"condition": "Ready", "type": "CEL", "celExpressions": [text]});
            let rule: ConditionRule = serde_json::from_value(rule).unwrap();
            let conditions = RulePlan::compile(&[rule], Gvk::of(object)).evaluate(
                object,
                1,
                Timestamp::UNIX_EPOCH,
            );
            // The limit of the ManifestWork CRD.
            assert!(
                conditions
                    .iter()
                    .all(|it| it.message.chars().count() <= 32_768)
            );
        });
}

#[test]
fn fuzz_jq() {
    let object: &Value = &golden("conditions")["objects"]["deploy"];
    Corpus::text([
        ".spec.replicas, .metadata.labels[\"app.kubernetes.io/name\"]?",
        ".spec.template.spec.containers[] | select(.name == \"app\" and (.image | test(\"^a+\"))) | .env[1:-1]",
        ".. | select(type == \"number\" and . * 2 % 3 > 1)",
        "if (.spec | has(\"paused\")) then .spec.paused else getpath([\"a\", 0]) // empty end",
        "first(.status.conditions[] as $c | .status[$c.type | ascii_downcase | ltrimstr(\"a\")])",
        "def f: .[]?; limit(3; recurse(f)) | select(tostring | split(\"a\") | length > 1)",
    ])
    .short_run(300)
    .fuzz_text(|text| {
        let config = json!({"ignoreFields": [{"condition": "OnSpokePresent", "jqPathExpressions": [text]}]});
        if let Ok(ignore) = IgnoreFields::compile(&serde_json::from_value(config).unwrap()) {
            let _ = ignore.spec_hash(object);
        }
    });
}
