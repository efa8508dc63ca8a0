//! Builds the status of a work. Pure.

use std::collections::HashMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::conditions as read;
use muster_api::constants::{
    MANIFEST_COMPLETE, WORK_APPLIED, WORK_AVAILABLE, WORK_COMPLETE, WORK_DEGRADED, WORK_PROGRESSING,
};
use muster_api::work::{
    ManifestCondition, ManifestResourceMeta, ManifestWorkStatus, StatusFeedbackResult,
};
use muster_contract::conditions::notes::{
    AUTOSCALED, CONTESTED, EDITED, EXECUTOR_UNUSABLE, NOT_JUDGED, OPTION_IGNORED, PODS_REPLACED,
    WARNING, WITHHELD,
};
use muster_contract::reasons::{MANIFEST_DRIFTED, STATUS_TRUNCATED};
use muster_work::availability::{FetchOutcome, manifest_available};
use muster_work::conditions::{
    self, ApplyFailure, Status, aggregate, manifest_applied, merge_manifest_conditions,
    prune_rule_conditions, work_applied, work_deleting,
};
use muster_work::feedback::{self, Feedback};
use muster_work::health::{Health, replaces_pods};

use crate::plans::Plans;

/// The outcome of reading a manifest's object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    Found,
    /// It does not exist and need not, for this reason.
    NotNeeded(&'static str),
    NotFound,
    Failed(String),
    Unidentified,
}

impl ReadOutcome {
    fn fetch_outcome(&self) -> FetchOutcome<'_> {
        match self {
            Self::Found => FetchOutcome::Found,
            Self::NotNeeded(why) => FetchOutcome::NotNeeded(why),
            Self::NotFound => FetchOutcome::NotFound,
            Self::Failed(error) => FetchOutcome::Failed(error),
            Self::Unidentified => FetchOutcome::Unidentified,
        }
    }
}

/// The reason and message of a manifest's failed `Applied` condition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct NotApplied {
    pub(crate) reason: ApplyFailure,
    pub(crate) message: String,
    /// Whether only a person can end it.
    pub(crate) is_final: bool,
}

impl NotApplied {
    /// Creates a failure or a wait that may end by itself.
    pub(crate) const fn new(reason: ApplyFailure, message: String) -> Self {
        Self {
            reason,
            message,
            is_final: false,
        }
    }
}

/// The result of a pass for one manifest.
#[derive(Debug, Clone)]
pub(crate) struct ManifestReport {
    pub(crate) meta: ManifestResourceMeta,
    /// The result of the apply.
    pub(crate) applied: Result<(), NotApplied>,
    pub(crate) seen: ReadOutcome,
    /// Values of the live object; `None` if it was not read, which leaves the former values.
    pub(crate) feedback: Option<Feedback>,
    /// Conditions that the rules derive from the live object; `None` if it was not read, which
    /// leaves those of this generation.
    pub(crate) derived: Option<Vec<Condition>>,
    pub(crate) plans: Plans,
    /// Why the object is polled instead of watched.
    pub(crate) polled: Option<String>,
    /// The warnings of the last write; `None` leaves those in the status.
    pub(crate) warnings: Option<String>,
    /// The fight over the object, if there is one.
    pub(crate) fight: Option<String>,
    /// The fields that people have added to it.
    pub(crate) additions: Option<String>,
    /// Why it was left as it is.
    pub(crate) withheld: Option<String>,
    /// The autoscaler that its replicas are left to.
    pub(crate) autoscaler: Option<String>,
    /// Why works cannot run as it, if it is an executor.
    pub(crate) unusable: Option<&'static str>,
    /// The option that has no effect on it.
    pub(crate) ignored: Option<&'static str>,
}

impl ManifestReport {
    /// Creates a report without values, conditions or notes.
    pub(crate) fn new(
        meta: ManifestResourceMeta,
        applied: Result<(), NotApplied>,
        seen: ReadOutcome,
    ) -> Self {
        Self {
            meta,
            applied,
            seen,
            feedback: None,
            derived: None,
            plans: Plans::default(),
            polled: None,
            warnings: None,
            fight: None,
            additions: None,
            withheld: None,
            autoscaler: None,
            unusable: None,
            ignored: None,
        }
    }

    /// Returns whether the manifest waits for its turn.
    pub(crate) fn is_waiting(&self) -> bool {
        self.applied.as_ref().is_err_and(|it| it.reason.is_wait())
    }
}

/// The evaluated observation of a manifest's object.
#[derive(Debug, Clone)]
pub(crate) struct ObservedManifest {
    pub(crate) meta: ManifestResourceMeta,
    /// Values and conditions of the object; `None` if it is gone.
    pub(crate) read: Option<(Feedback, Option<Vec<Condition>>)>,
    pub(crate) plans: Plans,
    pub(crate) polled: Option<String>,
}

