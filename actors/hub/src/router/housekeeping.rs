//! The rounds that the router runs at intervals.

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use jiff::Timestamp;
use muster_fleet::replicaset::is_under_way;
use muster_runtime::probe;
use tokio::time::Instant;

use super::self_checks::check_in_turn;
use super::state::ReplicaSets;
use crate::leftovers::{self, Unused};
use crate::migration;
use crate::uptime::CHECK_INTERVAL;

impl ReplicaSets {
    /// Checks all sets, then schedules the next round.
    pub(super) fn check_sets(&mut self, ctx: &mut Context<Self>) {
        let started = Instant::now();
        let interval = self.deps.settings.self_check;
        let sets = self.sets.values().map(|set| set.addr.downgrade().into());
        let round = check_in_turn(sets.collect(), interval);
        ctx.spawn(round.into_actor(self).map(move |(), _, ctx| {
            ctx.run_later(interval.saturating_sub(started.elapsed()), Self::check_sets);
        }));
    }

    /// Schedules the next check of whether the hub is away. Only a rollout makes it ask the API.
    pub(super) fn check_uptime(&self, ctx: &mut Context<Self>) {
        self.record_uptime(false);
        ctx.run_later(CHECK_INTERVAL, |actor, ctx| {
            if !actor.sets.values().any(|it| is_under_way(&it.view.status)) {
                return actor.check_uptime(ctx);
            }
            actor.record_uptime(false);
            let is_down = actor.deps.io.run(probe::is_down(actor.deps.client.clone()));
            ctx.spawn(is_down.into_actor(actor).map(|is_down, actor, ctx| {
                actor.record_uptime(matches!(is_down, Ok(true)));
                actor.check_uptime(ctx);
            }));
        });
    }

    fn record_uptime(&self, is_api_down: bool) {
        self.uptime
            .send_modify(|it| it.record(is_api_down, Timestamp::now()));
    }

    /// Schedules the next round of [`leftovers::collect`].
    pub(super) fn collect_leftovers(&self, before: Unused, ctx: &mut Context<Self>) {
        ctx.run_later(self.deps.settings.self_check, |actor, ctx| {
            let round = leftovers::collect(actor.deps.client.clone(), before);
            let task = actor.deps.io.run(round).into_actor(actor);
            ctx.spawn(task.map(|unused, actor, ctx| {
                actor.collect_leftovers(unused.unwrap_or_default(), ctx);
            }));
        });
    }

    /// Starts the [`migration`].
    pub(super) fn migrate(&self, ctx: &mut Context<Self>) {
        let migration = migration::run(self.deps.client.clone(), self.deps.settings.self_check);
        ctx.spawn(
            self.deps
                .io
                .run(migration)
                .into_actor(self)
                .map(|_, _, _| {}),
        );
    }
}
