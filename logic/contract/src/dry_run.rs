//! Works that only report what their manifests would change.
//!
//! There are two ways. A `ReadOnly` manifest with the well-known rule `Drifted` is compared with its
//! object. A work whose only manifest is a `DryRun` has the spec in it tried on the cluster's API
//! server. An agent that does not know that kind fails to apply it, and so changes nothing either.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::constants::{CONDITION_RULE_EVALUATED, WORK_COMPLETE};
use muster_api::work::{ConditionRule, ConditionRuleType, ManifestWorkSpec};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::conditions::{self, Status};
use crate::diff::Diff;
use crate::inventory::Item;
use crate::reasons::MANIFEST_DRIFTED;

const API_VERSION: &str = "muster.dev/v1alpha1";
const KIND: &str = "DryRun";
/// OCM's hub deletes a dry run after this time, in case its client is gone. muster's expires it like
/// any carrier.
const TTL_SECONDS: u32 = 600;
/// The most text in the diffs of one work, in bytes.
pub const MAX_WORK_BYTES: usize = 32 << 10;

/// The spec to try.
#[derive(Debug, Clone, Deserialize)]
pub struct DryRun {
    /// It has the executor of the work around it, which is the one that the hub has checked.
    pub spec: ManifestWorkSpec,
    /// The positions of the manifests that the cluster already has in this form, in order.
    #[serde(default)]
    pub unchanged: Vec<usize>,
    /// The positions of the Secrets that the set already has, in any form.
    #[serde(default)]
    pub known: Vec<usize>,
    /// The evidence of the application, of which this may be a part.
    #[serde(default)]
    pub evidence: Vec<Item>,
    /// Whether any manifest of the application changes, so that unchanged hooks run too.
    #[serde(default)]
    pub revised: bool,
    /// The objects that would leave.
    #[serde(default)]
    pub removals: Removals,
}

/// Asks what would become of the objects that leave a set. The answers follow those for the
/// manifests in the status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Removals {
    /// The owner label of the set's works.
    pub set: String,
    /// The objects that leave.
    pub objects: Vec<Item>,
    /// The objects that remain, if they may need one that leaves.
    pub remaining: Vec<Item>,
}

impl Removals {
    /// Adds the question to a spec from [`DryRun::wrap`].
    pub fn add_to(&self, wrapped: &mut Value) {
        if let Some(dry_run) = wrapped.pointer_mut("/workload/manifests/0")
            && !self.objects.is_empty()
        {
            dry_run["removals"] = json!(self);
        }
    }
}

impl DryRun {
    /// Returns the spec of a work that tries `spec`.
    pub fn wrap(spec: &Value, unchanged: &[usize]) -> Value {
        let mut wrapped = json!({
            "workload": {"manifests": [{
                "apiVersion": API_VERSION, "kind": KIND, "metadata": {"name": "dry-run"},
                "spec": spec, "unchanged": unchanged}]},
            "deleteOption": {"ttlSecondsAfterFinished": TTL_SECONDS}});
        if let Some(executor) = spec.get("executor") {
            wrapped["executor"] = executor.clone();
        }
        wrapped
    }

    /// Returns what a work asks to try, if it is a valid dry run.
    pub fn of(work: &ManifestWorkSpec) -> Option<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Type<'a> {
            api_version: &'a str,
            kind: &'a str,
        }
        let [only] = &work.workload.manifests[..] else {
            return None;
        };
        let json = Some(only.as_json()).filter(|json| json.contains(KIND))?;
        let Type {
            api_version: API_VERSION,
            kind: KIND,
        } = serde_json::from_str(json).ok()?
        else {
            return None;
        };
        let mut dry_run: Self = serde_json::from_str(json).ok()?;
        dry_run.spec.executor.clone_from(&work.executor);
        for config in &mut dry_run.spec.manifest_configs {
            config.feedback_rules.clear();
            config.condition_rules.clear();
            config.feedback_scrape_type = muster_api::work::FeedbackScrapeType::Poll;
        }
        Some(dry_run)
    }

    /// Returns the condition that starts the time to live.
    pub fn complete(generation: i64, now: Timestamp) -> Condition {
        let message = "The dry run has finished";
        conditions::new(
            WORK_COMPLETE,
            Status::True,
            CONDITION_RULE_EVALUATED,
            message,
            Some(generation),
            now,
        )
    }
}

/// The type of the condition with the [`Stake`] of an object that would leave a set.
const STAKE: &str = "Data";

