//! The revision history of a replica set. Each template that was rolled out is stored in a
//! ControllerRevision, which has the number of its last release.
//!
//! Older revisions are kept up to the set's history limit, newest first. So is every revision that a
//! cluster runs or would go back to.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::core::ObjectMeta;
use muster_api::constants as names;
use muster_contract::secrets::mask;
use muster_work::apply::canonical_spec_hash;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::blueprint::{Freshness, Variations};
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
    /// The number of its last release.
    pub number: i64,
    /// Hash of the template, or `None` if the data is not a valid template.
    pub template: Option<[u8; 32]>,
    /// The same without restarts and without the values of Secrets, if that can be known.
    pub manifests: Option<[u8; 32]>,
    /// Whether clusters may get different specs.
    pub varies: bool,
    /// Its restart and its values of Secrets.
    pub freshness: Freshness,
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
    /// Returns the outcome of a revision's releases, and the failure of the last one.
    pub fn of(releases: &Releases, revision: RevisionId) -> (Option<Self>, Option<&Failure>) {
        let mut own = releases.all().filter(|it| it.revision == revision);
        let last = own.clone().next().filter(|it| it.state == State::Failed);
        if own.any(|it| it.state == State::Complete) {
            return (Some(Self::Succeeded), None);
        }
        let failure = last.and_then(|it| it.failure.as_ref());
        (last.map(|_| Self::Failed), failure)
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
        let hash = template.and_then(|it| canonical_spec_hash(it).ok());
        let hash = hash.filter(|_| stored_variations(object).is_some());
        Self {
            template: hash.map(|it| variations.revision_hash(it)).or_else(noted),
            manifests: hash.map(|it| variations.manifests_hash(it)),
            varies: variations.varies(),
            freshness: variations.freshness(),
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
    let template = object.data.0.pointer("/spec/manifestWorkTemplate");
    // No schema prunes a revision, and an outline could claim any hash.
    template.filter(|it| it.get(muster_contract::outline::MARKER).is_none())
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
            manifests: RevisionId::of(&it.manifests.or(it.template)?),
            varies: it.varies,
            freshness: it.freshness.clone(),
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
    /// Number of old revisions to keep.
    pub limit: usize,
    /// The releases of the set.
    pub releases: &'a Releases,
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
    /// Update a revision's number, outcome and failure.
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
        /// Whether it is the current one, and so gets the set's change cause and provenance.
        is_current: bool,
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
    let releases = desired.releases;
    let update = |revision: &Revision, id, is_current| {
        let last = releases.all().find(|it| it.revision == id)?;
        let (outcome, failure) = Outcome::of(releases, id);
        let failure = failure.cloned().map(Failure::without_waves);
        // The record keeps only the last reasons.
        let kept = (revision.failure.clone()).filter(|_| outcome == Some(Outcome::Failed));
        let (number, failure) = (last.number.into(), failure.or(kept));
        let has_additions = is_current
            && (desired
                .cause
                .is_some_and(|it| revision.cause.as_deref() != Some(it))
                || (desired.provenance)
                    .is_some_and(|it| it.added_to(&revision.releases) != revision.releases));
        let stored = (revision.number, revision.outcome, &revision.failure);
        (has_additions || (number, outcome, &failure) != stored).then(|| RevisionWrite::Update {
            name: revision.name.clone(),
            version: revision.version.clone(),
            number,
            outcome,
            failure,
            is_current,
        })
    };
    match current {
        None => writes.push(RevisionWrite::Create {
            name: desired.name.to_owned(),
            number: releases.current.number.into(),
        }),
        Some(current) => writes.extend(update(current, releases.current.revision, true)),
    }
    let excess = old.len().saturating_sub(desired.limit);
    writes.extend((old[excess..].iter()).filter_map(|it| update(it, it.id()?, false)));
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

#[cfg(test)]
mod tests;
