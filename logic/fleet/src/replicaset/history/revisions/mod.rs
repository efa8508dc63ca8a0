//! The revision history of a replica set. Each template that was rolled out is stored in a
//! ControllerRevision, numbered like Deployment revisions.
//!
//! | Current template | Action |
//! |---|---|
//! | new | create a revision with the next number |
//! | used before | give its existing revision the next number |
//! | already the newest revision | update the change cause if it differs |
//! | any, while the set is paused | none, because no work receives the template |
//!
//! Older revisions are kept up to the set's history limit, newest first. So is every revision that a
//! cluster runs or would go back to.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::ObjectMeta;
use muster_api::constants as names;
use muster_contract::secrets::mask;
use muster_work::apply::canonical_spec_hash;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::blueprint::Variations;
use crate::release::{Failure, History, Provenance, Releases, RevisionId, State, Stored};

/// Default number of old revisions to keep, as for Deployments.
pub const DEFAULT_HISTORY_LIMIT: usize = 10;

/// A stored template of a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    /// Name of the ControllerRevision.
    pub name: String,
    /// The UID.
    pub uid: String,
    /// The resource version.
    pub version: String,
    /// Revision number. Higher numbers were rolled out later.
    pub number: i64,
    /// Hash of the template, or `None` if the data is not a valid template.
    pub template: Option<[u8; 32]>,
    /// The change cause annotation, if any.
    pub cause: Option<String>,
    /// Its last releases, oldest first.
    pub releases: Vec<Provenance>,
    /// How its last rollout ended, if it has.
    pub outcome: Option<Outcome>,
    /// Why it has failed.
    pub failure: Option<Failure>,
    /// The names of its parts.
    pub parts: Vec<String>,
    /// The names of the Secrets that the hub keeps for it.
    pub secrets: Vec<String>,
    /// Whether the ControllerRevision shows values of Secrets, as those of earlier releases do.
    pub has_values: bool,
}

/// How the rollout of a revision ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It reached all clusters.
    Succeeded,
    /// It failed or was aborted.
    Failed,
}

impl Outcome {
    /// Returns the outcome for the revision of the current release.
    pub fn of(releases: &Releases) -> Option<Self> {
        match releases.current.state {
            _ if releases.has_failed(releases.current.revision) => Some(Self::Failed),
            State::Complete | State::Failed => Some(Self::Succeeded),
            State::Rolling | State::Replaced => None,
        }
    }
}

impl Revision {
    /// Extracts the relevant fields of a ControllerRevision.
    pub fn read(object: &ControllerRevision) -> Self {
        let meta = &object.metadata;
        let annotations = meta.annotations.as_ref();
        let template = stored_template(object);
        let variations = stored_variations(object).unwrap_or_default();
        let own = meta.name.clone().filter(|_| is_concealed(object));
        let noted = || {
            hex::decode(object.data.0["hash"].as_str()?)
                .ok()?
                .try_into()
                .ok()
        };
        Self {
            secrets: variations
                .secret_snapshots
                .into_values()
                .chain(own)
                .collect(),
            has_values: template.is_some() && masked_spec(object) != object.data.0["spec"],
            name: meta.name.clone().unwrap_or_default(),
            uid: meta.uid.clone().unwrap_or_default(),
            version: meta.resource_version.clone().unwrap_or_default(),
            number: object.revision.unwrap_or_default(),
            parts: variations.parts,
            template: template
                .and_then(|template| {
                    Some(
                        stored_variations(object)?
                            .revision_hash(canonical_spec_hash(template).ok()?),
                    )
                })
                .or_else(noted),
            outcome: annotations
                .and_then(|all| all.get(names::OUTCOME_ANNOTATION))
                .and_then(|text| serde_json::from_value(text.as_str().into()).ok()),
            failure: Failure::read(annotations),
            releases: Provenance::read_all(annotations),
            cause: annotations
                .and_then(|all| all.get(names::CHANGE_CAUSE_ANNOTATION))
                .cloned(),
        }
    }

    /// Returns whether it is marked as failed.
    pub fn has_failed(&self) -> bool {
        self.outcome == Some(Outcome::Failed) || self.failure.is_some()
    }

