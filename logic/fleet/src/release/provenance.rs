//! Who has started a release, when and why, and who has approved or aborted it.
//!
//! A client signs its change of a set. The hub adds the number and the time when it starts the
//! release, and copies the whole to the revision. A signature that starts no release is removed.

use std::collections::BTreeMap;
use std::fmt;
use std::mem::take;

use jiff::Timestamp;
use kube::core::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::annotations::{Approval, Failure, shrinkage_approval};
use super::record::Releases;

/// Annotation on a set: who has started its release, when and why, as JSON. On a revision: the same
/// for each of its last releases, with their approvals.
pub const PROVENANCE_ANNOTATION: &str = "muster.dev/changed-by";
/// Annotation on a set: the generation at which its works have known of later releases than the set,
/// as after a restore. No user has asked for the releases that start at that generation.
pub const OUTDATED_ANNOTATION: &str = "muster.dev/outdated-at";
/// The longest message, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 1024;
/// The releases that a revision remembers.
const MAX_RELEASES: usize = 10;

type Annotations<'a> = Option<&'a BTreeMap<String, String>>;

/// What is known of the people behind a release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Provenance {
    /// Its number, once it has started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<u32>,
    /// When it has started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// Who has asked for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Whether the hub has taken the users from their logins, and not from their clients.
    #[serde(rename = "verified", skip_serializing_if = "std::ops::Not::not")]
    pub is_verified: bool,
    /// Why.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The user who has approved each group.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub approvals: BTreeMap<String, String>,
    /// When each group was approved.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub approved_at: BTreeMap<String, Timestamp>,
    /// The user who has aborted it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aborted_by: Option<String>,
}

impl Provenance {
    /// Returns the signature of a change.
    pub fn signature(user: Option<String>, mut message: Option<String>) -> Self {
        if let Some(text) = &mut message {
            let end = (0..=MAX_MESSAGE_BYTES).rfind(|it| text.is_char_boundary(*it));
            text.truncate(end.unwrap_or_default());
        }
        Self {
            user,
            message,
            ..Self::default()
        }
    }

    /// Reads the annotation of a set. An invalid one counts as absent.
    pub fn read(annotations: Annotations<'_>) -> Option<Self> {
        serde_json::from_str(annotations?.get(PROVENANCE_ANNOTATION)?).ok()
    }

    /// Reads the annotation of a revision, oldest first.
    pub fn read_all(annotations: Annotations<'_>) -> Vec<Self> {
        let text = annotations.and_then(|it| it.get(PROVENANCE_ANNOTATION));
        (text.and_then(|it| serde_json::from_str(it).ok())).unwrap_or_default()
    }

    /// Returns the signature on a set, unless a release has taken it.
    pub fn unused(annotations: Annotations<'_>) -> Option<Self> {
        Self::read(annotations).filter(|it| it.release.is_none())
    }

    /// Returns the annotation for a set whose record becomes `next`, if that starts a release.
    pub fn of_start(
        annotations: Annotations<'_>,
        next: &Releases,
        now: Timestamp,
        is_verified: bool,
    ) -> Option<Self> {
        let (stored, number) = (Releases::read(annotations), next.current.number);
        let signature = Self::unused(annotations);
        if next.is_inherited {
            // The release of an earlier hub may have got another number.
            let own =
                Self::read(annotations).filter(|it| it.release.is_some_and(|it| it != number));
            let is_same = stored.is_some_and(|it| it.current.revision == next.current.revision);
            if is_same || signature.is_none() {
                return own.filter(|_| is_same).map(|it| Self {
                    release: Some(number),
                    ..it
                });
            }
        }
        let stored = Releases::read(annotations);
        let starts = stored.is_none_or(|it| it.current.number != number);
        let mut signature = signature.unwrap_or_default();
        starts.then(|| Self {
            release: Some(number),
            time: Some(now),
            is_verified,
            approvals: take(&mut signature.approvals),
            approved_at: take(&mut signature.approved_at),
            ..Self::signature(signature.user, signature.message)
        })
    }

    /// Returns all that a set shows of its current release.
    pub fn of_set(set: &ObjectMeta) -> Option<Self> {
        let annotations = set.annotations.as_ref();
        let current = Releases::read(annotations)?.current;
        let mut own = Self::read(annotations).filter(|it| it.release == Some(current.number))?;
        let revision = current.revision.to_string();
        let shrinkage = shrinkage_approval(set.generation.unwrap_or_default());
        let approvals = Approval::all(annotations)
            .filter(|(_, it)| it.template.starts_with(&revision) || it.template == shrinkage);
        // An embedded hub has noted who has written an approval without a signature.
        let (mut users, times) = (take(&mut own.approvals), take(&mut own.approved_at));
        for (group, approval) in approvals {
            let (user, time) = match approval.signature {
                Some((user, time)) => (Some(user.to_owned()), time.parse().ok()),
                None => (users.remove(group), times.get(group).copied()),
            };
            (own.approvals).insert(group.to_owned(), user.unwrap_or_default());
            (own.approved_at).extend(time.map(|it| (group.to_owned(), it)));
        }
        let failure = Failure::read(annotations).filter(|it| it.is_of(current.revision));
        own.aborted_by = failure.and_then(|it| it.by);
        Some(own)
    }

    /// Returns whether the set is older than its works, so that no user has asked for its releases.
    pub fn is_outdated(set: &ObjectMeta) -> bool {
        let annotations = set.annotations.as_ref();
        let outdated = annotations.and_then(|it| it.get(OUTDATED_ANNOTATION));
        outdated.is_some_and(|it| it.parse().ok() == set.generation)
    }

    /// Returns when a user has started the current release of a set, or else a time before that.
    pub fn start_of(set: &ObjectMeta) -> Option<Timestamp> {
        let started = Self::read(set.annotations.as_ref()).and_then(|it| it.time);
        let started = started.filter(|_| !Self::is_outdated(set));
        started.max(set.creation_timestamp.as_ref().map(|it| it.0))
    }

    /// Returns the releases of a revision with this one. What was known of it stays.
    pub fn added_to(&self, earlier: &[Self]) -> Vec<Self> {
        let (mut all, mut own) = (earlier.to_vec(), self.clone());
        if let Some(known) = all.pop_if(|it| it.release == self.release) {
            own.approvals = known.approvals.into_iter().chain(own.approvals).collect();
            own.approved_at = known
                .approved_at
                .into_iter()
                .chain(own.approved_at)
                .collect();
            own.aborted_by = own.aborted_by.or(known.aborted_by);
        }
        all.push(own);
        all.split_off(all.len().saturating_sub(MAX_RELEASES))
    }
}

/// The value of the annotation of a set.
impl fmt::Display for Provenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_remembers_its_last_releases() {
        let release = |number, group: &str| Provenance {
            release: Some(number),
            approvals: [(group.to_owned(), "ann".to_owned())].into(),
            ..Provenance::default()
        };
        let all = (1..=12).fold(Vec::new(), |all, it| release(it, "dev").added_to(&all));
        let all = release(12, "prod").added_to(&all);
        assert!(all.iter().filter_map(|it| it.release).eq(3..=12));
        assert!(all[9].approvals.keys().eq(["dev", "prod"]));
    }
}
