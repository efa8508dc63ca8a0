//! Finished works that are waiting for deletion, ordered by time.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use muster_runtime::supervision::{Backoff, BackoffPolicy};

use crate::views::ObjectName;

/// How far the time in a new status may be from the hub's before it counts as another clock's.
const MAX_SKEW: SignedDuration = SignedDuration::from_secs(15);

/// The expiry of one version of a work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Expiry {
    /// Distinguishes the work from a later one of the same name.
    pub(super) uid: String,
    /// The version that the expiry was computed from.
    pub(super) resource_version: String,
    /// The time to delete the work.
    pub(super) due: Timestamp,
    /// When it has finished, by the agent's clock.
    pub(super) finished: Timestamp,
    /// How far that clock is behind the hub's. `due` includes it.
    pub(super) lag: SignedDuration,
}

#[derive(Debug)]
struct Entry {
    expiry: Expiry,
    /// The time of the next attempt, and the key in `order`. `None` while one is in flight.
    attempt: Option<Timestamp>,
    backoff: Backoff,
    /// The list in which the work was last seen.
    list: u64,
}

/// Expiring works, ordered by the time of their next deletion attempt.
#[derive(Debug, Default)]
pub(super) struct ExpiryQueue {
    entries: HashMap<Arc<ObjectName>, Entry>,
    order: BTreeSet<(Timestamp, Arc<ObjectName>)>,
    /// Sequence number of the current list.
    list: u64,
}

impl ExpiryQueue {
    /// Returns the number of works, including those with a deletion in flight.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the time of the next attempt.
    pub(super) fn next(&self) -> Option<Timestamp> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Moves an expiry to the hub's clock. A work whose status `has_just_arrived` has finished `now`.
    /// One from a list may have finished at any earlier time.
    pub(super) fn by_own_clock(
        &self,
        name: &ObjectName,
        expiry: Expiry,
        has_just_arrived: bool,
        now: Timestamp,
    ) -> Expiry {
        let known = self.entries.get(name).map(|it| &it.expiry);
        let known = known.filter(|it| it.uid == expiry.uid && it.finished == expiry.finished);
        let age = now.duration_since(expiry.finished);
        let lag = match known {
            Some(known) => known.lag,
            None if age.abs() > MAX_SKEW && (has_just_arrived || age.is_negative()) => age,
            None => SignedDuration::ZERO,
        };
        let due = expiry.due.checked_add(lag).unwrap_or(expiry.due);
        Expiry { due, lag, ..expiry }
    }

    /// Sets the expiry of a work. Keeps its backoff if the UID and time are unchanged.
    pub(super) fn set(&mut self, name: ObjectName, expiry: Expiry) {
        let list = self.list;
        if let Some(entry) = self.entries.get_mut(&name)
            && (&entry.expiry.uid, entry.expiry.due) == (&expiry.uid, expiry.due)
        {
            entry.expiry = expiry;
            entry.list = list;
            return;
        }
        self.remove(&name);
        let (name, attempt) = (Arc::new(name), expiry.due);
        self.order.insert((attempt, Arc::clone(&name)));
        let entry = Entry {
            expiry,
            attempt: Some(attempt),
            backoff: Backoff::new(BackoffPolicy::REQUEST),
            list,
        };
        self.entries.insert(name, entry);
    }

    /// Removes a work that was deleted or no longer expires.
    pub(super) fn remove(&mut self, name: &ObjectName) {
        if let Some((name, entry)) = self.entries.remove_entry(name)
            && let Some(attempt) = entry.attempt
        {
            self.order.remove(&(attempt, name));
        }
    }

    /// Starts a relist, which ends with [`Self::finish_list`].
    pub(super) const fn begin_list(&mut self) {
        self.list += 1;
    }

    /// Removes the works that the list did not contain.
    pub(super) fn finish_list(&mut self) {
        let list = self.list;
        let deleted = self.entries.iter().filter(|(_, entry)| entry.list != list);
        let deleted: Vec<_> = deleted.map(|(name, _)| Arc::clone(name)).collect();
        for name in deleted {
            self.remove(&name);
        }
    }

    /// Returns a work that is due and marks it as in flight.
    pub(super) fn take(&mut self, now: Timestamp) -> Option<(Arc<ObjectName>, Expiry)> {
        if self.next()? > now {
            return None;
        }
        let (_, name) = self.order.pop_first()?;
        let entry = self.entries.get_mut(&name)?;
        entry.attempt = None;
        Some((name, entry.expiry.clone()))
    }

    /// Removes a work after a successful attempt, unless its expiry has changed.
    pub(super) fn done(&mut self, name: &ObjectName, tried: &Expiry) {
        if self.in_flight(name, tried).is_some() {
            self.remove(name);
        }
    }