/// The status of a work after a pass over its manifests.
pub(crate) fn compose(
    before: &ManifestWorkStatus,
    reports: &[ManifestReport],
    generation: i64,
    now: Timestamp,
) -> ManifestWorkStatus {
    let applied = reports
        .iter()
        .map(|report| {
            let outcome = match &report.applied {
                Ok(()) => Ok(()),
                Err(error) => Err((error.reason, error.message.as_str())),
            };
            ManifestCondition {
                resource_meta: report.meta.clone(),
                status_feedback: StatusFeedbackResult::default(),
                conditions: vec![manifest_applied(outcome, generation, now)],
            }
        })
        .collect();
    let mut manifests = merge_manifest_conditions(&before.resource_status.manifests, applied);
    for (manifest, report) in manifests.iter_mut().zip(reports) {
        record_object(manifest, report, generation, now);
        // A freeze ends within a generation, and with it the comparison.
        let derived = report.derived.as_deref().unwrap_or_default();
        if report.seen == ReadOutcome::Found && read::find(derived, MANIFEST_DRIFTED).is_none() {
            manifest
                .conditions
                .retain(|it| it.type_ != MANIFEST_DRIFTED);
        }
        if let Some(warnings) = &report.warnings {
            WARNING.set(&mut manifest.conditions, warnings, generation, now);
        }
        let fight = report.fight.as_deref().unwrap_or_default();
        CONTESTED.set(&mut manifest.conditions, fight, generation, now);
        let additions = report.additions.as_deref().unwrap_or_default();
        EDITED.set(&mut manifest.conditions, additions, generation, now);
        let withheld = report.withheld.as_deref().unwrap_or_default();
        WITHHELD.set(&mut manifest.conditions, withheld, generation, now);
        let autoscaler = report.autoscaler.as_deref().unwrap_or_default();
        AUTOSCALED.set(&mut manifest.conditions, autoscaler, generation, now);
        let unusable = report.unusable.unwrap_or_default();
        EXECUTOR_UNUSABLE.set(&mut manifest.conditions, unusable, generation, now);
        let ignored = report.ignored.unwrap_or_default();
        OPTION_IGNORED.set(&mut manifest.conditions, ignored, generation, now);
    }
    of_manifests(before, manifests, generation, now)
}

/// Merges observations into a status. Leaves `Applied` alone, and ignores objects that the status
/// does not list.
pub(crate) fn observe(
    before: &ManifestWorkStatus,
    observed: &[ObservedManifest],
    generation: i64,
    now: Timestamp,
) -> ManifestWorkStatus {
    if feedback::is_truncated(&before.conditions) {
        // The conditions of the work cannot be derived from only some of its manifests.
        return before.clone();
    }
    let applied = read::find(&before.conditions, WORK_APPLIED);
    if applied.is_some_and(|it| it.observed_generation != Some(generation)) {
        // The pass has failed to write its status. These are the manifests of an older spec.
        return before.clone();
    }
    let mut manifests = before.resource_status.manifests.clone();
    let mut positions = HashMap::with_capacity(manifests.len());
    for (position, manifest) in before.resource_status.manifests.iter().enumerate() {
        positions.entry(&manifest.resource_meta).or_insert(position);
    }
    for ObservedManifest {
        meta,
        read,
        plans,
        polled,
    } in observed
    {
        let known = positions.get(meta);
        let Some(manifest) = known.and_then(|position| manifests.get_mut(*position)) else {
            continue;
        };
        let (seen, feedback, derived) = match read.clone() {
            Some((feedback, derived)) => (ReadOutcome::Found, Some(feedback), derived),
            None => (ReadOutcome::NotFound, None, None),
        };
        let report = ManifestReport {
            feedback,
            derived,
            plans: plans.clone(),
            polled: polled.clone(),
            ..ManifestReport::new(meta.clone(), Ok(()), seen)
        };
        record_object(manifest, &report, generation, now);
    }
    of_manifests(before, manifests, generation, now)
}

/// Records the state of an object in its manifest's status.
fn record_object(
    manifest: &mut ManifestCondition,
    report: &ManifestReport,
    generation: i64,
    now: Timestamp,
) {
    let available = manifest_available(report.seen.fetch_outcome(), now);
    conditions::set(&mut manifest.conditions, available);
    record_feedback(manifest, report, now);
    let derived = match (&report.derived, &report.seen) {
        (Some(derived), _) => derived.clone(),
        (None, ReadOutcome::NotFound) => {
            let rules = &report.plans.rules;
            rules.without_object(&manifest.conditions, generation, now)
        }
        (None, _) => Vec::new(),
    };
    let is_known = matches!(report.seen, ReadOutcome::Found | ReadOutcome::NotFound);
    if is_known && NOT_JUDGED.find(&derived).is_none() {
        NOT_JUDGED.set(&mut manifest.conditions, "", generation, now);
    }
    for condition in derived {
        conditions::set(&mut manifest.conditions, condition);
    }
    prune_rule_conditions(&mut manifest.conditions, generation);
}

