//! Objects that run once for each version of their manifest: Jobs, and Pods that are hooks.
//!
//! A Job with a time to live may be removed the moment it finishes, also while the agent is down.
//! A finalizer therefore holds it until its result is in the [ledger](super::ledger).
//!
//! Differs from upstream, which creates a missing Job again unless it has a `Complete` rule.

use muster_contract::annotations::RECREATE_ANNOTATION;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::hash::Digest;

/// Holds a Job until its result is recorded.
pub const FINALIZER: &str = "muster.dev/job-result";
/// Annotation on an object that runs to completion, such as a Job: the digest of its manifest.
const MANIFEST_ANNOTATION: &str = "muster.dev/manifest-hash";
/// The longest reason of a failure in the ledger, in characters.
const MAX_REASON_CHARS: usize = 32;

/// A run that has finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    /// The manifest that it ran.
    #[serde(rename = "of")]
    manifest: Digest,
    /// The reason of its failure, and the work's generation at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failed: Option<(String, i64)>,
    /// What its pod has said about the failure. The pod may be deleted with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

impl Ended {
    /// Returns the reason if it has failed.
    pub fn failure(&self) -> Option<&str> {
        self.failed.as_ref().map(|(reason, _)| &**reason)
    }
}

/// The next step of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// None, because this manifest has run.
    Done(Ended),
    /// Apply the manifest.
    Apply,
    /// Delete the earlier run, then apply.
    Restart,
    /// Wait until the earlier run has terminated, then apply.
    Wait,
}

/// One version of a manifest that runs to completion.
#[derive(Debug, Clone)]
pub struct Run {
    digest: Digest,
    /// The manifest without the additions of [`Self::prepare`].
    manifest: Value,
    may_recreate: bool,
    /// Whether it is a hook, which replaces every other run.
    is_hook: bool,
}

/// Returns whether a manifest asks to be recreated if a change is immutable.
pub fn asks_for_recreation(manifest: &Value) -> bool {
    manifest["metadata"]["annotations"][RECREATE_ANNOTATION] == "true"
}

/// Annotates a hook that is a custom resource with its `occasion`. It is created again for each occasion.
pub fn note_occasion(manifest: &mut Value, occasion: &Digest) {
    if let Some(Value::Object(annotations)) = manifest.pointer_mut("/metadata/annotations") {
        annotations.insert(MANIFEST_ANNOTATION.to_owned(), json!(occasion));
    }
}

/// Returns whether an object has the annotation that [`note_occasion`] writes for this occasion.
pub fn has_occasion(live: &Value, occasion: &Digest) -> bool {
    live["metadata"]["annotations"][MANIFEST_ANNOTATION] == json!(occasion)
}

impl Run {
    /// Adds the annotation and the finalizer to a manifest that needs them. A hook runs once for
    /// each `occasion`.
    pub fn prepare(manifest: &mut Value, may_recreate: bool, occasion: Option<&Digest>) -> Self {
        let run = Self {
            digest: match occasion {
                Some(occasion) => Digest::of(&(&manifest, occasion)),
                None => Digest::of(manifest),
            },
            manifest: manifest.clone(),
            may_recreate,
            is_hook: occasion.is_some() && may_recreate,
        };
        let has_ttl = manifest["spec"]["ttlSecondsAfterFinished"].is_number();
        let Some(metadata) = manifest.get_mut("metadata").filter(|it| it.is_object()) else {
            return run;
        };
        let annotations = metadata.get("annotations").unwrap_or(&Value::Null);
        if (has_ttl || may_recreate) && (annotations.is_null() || annotations.is_object()) {
            metadata["annotations"][MANIFEST_ANNOTATION] = json!(run.digest);
        }
        if has_ttl {
            match &mut metadata["finalizers"] {
                Value::Array(all) if all.contains(&json!(FINALIZER)) => {}
                Value::Array(all) => all.push(FINALIZER.into()),
                none @ Value::Null => *none = json!([FINALIZER]),
                // The server rejects finalizers that are not a list.
                _ => {}
            }
        }
        run
    }

    /// Returns whether it replaces every other run of its name.
    pub const fn is_hook(&self) -> bool {
        self.is_hook
    }

    /// Decides the next step from the ledger's entry and the live object.
    ///
    /// A failed run that may be recreated gets another try with each new generation of its work,
    /// since the fix may be in another manifest.
    pub fn next(&self, recorded: Option<&Ended>, live: Option<&Value>, generation: i64) -> Next {
        let recorded = recorded.filter(|it| it.manifest == self.digest);
        let failed = recorded.and_then(|it| it.failed.as_ref());
        let is_retry = self.may_recreate && failed.is_some_and(|(_, at)| *at != generation);
        if let Some(recorded) = recorded.filter(|_| !is_retry) {
            return Next::Done(recorded.clone());
        }
        let Some(live) = live else {
            return Next::Apply;
        };
        let runs = &live["metadata"]["annotations"][MANIFEST_ANNOTATION];
        let is_current = *runs == json!(self.digest) && !is_retry;
        match self.ended(live, generation) {
            Some(ended) if is_current => Next::Done(ended),
            _ if live["metadata"]["deletionTimestamp"].is_string() => Next::Wait,
            _ if self.is_hook && *runs != json!(self.digest) => Next::Restart,
            Some(_) if self.may_recreate && (runs.is_string() || is_retry) => Next::Restart,
            _ => Next::Apply,
        }
    }

