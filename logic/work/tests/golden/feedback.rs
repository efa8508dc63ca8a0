//! `feedback.json`: feedback rules, evaluated individually and per manifest.

use anyhow::anyhow;
use jiff::Timestamp;
use muster_api::work::{FeedbackRule, FeedbackValue};
use muster_work::feedback::{
    Feedback, FeedbackLimits, FeedbackPlan, feedback_condition, join_errors,
};
use serde_json::{Value, json};

use crate::records::{check_all, expect_same, load, section, text};

const DATA: &str = include_str!(concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../tests/golden/feedback.json"
));

/// Returns our result for records where we deliberately differ from upstream.
fn deviation(id: &str) -> Option<(Value, Option<&'static str>)> {
    let integer =
        |name: &str, value: i64| json!({"name": name, "type": "Integer", "integer": value});
    let string = |name: &str, value: &str| json!({"name": name, "type": "String", "string": value});
    let raw = |name: &str, json: &str| json!({"name": name, "type": "JsonRaw", "jsonRaw": json});
    let ready = json!([integer("ReadyReplicas", 3), integer("Replicas", 3)]);
    let replicas = [
        ("ReadyReplicas", 2),
        ("Replicas", 3),
        ("AvailableReplicas", 2),
    ];
    Some(match id {
        // Kinds that have well-known values here but not upstream.
        "fb038" => (ready, None),
        "fb039" => (json!([string("LoadBalancerIP", "203.0.113.10")]), None),
        "fs09" => (
            json!([
                string("LoadBalancerIP", "203.0.113.10"),
                string("LoadBalancerHostname", "lb.example.org")
            ]),
            None,
        ),
        "fs10" => (
            json!([
                string("LoadBalancerIP", "203.0.113.10"),
                string("LoadBalancerHostname", "lb.example.org"),
                string("ip", "10.96.12.7"),
            ]),
            None,
        ),
        "fb024" => (json!([integer("JobSucceeded", 1)]), None),
        "fb235" => (
            json!([]),
            Some(
                "[failed to parse json path [ of a with error: unterminated array, \
                 failed to find value for b with error: not in range, nothing to end, \
                 failed to parse json path ..x[0 of c with error: unterminated array]",
            ),
        ),
        // Other kinds report only the common values, if they have any.
        "fb014" | "fb015" => (
            json!([
                integer("ReadyReplicas", 2),
                integer("Replicas", 3),
                integer("AvailableReplicas", 1)
            ]),
            None,
        ),
        "fb031" | "fb037" | "fb040" | "fb041" | "fb042"
        // A wildcard on a string matches nothing, rather than its bytes.
        | "fb160" | "fb161"
        // Null, missing and empty are equivalent and not errors. Upstream panics on the last four.
        | "fb092" | "fb093" | "fb172" | "fb173" | "fb182" | "fb183" | "fb184" | "fb185" => {
            (json!([]), None)
        }
        // Integers that overflow `i64` are reported exactly or as errors.
        "fb045" => (
            json!([
                integer("ReadyReplicas", i64::MAX),
                integer("Replicas", -1),
                raw("AvailableReplicas", "9223372036854775808"),
            ]),
            None,
        ),
        "fb059" => (json!([raw("v", "9223372036854775808")]), None),
        "fb013" => (
            json!([integer("ReadyReplicas", i64::MAX), integer("Replicas", -1)]),
            Some(
                "the value for AvailableReplicas is an integer outside the int64 range, but only a \
                 string, a boolean or a 64-bit integer can be reported without the feature \
                 gate RawFeedbackJsonString",
            ),
        ),
        "fb058" => (
            json!([]),
            Some(
                "the value for v is an integer outside the int64 range, but only a string, a boolean \
                 or a 64-bit integer can be reported without the feature gate \
                 RawFeedbackJsonString",
            ),
        ),
        // The first non-null match is used.
        "fb126" => (json!([integer("v", 1)]), None),
        "fb061" | "fb203" => (
            json!([]),
            Some("the value for v contains a number too large to report exactly"),
        ),
        // Limits are unsigned here, while upstream's flag accepts -1.
        "fb208" => (
            json!([]),
            Some(
                "the length of returned json raw string for name m is larger than the maximum length 0",
            ),
        ),
        // A duplicate name would make the API server reject the status.
        "fb221" | "fb222" => (
            json!([integer("a", 3)]),
            Some("the value name a is used more than once"),
        ),
        "fs13" => (
            replicas
                .iter()
                .map(|(name, value)| integer(name, *value))
                .collect(),
            Some("the value name ReadyReplicas is used more than once"),
        ),
        _ => return None,
    })
}