/// The status of a work with these manifests.
fn of_manifests(
    before: &ManifestWorkStatus,
    manifests: Vec<ManifestCondition>,
    generation: i64,
    now: Timestamp,
) -> ManifestWorkStatus {
    let mut status = ManifestWorkStatus {
        conditions: before.conditions.clone(),
        ..ManifestWorkStatus::default()
    };
    // All manifests are here, so the status is no longer truncated.
    status.conditions.retain(|it| it.type_ != STATUS_TRUNCATED);
    for condition in work_applied(&manifests, generation, now)
        .into_iter()
        .chain(aggregate(&manifests, generation, now))
    {
        conditions::set(&mut status.conditions, condition);
    }
    prune_rule_conditions(&mut status.conditions, generation);
    let has_drift = |it: &ManifestCondition| read::find(&it.conditions, MANIFEST_DRIFTED).is_some();
    if !manifests.iter().any(has_drift) {
        status.conditions.retain(|it| it.type_ != MANIFEST_DRIFTED);
    }
    for note in [
        WARNING,
        CONTESTED,
        EDITED,
        WITHHELD,
        AUTOSCALED,
        NOT_JUDGED,
        EXECUTOR_UNUSABLE,
        OPTION_IGNORED,
    ] {
        note.set(
            &mut status.conditions,
            &note.summary(&manifests),
            generation,
            now,
        );
    }
    let gets_pods = |it: &ManifestCondition| {
        replaces_pods(&it.resource_meta.group, &it.resource_meta.kind)
            && Health::from_conditions(&it.conditions).is_some_and(|it| it != Health::Succeeded)
    };
    let has_new_pods = manifests.iter().any(gets_pods);
    note_new_pods(&mut status.conditions, has_new_pods, generation, now);
    status.resource_status.manifests = manifests;
    status
}

/// Keeps the note of replaced pods for the rest of the generation.
pub(crate) fn note_new_pods(
    all: &mut Vec<Condition>,
    has_new_pods: bool,
    generation: i64,
    now: Timestamp,
) {
    let is_noted = PODS_REPLACED
        .find(all)
        .is_some_and(|it| it.observed_generation == Some(generation));
    let note = if is_noted || has_new_pods {
        "A workload has got new pods, or a resource cannot show that it has seen its change"
    } else {
        ""
    };
    PODS_REPLACED.set(all, note, generation, now);
}

/// Records feedback. Values of a deleted object are cleared unless it was complete.
///
/// Differs from upstream, which shows the last values forever.
fn record_feedback(manifest: &mut ManifestCondition, report: &ManifestReport, now: Timestamp) {
    let feedback = match (&report.feedback, &report.seen) {
        (Some(feedback), _) => {
            let mut feedback = feedback.clone();
            feedback.notes.extend(report.polled.clone());
            feedback
        }
        (None, ReadOutcome::NotFound)
            if !manifest.status_feedback.values.is_empty()
                && !read::is_true(&manifest.conditions, MANIFEST_COMPLETE) =>
        {
            Feedback {
                errors: vec!["the object does not exist".to_owned()],
                ..Feedback::default()
            }
        }
        (None, _) => return,
    };
    feedback::record(manifest, &report.plans.feedback, feedback, now);
}

/// The status of a work whose spec is rejected: nothing is known about its manifests.
pub(crate) fn rejected(
    before: &ManifestWorkStatus,
    error: &str,
    generation: i64,
    now: Timestamp,
) -> ManifestWorkStatus {
    let mut status = before.clone();
    let applied = conditions::new(
        WORK_APPLIED,
        Status::False,
        muster_api::constants::APPLIED_MANIFEST_WORK_FAILED,
        format!("Failed to apply manifest work: {error}"),
        Some(generation),
        now,
    );
    conditions::set(&mut status.conditions, applied);
    status
}

/// Returns the status of a work that is not applied at all. What it says of health is about another spec.
pub(crate) fn held(before: &ManifestWorkStatus, applied: Condition) -> ManifestWorkStatus {
    let outdated = [
        WORK_AVAILABLE,
        WORK_PROGRESSING,
        WORK_DEGRADED,
        WORK_COMPLETE,
    ];
    let mut status = before.clone();
    status
        .conditions
        .retain(|it| !outdated.contains(&&*it.type_));
    conditions::set(&mut status.conditions, applied);
    status
}

/// Returns the status of a terminating work, including what it waits for.
///
/// Differs from upstream, whose message does not name the blocker.
pub(crate) fn deleting(
    before: &ManifestWorkStatus,
    waits_for: Option<&str>,
    generation: i64,
    now: Timestamp,
) -> ManifestWorkStatus {
    let mut status = before.clone();
    let mut condition = work_deleting(generation, now);
    if let Some(waits_for) = waits_for {
        condition.message = format!("{}: waiting for {waits_for}", condition.message);
    }
    conditions::set(&mut status.conditions, condition);
    status
}
