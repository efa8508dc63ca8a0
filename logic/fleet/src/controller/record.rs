//! Stores the changes of a set's [releases](crate::release).
//!
//! Each write names the resource version that it was decided on. Whether it succeeds or conflicts,
//! the watch brings a newer set, and the next decision starts from that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use kube::core::ObjectMeta;
use muster_contract::annotations::{CONSENT_ANNOTATION, UNDO_ANNOTATION};

use super::messages::Request;
use super::state::{Controller, Surroundings};
use crate::application::secret_prefix;
use crate::blueprint::{Blueprint, Essentials, Freshness, is_name};
use crate::release::{
    self, Change, Clusters, History, OUTDATED_ANNOTATION, PROVENANCE_ANNOTATION, Provenance,
    Release, Releases, RevisionId, Spec, State, UndoOrder, next_change,
};
use crate::replicaset::{FORMER_PLACEMENTS_ANNOTATION, Pins, former_placements};

/// The user of a release that the hub has started by itself.
const HUB_USER: &str = "<hub>";

/// A blueprint with what a [`Spec`] borrows.
struct Candidate {
    blueprint: Arc<Blueprint>,
    essentials: Option<Arc<Essentials>>,
}

impl Candidate {
    fn of(blueprint: &Arc<Blueprint>) -> Self {
        Self {
            blueprint: Arc::clone(blueprint),
            essentials: blueprint.essentials(),
        }
    }

    fn spec(&self) -> Spec<'_> {
        Spec {
            revision: RevisionId::of(&self.blueprint.hash()),
            manifests: RevisionId::of(&self.blueprint.manifests_hash()),
            essentials: self.essentials.as_deref(),
            configs: self.blueprint.config_digests(),
        }
    }
}

impl Controller {
    /// Returns the referenced Secrets that the spec lacks, of the releases that go on in its place or
    /// that an undo returns to.
    fn dropped_secrets(&self) -> BTreeSet<String> {
        let (policy, history) = (self.set.policy(), self.set.history());
        let Some((releases, spec)) = policy.releases.as_deref().zip(self.blueprint()) else {
            return BTreeSet::new();
        };
        // An undo needs them until its revision is stored.
        let current = &releases.current;
        let unstored = current.undo.filter(|_| history.lacks(current.revision));
        let undo = (self.pending_undo().map(|it| it.to)).or(unstored.map(|it| it.to));
        if !policy.is_barred && undo.is_none() {
            return BTreeSet::new();
        }
        let listed = Releases::listed(Some(releases), history).into_iter();
        let restored = listed.filter(|it| Some(it.number) == undo);
        let stable = releases.revisions().filter(|_| policy.is_barred);
        let revisions = stable.chain(restored.map(|it| it.revision));
        let secrets =
            (revisions.filter_map(|it| history.get(it))).flat_map(|it| it.freshness.secrets());
        let (own, shipped) = (&spec.variations().secret_refs, secret_prefix(&self.name));
        let is_dropped = |name: &&String| {
            is_name(name) && !name.starts_with(&shipped) && own.iter().all(|it| it.name != **name)
        };
        secrets.filter(is_dropped).cloned().collect()
    }

    /// Returns the restart of the spec, and the present values of its Secrets and of the dropped ones.
    fn present(&self) -> Option<Freshness> {
        let pins = Pins::read(&self.object()?.metadata);
        let dropped = self.pins.dropped.iter().filter_map(|secret| {
            let snapshot = pins.get(secret).filter(|it| is_name(it))?;
            Some((secret.clone(), snapshot.clone()))
        });
        Some((self.blueprint()?.variations().freshness()).with_snapshots(dropped))
    }