    /// Returns its identifier, unless it cannot be read.
    pub fn id(&self) -> Option<RevisionId> {
        self.template.as_ref().map(RevisionId::of)
    }

    fn matches(&self, desired: &DesiredHistory<'_>) -> bool {
        // The name is derived from the hash. It still matches if another version of muster parses
        // the stored template differently.
        self.name == desired.name || self.template == Some(desired.template)
    }
}

/// Returns whether the content of a revision is in a Secret.
pub fn is_concealed(revision: &ControllerRevision) -> bool {
    revision.data.0["masked"].is_object()
}

/// Returns the `spec` of a revision without the values of Secrets.
pub fn masked_spec(revision: &ControllerRevision) -> Value {
    let key = if is_concealed(revision) {
        "masked"
    } else {
        "spec"
    };
    let mut spec = revision.data.0[key].clone();
    mask(&mut spec);
    spec
}

/// Returns the template stored in a ControllerRevision, unless it is [concealed](is_concealed).
pub fn stored_template(object: &ControllerRevision) -> Option<&Value> {
    object.data.0.pointer("/spec/manifestWorkTemplate")
}

/// Returns the variations stored in a ControllerRevision, unless they are invalid.
pub fn stored_variations(object: &ControllerRevision) -> Option<Variations> {
    let data = &object.data.0;
    Variations::deserialize(data.get("masked").unwrap_or(&data["spec"])).ok()
}

/// Returns what the releases of a set need to know of its revisions.
pub fn history(known: &[Revision]) -> History {
    let stored = known.iter().filter_map(|it| {
        let stored = Stored {
            number: it.number,
            hash: it.template?,
            parts: it.parts.len(),
            has_succeeded: it.outcome == Some(Outcome::Succeeded),
            has_failed: it.has_failed(),
            failure: it.failure.clone().map(Into::into),
        };
        Some((it.id()?, stored))
    });
    History::Known(stored.collect())
}

/// Returns when a revision was created, also if it has been copied since.
pub fn created(revision: &ObjectMeta) -> Option<Timestamp> {
    let annotations = revision.annotations.as_ref();
    let noted = annotations.and_then(|all| all.get(names::CREATED_ANNOTATION)?.parse().ok());
    noted.or_else(|| Some(revision.creation_timestamp.as_ref()?.0))
}

/// Notes when a revision was [`created`], so that its copy keeps that time.
pub fn note_created(revision: &mut ObjectMeta) {
    if let Some(time) = created(revision) {
        let annotations = revision.annotations.get_or_insert_default();
        annotations.insert(names::CREATED_ANNOTATION.to_owned(), time.to_string());
    }
}

/// Returns whether the ControllerRevision's controller has this UID.
pub fn is_controlled_by(object: &ControllerRevision, uid: &str) -> bool {
    let owners = object.metadata.owner_references.iter().flatten();
    let mut controllers = owners.filter(|owner| owner.controller == Some(true));
    controllers.any(|owner| owner.uid == uid)
}

/// An invalid value of [`names::REVISION_HISTORY_LIMIT_ANNOTATION`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "annotation {} has invalid value {found:?}, keeping {DEFAULT_HISTORY_LIMIT} revisions",
    names::REVISION_HISTORY_LIMIT_ANNOTATION
)]
pub struct HistoryLimitError {
    found: String,
}

/// Parses the number of old revisions to keep from the set's annotation.
///
/// # Errors
///
/// Fails if the value is not a non-negative integer. Callers fall back to
/// [`DEFAULT_HISTORY_LIMIT`].
pub fn history_limit(annotation: Option<&str>) -> Result<usize, HistoryLimitError> {
    let Some(text) = annotation else {
        return Ok(DEFAULT_HISTORY_LIMIT);
    };
    let number = text.trim().parse::<u32>().ok();
    let number = number.and_then(|number| usize::try_from(number).ok());
    number.ok_or_else(|| HistoryLimitError {
        found: text.to_owned(),
    })
}

