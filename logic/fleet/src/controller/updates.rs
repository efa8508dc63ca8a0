//! Takes the inputs of a controller, and returns its requests.

use std::sync::Arc;

use jiff::Timestamp;
use kube::core::ObjectMeta;
use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::constants::REASON_OBJECTS_DROPPED;

use super::messages::{Failed, Input, Lane, Request, Response};
use super::objects::{Compiled, SetView};
use super::state::{Controller, Surroundings};
use crate::release::{Provenance, Releases, State};
use crate::replicaset::{HubState, Peaks, is_under_way, pending_removal};

impl Controller {
    /// Takes an input. Returns false if that has changed nothing, so that no request is due.
    pub fn handle(&mut self, input: Input, around: Surroundings<'_>) -> bool {
        self.tick(around);
        match input {
            Input::Set(view, compiled) => return self.set_changed(&view, &compiled, around),
            Input::Values(cluster) => self.values_changed(&cluster, around),
            Input::Placement(name, facts) => {
                self.set.set_placement(&name, facts);
                self.check_bindings(None, around);
            }
            Input::Work(key, Some(facts)) if self.is_echo(&key, &facts) => return false,
            Input::Work(key, facts) => self.work_changed(key, facts.map(|it| *it), around),
            Input::Listed(key, facts) => {
                self.works.relisted.insert(key.clone());
                self.work_changed(key, Some(*facts), around);
            }
            Input::Relisting => self.works.relisted = self.set.work_keys().collect(),
            Input::OfflineClusters(clusters) => self.set.set_offline(clusters),
            Input::Windows(windows) => self.set.set_windows(windows),
            Input::Paused(cluster, is_paused) => self.pause_changed(cluster, is_paused),
            Input::Dependencies(dependencies) => {
                let has_cycle_changed = self.set.dependencies().cycle != dependencies.cycle;
                self.set.set_dependencies(*dependencies);
                if has_cycle_changed {
                    self.configure(around);
                }
            }
            Input::Teams(teams) => {
                let old = std::mem::replace(&mut self.teams, teams);
                if old.executors.get(&self.namespace) != self.teams.executors.get(&self.namespace) {
                    self.configure(around);
                    self.forget_failed_writes(None);
                }
                self.check_bindings(None, around);
            }
            Input::Secrets => self.pins.is_due = true,
            Input::Synced => {
                self.is_synced = true;
                self.check_bindings(None, around);
            }
            Input::Successors(successors) => self.set.set_successors(successors),
            Input::Deletion(cause) => self.set.set_deletion(self.is_deleting().then_some(cause)),
            // The response to a request in flight must be applied to the current list.
            Input::Revisions if self.revisions.is_busy => return false,
            Input::Revisions => (self.revisions.known, self.revisions.is_dirty) = (None, true),
            Input::Response(response) => self.responded(response, around),
            Input::Retry(Lane::Pins) => self.pins.is_busy = false,
            Input::Retry(Lane::Content(id)) => self.shelf.retry(id),
            Input::Retry(Lane::Record) => self.record.sent_for = None,
            Input::Retry(Lane::Revisions) => self.revisions.is_busy = false,
            Input::Retry(Lane::Work(key)) => self.works.retries.push_back(key),
        }
        true
    }

    /// Returns the requests that are due. Each needs a [`Response`].
    pub fn requests(&mut self, around: Surroundings<'_>) -> Vec<Request> {
        let mut requests = Vec::new();
        if !self.is_ready() {
            return requests;
        }
        self.tick(around);
        if !self.is_deleting() {
            self.pin(&mut requests);
            self.check_adoption(around);
            self.decide(around, &mut requests);
            self.plan_revisions(&mut requests);
        }
        if self.is_deleting() || !self.record.holds_works && !self.room.holds_works {
            self.plan_works(around, &mut requests);
        }
        let known = self.revisions.known.as_deref().unwrap_or_default();
        self.shelf.read(known, &mut requests);
        requests
    }

    /// Works out where the rollouts stand, for a client that writes nothing. The blockers of the set
    /// tell it what the hub has learnt from its writes.
    pub fn follow(&mut self, blockers: &[Blocker]) {
        let unrendered = BlockerReason::NotRendered.find_in(blockers);
        let refused = unrendered.or_else(|| BlockerReason::WriteRefused.find_in(blockers));
        let outdated = BlockerReason::WorksOutdated.find_in(blockers);
        let affected = |blocker: Option<&Blocker>| {
            let all = blocker
                .into_iter()
                .flat_map(|blocker| self.set.clusters().filter(|it| blocker.names(it)));
            all.map(|it| it.to_string()).collect()
        };
        let (outdated, refused_clusters) = (affected(outdated), affected(refused));
        self.set.set_hub_state(HubState {
            outdated,
            refused_clusters,
            no_room: BlockerReason::NoRoom.find_in(blockers).cloned(),
            ..HubState::default()
        });
        self.set.take_actions(usize::MAX);
    }