    /// Requeues a work after a failed attempt, at the time that `retry_at` returns. Does nothing if
    /// its expiry has changed.
    pub(super) fn failed(
        &mut self,
        name: &Arc<ObjectName>,
        tried: &Expiry,
        retry_at: impl FnOnce(&mut Backoff) -> Timestamp,
    ) {
        if let Some(entry) = self.in_flight(name, tried) {
            let attempt = retry_at(&mut entry.backoff);
            entry.attempt = Some(attempt);
            self.order.insert((attempt, Arc::clone(name)));
        }
    }

    fn in_flight(&mut self, name: &ObjectName, tried: &Expiry) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(name)?;
        let same = entry.expiry.uid == tried.uid && entry.expiry.due == tried.due;
        (same && entry.attempt.is_none()).then_some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(name: &str) -> ObjectName {
        ObjectName {
            namespace: "c1".to_owned(),
            name: name.to_owned(),
        }
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn expiry(uid: &str, due: i64) -> Expiry {
        Expiry {
            uid: uid.to_owned(),
            resource_version: "1".to_owned(),
            due: at(due),
            finished: at(0),
            lag: SignedDuration::ZERO,
        }
    }

    #[test]
    fn a_ttl_lasts_as_long_whatever_the_clock_of_the_agent_says() {
        for (now, has_just_arrived, due) in [
            (2, true, 30),
            (7200, true, 7230),
            (-7200, true, -7170),
            (7200, false, 30),
            (-7200, false, -7170),
        ] {
            let mut queue = ExpiryQueue::default();
            // A later change of the work does not start the time again.
            for (now, has_just_arrived) in [(now, has_just_arrived), (now + 20, true)] {
                let own =
                    queue.by_own_clock(&name("a"), expiry("a", 30), has_just_arrived, at(now));
                queue.set(name("a"), own);
                assert_eq!(queue.next(), Some(at(due)), "{now}");
            }
        }
    }

    /// Takes all works that are due at `now`, in order.
    fn take_all(queue: &mut ExpiryQueue, now: i64) -> Vec<String> {
        std::iter::from_fn(|| queue.take(at(now)))
            .map(|(name, _)| name.name.clone())
            .collect()
    }

    #[test]
    fn works_are_taken_in_order_once_due() {
        let mut queue = ExpiryQueue::default();
        for (work, due) in [("b", 20), ("a", 10), ("c", 30), ("d", 10)] {
            queue.set(name(work), expiry(work, due));
        }
        assert_eq!((queue.len(), queue.next()), (4, Some(at(10))));
        assert!(take_all(&mut queue, 9).is_empty());
        assert_eq!(take_all(&mut queue, 20), ["a", "d", "b"]);
        assert_eq!(queue.next(), Some(at(30)));
    }

    #[test]
    fn a_new_expiry_replaces_the_old_one() {
        let mut queue = ExpiryQueue::default();
        queue.set(name("a"), expiry("a", 10));
        queue.set(name("a"), expiry("a", 30));
        assert!(take_all(&mut queue, 29).is_empty());
        queue.remove(&name("a"));
        queue.remove(&name("unknown"));
        assert!(take_all(&mut queue, 30).is_empty());
        assert_eq!((queue.len(), queue.order.len()), (0, 0));
    }

    #[test]
    fn a_relist_removes_missing_works() {
        let mut queue = ExpiryQueue::default();
        queue.set(name("a"), expiry("a", 10));
        queue.set(name("b"), expiry("b", 10));
        queue.begin_list();
        queue.set(name("b"), expiry("b", 10));
        queue.finish_list();
        assert_eq!(take_all(&mut queue, 10), ["b"]);
    }

    #[test]
    fn updates_do_not_reset_the_backoff() {
        let mut queue = ExpiryQueue::default();
        queue.set(name("a"), expiry("a", 10));
        let (taken, tried) = queue.take(at(10)).unwrap();
        queue.set(name("a"), expiry("a", 10));
        assert_eq!(queue.take(at(10)), None, "one attempt at a time");
        queue.failed(&taken, &tried, |_| at(50));
        let mut newer = expiry("a", 10);
        newer.resource_version = "2".to_owned();
        queue.set(name("a"), newer.clone());
        assert_eq!(queue.take(at(49)), None);
        assert_eq!(queue.take(at(50)), Some((taken, newer)));
    }

    #[test]
    fn a_response_for_a_replaced_work_is_ignored() {
        let mut queue = ExpiryQueue::default();
        queue.set(name("a"), expiry("first", 10));
        let (taken, tried) = queue.take(at(10)).unwrap();
        queue.set(name("a"), expiry("second", 20));
        queue.done(&taken, &tried);
        queue.failed(&taken, &tried, |_| panic!("must not be called"));
        assert_eq!(queue.next(), Some(at(20)));
        let (taken, tried) = queue.take(at(20)).unwrap();
        queue.done(&taken, &tried);
        assert_eq!((queue.len(), queue.next()), (0, None));
    }
}
