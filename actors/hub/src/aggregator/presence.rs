//! Reports the clusters that a set is in, for the sets on both sides of `dependsOn`.

use std::time::Duration;

use actix::Context;
use muster_runtime::supervision::tell;

use super::state::ReplicaSetAggregator;
use crate::set_messages::FromSet;

/// The least time between two reports of a set's presence.
const PRESENCE_INTERVAL: Duration = Duration::from_millis(100);
/// A report costs about 2 µs for each cluster here and in each receiver. Waiting this long for each
/// keeps a busy set's reports at a few percent of a core.
const PRESENCE_INTERVAL_PER_CLUSTER: Duration = Duration::from_micros(50);

impl ReplicaSetAggregator {
    /// Schedules a report of where the set is, if `dependsOn` concerns it.
    pub(super) fn schedule_presence(&mut self, ctx: &mut Context<Self>) {
        if self.controller.set().dependencies().is_empty() || self.timers.presence.is_set() {
            return;
        }
        let clusters = u32::try_from(self.controller.set().desired_total()).unwrap_or(u32::MAX);
        let delay = PRESENCE_INTERVAL.max(PRESENCE_INTERVAL_PER_CLUSTER * clusters);
        self.timers.presence.set(ctx, delay, |actor, ctx| {
            let Some(view) = actor.controller.object() else {
                return;
            };
            let generation = view.metadata.generation.unwrap_or_default();
            let report = FromSet::Presence(
                actor.id.clone(),
                generation,
                actor.controller.set().presence(),
            );
            if tell(&actor.router, report).is_err() {
                actor.schedule_presence(ctx);
            }
        });
    }
}