    /// Takes snapshots of the Secrets, if that is due.
    pub(super) fn pin(&mut self, requests: &mut Vec<Request>) {
        let dropped = self.dropped_secrets();
        if dropped != self.pins.dropped {
            let pins = &mut self.pins;
            (pins.dropped, pins.is_due, pins.are_checked) = (dropped, true, false);
        }
        let Some((view, compiled)) = &self.object else {
            return;
        };
        if self.pins.is_busy || !std::mem::take(&mut self.pins.is_due) {
            return;
        }
        let blueprint = &compiled.config.blueprint;
        let references = &blueprint.variations().secret_refs;
        if compiled.error.is_some()
            || references.is_empty()
                && self.pins.dropped.is_empty()
                && Pins::read(&view.metadata) == Pins::default()
        {
            (self.pins.error, self.pins.are_checked) = (None, true);
            return;
        }
        // An undo brings back the values that were shipped with its manifests. An earlier hub has done
        // that for all, and the upgrade changes none.
        let manifests = RevisionId::of(&blueprint.manifests_hash());
        let is_undone =
            UndoOrder::read(self.annotations()).is_some_and(|it| it.manifests == manifests);
        let policy = self.set.policy();
        let is_inherited = !self.set.has_record()
            || !policy.is_ahead && policy.releases.iter().any(|it| it.is_inherited);
        let (names, shipped) = (
            references.iter().map(|it| &it.name),
            secret_prefix(&self.name),
        );
        let lagging = names.filter(|it| is_inherited || is_undone && it.starts_with(&shipped));
        requests.push(Request::Pin {
            set: Arc::clone(view),
            blueprint: Arc::clone(blueprint),
            dropped: self.pins.dropped.clone(),
            lagging: lagging.cloned().collect(),
        });
        self.pins.is_busy = true;
    }

    /// Returns the undo that the hub has yet to start.
    fn pending_undo(&self) -> Option<UndoOrder> {
        UndoOrder::read(self.annotations()).filter(|it| Some(it.from) == self.set.release_number())
    }

    /// Returns whether a decision needs something that is being read.
    fn awaits_reads(&self) -> bool {
        let Some(blueprint) = self.blueprint() else {
            return true;
        };
        let policy = self.set.policy();
        // A commit that changes a Secret and the manifests is one release.
        let is_unpinned = !self.pins.are_checked && (policy.is_ahead || policy.releases.is_none());
        policy.invalid.is_none() && (is_unpinned || !blueprint.is_loaded())
            || self.record.was_rolling && *self.set.history() == History::Pending
    }

    /// Returns the stable manifests with the restart and the values of a spec that has failed, if they
    /// differ in those. The inner value is missing until their content has been read.
    #[allow(clippy::option_option, reason = "not due, and not read yet")]
    fn refreshed(&mut self) -> Option<Option<Candidate>> {
        let (policy, history) = (self.set.policy(), self.set.history());
        // What has waited with a failure under an earlier hub does not start with the upgrade.
        let has_waited = |it: &Releases| it.is_inherited && it.marked == Some(it.current.revision);
        let releases = policy.releases.as_deref();
        let releases = releases.filter(|it| policy.is_barred && !has_waited(it))?;
        let current = Some(&releases.current).filter(|it| it.state != State::Failed);
        let wanted = current.or_else(|| releases.newest_stable(history))?;
        // The hub may have stopped before it has stored the revision of such a release.
        let same = releases.all().filter(|it| it.manifests == wanted.manifests);
        let (base, stored) = ([wanted].into_iter().chain(same))
            .find_map(|it| Some((it.revision, history.get(it.revision)?)))?;
        let (mut own, shipped) = (self.present()?, secret_prefix(&self.name));
        // A restart that came before the failure has shared the fate of its manifests.
        own.restarted_at.take_if(|time| {
            let failed = releases.all().filter(|it| it.state == State::Failed);
            let mut failed = failed.filter_map(|it| history.get(it.revision));
            failed.any(|it| it.freshness.restarted_at.as_ref() == Some(time))
        });
        let unstored = (base != wanted.revision).then(|| stored.freshness.clone());
        let freshness = stored.freshness.renewed(&own, &shipped).or(unstored)?;
        Some(self.renew(base, Some(freshness)))
    }

    /// Returns a stored revision, with another freshness if there is one, once its content has been read.
    fn renew(&mut self, base: RevisionId, freshness: Option<Freshness>) -> Option<Candidate> {
        self.shelf.want(base, None);
        let stored = self.shelf.loaded(base)?;
        let renewed = freshness.map(|it| Arc::new(stored.with_freshness(it)));
        let id = renewed.map_or(base, |it| self.shelf.add(&it));
        self.shelf.loaded(id).map(Candidate::of)
    }