/// Translates an upstream type error to ours, which names the actual and the supported types.
fn translate_error(error: &str) -> String {
    const FOUND: [(&str, &str); 4] = [
        ("map[string]interface {}", "an object"),
        ("[]interface {}", "a list"),
        ("float64", "a floating-point number"),
        ("int", "a numeric literal in the path"),
    ];
    let parts = error.split("the type ").map(|part| {
        let ours = FOUND.iter().find_map(|(go, ours)| {
            let rest = part.strip_prefix(go)?.strip_prefix(" of the value for ")?;
            let (name, rest) = rest.split_once(" is not found")?;
            Some(format!(
                "the value for {name} is {ours}, but only a string, a boolean or a 64-bit \
                 integer can be reported without the feature gate RawFeedbackJsonString{rest}"
            ))
        });
        ours.unwrap_or_else(|| part.to_owned())
    });
    parts.collect()
}

#[test]
fn rule_results_match_upstream() {
    let data = load(DATA);
    check_all(section(&data, "records"), 238, |record| {
        let (values, error) = evaluate(&data, record, &json!([record["rule"]]));
        if let Some(outcomes) = record["outcomes"].as_array() {
            // Upstream is nondeterministic here. We always produce the same one of its outcomes.
            let ours = json!({"values": values, "error": error});
            let is_ours = |outcome: &Value| {
                let translated = outcome["error"].as_str().map(translate_error);
                json!({"values": outcome["values"], "error": translated}) == ours
            };
            return if outcomes.iter().any(is_ours) {
                Ok(())
            } else {
                Err(anyhow!("{ours}"))
            };
        }
        let upstream = || {
            let error = record["error"].as_str().map(translate_error);
            (record["values"].clone(), error)
        };
        let expected = deviation(text(record, "id")).map_or_else(upstream, |(values, error)| {
            (values, error.map(str::to_owned))
        });
        expect_same(&expected, &(values, error))
    });
}

#[test]
fn sync_conditions_match_upstream() {
    let data = load(DATA);
    check_all(section(&data, "syncs"), 16, |record| {
        let (values, error) = evaluate(&data, record, &record["rules"]);
        let plan = plan(&record["rules"]);
        let feedback = Feedback {
            notes: Vec::new(),
            errors: Vec::from_iter(error.clone()),
            ..Feedback::default()
        };
        let condition = feedback_condition(&plan, &feedback, Timestamp::UNIX_EPOCH);
        let condition = json!({
            "type": condition.type_, "status": condition.status,
            "reason": condition.reason, "message": condition.message,
        });
        let Some((expected, error)) = deviation(text(record, "id")) else {
            let mut upstream = record["condition"].clone();
            if let Some(message) = upstream["message"].as_str() {
                upstream["message"] = translate_error(message).into();
            }
            return expect_same(&(&record["values"], &upstream), &(&values, &condition));
        };
        expect_same(
            &(&expected, error.is_none()),
            &(&values, condition["status"] == "True"),
        )
    });
}

fn plan(rules: &Value) -> FeedbackPlan {
    let rules: Option<Vec<FeedbackRule>> = serde_json::from_value(rules.clone()).unwrap();
    FeedbackPlan::compile(&rules.unwrap_or_default())
}

fn evaluate(data: &Value, record: &Value, rules: &Value) -> (Value, Option<String>) {
    let limits = FeedbackLimits {
        raw_json: record["rawJson"] == true,
        max_json_raw_bytes: usize::try_from(record["maxRaw"].as_i64().unwrap()).unwrap_or(0),
    };
    let object = &data["objects"][text(record, "object")];
    let feedback = plan(rules).evaluate(object, limits);
    let error = (!feedback.errors.is_empty()).then(|| join_errors(&feedback.errors));
    (flatten(&feedback.values), error)
}

/// Converts values to the format of the golden records.
fn flatten(values: &[FeedbackValue]) -> Value {
    let flat = |value: &FeedbackValue| {
        let mut flat = serde_json::to_value(&value.value).unwrap();
        flat["name"] = value.name.clone().into();
        flat
    };
    values.iter().map(flat).collect()
}
