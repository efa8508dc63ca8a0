//! Passes the router's updates to the controller, and acts on what that notices.

use std::time::Duration;

use actix::Context;
use jiff::Timestamp;
use kube::api::ObjectMeta;
use muster_api::{conditions, constants as names};
use muster_contract::freeze::Freeze;
use muster_fleet::controller::{Controller, Input, Lane, Notice, SetView, Surroundings};
use muster_fleet::release::PROVENANCE_ANNOTATION;
use muster_fleet::release::Releases;
use muster_fleet::replicaset::{Holds, Peaks};
use tokio::time::Instant;
use tracing::warn;

use super::state::{Listing, Reconcile, ReplicaSetAggregator};

/// How long a changed Secret waits for the rest of its commit. A GitOps tool applies the set last.
const SECRET_DELAY: Duration = Duration::from_secs(3);

/// Returns what differs after each change that gives a set new works to write.
fn last_change(set: &ObjectMeta) -> (Option<i64>, [Option<&String>; 2]) {
    let keys = [PROVENANCE_ANNOTATION, names::FAILED_ANNOTATION];
    let values = keys.map(|key| set.annotations.as_ref()?.get(key));
    (set.generation, values)
}

impl ReplicaSetAggregator {
    /// Calls the controller with the time and the values of the clusters.
    pub(super) fn control<T>(
        &mut self,
        call: impl FnOnce(&mut Controller, Surroundings<'_>) -> T,
    ) -> T {
        let now = Timestamp::now();
        let around = Surroundings {
            now,
            returned: self.shared.uptime.borrow().returned(now),
            values: &self.shared.values.borrow(),
        };
        call(&mut self.controller, around)
    }

    /// Returns whether the input has changed anything.
    pub(super) fn take(&mut self, input: Input) -> bool {
        if let Input::Work(key, _) = &input
            && self.listing != Listing::Idle
        {
            self.changed_during_list.insert(key.clone());
        }
        let has_changed = self.control(|it, around| it.handle(input, around));
        self.status.dirty |= has_changed;
        for notice in self.controller.take_notices() {
            let freezing = &mut self.lookups.freezing;
            match notice {
                Notice::Repaired(cluster, repair) => self.drift_repaired(&cluster, &repair),
                Notice::Vanished => self.lookups.set_check.is_due = true,
                Notice::Releases => freezing.is_stale |= freezing.is_extended,
                Notice::Barred => freezing.is_stale |= !freezing.on_set.0.is_empty(),
                Notice::Failure(reason) => warn!(replica_set = %self.id, reason, "rollout failed"),
            }
        }
        has_changed
    }

    /// Takes an update from the router, and starts what follows from it.
    pub(super) fn update(&mut self, input: Input, ctx: &mut Context<Self>) {
        let mut has_changed = false;
        match &input {
            Input::Set(view, _) => has_changed = self.set_seen(view),
            // A set that lacks a Secret has no release that the change could spoil.
            Input::Secrets
                if self
                    .controller
                    .blueprint()
                    .is_some_and(|it| it.variations().is_pinned()) =>
            {
                if !self.timers.secrets.is_set() {
                    self.timers.secrets.set(ctx, SECRET_DELAY, |actor, ctx| {
                        actor.hurry(Lane::Pins);
                        actor.take(Input::Secrets);
                        actor.reconcile(ctx);
                    });
                }
                return;
            }
            Input::Secrets => self.hurry(Lane::Pins),
            _ => {}
        }
        if self.take(input) || has_changed {
            self.status.dirty = true;
            self.reconcile(ctx);
        }
    }

    /// Ends the backoff of a lane, because what it has failed on has changed.
    fn hurry(&mut self, lane: Lane) {
        if self.retries.cut_short(&lane) {
            self.take(Input::Retry(lane));
        }
    }

    /// Notes what the aggregator itself needs of the set. Returns whether its status is another writer's.
    fn set_seen(&mut self, view: &SetView) -> bool {
        let (meta, known) = (&view.metadata, self.controller.object());
        let annotations = meta.annotations.as_ref();
        if known.is_none_or(|it| it.metadata.annotations != meta.annotations) {
            self.lookups.freezing.on_set = Freeze::read(annotations);
        }
        if known.is_some_and(|it| last_change(&it.metadata) != last_change(meta)) {
            self.changed = Instant::now();
        }
        if known.is_none() {
            self.status.stored = view.status.clone();
            self.lookups.peaks.stored = Peaks::read(annotations);
            self.lookups.holds.known = Holds::read(annotations);
            let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY;
            let ready = conditions::find(&view.status.conditions, kind);
            if ready.is_some_and(|it| it.observed_generation == meta.generation) {
                let release = Releases::read(annotations).map_or(0, |it| it.current.number);
                (self.status.history.milestones).observe(release, &view.status);
            }
        } else if known.is_some_and(|it| it.metadata.generation != meta.generation) {
            self.hurry(Lane::Pins);
        }
        let mut finalizers = meta.finalizers.iter().flatten();
        self.orphans_works = meta.deletion_timestamp.is_some()
            && (self.orphans_works || finalizers.any(|name| name == "orphan"));
        view.status != self.status.stored
    }
}