    /// Returns the manifests of a release that an undo returns to, with the present values of Secrets,
    /// unless the spec has them. The inner value is missing until their content has been read.
    #[allow(clippy::option_option, reason = "not due, and not read yet")]
    fn overtaken(&mut self, number: u32) -> Option<Option<Candidate>> {
        let (policy, history) = (self.set.policy(), self.set.history());
        let spec = self.blueprint().filter(|_| policy.invalid.is_none())?;
        let listed = Releases::listed(policy.releases.as_deref(), history);
        let to = listed.iter().find(|it| it.number == number)?;
        let is_in_spec = to.manifests == RevisionId::of(&spec.manifests_hash())
            || Some(to.revision) == self.spec_id();
        if is_in_spec || !to.is_proven() || history.lacks(to.revision) {
            return None;
        }
        let Some(stored) = history.get(to.revision).filter(|_| self.pins.are_checked) else {
            return Some(None);
        };
        let mut own = self.present()?;
        own.restarted_at = None;
        // The stored value of a Secret that cannot be read may have been revoked.
        let mut dropped = (stored.freshness.secrets()).filter(|it| self.pins.dropped.contains(*it));
        if self.pins.error.is_some() && dropped.any(|it| own.secrets().all(|read| read != it)) {
            return Some(None);
        }
        drop(dropped);
        let freshness = stored.freshness.renewed(&own, &secret_prefix(&self.name));
        Some(self.renew(to.revision, freshness))
    }

    /// Returns whether the next release must wait for the revision of an undo to be stored, so that the
    /// undo outlasts a restart. If a restart has lost that revision, also returns what replaces it.
    fn unstored_undo(&mut self) -> (bool, Option<Candidate>) {
        let (policy, history) = (self.set.policy(), self.set.history());
        let current = policy.releases.as_ref().map(|it| &it.current);
        let current = current.filter(|it| {
            policy.is_ahead
                && it.is_return()
                && it.is_open()
                && history.get(it.revision).is_none()
                && *history != History::Unreadable
                && self.revisions.error.is_none()
        });
        let Some((revision, undo)) = current.and_then(|it| Some((it.revision, it.undo?))) else {
            return (false, None);
        };
        // After a restart of the hub, its blueprint has to be made again. That gives another revision
        // if a Secret has changed meanwhile.
        let remade = self.overtaken(undo.to);
        let is_reading = matches!(remade, Some(None));
        if self.shelf.get(revision).is_none() {
            return (is_reading, remade.flatten());
        }
        (is_reading || self.set.template_id() == Some(revision), None)
    }

    /// Returns the revision of a release that was recorded while the spec is refused, once it has been
    /// read. The brake compares the next release with it.
    fn undescribed(&mut self) -> Option<Candidate> {
        let policy = self.set.policy();
        let is_refused = policy.invalid.is_some() && !policy.is_braked;
        let releases = policy.releases.as_deref().filter(|_| is_refused)?;
        let revision = releases
            .lacks_essentials()
            .then_some(releases.current.revision)?;
        self.renew(revision, None)
    }

    fn next_change(&mut self, set: &ObjectMeta, now: Timestamp) -> (Option<Change>, bool) {
        let undescribed = self.undescribed();
        let refreshed = self.refreshed();
        let overtaken = self.pending_undo().and_then(|it| self.overtaken(it.to));
        let (is_storing, remade) = self.unstored_undo();
        let awaits_undo = matches!(overtaken, Some(None)) || is_storing;
        self.record.awaits_undo = awaits_undo;
        let overtaken = overtaken.flatten();
        let is_reading = awaits_undo || refreshed.as_ref().is_some_and(Option::is_none);
        let policy = self.set.policy();
        let spec = self.blueprint().filter(|_| policy.invalid.is_none());
        let (spec, refreshed) = (spec.map(Candidate::of), refreshed.flatten());
        let (stored, failure) = (policy.releases.clone(), policy.failure.clone());
        let annotations = set.annotations.as_ref();
        let (undo, signature) = (UndoOrder::read(annotations), self.record.signature.clone());
        let request = release::Request {
            spec: spec.as_ref().map(Candidate::spec),
            stored: undescribed.as_ref().map(Candidate::spec),
            refreshed: refreshed.as_ref().map(Candidate::spec),
            undo,
            overtaken: overtaken.as_ref().map(Candidate::spec),
            remade: remade.as_ref().map(Candidate::spec),
            awaits_undo,
            user: signature.as_ref().and_then(|it| it.user.as_deref()),
            rolls_back: policy.rolls_back,
            is_safe: policy.is_safe,
            failure: failure.as_deref(),
            time: Some(now).filter(|_| !Provenance::is_outdated(set)),
            now,
        };
        (
            next_change(stored.as_deref(), &request, &mut self.set),
            is_reading,
        )
    }

