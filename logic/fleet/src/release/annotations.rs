//! The annotations by which people steer a release.
//!
//! Each names the release's revision, and the hub removes it when the next release starts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use kube::core::ObjectMeta;
use muster_api::constants::{
    APPROVAL_ANNOTATION_PREFIX, FAILED_ANNOTATION, REMOVAL_APPROVAL_ANNOTATION, RETRIED_ANNOTATION,
    WINDOWS_APPROVAL_ANNOTATION,
};
use muster_contract::annotations::UNDO_ANNOTATION;
use serde::{Deserialize, Serialize};

use super::identity::RevisionId;

type Annotations<'a> = Option<&'a BTreeMap<String, String>>;

/// Why a template has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    /// In one line: the object, its reason, the cluster, and the count of clusters.
    pub reason: String,
    /// That cluster.
    pub cluster: Option<String>,
}

/// The record of a template that has failed or was aborted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Its [identifier](crate::blueprint::template_id).
    pub template: String,
    /// The number of the release that a user has aborted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<u32>,
    /// Why, in one line.
    pub reason: String,
    /// The user who has aborted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The cluster that the reason names. Its agent may have kept a log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// When.
    pub time: Timestamp,
    /// Whether to roll back, whatever `onFailure` says.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rollback: bool,
    /// The waves at that time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waves: Vec<muster_api::replicaset::Wave>,
}

impl Failure {
    /// Creates the record of a failure that begins now.
    pub fn new(revision: RevisionId, Cause { reason, cluster }: Cause, time: Timestamp) -> Self {
        Self {
            template: revision.to_string(),
            release: None,
            reason,
            by: None,
            cluster,
            time,
            rollback: false,
            waves: Vec::new(),
        }
    }

    /// Returns it without the waves, which only the current release needs.
    #[must_use]
    pub fn without_waves(self) -> Self {
        Self {
            waves: Vec::new(),
            ..self
        }
    }

    /// Returns whether it is about this revision.
    pub fn is_of(&self, revision: RevisionId) -> bool {
        self.template.parse() == Ok(revision)
    }

    /// Reads the record from the annotations of a set or a revision, whichever template it is for.
    pub fn read(annotations: Annotations<'_>) -> Option<Self> {
        serde_json::from_str(annotations?.get(FAILED_ANNOTATION)?).ok()
    }
}

/// The value of the annotation.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

/// Opens the gates of one group, as `<template> by <user> at <time>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Approval<'a> {
    /// The [identifier](crate::blueprint::template_id) of the template.
    pub template: &'a str,
    /// Who approved, and when.
    pub signature: Option<(&'a str, &'a str)>,
}

impl<'a> Approval<'a> {
    /// Parses the value of an annotation. Only the template is required.
    pub fn parse(text: &'a str) -> Self {
        let (template, rest) = text.split_once(" by ").unzip();
        Self {
            template: template.unwrap_or(text).trim(),
            signature: rest.map(|rest| rest.rsplit_once(" at ").unwrap_or((rest, ""))),
        }
    }

    /// Returns the approvals in a set's annotations, by group.
    pub fn all(annotations: Annotations<'a>) -> impl Iterator<Item = (&'a str, Self)> {
        let all = annotations.into_iter().flatten();
        all.filter_map(|(key, value)| {
            Some((
                key.strip_prefix(APPROVAL_ANNOTATION_PREFIX)?,
                Self::parse(value),
            ))
        })
    }
}

impl fmt::Display for Approval<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.template)?;
        self.signature
            .map_or(Ok(()), |(user, time)| write!(f, " by {user} at {time}"))
    }
}

/// Returns the groups that are approved for a template.
pub fn approved_groups(annotations: Annotations<'_>, template: &str) -> BTreeSet<String> {
    let valid = Approval::all(annotations).filter(|(_, approval)| approval.template == template);
    valid.map(|(group, _)| group.to_owned()).collect()
}

/// Returns when the failed clusters of a set were last given a new deadline.
pub fn retried(annotations: Annotations<'_>) -> Option<Timestamp> {
    annotations?.get(RETRIED_ANNOTATION)?.parse().ok()
}

/// Returns the time up to which announced mass removals are approved. The approval has it instead
/// of a template.
pub fn approved_removal(annotations: Annotations<'_>) -> Option<Timestamp> {
    let approval = Approval::parse(annotations?.get(REMOVAL_APPROVAL_ANNOTATION)?);
    approval.template.parse().ok()
}

/// Returns what an approval of a [`Shrinkage`](crate::blueprint::Shrinkage) names instead of a template.
pub fn shrinkage_approval(generation: i64) -> String {
    format!("@{generation}")
}

/// Returns whether the current generation of a set may ship far less than its last release.
pub fn is_shrinkage_approved(set: &ObjectMeta) -> bool {
    let annotations = set.annotations.as_ref();
    let text = annotations.and_then(|it| it.get(REMOVAL_APPROVAL_ANNOTATION));
    let wanted = shrinkage_approval(set.generation.unwrap_or_default());
    text.is_some_and(|it| Approval::parse(it).template == wanted)
}

/// Returns what an approval of the maintenance windows names. With the generation, it does not cover
/// a later change of the selection, or the deletion of the set.
pub fn windows_approval(set: &ObjectMeta, revision: RevisionId) -> String {
    format!("{revision}@{}", set.generation.unwrap_or_default())
}

/// Returns whether the current change of a set waits for no maintenance window.
pub fn are_windows_approved(set: &ObjectMeta, revision: RevisionId) -> bool {
    let text = set
        .annotations
        .as_ref()
        .and_then(|it| it.get(WINDOWS_APPROVAL_ANNOTATION));
    text.is_some_and(|it| Approval::parse(it).template == windows_approval(set, revision))
}

/// What `muster rollout undo` asks for, as `<manifests>@<from>@<to>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UndoOrder {
    /// The manifests that it has written into the spec.
    pub manifests: RevisionId,
    /// The release that was current. The order ends with it.
    pub from: u32,
    /// The release to return to.
    pub to: u32,
}

impl UndoOrder {
    /// Reads the annotation of a set. An invalid one counts as absent.
    pub fn read(annotations: Annotations<'_>) -> Option<Self> {
        let mut parts = annotations?.get(UNDO_ANNOTATION)?.split('@');
        Some(Self {
            manifests: parts.next()?.parse().ok()?,
            from: parts.next()?.parse().ok()?,
            to: parts.next()?.parse().ok()?,
        })
    }
}

impl fmt::Display for UndoOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}@{}", self.manifests, self.from, self.to)
    }
}
