//! The order of the steps that an aggregator takes after each change.

use std::time::Duration;

use actix::Context;
use jiff::Timestamp;
use muster_api::replicaset::CascadeDeletionPolicy;

use super::deletion::FinalizerWrite;
use super::lookup::Prerequisite::{Met, Pending};
use super::state::{Reconcile, ReplicaSetAggregator};

/// Added to soak and deadline timers, which may fire slightly early by the wall clock.
const TIMER_SLACK: Duration = Duration::from_millis(5);

/// How often a set that does not fit asks again. The store does not announce that it has room.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);

impl Reconcile for ReplicaSetAggregator {
    fn reconcile(&mut self, ctx: &mut Context<Self>) {
        if !self.can_reconcile() {
            return;
        }
        self.schedule_presence(ctx);
        self.review_room(ctx);
        if self.controller.is_deleting() {
            self.reconcile_deletion(ctx);
            return;
        }
        if !self.has_finalizer() {
            // Add it before the first work, so that no work outlives the set unnoticed.
            self.write_finalizer(FinalizerWrite::Add, ctx);
            return;
        }
        self.reconcile_freeze(ctx);
        self.store_keeping(ctx);
        self.read_part_names(ctx);
        if self.confirm_set(ctx) == Pending {
            return self.schedule_status(ctx);
        }
        self.start_requests(ctx);
        self.find_successors(ctx);
        self.store_peaks(ctx);
        self.schedule_requeue(ctx);
        self.schedule_status(ctx);
    }
}

impl ReplicaSetAggregator {
    /// Claims room for the works that the set lacks, if the store has a budget.
    fn review_room(&mut self, ctx: &mut Context<Self>) {
        let Some(mut claim) = self.claim.take() else {
            return;
        };
        let review = self.control(|it, around| it.review_room(around, |need| claim.shortage(need)));
        claim.set(review.promised);
        self.claim = Some(claim);
        self.status.dirty |= review.has_changed;
        if review.is_short && !self.timers.room.is_set() {
            self.timers.room.set(ctx, ROOM_INTERVAL, Self::reconcile);
        }
    }

    /// Schedules a reconcile for the end of the next soak, deadline or wait of a removal.
    fn schedule_requeue(&mut self, ctx: &mut Context<Self>) {
        let at = self.controller.wake_at();
        if self.timers.requeue.is_set() && self.timers.requeue_at == at {
            return;
        }
        self.timers.requeue_at = at;
        let Some(at) = at else {
            return self.timers.requeue.cancel(ctx);
        };
        let remaining = Duration::try_from(at.duration_since(Timestamp::now()));
        let delay = remaining.unwrap_or_default() + TIMER_SLACK;
        self.timers.requeue.set(ctx, delay, |actor, ctx| {
            actor.status.dirty = true;
            actor.reconcile(ctx);
        });
    }

    fn reconcile_deletion(&mut self, ctx: &mut Context<Self>) {
        if self.orphans_works {
            if self.has_finalizer() {
                self.write_finalizer(FinalizerWrite::Remove, ctx);
            }
            return;
        }
        let foreground = self.controller.object().is_some_and(|view| {
            view.spec.cascade_deletion_policy == CascadeDeletionPolicy::Foreground
        });
        if self.pass_on_no_hooks(ctx) == Pending || self.find_deletion_cause(ctx) == Pending {
            return;
        }
        self.store_keeping(ctx);
        self.start_requests(ctx);
        self.find_successors(ctx);
        self.schedule_requeue(ctx);
        let all_requested =
            self.controller.in_flight().len() == 0 && !self.controller.set().has_unwanted_works();
        let all_deleted = self.controller.set().work_keys().next().is_none();
        let works_done = all_deleted || (all_requested && !foreground);
        if self.has_finalizer() && works_done && self.clean_up_revisions(ctx) == Met {
            self.write_finalizer(FinalizerWrite::Remove, ctx);
        } else {
            self.schedule_status(ctx);
        }
    }
}