    /// Names the Secrets whose new values start the current release of `next`, if nothing else does.
    fn rotation(&self, next: &Releases) -> Option<String> {
        let same = |it: &&Release| it.manifests == next.current.manifests;
        let before = next.all().skip(1).find(same)?;
        let before = &self.set.history().get(before.revision)?.freshness;
        let now = self.present()?;
        let changed: Vec<_> = now.changed_secrets(before).collect();
        (!changed.is_empty()).then(|| format!("new value of Secret {}", changed.join(", ")))
    }

    /// Returns the annotations that store a change.
    fn annotations_of(
        &self,
        change: &Change,
        set: &ObjectMeta,
        now: Timestamp,
    ) -> BTreeMap<String, Option<String>> {
        let (stored, next) = (set.annotations.as_ref(), &change.releases);
        let mut all = change.patch(stored);
        // A signature is for the spec, and the first record may describe what came before that.
        let policy = self.set.policy();
        let is_own = !next.is_inherited
            || self.spec_id() == Some(next.current.revision)
            || Provenance::unused(stored).is_none();
        let started = Provenance::of_start(stored, next, now, self.settings.signs_changes);
        let started = started.filter(|_| is_own).map(|mut it| {
            if it.user.is_none() && it.message.is_none() {
                it.message = self.rotation(next);
                it.user = it.message.as_ref().map(|_| HUB_USER.to_owned());
            }
            Some(it.to_string())
        });
        all.extend(started.map(|it| (PROVENANCE_ANNOTATION.to_owned(), it)));
        let mut record = policy.releases.iter();
        if record.any(|it| it.lacks(self.set.seen(), policy.failure.is_some())) {
            let generation = set.generation.map(|it| it.to_string());
            all.insert(OUTDATED_ANNOTATION.to_owned(), generation);
        }
        all
    }

    /// Writes the record if a change is due, and decides whether works and the status must wait.
    pub(super) fn decide(&mut self, around: Surroundings<'_>, requests: &mut Vec<Request>) {
        let Some(view) = self.object().cloned() else {
            return;
        };
        if self.awaits_reads() {
            (self.record.holds_works, self.record.holds_status) = (true, true);
            return;
        }
        self.set.check_consent();
        let set = &view.metadata;
        let (change, is_reading) = self.next_change(set, around.now);
        let is_valid = self.set.policy().invalid.is_none();
        // With a refused spec, a lost record is rebuilt as soon as the revisions are listed.
        let may_recover = self.set.seen().number > 0 && *self.set.history() == History::Pending;
        let lacks_record = (is_valid || may_recover) && !self.set.has_record();
        // A read that fails must not stop a rollback, or keep the status from naming its error.
        let awaits_undo = self.record.awaits_undo
            && self.revisions.error.is_none()
            && self.shelf.other_error(self.spec_id()).is_none();
        let must_wait = lacks_record || awaits_undo || change.iter().any(|it| it.holds_works);
        let removal = |key: &str| Some([(key.to_owned(), None)].into());
        let annotations = match &change {
            Some(change) => Some(self.annotations_of(change, set, around.now)),
            None if self.set.has_stale_consent() => removal(CONSENT_ANNOTATION),
            None if is_valid
                && !former_placements(set.annotations.as_ref()).is_empty()
                && !self.set.leaves_former_placement() =>
            {
                removal(FORMER_PLACEMENTS_ANNOTATION)
            }
            // A signature has started no release.
            None if is_valid && !must_wait && !is_reading && self.record.signature.is_some() => {
                removal(PROVENANCE_ANNOTATION)
            }
            // Neither has an undo, and clients would wait for its release.
            None if is_valid
                && !must_wait
                && !is_reading
                && matches!(self.set.history(), History::Known(_))
                && self.pending_undo().is_some() =>
            {
                removal(UNDO_ANNOTATION)
            }
            None => None,
        };
        let is_unread = self.set.failure().is_some() && *self.set.history() == History::Pending;
        let record = &mut self.record;
        record.is_pending = must_wait || annotations.is_some();
        record.holds_works = must_wait || change.is_none() && annotations.is_some();
        record.holds_status =
            (must_wait || is_unread) && record.error.is_none() && self.revisions.error.is_none();
        match annotations {
            None => (record.sent_for, record.error) = (None, None),
            Some(_) if record.sent_for == set.resource_version => {}
            Some(annotations) => {
                record.sent_for.clone_from(&set.resource_version);
                requests.push(Request::Record(set.resource_version.clone(), annotations));
            }
        }
    }
}
