//! What a set asks of its releases, and the write that stores their next state.

use std::collections::BTreeMap;

use jiff::Timestamp;
use muster_api::constants::{
    APPROVAL_ANNOTATION_PREFIX, FAILED_ANNOTATION, REMOVAL_APPROVAL_ANNOTATION,
};
use muster_contract::annotations::CONSENT_ANNOTATION;

use super::annotations::{Approval, Failure, UndoOrder};
use super::identity::RevisionId;
use super::mark::RELEASE_ANNOTATION;
use super::record::Releases;
use crate::blueprint::{ConfigDigests, Essentials};

/// A revision that can be released.
#[derive(Debug, Clone, Copy)]
pub struct Spec<'a> {
    /// Its identifier.
    pub revision: RevisionId,
    /// The same without restarts and without the values of Secrets.
    pub manifests: RevisionId,
    /// Its workloads and its data, if those are known.
    pub essentials: Option<&'a Essentials>,
    /// The configuration of its workloads, if that is known.
    pub configs: Option<&'a ConfigDigests>,
}

impl Spec<'_> {
    /// Returns the essentials that a record names.
    pub(super) fn recorded(&self) -> Option<Essentials> {
        self.essentials.map(Essentials::recorded)
    }
}

/// What the spec and the annotations of a set ask for.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The revision of the spec. `None` if the hub refuses that.
    pub spec: Option<Spec<'a>>,
    /// If it does, the stored revision of a current release whose record lacks its essentials.
    pub stored: Option<Spec<'a>>,
    /// If the spec has failed, the stable manifests with its restart and its values of Secrets.
    pub refreshed: Option<Spec<'a>>,
    /// The last undo.
    pub undo: Option<UndoOrder>,
    /// If the spec no longer has the manifests of that undo, those with the present values of Secrets.
    pub overtaken: Option<Spec<'a>>,
    /// If the current release is an undo whose revision is lost, its manifests with the present values.
    pub remade: Option<Spec<'a>>,
    /// Whether no release may start, because the revision of an undo has yet to be read or stored.
    pub awaits_undo: bool,
    /// Who has made the last change.
    pub user: Option<&'a str>,
    /// Whether it has `onFailure: Rollback`.
    pub rolls_back: bool,
    /// Whether it has the safe defaults.
    pub is_safe: bool,
    /// Its mark of a failure. An abort adds that, and a retry removes it.
    pub failure: Option<&'a Failure>,
    /// The time of a release that starts now, unless the set is older than its works.
    pub time: Option<Timestamp>,
    /// The current time.
    pub now: Timestamp,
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
    /// Whether works must wait for it. They need not for the note that a stage has finished.
    pub holds_works: bool,
}

impl Change {
    pub(super) const fn new(releases: Releases, failure: Option<Failure>) -> Self {
        Self {
            releases,
            failure,
            expiry: Expiry::Nothing,
            holds_works: true,
        }
    }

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
