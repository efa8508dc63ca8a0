//! What a set asks of its releases, and the write that stores their next state.

use std::collections::BTreeMap;

use jiff::Timestamp;
use muster_api::constants::{
    APPROVAL_ANNOTATION_PREFIX, FAILED_ANNOTATION, REMOVAL_APPROVAL_ANNOTATION,
};
use muster_contract::annotations::CONSENT_ANNOTATION;

use super::annotations::{Approval, Failure};
use super::identity::RevisionId;
use super::mark::RELEASE_ANNOTATION;
use super::record::Releases;
use crate::blueprint::Essentials;

/// What the spec and the annotations of a set ask for.
#[derive(Debug, Clone, Copy)]
#[allow(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Request<'a> {
    /// The revision of its spec.
    pub revision: RevisionId,
    /// The same without restarts and without the values of referenced Secrets.
    pub manifests: RevisionId,
    /// Whether `muster rollout undo` has chosen that revision.
    pub is_undo: bool,
    /// Whether it has `onFailure: Rollback`.
    pub rolls_back: bool,
    /// Whether it has the safe defaults.
    pub is_safe: bool,
    /// The workloads and the data of that revision, if those are known.
    pub essentials: Option<&'a Essentials>,
    /// Its mark of a failure. An abort adds that, and a retry removes it.
    pub failure: Option<&'a Failure>,
    /// The current time.
    pub now: Timestamp,
}

impl<'a> Request<'a> {
    /// Returns what the record of a revision names, if the set asks for that revision.
    pub(super) fn essentials_of(&self, revision: RevisionId) -> Option<Essentials> {
        let own = self.essentials.filter(|_| revision == self.revision);
        own.map(Essentials::recorded)
    }

    /// Returns the mark of a failure, if it is for this revision.
    pub(super) fn failure_of(&self, revision: RevisionId) -> Option<&'a Failure> {
        self.failure.filter(|it| it.is_of(revision))
    }
}

/// What users have given to a release, and ends with a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    Nothing,
    /// The consent to delete data.
    Consent,
    /// The approvals of other revisions.
    OtherApprovals,
    AllApprovals,
}

/// The next stored state of a set's releases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The record.
    pub releases: Releases,
    /// The mark of a failure.
    pub failure: Option<Failure>,
    pub(super) expiry: Expiry,
}

impl Change {
    /// Returns the annotations to write to a set that has `annotations`. `None` removes one. The
    /// write must fail if the set has changed.
    pub fn patch(
        &self,
        annotations: Option<&BTreeMap<String, String>>,
    ) -> BTreeMap<String, Option<String>> {
        let revision = self.releases.current.revision.to_string();
        let approvals = Approval::all(annotations).filter(|(_, approval)| match self.expiry {
            Expiry::Nothing | Expiry::Consent => false,
            // An approval of the maintenance windows has a generation after the revision.
            Expiry::OtherApprovals => !approval.template.starts_with(&revision),
            Expiry::AllApprovals => true,
        });
        let approvals = approvals.map(|(group, _)| format!("{APPROVAL_ANNOTATION_PREFIX}{group}"));
        let consent = (self.expiry == Expiry::Consent).then(|| CONSENT_ANNOTATION.to_owned());
        let ended = approvals
            .filter(|it| it != REMOVAL_APPROVAL_ANNOTATION)
            .chain(consent);
        let failure = self.failure.as_ref().map(Failure::to_string);
        let written = [
            (RELEASE_ANNOTATION, Some(self.releases.to_string())),
            (FAILED_ANNOTATION, failure),
        ];
        let written = written.map(|(key, value)| (key.to_owned(), value));
        ended.map(|key| (key, None)).chain(written).collect()
    }
}
