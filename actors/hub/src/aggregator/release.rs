//! Stores the changes of a set's [releases](muster_fleet::release).
//!
//! Each write names the resource version that it was decided on. Whether it succeeds or conflicts,
//! the watch brings a newer set, and the next decision starts from that.

use std::collections::BTreeMap;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use jiff::Timestamp;
use muster_contract::annotations::CONSENT_ANNOTATION;
use muster_fleet::release::{
    Change, Clusters, History, OUTDATED_ANNOTATION, PROVENANCE_ANNOTATION, Provenance, RevisionId,
    State,
};
use serde_json::json;
use tracing::warn;

use super::lookup::{Prerequisite, RETRY_DELAY};
use super::state::{Reconcile, ReplicaSetAggregator};

impl ReplicaSetAggregator {
    /// Returns the annotations to write. If the record `is_current`, a signature has started no release.
    fn annotations_for(
        &self,
        change: Option<&Change>,
        is_current: bool,
    ) -> Option<BTreeMap<String, Option<String>>> {
        let stored = self.inputs.view.as_ref()?.metadata.annotations.as_ref();
        let key = PROVENANCE_ANNOTATION.to_owned();
        let Some(change) = change else {
            if self.set.has_stale_consent() {
                return Some([(CONSENT_ANNOTATION.to_owned(), None)].into());
            }
            return (is_current && Provenance::unused(stored).is_some())
                .then(|| [(key, None)].into());
        };
        let (mut all, next) = (change.patch(stored), &change.releases);
        let revision = self.set.template_hash().map(|it| RevisionId::of(&it));
        let is_verified = self.deps.settings.signs_changes;
        let started = Provenance::of_start(stored, next, Timestamp::now(), is_verified);
        if let Some(started) = started.filter(|_| revision == Some(next.current.revision)) {
            all.insert(key, Some(started.to_string()));
        }
        let (record, is_failed) = (&self.set.policy().releases, self.set.failure().is_some());
        if record
            .iter()
            .any(|it| it.is_behind(self.set.seen(), is_failed))
        {
            let generation = self.inputs.view.as_ref()?.metadata.generation;
            all.insert(
                OUTDATED_ANNOTATION.to_owned(),
                generation.map(|it| it.to_string()),
            );
        }
        Some(all)
    }

    /// Starts the write of the record, if one is due. Is met while the stored record is the current one.
    pub(super) fn store_release(&mut self, ctx: &mut Context<Self>) -> Prerequisite {
        let (change, is_valid) = (
            self.set.release_change(),
            self.set.policy().invalid.is_none(),
        );
        let is_pending = change.is_some() || is_valid && !self.set.has_record();
        let is_unread = self.set.failure().is_some() && *self.set.history() == History::Pending;
        self.release.is_pending = is_pending;
        self.release.holds_status = (is_pending || is_unread)
            && self.release.error.is_none()
            && self.revisions.last_error.is_none();
        let annotations = self.annotations_for(change.as_ref(), is_valid && !is_pending);
        let (Some(annotations), Some(view)) = (annotations, self.inputs.view.clone()) else {
            self.release.sent_for = None;
            self.status.dirty |= self.release.error.take().is_some();
            return if is_pending {
                Prerequisite::Pending
            } else {
                Prerequisite::Met
            };
        };
        let version = view.metadata.resource_version.clone();
        if self.release.sent_for == version {
            return Prerequisite::Pending;
        }
        self.release.sent_for.clone_from(&version);
        let written =
            self.patch_metadata(&json!({"resourceVersion": version, "annotations": annotations}));
        let was_rolling =
            (self.set.policy().releases.iter()).any(|it| it.current.state == State::Rolling);
        let failed = change.filter(|it| was_rolling && it.releases.current.state == State::Failed);
        let failure = failed.and_then(|it| it.failure);
        ctx.spawn(written.into_actor(self).map(move |result, actor, ctx| {
            let Err(error) = result else {
                if let Some(failure) = failure {
                    warn!(replica_set = %actor.id, reason = failure.reason, "rollout failed");
                }
                return;
            };
            if !error.is_conflict() && !error.is_not_found() {
                let error = error.text();
                if actor.release.error.as_ref() != Some(&error) {
                    warn!(replica_set = %actor.id, error, "failed to record the release, retrying");
                }
                actor.release.error = Some(error);
                actor.status.dirty = true;
            }
            ctx.run_later(RETRY_DELAY, move |actor, ctx| {
                if actor
                    .release
                    .sent_for
                    .take_if(|it| Some(&*it) == version.as_ref())
                    .is_some()
                {
                    actor.reconcile(ctx);
                }
            });
        }));
        Prerequisite::Pending
    }
}
