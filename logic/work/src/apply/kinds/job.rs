//! Job: generated fields are preserved. A Job is never recreated, because it would run again.

use serde_json::Value;

use super::fields::{Object, entries, object, preserve};
use super::rule::Rule;

/// Labels that the cluster generates to identify a Job's pods.
const GENERATED_LABELS: [&str; 4] = [
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
    "controller-uid",
    "job-name",
];

/// Differs from upstream: upstream's updates lack the generated selector and labels, so the server
/// rejects all of them, even one that only suspends the Job. Here only changes that the server
/// forbids are rejected, and the error names the field.
#[derive(Debug)]
pub(super) struct Job;

impl Rule for Job {
    fn preserve(&self, desired: &mut Object, live: &Object) {
        let Some(Value::Object(live)) = live.get("spec") else {
            return;
        };
        let Some(spec) = object(desired, "spec") else {
            return;
        };
        // The server sets this permanently if neither it nor `parallelism` was specified.
        preserve(spec, live, "completions");
        if spec.get("manualSelector") == Some(&Value::Bool(true)) {
            return;
        }
        preserve(spec, live, "selector");
        let labels = live
            .get("template")
            .and_then(|template| template.get("metadata")?.get("labels")?.as_object());
        if let Some(labels) = labels
            && GENERATED_LABELS.iter().any(|key| labels.contains_key(*key))
            && let Some(template) = object(spec, "template")
            && let Some(metadata) = entries(template, "metadata")
            && let Some(desired) = entries(metadata, "labels")
        {
            for key in GENERATED_LABELS {
                preserve(desired, labels, key);
            }
        }
    }

    /// Defaults to applied: fields cannot be removed from the template, so an update would not
    /// help.
    fn is_applied(&self, _live: &Object, _desired: &Object, known: Option<bool>) -> bool {
        known.unwrap_or(true)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn kept(desired: &Value, live: &Value) -> Value {
        let mut desired = desired.as_object().unwrap().clone();
        Job.preserve(&mut desired, live.as_object().unwrap());
        desired.into()
    }

    #[test]
    fn generated_immutable_fields_are_preserved() {
        let labels = json!({"job-name": "pi", "controller-uid": "u"});
        let live = json!({"spec": {"completions": 1, "parallelism": 1,
            "selector": {"matchLabels": {"controller-uid": "u"}},
            "template": {"metadata": {"labels": labels}}}});
        let desired = json!({"spec": {"parallelism": 2, "template": {}}});
        let mut expected = live.clone();
        expected["spec"]["parallelism"] = 2.into();
        assert_eq!(kept(&desired, &live), expected);
        let explicit = json!({"spec": {"completions": 5, "template": {}}});
        assert_eq!(kept(&explicit, &live)["spec"]["completions"], 5);
    }

    #[test]
    fn a_manual_selector_is_not_merged() {
        let live = json!({"spec": {"completions": 1, "selector": {"matchLabels": {"a": "b"}},
            "template": {"metadata": {"labels": {"a": "b", "job-name": "pi"}}}}});
        let desired = json!({"spec": {"manualSelector": true, "template": {}}});
        let mut expected = desired.clone();
        expected["spec"]["completions"] = 1.into();
        assert_eq!(kept(&desired, &live), expected);
    }
}
