//! Paces the answer to a large spec resync request.
//!
//! A broker acknowledges specs faster than an agent stores them. Without a limit, they overflow the
//! agent's queue in the broker, and new specs wait behind those that fit. The protocol has no
//! receipt from the agent, so the status of a resource stands in for one.

use std::time::Duration;

use muster_api::ResourceId;
use muster_workqueue::Coalescer;
use tokio::time::Instant;

/// The specs of one cluster that may wait for a status. It is half of the smallest default queue
/// (mosquitto, EMQX).
pub(super) const WINDOW: usize = 500;
/// How long a spec counts against the window. Not every spec causes a status.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The specs that one agent has asked for.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    waiting: Coalescer<ResourceId, ()>,
    /// Specs that changed without a new version. Neither a newer request nor a status shows that
    /// the agent has them. They go last, because they rarely cause a status.
    amended: Coalescer<ResourceId, ()>,
    /// The released specs, with the end of their timeout.
    unanswered: Coalescer<ResourceId, Instant>,
}

impl Backlog {
    /// Replaces the waiting specs with those of a newer request.
    pub(super) fn replace(&mut self, mut missing: Vec<ResourceId>) {
        let waited = std::mem::take(&mut self.waiting);
        // Unanswered specs are probably on their way, and their repeats would block the window.
        // Unversioned ones are in every answer, and must not push back the same ones each time.
        missing.sort_by_cached_key(|uid| (self.is_released(uid), waited.get(uid).is_none()));
        for uid in missing {
            self.waiting.push(uid, ());
        }
    }

    /// Adds specs that are sent even if the agent has their version.
    pub(super) fn add_amended(&mut self, amended: Vec<ResourceId>) {
        for uid in amended {
            self.amended.push(uid, ());
        }
    }

    /// Returns whether a spec counts against the window.
    pub(super) fn is_released(&self, uid: &str) -> bool {
        self.unanswered.get(uid).is_some()
    }

    /// Records that a status has arrived, and whether it is that of the current spec.
    pub(super) fn answered(&mut self, uid: &str, is_current: bool) {
        self.unanswered.remove(uid);
        // The spec has crossed the request. A repeat would get no status, and block the window.
        if is_current {
            self.waiting.remove(uid);
        }
    }

    /// Returns the next spec, if the window has room.
    pub(super) fn release(&mut self, now: Instant) -> Option<ResourceId> {
        while self.next_timeout().is_some_and(|at| at <= now) {
            self.unanswered.pop();
        }
        if self.unanswered.len() >= WINDOW {
            return None;
        }
        let (uid, ()) = self.waiting.pop().or_else(|| self.amended.pop())?;
        self.amended.remove(&uid);
        self.unanswered
            .merge(uid.clone(), now + STATUS_TIMEOUT, |_, _| {});
        Some(uid)
    }

    /// Returns when the window has room again without a status.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.unanswered.iter().next().map(|(_, at)| *at)
    }

    /// Returns the number of specs that have not been released.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len() + self.amended.len()
    }
}
