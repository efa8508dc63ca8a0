//! The informers and their slots, and the steps that take them to the watch plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use muster_watchrules::watch_plan::WatchKey;
use tokio::sync::mpsc;
use tracing::warn;

use super::informer_state::{Connection, Event, State};
use crate::coverage::{Coverage, Unwatched};
use crate::informer::{InformerDeps, ScopeDelta, SlotHandle, WatchedResource};
use crate::object::ObjectPath;
use crate::subscription::Subscription;

/// Deltas that may wait for a worker. A pass makes a request after each subscription, so only a
/// worker that is stuck falls this far behind.
pub(super) const MAX_DELTAS: usize = 4_096;

/// How long a watch must fail before its subscribers fall back to polling. Most failures end
/// sooner, and the recovery of a quiet watch takes half of this time to detect.
const FAILURE_GRACE: Duration = Duration::from_secs(10);

/// The supervisor's handle to an informer.
#[derive(Debug)]
pub(super) struct Informer {
    pub(super) key: WatchKey,
    pub(super) state: State,
    pub(super) addr: Addr<WatchedResource>,
    pub(super) slot: SlotHandle,
    /// The first error, once it has failed for [`FAILURE_GRACE`].
    error: Option<Arc<str>>,
    /// `None` until it has fetched its snapshot, which will include all changes so far.
    deltas: Option<mpsc::Sender<ScopeDelta>>,
    /// Sent as one delta, since a work that stops may end thousands of subscriptions at once.
    unsubscribed: Vec<Arc<Subscription>>,
}

impl Informer {
    pub(super) const fn new(key: WatchKey, addr: Addr<WatchedResource>, slot: SlotHandle) -> Self {
        Self {
            key,
            state: State::Current(Connection::Listing),
            addr,
            slot,
            error: None,
            deltas: None,
            unsubscribed: Vec::new(),
        }
    }

    fn has_slot(&self) -> bool {
        self.slot.is_granted()
    }

    pub(super) const fn step(&mut self, event: Event) {
        self.state = self.state.step(event);
    }

    /// Starts a new stream of deltas, to follow a snapshot.
    pub(super) fn open_deltas(&mut self) -> mpsc::Receiver<ScopeDelta> {
        let (sender, receiver) = mpsc::channel(MAX_DELTAS);
        self.deltas = Some(sender);
        receiver
    }

    /// Queues a delta without waiting. If the queue is full, the informer is replaced; if it is
    /// closed, the informer is restarting. Either way a new snapshot and list make up for the delta.
    pub(super) fn send(&mut self, delta: ScopeDelta) {
        if let Some(deltas) = &self.deltas
            && let Err(mpsc::error::TrySendError::Full(_)) = deltas.try_send(delta)
            && self.state.is_current()
        {
            warn!(watch = %self.key, "informer fell behind its subscriptions, replacing it");
            self.step(Event::Replace);
        }
    }

    pub(super) fn unsubscribe(&mut self, subscription: Arc<Subscription>) {
        self.unsubscribed.push(subscription);
    }

    pub(super) fn flush_unsubscribed(&mut self) {
        let unsubscribed = std::mem::take(&mut self.unsubscribed);
        if !unsubscribed.is_empty() {
            self.send(ScopeDelta::Unsubscribed(unsubscribed));
        }
    }
}

/// The steps toward a plan that are possible now.
#[derive(Debug)]
pub(super) struct Steps {
    /// Informers to start, each with a slot.
    pub(super) open: Vec<WatchKey>,
    /// Informers to start without a slot.
    pub(super) list: Vec<WatchKey>,
    /// Informers that have listed and now get a slot.
    pub(super) grant: Vec<u64>,
    pub(super) close: Vec<u64>,
    /// Refused watches that are due for a retry but have no free slot.
    pub(super) postpone: Vec<WatchKey>,
}

#[derive(Debug, Default)]
pub(super) struct Pool {
    was_failing: bool,
    informers: BTreeMap<u64, Informer>,
    last_id: u64,
}

impl Pool {
    /// Adds the informer that `start` returns for a new ID, and returns that ID.
    pub(super) fn add(&mut self, start: impl FnOnce(u64) -> Informer) -> u64 {
        self.last_id += 1;
        self.informers.insert(self.last_id, start(self.last_id));
        self.last_id
    }

