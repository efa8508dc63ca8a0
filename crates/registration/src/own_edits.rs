//! What a cluster may change in its own ManagedCluster. Labels, taints and a pause decide which works
//! it gets, so they belong to administrators.

use serde_json::Value;

/// The prefix of muster's labels and annotations.
const OURS: &str = "muster.dev/";

/// Returns the first field that a cluster must not change from `old` to `new`. It may add labels that
/// are not `reserved`, and add taints.
pub fn forbidden_field(old: &Value, new: &Value, reserved: &[String]) -> Option<String> {
    let taints = |cluster: &Value| {
        cluster["spec"]["taints"]
            .as_array()
            .cloned()
            .unwrap_or_default()
    };
    let kept = taints(new);
    if taints(old).iter().any(|taint| !kept.contains(taint)) {
        return Some("spec.taints".to_owned());
    }
    let had = |key: &str| old["metadata"]["labels"].get(key).is_some();
    let label = changed(old, new, "labels").find(|key| had(key) || is_reserved(key, reserved));
    if let Some(key) = label {
        return Some(format!("the label {key}"));
    }
    let annotation = changed(old, new, "annotations").find(|key| key.starts_with(OURS));
    annotation.map(|key| format!("the annotation {key}"))
}

/// Returns the first reserved label of a new cluster.
pub fn reserved_label<'a>(cluster: &'a Value, reserved: &[String]) -> Option<&'a str> {
    keys(cluster, "labels").find(|key| is_reserved(key, reserved))
}

/// A pattern is a key, or the start of one and `*`.
fn is_reserved(key: &str, patterns: &[String]) -> bool {
    patterns
        .iter()
        .any(|pattern| match pattern.strip_suffix('*') {
            Some(start) => key.starts_with(start),
            None => key == pattern,
        })
}

fn keys<'a>(cluster: &'a Value, map: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let entries = cluster["metadata"][map].as_object().into_iter().flatten();
    entries.map(|(key, _)| key.as_str())
}

fn changed<'a>(old: &'a Value, new: &'a Value, map: &'a str) -> impl Iterator<Item = &'a str> {
    let all = keys(old, map).chain(keys(new, map));
    all.filter(move |key| old["metadata"][map][key] != new["metadata"][map][key])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cluster_only_adds_what_is_not_reserved() {
        let taint = json!({"key": "drain", "effect": "NoSelect"});
        let old = json!({"spec": {"taints": [taint]},
            "metadata": {"labels": {"tier": "edge"}, "annotations": {"muster.dev/paused": "true"}}});
        let reserved = ["team".to_owned(), "corp/*".to_owned()];
        for (pointer, value, expected) in [
            ("/spec/taints", json!([{"key": "own"}, taint]), None),
            (
                "/spec/taints",
                json!([{"key": "drain"}]),
                Some("spec.taints"),
            ),
            ("/spec", json!({}), Some("spec.taints")),
            (
                "/metadata/labels",
                json!({"tier": "edge", "teams": "a"}),
                None,
            ),
            (
                "/metadata/labels",
                json!({"tier": "core"}),
                Some("the label tier"),
            ),
            ("/metadata/labels", Value::Null, Some("the label tier")),
            (
                "/metadata/labels",
                json!({"tier": "edge", "team": ""}),
                Some("the label team"),
            ),
            (
                "/metadata/labels",
                json!({"tier": "edge", "corp/x": "y"}),
                Some("the label corp/x"),
            ),
            (
                "/metadata/annotations",
                json!({"muster.dev/paused": "true", "own": "a"}),
                None,
            ),
            (
                "/metadata/annotations",
                json!({}),
                Some("the annotation muster.dev/paused"),
            ),
        ] {
            let mut new = old.clone();
            *new.pointer_mut(pointer).unwrap() = value;
            assert_eq!(
                forbidden_field(&old, &new, &reserved).as_deref(),
                expected,
                "{new}"
            );
        }
    }
}