/// The desired state of a set's revision history.
#[derive(Debug, Clone, Copy)]
pub struct DesiredHistory<'a> {
    /// Name of the current template's revision.
    pub name: &'a str,
    /// Hash of the current template.
    pub template: [u8; 32],
    /// The set's change cause. If `None`, the revision keeps its own.
    pub cause: Option<&'a str>,
    /// The people behind its release.
    pub provenance: Option<&'a Provenance>,
    /// The set is paused, so the template is not being rolled out.
    pub paused: bool,
    /// Number of old revisions to keep.
    pub limit: usize,
    /// How the rollout of the current template has ended. `None` keeps a success.
    pub outcome: Option<Outcome>,
    /// Why the current template has failed.
    pub failure: Option<&'a Failure>,
    /// The revisions that clusters run or would go back to.
    pub in_use: &'a BTreeSet<RevisionId>,
}

/// A write to a ControllerRevision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RevisionWrite {
    /// Create a revision for the current template.
    Create {
        /// The name.
        name: String,
        /// The number.
        number: i64,
    },
    /// Update a revision's number, outcome and failure, and its change cause if one is set.
    Update {
        /// The name.
        name: String,
        /// Resource version precondition.
        version: String,
        /// The number.
        number: i64,
        /// The outcome.
        outcome: Option<Outcome>,
        /// The failure.
        failure: Option<Failure>,
    },
    /// Replace a revision that shows values of Secrets.
    Conceal {
        /// The name.
        name: String,
    },
    /// Delete a revision.
    Delete {
        /// The name.
        name: String,
        /// UID precondition.
        uid: String,
    },
}

/// Returns the writes that reconcile the history, in order. The current template's revision is
/// written before any is deleted.
pub fn plan_revisions(known: &[Revision], desired: &DesiredHistory<'_>) -> Vec<RevisionWrite> {
    let mut writes = Vec::new();
    let by_age = |revision: &&Revision| (revision.number, revision.name.clone());
    let current = known
        .iter()
        .filter(|revision| revision.matches(desired))
        .max_by_key(by_age);
    let is_current = |revision: &Revision| current.is_some_and(|c| c.name == revision.name);
    let (duplicates, mut old): (Vec<&Revision>, Vec<&Revision>) = known
        .iter()
        .filter(|revision| !is_current(revision))
        .partition(|revision| revision.matches(desired));
    old.sort_by_key(by_age);
    let newest = duplicates
        .iter()
        .chain(&old)
        .map(|revision| revision.number);
    let newest = newest.max().unwrap_or(0);
    let mut kept = desired.limit;
    match current {
        // Keep one more: the works still run the newest revision.
        None if desired.paused => kept = kept.saturating_add(1),
        None => writes.push(RevisionWrite::Create {
            name: desired.name.to_owned(),
            number: newest.saturating_add(1),
        }),
        Some(_) if desired.paused => {}
        Some(current) => {
            let number = if current.number > newest {
                current.number
            } else {
                newest.saturating_add(1)
            };
            let cause_changed = desired
                .cause
                .is_some_and(|cause| current.cause.as_deref() != Some(cause));
            let kept = current
                .outcome
                .filter(|it| *it == Outcome::Succeeded && number == current.number);
            let outcome = desired.outcome.or(kept);
            let failure = desired.failure.map(|it| Failure {
                waves: Vec::new(),
                ..it.clone()
            });
            let has_ended = (outcome, &failure) != (current.outcome, &current.failure);
            let has_update = (desired.provenance)
                .is_some_and(|it| it.added_to(&current.releases) != current.releases);
            if number != current.number || cause_changed || has_ended || has_update {
                writes.push(RevisionWrite::Update {
                    name: current.name.clone(),
                    version: current.version.clone(),
                    number,
                    outcome,
                    failure,
                });
            }
        }
    }
    let excess = old.len().saturating_sub(kept);
    let is_used = |it: &Revision| it.id().is_some_and(|it| desired.in_use.contains(&it));
    let deleted = duplicates
        .iter()
        .chain(old[..excess].iter().filter(|it| !is_used(it)));
    writes.extend(deleted.map(|revision| RevisionWrite::Delete {
        name: revision.name.clone(),
        uid: revision.uid.clone(),
    }));
    if writes.is_empty() {
        let exposed = known.iter().filter(|it| it.has_values);
        writes.extend(exposed.map(|it| RevisionWrite::Conceal {
            name: it.name.clone(),
        }));
    }
    writes
}