    /// Gives an informer a slot, which must be free.
    pub(super) fn grant(&self, id: u64) {
        if let Some(informer) = self.informers.get(&id) {
            informer.slot.grant();
        }
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Informer> {
        self.informers.remove(&id)
    }

    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut Informer> {
        self.informers.get_mut(&id)
    }

    /// Returns the number of slots in use.
    pub(super) fn slots(&self) -> usize {
        self.iter().filter(|informer| informer.has_slot()).count()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Informer> {
        self.informers.values()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Informer> {
        self.informers.values_mut()
    }

    /// Returns the informers that are not closing.
    pub(super) fn active(&self) -> impl Iterator<Item = &Informer> {
        self.iter().filter(|informer| !informer.state.is_closing())
    }

    pub(super) fn closing(&self) -> Vec<u64> {
        let informers = self.informers.iter();
        informers
            .filter_map(|(id, informer)| informer.state.is_closing().then_some(*id))
            .collect()
    }

    /// Returns the informers whose scope contains an object.
    pub(super) fn covering(&mut self, path: &ObjectPath) -> impl Iterator<Item = &mut Informer> {
        self.iter_mut().filter(|Informer { key, .. }| {
            key.scope.covers(&path.namespace, &path.name) && key.resource == path.resource
        })
    }

    /// Returns the number of open watch requests.
    pub(super) fn connected(&self) -> usize {
        self.iter()
            .filter(|it| it.has_slot() && it.state.connection() == Connection::Open)
            .count()
    }

    /// Marks the matching informers for replacement and returns their number.
    pub(super) fn replace(&mut self, matches: impl Fn(&WatchKey) -> bool) -> usize {
        let mut count = 0;
        for informer in self.iter_mut().filter(|informer| matches(&informer.key)) {
            informer.step(Event::Replace);
            count += 1;
        }
        count
    }

    /// Returns the coverage of each watch. Working informers come last, so that in a map they
    /// override failing ones with the same key.
    pub(super) fn coverage(&self) -> impl Iterator<Item = (&WatchKey, Coverage)> {
        let failing = self.active().filter_map(|informer| {
            let reason = Unwatched::Failing(informer.error.clone()?);
            Some((&informer.key, Coverage::Polled(reason)))
        });
        let working = self
            .active()
            .filter(|it| it.has_slot() && it.state.has_synced() && it.error.is_none())
            .map(|informer| (&informer.key, Coverage::Watched));
        failing.chain(working)
    }

    /// Reads the health of each informer's stream. Returns whether any has changed.
    pub(super) fn check_health(&mut self, deps: &InformerDeps) -> bool {
        let mut changed = false;
        self.was_failing = false;
        for (id, informer) in &mut self.informers {
            let stream = deps.stream_name(&informer.key);
            let failing_for = |at_least| deps.health.failing_for(&stream, *id, at_least);
            let event = failing_for(Duration::ZERO).map_or(Event::Recovered, |_| Event::Failed);
            self.was_failing |= matches!(event, Event::Failed);
            let state = informer.state.step(event);
            // Keep the first error, because each new text would cause a pass in every subscriber.
            let error = failing_for(FAILURE_GRACE)
                .map(|latest| informer.error.clone().unwrap_or_else(|| latest.into()));
            changed |= informer.state != state || informer.error != error;
            (informer.state, informer.error) = (state, error);
        }
        changed
    }

    /// Returns whether the last health check found a failing watch.
    pub(super) const fn was_failing(&self) -> bool {
        self.was_failing
    }

    /// Returns the number of slots that it takes to reach a plan without closing anything first.
    pub(super) fn slots_for(&self, plan: &[WatchKey]) -> usize {
        let current = self.iter().filter(|informer| informer.state.is_current());
        let current: BTreeSet<_> = current.map(|informer| &informer.key).collect();
        self.informers.len() + plan.iter().filter(|key| !current.contains(key)).count()
    }

    /// Decides which informers to open and close, without ever exceeding `limit`. Of the slots,
    /// `lent` are not free, and `returning` of those soon will be.
    pub(super) fn steps_toward(
        &self,
        plan: &[WatchKey],
        limit: usize,
        (lent, returning): (usize, usize),
        is_refused: impl Fn(&WatchKey) -> bool,
    ) -> Steps {
        let planned: BTreeSet<_> = plan.iter().collect();
        let stays =
            |informer: &Informer| informer.state.is_current() && planned.contains(&informer.key);
        let staying: BTreeMap<_, _> = self
            .iter()
            .filter(|informer| stays(informer))
            .map(|informer| (&informer.key, informer.state))
            .collect();
        let unsynced: Vec<_> = plan
            .iter()
            .filter(|key| staying.get(key).is_none_or(|state| !state.has_synced()))
            .collect();
        // An informer is needed until all informers that take over from it have synced.
        let (needed, unneeded): (Vec<_>, Vec<_>) = self
            .informers
            .iter()
            .filter(|(_, informer)| !informer.state.is_closing() && !stays(informer))
            .partition(|(_, it)| it.has_slot() && unsynced.iter().any(|key| overlap(key, &it.key)));

        let mut missing = plan
            .iter()
            .filter(|key| !staying.contains_key(key))
            .cloned();
        let unclaimed = limit.saturating_sub(self.informers.len());
        let open: Vec<_> = missing
            .by_ref()
            .take(unclaimed.saturating_sub(lent))
            .collect();
        // Never close a working informer to retry a watch that will probably be refused again.
        let (retries, list): (Vec<_>, Vec<_>) = missing.partition(is_refused);
        let soon_returned = returning.min(unclaimed.saturating_sub(open.len() + list.len()));
        let postpone = retries.into_iter().skip(soon_returned).collect();

        // A working informer gives up its slot only to one that has listed.
        let taken = self.slots() + open.len() + lent;
        let mut grant: Vec<_> = self
            .informers
            .iter()
            .filter(|(_, it)| stays(it) && it.state.has_synced() && !it.has_slot())
            .map(|(id, _)| *id)
            .collect();
        let leaving = self
            .iter()
            .filter(|it| it.state.is_closing())
            .chain(unneeded.iter().map(|(_, it)| *it));
        let soon_free = leaving.filter(|it| it.has_slot()).count() + returning;
        let displaced = needed
            .iter()
            .take((taken + grant.len() - soon_free).saturating_sub(limit));
        grant.truncate(limit.saturating_sub(taken));
        let close = unneeded
            .iter()
            .chain(displaced)
            .map(|(id, _)| **id)
            .collect();
        Steps {
            open,
            list,
            grant,
            close,
            postpone,
        }
    }
}

fn overlap(a: &WatchKey, b: &WatchKey) -> bool {
    a.resource == b.resource && (a.scope.includes(&b.scope) || b.scope.includes(&a.scope))
}