    /// Returns when [`Self::requests`] is next due without an input.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.set.wake_at()
    }

    /// Advances the clock of the rollouts. If the hub has been away, their deadlines start again first.
    fn tick(&mut self, around: Surroundings<'_>) {
        // An absence that lasts would otherwise cause a new plan for each event.
        let is_new = |returned: &Timestamp| {
            (self.started).is_none_or(|it| returned.duration_since(it).as_secs() >= 1)
        };
        if let Some(returned) = around.returned.filter(is_new)
            && let Some(view) = self.object()
        {
            self.resumed = is_under_way(&view.status)
                .then_some(returned)
                .or(self.resumed);
            self.started = Some(returned);
            self.configure(around);
        }
        self.set.tick(around.now);
    }

    /// Continues from what an earlier hub has stored.
    fn resume(&mut self, view: &SetView, now: Timestamp) {
        let annotations = view.metadata.annotations.as_ref();
        self.set.resume(view.status.rollout.clone());
        self.set.resume_peaks(Peaks::read(annotations));
        let announced = pending_removal(&view.status);
        if let Some(announced) = announced.filter(|it| it.reason != REASON_OBJECTS_DROPPED) {
            (self.set).resume_removal(announced.last_transition_time.0, &announced.reason);
        }
        let record = Releases::read(annotations);
        self.record.was_rolling = record.is_some_and(|it| it.current.state == State::Rolling);
        self.started = self.settings.rules.is_some().then_some(now);
        self.resumed = self.started.filter(|_| is_under_way(&view.status));
    }

    fn set_changed(
        &mut self,
        view: &Arc<SetView>,
        compiled: &Arc<Compiled>,
        around: Surroundings<'_>,
    ) -> bool {
        if self.object.is_none() {
            self.resume(view, around.now);
        }
        let before = self
            .object
            .replace((Arc::clone(view), Arc::clone(compiled)));
        let before = before.filter(|it| Arc::ptr_eq(&it.1, compiled));
        let (old, new) = (before.as_ref().map(|it| &it.0.metadata), &view.metadata);
        let is_same = |old: &ObjectMeta| {
            (
                old.generation,
                &old.labels,
                &old.annotations,
                &old.deletion_timestamp,
            ) == (
                new.generation,
                &new.labels,
                &new.annotations,
                &new.deletion_timestamp,
            )
        };
        if old.is_some_and(is_same) {
            return self.record.is_pending || old.is_some_and(|it| it.finalizers != new.finalizers);
        }
        self.record.signature = Provenance::unused(new.annotations.as_ref());
        if new.deletion_timestamp.is_none() {
            self.set.set_deletion(None);
        }
        self.configure(around);
        if old.is_none_or(|it| (it.generation, &it.labels) != (new.generation, &new.labels)) {
            (self.pins.is_due, self.pins.are_checked) = (true, false);
            self.forget_failed_writes(None);
            self.check_bindings(None, around);
        }
        self.update_pause();
        true
    }

    fn values_changed(&mut self, cluster: &ClusterName, around: Surroundings<'_>) {
        self.check_bindings(Some(cluster), around);
        let template = self.set.template_id().zip(self.settings.rules.as_ref());
        let renderer = template.and_then(|(id, rules)| self.shelf.renderer(id, rules));
        let values = around.values.get(cluster).map(Arc::as_ref);
        if (renderer.as_ref().zip(values)).is_some_and(|(it, own)| it.misses_value(own)) {
            self.without_value.insert(cluster.clone());
        } else {
            self.without_value.remove(cluster);
        }
        let inputs = renderer.map(|it| it.inputs(values));
        if inputs.is_some_and(|inputs| self.set.set_cluster_inputs(cluster, inputs)) {
            self.forget_failed_writes(Some(cluster));
        }
        self.check_values(cluster, around);
    }

    fn pause_changed(&mut self, cluster: ClusterName, is_paused: bool) {
        if is_paused {
            self.paused.insert(cluster.clone());
        } else {
            self.paused.remove(&cluster);
        }
        let held = is_paused
            || self.set.barred().contains(&cluster)
            || self.room.held().is_some_and(|it| it.contains(&cluster))
            || self.own_pause().clusters.contains(&cluster);
        self.set.set_cluster_pause(cluster, held);
    }

    fn responded(&mut self, response: Response, around: Surroundings<'_>) {
        let errors = |it: &Self| {
            let (record, revisions) = (it.record.error.is_some(), it.revisions.error.is_some());
            (record, revisions, it.pins.error.clone())
        };
        let before = errors(self);
        let mut has_changed = false;
        match response {
            Response::Work(key, outcome) => return self.written(&key, outcome, around),
            Response::Failed(Lane::Work(key), failed) => return self.write_failed(key, failed),
            Response::Pinned => {
                (self.pins.is_busy, self.pins.error) = (false, None);
                self.pins.are_checked |= !self.pins.is_due;
            }
            Response::Failed(Lane::Pins, Failed { text, .. }) => {
                self.pins.are_checked |= text.is_some() && !self.pins.is_due;
                (self.pins.is_due, self.pins.error) = (true, text);
            }
            Response::Loaded(id, blueprint) => {
                for key in self.shelf.finish_read(id, blueprint) {
                    self.set.retry(&key);
                }
                self.check_all_values(around);
                has_changed = true;
            }
            Response::Failed(Lane::Content(id), Failed { text, .. }) => {
                self.shelf.fail_read(id, text.unwrap_or_default());
                // A snapshot may be missing.
                (self.pins.is_due, has_changed) = (true, true);
            }
            Response::Recorded => self.record.error = None,
            Response::Failed(Lane::Record, Failed { text, .. }) => {
                self.record.error = text.or(self.record.error.take());
            }
            Response::Revisions(outcome) => has_changed = self.revisions_read(outcome, around),
            Response::Failed(Lane::Revisions, Failed { text, .. }) => self.revisions_failed(text),
        }
        if has_changed || before != errors(self) {
            self.configure(around);
        }
    }
}
