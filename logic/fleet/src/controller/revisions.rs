//! Keeps the revisions of a set, as planned by [`plan_revisions`].
//!
//! Works do not wait for revisions, and revisions are not watched. They are listed at the start, after
//! a failed write, and when the hub asks for that.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::constants::CHANGE_CAUSE_ANNOTATION;

use super::messages::{Request, RevisionOutcome, RevisionRequest};
use super::state::{Controller, Surroundings};
use crate::release::{Clusters, History, Provenance, RevisionId};
use crate::replicaset::{
    DEFAULT_HISTORY_LIMIT, DesiredHistory, RevisionWrite, history, plan_revisions, revision_name,
    unused_parts, used_secrets,
};

impl Controller {
    /// Returns whether a request for revisions is under way, or rests.
    pub const fn is_writing_revisions(&self) -> bool {
        self.revisions.is_busy
    }

    pub(super) fn plan_revisions(&mut self, requests: &mut Vec<Request>) {
        if !self.revisions.is_dirty || self.revisions.is_busy {
            return;
        }
        let request = if self.revisions.known.is_none() {
            Some(Request::ListRevisions)
        } else if self.set.has_record() && (!self.record.holds_works || self.record.awaits_undo) {
            let write = self.next_revision_write().or_else(|| self.late_undo());
            self.revisions.is_dirty = false;
            self.revisions.error.take_if(|_| write.is_none());
            write.map(|it| Request::WriteRevision(it.into()))
        } else {
            None
        };
        self.revisions.is_busy = request.is_some();
        requests.extend(request);
    }

    fn next_revision_write(&self) -> Option<RevisionRequest> {
        let (view, known, policy) = (self.object()?, self.revisions()?, self.set.policy());
        let (releases, spec) = (policy.releases.as_deref()?, self.blueprint()?);
        let (id, template) = (releases.current.revision, self.set.template_hash()?);
        if RevisionId::of(&template) != id || template == [0; 32] {
            return None;
        }
        let limit = self.history_limit().unwrap_or(DEFAULT_HISTORY_LIMIT);
        let mut in_use = BTreeSet::new();
        if known.len() >= limit && (limit > 0 || policy.is_guarded()) {
            in_use.extend(self.set.revisions_in_use());
        }
        let described_by = (self.spec_id() == Some(id)).then(|| Arc::clone(view));
        let cause = self.annotations().filter(|_| described_by.is_some());
        let provenance = Provenance::of_set(&view.metadata);
        let uid = view.metadata.uid.as_deref().unwrap_or_default();
        let wanted = DesiredHistory {
            name: &revision_name(&self.name, uid, &template),
            template,
            cause: (cause.and_then(|it| it.get(CHANGE_CAUSE_ANNOTATION))).map(String::as_str),
            provenance: provenance.as_ref(),
            limit,
            releases,
            in_use: &in_use,
        };
        let blueprint = self.shelf.get(id).cloned();
        let write = (plan_revisions(known, &wanted).into_iter()).find(|it| match it {
            RevisionWrite::Create { .. } => blueprint.is_some(),
            // The parts and the Secrets that a refused spec needs may not be known.
            RevisionWrite::Delete { .. } => policy.invalid.is_none(),
            RevisionWrite::Update { .. } | RevisionWrite::Conceal { .. } => true,
        })?;
        let current = known.iter().find(|it| it.template == Some(template));
        let earlier = current.map_or(&[][..], |it| &it.releases);
        Some(RevisionRequest {
            releases: provenance.map(|it| it.added_to(earlier)),
            unused_parts: unused_parts(known, &write, &spec.variations().parts),
            used_secrets: used_secrets(known, &write, spec.variations()),
            described_by,
            blueprint,
            write,
        })
    }

    /// Stores the revision of an undo that another release has followed, because its write had failed.
    fn late_undo(&self) -> Option<RevisionRequest> {
        let (view, known, policy) = (self.object()?, self.revisions()?, self.set.policy());
        let (releases, history) = (policy.releases.as_deref()?, self.set.history());
        let undo = releases.all().find(|it| it.is_proven())?;
        // Otherwise the history limit would delete it again.
        let is_kept = policy.is_guarded() || self.history_limit() != Ok(0);
        let is_earlier = undo.revision != releases.current.revision;
        if !(undo.is_return() && is_earlier && is_kept && history.lacks(undo.revision)) {
            return None;
        }
        let blueprint = self.shelf.get(undo.revision)?;
        let uid = view.metadata.uid.as_deref().unwrap_or_default();
        let name = revision_name(&self.name, uid, &blueprint.hash());
        if known.iter().any(|it| it.name == name) {
            return None;
        }
        let number = undo.number.into();
        Some(RevisionRequest {
            write: RevisionWrite::Create { name, number },
            described_by: None,
            blueprint: Some(Arc::clone(blueprint)),
            releases: None,
            unused_parts: Vec::new(),
            used_secrets: None,
        })
    }

    /// Takes a response. Returns whether the current release has become known by it.
    pub(super) fn revisions_read(
        &mut self,
        outcome: RevisionOutcome,
        around: Surroundings<'_>,
    ) -> bool {
        let known = self.revisions.known.get_or_insert_default();
        let is_list = matches!(outcome, RevisionOutcome::Listed(_));
        match outcome {
            RevisionOutcome::Listed(revisions) => *known = revisions,
            RevisionOutcome::Written(revision) => {
                known.retain(|other| other.name != revision.name);
                known.push(*revision);
            }
            RevisionOutcome::Deleted(name) => known.retain(|other| other.name != name),
        }
        let is_first = !matches!(self.set.history(), History::Known(_));
        self.set.set_history(history(known));
        (self.revisions.is_busy, self.revisions.is_dirty) = (false, true);
        if is_first {
            self.check_all_values(around);
        }
        let current = self.set.policy().releases.as_ref();
        is_list && current.is_some_and(|it| Some(it.current.revision) != self.set.template_id())
    }

    /// The next list picks up what another writer has changed.
    pub(super) fn revisions_failed(&mut self, error: Option<String>) {
        if *self.set.history() == History::Pending {
            self.set.set_history(History::Unreadable);
        }
        self.revisions.error = error.or(self.revisions.error.take());
        (self.revisions.known, self.revisions.is_dirty) = (None, true);
    }
}