    /// Returns the ledger's entry if `live`, which runs this manifest, has finished.
    pub fn ended(&self, live: &Value, generation: i64) -> Option<Ended> {
        let reason = |text: &str| (text.chars().take(MAX_REASON_CHARS).collect(), generation);
        Some(Ended {
            manifest: self.digest.clone(),
            failed: result(live)?.err().map(reason),
            cause: None,
        })
    }

    /// Returns an object that stands in for a removed one, so that rules and health see its result.
    pub fn stand_in(&self, ended: &Ended) -> Value {
        let mut object = self.manifest.clone();
        object["status"] = match ended.failure() {
            None => json!({"phase": "Succeeded",
                "succeeded": object["spec"]["completions"].as_i64().unwrap_or(1),
                "conditions": [{"type": "Complete", "status": "True"}]}),
            Some(reason) => json!({"phase": "Failed", "reason": reason, "message": ended.cause,
                "conditions": [{"type": "Failed", "status": "True", "reason": reason, "message": ended.cause}]}),
        };
        object
    }
}

/// Returns how a Job or Pod has finished, if it has.
pub(crate) fn result(live: &Value) -> Option<Result<(), &str>> {
    fn reason(of: &Value) -> &str {
        of["reason"].as_str().unwrap_or("Failed")
    }
    let status = &live["status"];
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let mut true_ones = conditions.filter(|it| it["status"] == "True");
    match status["phase"].as_str() {
        Some("Succeeded") => Some(Ok(())),
        Some("Failed") => Some(Err(reason(status))),
        _ => true_ones.find_map(|it| match it["type"].as_str()? {
            "Complete" => Some(Ok(())),
            "Failed" => Some(Err(reason(it))),
            _ => None,
        }),
    }
}

/// Returns whether a Job or Pod has finished.
pub fn has_finished(live: &Value) -> bool {
    result(live).is_some()
}

/// Returns the finalizers of an object without [`FINALIZER`], or `None` if it lacks that.
pub fn without_finalizer(live: &Value) -> Option<Vec<&Value>> {
    let all = live["metadata"]["finalizers"].as_array()?;
    let others: Vec<_> = all.iter().filter(|it| *it != FINALIZER).collect();
    (others.len() < all.len()).then_some(others)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a run and its object.
    fn job(image: &str, may_recreate: bool) -> (Run, Value) {
        let mut job = json!({"metadata": {"name": "a"},
            "spec": {"ttlSecondsAfterFinished": 0, "template": image}});
        (Run::prepare(&mut job, may_recreate, None), job)
    }

    fn finished(mut job: Value, type_: &str) -> Value {
        job["status"] = json!({"conditions": [{"type": type_, "status": "True", "reason": "Why"}]});
        job
    }

    #[test]
    fn a_job_runs_once_for_each_version_of_its_manifest() {
        let (run, running) = job("a", true);
        assert_eq!(without_finalizer(&running), Some(Vec::new()));
        assert_eq!(run.next(None, None, 1), Next::Apply);
        assert_eq!(run.next(None, Some(&running), 1), Next::Apply);
        let mut live = finished(running, "Complete");
        let ended = run.ended(&live, 1).unwrap();
        assert_eq!(run.next(Some(&ended), None, 2), Next::Done(ended.clone()));
        assert_eq!(run.ended(&run.stand_in(&ended), 1).as_ref(), Some(&ended));

        let (changed, _) = job("b", true);
        assert_eq!(changed.next(Some(&ended), None, 2), Next::Apply);
        assert_eq!(changed.next(Some(&ended), Some(&live), 2), Next::Restart);
        assert_eq!(job("b", false).0.next(None, Some(&live), 2), Next::Apply);

        live["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        assert_eq!(run.next(None, Some(&live), 1), Next::Done(ended));
        assert_eq!(changed.next(None, Some(&live), 2), Next::Wait);
        live["status"] = Value::Null;
        assert_eq!(run.next(None, Some(&live), 1), Next::Wait, "interrupted");
    }

    #[test]
    fn a_failed_job_is_tried_again_with_the_next_generation_if_it_may_be_recreated() {
        for may_recreate in [true, false] {
            let (run, running) = job("a", may_recreate);
            let live = finished(running, "Failed");
            let ended = run.ended(&live, 1).unwrap();
            assert_eq!(ended.failure(), Some("Why"));
            let next = |generation| run.next(Some(&ended), Some(&live), generation);
            assert_eq!(next(1), Next::Done(ended.clone()));
            assert_eq!(next(2) == Next::Restart, may_recreate);
        }
    }

    #[test]
    fn malformed_metadata_is_left_for_the_server_to_reject() {
        for metadata in [json!(1), json!({"annotations": 1, "finalizers": 1})] {
            let job = json!({"metadata": metadata, "spec": {"ttlSecondsAfterFinished": 0}});
            let mut prepared = job.clone();
            Run::prepare(&mut prepared, true, None);
            assert_eq!(prepared, job);
        }
    }
}