/// Returns the Secrets that a revision or the `current` template needs after a write. Returns `None`
/// if the write leaves none unused.
pub fn used_secrets(
    known: &[Revision],
    write: &RevisionWrite,
    current: &Variations,
) -> Option<Vec<String>> {
    let RevisionWrite::Delete { name, .. } = write else {
        return None;
    };
    let (deleted, kept): (Vec<_>, Vec<_>) = known.iter().partition(|it| it.name == *name);
    let used = kept
        .iter()
        .flat_map(|it| &it.secrets)
        .chain(current.secret_snapshots.values());
    deleted
        .iter()
        .any(|it| !it.secrets.is_empty())
        .then(|| used.cloned().collect())
}

/// Returns the parts that neither a revision nor the `current` template needs after a write.
pub fn unused_parts(known: &[Revision], write: &RevisionWrite, current: &[String]) -> Vec<String> {
    let RevisionWrite::Delete { name, .. } = write else {
        return Vec::new();
    };
    let (deleted, kept): (Vec<_>, Vec<_>) = known.iter().partition(|it| it.name == *name);
    let is_used = |part| current.contains(part) || kept.iter().any(|it| it.parts.contains(part));
    let parts = deleted.iter().flat_map(|it| &it.parts);
    parts.filter(|part| !is_used(part)).cloned().collect()
}

/// The outcome of planning a rollback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Undo<'a> {
    /// Restore the template of this revision.
    To(&'a Revision),
    /// The set already has the template of this revision.
    Already(&'a Revision),
}

/// The reason a set cannot be rolled back.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UndoError {
    /// The set has no revisions.
    #[error("there are no revisions")]
    NoRevisions,
    /// The only revision is the current one.
    #[error("there is only one revision, {0}, and it is the current one")]
    OnlyOne(i64),
    /// Every other revision has failed. Holds the newest.
    #[error(
        "every other revision has failed; to return to the last one anyway, use --to-revision {0}"
    )]
    AllFailed(i64),
    /// No revision has the requested number.
    #[error("revision {desired} not found (available: {})", join(.existing))]
    NotFound {
        /// The requested number.
        desired: i64,
        /// The numbers of the existing revisions.
        existing: Vec<i64>,
    },
}

fn join(numbers: &[i64]) -> String {
    let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    numbers.join(", ")
}

/// Picks the revision to roll back to. That is `to` if given, or else the one to which the hub has
/// rolled the set back, or else the newest one that differs from `template` and has not failed.
///
/// # Errors
///
/// Fails if there is no such revision.
pub fn undo<'a>(
    known: &'a [Revision],
    template: &[u8; 32],
    releases: Option<&Releases>,
    to: Option<i64>,
) -> Result<Undo<'a>, UndoError> {
    let readable = || known.iter().filter(|revision| revision.template.is_some());
    let is_current = |revision: &Revision| revision.template.as_ref() == Some(template);
    let own = releases.filter(|it| it.current.revision == RevisionId::of(template));
    let restored = own.and_then(|it| readable().find(|revision| revision.id() == it.restored));
    if let Some(desired) = to.or(restored.map(|it| it.number)) {
        let mut existing: Vec<i64> = readable().map(|revision| revision.number).collect();
        existing.sort_unstable();
        let found = readable().find(|revision| revision.number == desired);
        return match found {
            Some(revision) if is_current(revision) => Ok(Undo::Already(revision)),
            Some(revision) => Ok(Undo::To(revision)),
            None if existing.is_empty() => Err(UndoError::NoRevisions),
            None => Err(UndoError::NotFound { desired, existing }),
        };
    }
    let before = readable().filter(|revision| !is_current(revision));
    // The mark on a revision is written after the record.
    let has_failed = |revision: &Revision| {
        revision.has_failed()
            || releases
                .zip(revision.id())
                .is_some_and(|(all, it)| all.has_failed(it))
    };
    match before.max_by_key(|revision| (!has_failed(revision), revision.number)) {
        Some(revision) if has_failed(revision) => {
            return Err(UndoError::AllFailed(revision.number));
        }
        Some(revision) => return Ok(Undo::To(revision)),
        None => {}
    }
    Err(readable().next().map_or(UndoError::NoRevisions, |only| {
        UndoError::OnlyOne(only.number)
    }))
}

#[cfg(test)]
mod tests;
