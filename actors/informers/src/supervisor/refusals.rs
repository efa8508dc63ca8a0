//! The watches that the API server refuses, and when to retry each.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_watchrules::watch_plan::{Resource, Scope, WatchKey};
use tokio::time::Instant;

use crate::coverage::Denial;

/// A new permission must take effect within 5 s. The API server may need 1 s of that to notice it.
const FORBIDDEN: BackoffPolicy = BackoffPolicy {
    first: Duration::from_secs(2),
    max: Duration::from_secs(3),
    reset_after: Duration::from_secs(600),
};

/// Unlike a permission, a removed type rarely returns within seconds.
const NOT_SERVED: BackoffPolicy = BackoffPolicy {
    first: Duration::from_secs(2),
    max: MAX_DELAY,
    reset_after: Duration::from_secs(600),
};

/// Average time between retries, across all refused watches of a cluster. The early retries that
/// each type gets (see [`Refusals::postpone`]) have a separate budget of the same size.
const RETRY_SPACING: Duration = Duration::from_millis(100);

/// Maximum delay between two retries of one watch.
const MAX_DELAY: Duration = Duration::from_secs(28);

#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) denial: Denial,
    pub(super) message: Arc<str>,
    /// It was refused after a successful list, so another list does not prove that it is allowed.
    pub(super) after_list: bool,
    /// Its backoff was ended by the recovery of another watch.
    pub(super) woken: bool,
    retry_at: Instant,
    backoff: Backoff,
}

/// The retry times of one type's refused watches, in order.
type Schedule = BTreeSet<(Instant, Scope)>;

#[derive(Debug, Default)]
pub(super) struct Refusals {
    by_key: HashMap<WatchKey, Refusal>,
    schedules: HashMap<Resource, Schedule>,
}

impl Refusals {
    pub(super) fn get(&self, key: &WatchKey) -> Option<&Refusal> {
        self.by_key.get(key)
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (&WatchKey, &Refusal)> {
        self.by_key.iter()
    }

    pub(super) fn is_backing_off(&self, key: &WatchKey, now: Instant) -> bool {
        self.get(key).is_some_and(|refusal| refusal.retry_at > now)
    }

    /// Returns the earliest retry after `now`.
    pub(super) fn next_retry(&self, now: Instant) -> Option<Instant> {
        let schedules = self.schedules.values();
        schedules
            .filter_map(|schedule| next_after(schedule, now))
            .min()
    }

    /// Records a refusal and schedules the retry.
    pub(super) fn record(
        &mut self,
        key: &WatchKey,
        denial: Denial,
        message: Arc<str>,
        after_list: bool,
    ) {
        let policy = match denial {
            Denial::Forbidden => FORBIDDEN,
            Denial::NotServed | Denial::NotWatchable => NOT_SERVED,
        };
        let refusal = self.by_key.entry(key.clone()).or_insert_with(|| Refusal {
            denial,
            message: Arc::clone(&message),
            after_list,
            woken: false,
            retry_at: Instant::now(),
            backoff: Backoff::new(policy),
        });
        if refusal.denial != denial {
            refusal.denial = denial;
            refusal.backoff = Backoff::new(policy);
        }
        refusal.message = message;
        self.postpone(key);
    }

    /// Schedules the next retry of a refused watch, in logarithmic time.
    ///
    /// The delay grows with the number of refused watches. If no other watch of the type is due
    /// soon, it only grows with the number of types, so that a grant is still noticed quickly.
    pub(super) fn postpone(&mut self, key: &WatchKey) {
        let watches = self.by_key.len();
        let Some(refusal) = self.by_key.get_mut(key) else {
            return;
        };
        let (now, delay) = (Instant::now(), refusal.backoff.failed());
        let shared_by = |count: usize| {
            let count = u32::try_from(count).unwrap_or(u32::MAX);
            now + delay.max(RETRY_SPACING.saturating_mul(count).min(MAX_DELAY))
        };
        let mut schedule = self.schedules.remove(&key.resource).unwrap_or_default();
        schedule.remove(&(refusal.retry_at, key.scope.clone()));
        let soon = shared_by(self.schedules.len() + 1);
        let another_is_due = next_after(&schedule, now).is_some_and(|next| next <= soon);
        refusal.retry_at = if another_is_due {
            shared_by(watches)
        } else {
            soon
        };
        refusal.woken = false;
        schedule.insert((refusal.retry_at, key.scope.clone()));
        self.schedules.insert(key.resource.clone(), schedule);
    }

    /// Ends the backoff of all refused watches of a type.
    pub(super) fn wake(&mut self, resource: &Resource) {
        let Some(schedule) = self.schedules.get_mut(resource) else {
            return;
        };
        let now = Instant::now();
        for (_, scope) in std::mem::take(schedule) {
            let key = WatchKey {
                resource: resource.clone(),
                scope,
            };
            if let Some(refusal) = self.by_key.get_mut(&key) {
                refusal.retry_at = now;
                refusal.woken = true;
                schedule.insert((now, key.scope));
            }
        }
    }

    pub(super) fn remove(&mut self, key: &WatchKey) -> Option<Refusal> {
        let refusal = self.by_key.remove(key)?;
        if let Some(schedule) = self.schedules.get_mut(&key.resource) {
            schedule.remove(&(refusal.retry_at, key.scope.clone()));
            if schedule.is_empty() {
                self.schedules.remove(&key.resource);
            }
        }
        Some(refusal)
    }

    pub(super) fn retain_types(&mut self, keep: impl Fn(&Resource) -> bool) {
        let before = self.schedules.len();
        self.schedules.retain(|resource, _| keep(resource));
        if self.schedules.len() < before {
            self.by_key.retain(|key, _| keep(&key.resource));
        }
    }
}

fn next_after(schedule: &Schedule, now: Instant) -> Option<Instant> {
    // `Scope::Cluster` sorts first.
    let from = (now + Duration::from_nanos(1), Scope::Cluster);
    schedule.range(from..).next().map(|(at, _)| *at)
}