/// What the removal of an object means for data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stake {
    /// Nothing.
    None,
    /// Data is deleted. In a protected set, that takes a consent.
    Deleted,
    /// The object stays, whatever the user says.
    Kept,
}

impl Stake {
    const fn reason(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Deleted => "Deleted",
            Self::Kept => "Kept",
        }
    }

    /// Returns the condition that reports it.
    pub fn condition(self, generation: i64, now: Timestamp) -> Condition {
        let status = (self != Self::None).into();
        conditions::new(STAKE, status, self.reason(), "", Some(generation), now)
    }

    /// Reads the conditions of an object. An agent that protects no data reports none.
    pub fn read(conditions: &[Condition]) -> Option<Self> {
        let reason = &muster_api::conditions::find(conditions, STAKE)?.reason;
        let all = [Self::None, Self::Deleted, Self::Kept];
        all.into_iter().find(|it| it.reason() == reason)
    }
}

/// What applying a manifest would do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Create the object, with these fields.
    Create(Diff),
    /// Change these fields, if any.
    Update(Diff),
    /// Delete the object and create it again, because immutable fields change.
    Recreate(Diff),
    /// Delete the object, and with it what these lines describe.
    Delete(Vec<String>),
    /// Leave the object on the cluster, for this reason.
    Keep(String),
}

impl Effect {
    /// Returns a verb on the first line and the diff below, or `None` if nothing would change.
    pub fn text(&self) -> Option<String> {
        match self {
            Self::Update(diff) if diff.is_empty() => None,
            Self::Create(diff) => Some(format!("create\n{diff}")),
            Self::Update(diff) => Some(format!("update\n{diff}")),
            Self::Recreate(diff) => Some(format!("delete and create\n{diff}")),
            Self::Delete(contents) => {
                let lines = contents.iter().map(|line| format!("\n- with {line}"));
                Some(["delete".to_owned()].into_iter().chain(lines).collect())
            }
            Self::Keep(why) => Some(format!("keep, because {why}")),
        }
    }

    /// Returns the manifest's `Drifted` condition, and takes its size from what the work has left.
    pub fn condition(&self, bytes_left: &mut usize, generation: i64, now: Timestamp) -> Condition {
        let text = self.text();
        let status = text.is_some().into();
        let mut text = text.unwrap_or_default();
        match bytes_left.checked_sub(text.len()) {
            Some(left) => *bytes_left = left,
            None => {
                if let Some(end) = text.find('\n') {
                    text.replace_range(end.., "\n… the diffs of this work are too long");
                }
            }
        }
        conditions::new(
            MANIFEST_DRIFTED,
            status,
            CONDITION_RULE_EVALUATED,
            text,
            Some(generation),
            now,
        )
    }
}

/// Returns whether the rules of a manifest ask for `Drifted`.
pub fn reports_drift(rules: &[ConditionRule]) -> bool {
    let mut known = rules
        .iter()
        .filter(|rule| rule.type_ == ConditionRuleType::WellKnownConditions);
    known.any(|rule| rule.condition == MANIFEST_DRIFTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_has_the_executor_that_the_hub_has_checked() {
        let executor = json!({"subject": {"type": "ServiceAccount", "serviceAccount": {"namespace": "a", "name": "b"}}});
        let inner = json!({"workload": {"manifests": [{"kind": "DryRun"}]}, "executor": executor});
        let read = |spec: &Value| DryRun::of(&serde_json::from_str(&spec.to_string()).unwrap());
        assert!(read(&inner).is_none());
        let mut wrapped = DryRun::wrap(&inner, &[0]);
        wrapped["executor"]["subject"]["serviceAccount"]["name"] = "weak".into();
        let dry_run = read(&wrapped).unwrap();
        assert_eq!(
            dry_run
                .spec
                .executor
                .unwrap()
                .subject
                .service_account
                .unwrap()
                .name,
            "weak"
        );
        assert_eq!(dry_run.unchanged, [0]);
    }

    #[test]
    fn a_diff_beyond_the_budget_keeps_its_verb() {
        let effect = Effect::Update(Diff::between(&json!({"a": 1}), &json!({"a": 2})));
        let mut left = 25;
        let mut message = || {
            effect
                .condition(&mut left, 1, Timestamp::UNIX_EPOCH)
                .message
        };
        assert_eq!(message(), "update\n- a: 1\n+ a: 2");
        assert_eq!(message(), "update\n… the diffs of this work are too long");
    }
}
