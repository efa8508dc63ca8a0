//! Lets a cluster get its first work only if the hub's store has room for it, and for its status.
//!
//! A set without works is refused as a whole. In any other, the clusters that do not fit wait as paused
//! ones do, so they hold up no fix and no rollback.

use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};

use super::state::{Controller, Room, Surroundings};
use crate::replicaset::Lack;
use crate::room::{Footprint, Need, Shortage};

/// The result of [`Controller::review_room`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoomReview {
    /// What the set will add, and other sets must not count on.
    pub promised: Need,
    /// Whether clusters wait for room.
    pub is_short: bool,
    /// Whether the status has changed.
    pub has_changed: bool,
}

impl Room {
    fn sort(&mut self, cluster: &ClusterName, lack: Option<Lack>) {
        if lack == Some(Lack::Status) {
            self.unreported.insert(cluster.clone());
        } else {
            self.unreported.remove(cluster);
        }
        if lack != Some(Lack::Work) {
            self.admitted.remove(cluster);
            self.has_other_waiting |= self.waiting.remove(cluster);
        } else if !self.admitted.contains(cluster) {
            self.has_other_waiting |= self.waiting.insert(cluster.clone());
        }
    }

    fn revoke(&mut self) {
        self.has_other_waiting |= !self.admitted.is_empty();
        self.waiting.append(&mut self.admitted);
    }
}

impl Controller {
    /// Admits the clusters without works, unless there is a `shortage` for all that the set then has
    /// yet to add. A hub whose store has a budget calls this before each [`Self::requests`].
    pub fn review_room(
        &mut self,
        around: Surroundings<'_>,
        shortage: impl FnOnce(Need) -> Option<Shortage>,
    ) -> RoomReview {
        let is_new = !self.set.has_works() && self.works.in_flight.is_empty();
        self.sort_clusters();
        let footprint = self.footprint(is_new);
        let (set, room) = (&self.set, &mut self.room);
        let need = |unwritten: usize, unreported: usize| {
            let (unwritten, unreported) = (
                set.first_works_for(unwritten),
                set.first_works_for(unreported),
            );
            footprint.map_or_else(Need::default, |it| it.need(unwritten, unreported, is_new))
        };
        let mut text = None;
        room.holds_works = is_new && set.is_half_decided();
        if footprint.is_some() && !room.waiting.is_empty() && !room.holds_works {
            let mut all = room.admitted.len() + room.waiting.len();
            all += if is_new { set.announced_clusters() } else { 0 };
            let count = if is_new { all } else { room.waiting.len() };
            text = shortage(need(all, room.unreported.len())).map(|it| it.describe(count));
            if text.is_none() {
                room.admitted.append(&mut room.waiting);
            } else if is_new {
                room.revoke();
            }
        }
        let promised = need(room.admitted.len(), room.unreported.len());
        RoomReview {
            promised,
            is_short: text.is_some(),
            has_changed: self.report_shortage(text, is_new, around),
        }
    }

    /// Refuses the set, or holds the clusters that wait. Returns whether that is a change.
    fn report_shortage(
        &mut self,
        text: Option<String>,
        is_new: bool,
        around: Surroundings<'_>,
    ) -> bool {
        let room = &mut self.room;
        let refusal = text.clone().filter(|_| is_new);
        let first = room.waiting.first().filter(|_| !is_new);
        let blocker = text.zip(first).map(|(text, first)| {
            let blocker = Blocker::new(BlockerReason::NoRoom, text);
            let others = room.waiting.iter().map(|it| (it.as_str(), None));
            let blocker = blocker.with_name(first).with_others(others);
            blocker.with_count(room.waiting.len())
        });
        let has_others = std::mem::take(&mut room.has_other_waiting) && blocker.is_some();
        let is_pause_stale = has_others || room.blocker.is_some() != blocker.is_some();
        let is_policy_stale = room.refusal != refusal;
        let has_changed = is_policy_stale || room.blocker != blocker;
        (room.refusal, room.blocker) = (refusal, blocker);
        if is_policy_stale {
            self.configure(around);
        }
        if is_pause_stale {
            self.update_pause();
        }
        has_changed || is_pause_stale
    }

    /// Returns the size of the spec, unless the set is to add nothing.
    fn footprint(&mut self, is_new: bool) -> Option<Footprint> {
        let spec = self.blueprint().filter(|it| it.has_parts()).cloned();
        let (invalid, is_deleting) = (&self.set.policy().invalid, self.is_deleting());
        let room = &mut self.room;
        let is_invalid = invalid.is_some() && *invalid != room.refusal;
        if is_deleting || is_new && (is_invalid || spec.is_none()) {
            room.revoke();
            return None;
        }
        if room.waiting.is_empty() && room.admitted.is_empty() && room.unreported.is_empty() {
            return None;
        }
        let before = room.footprint;
        if let Some(spec) = spec.filter(|it| before.is_none_or(|known| known.0 != it.hash())) {
            let footprint = Footprint::of(&spec);
            if is_new || before.is_some_and(|known| footprint.exceeds(known.1)) {
                room.revoke();
            }
            room.footprint = Some((spec.hash(), footprint));
        }
        room.footprint.map(|it| it.1)
    }

    /// Finds out what each cluster lacks, if the selection may have changed. Costs O(clusters) then.
    fn sort_clusters(&mut self) {
        let (set, room) = (&self.set, &mut self.room);
        if std::mem::replace(&mut room.is_sorted, true) {
            return;
        }
        let known = (room.waiting.iter().chain(&room.admitted)).chain(&room.unreported);
        let left: Vec<_> = known.filter(|it| !set.is_selected(it)).cloned().collect();
        for cluster in left.iter().chain(set.selected()) {
            room.sort(cluster, set.lack_of(cluster));
        }
    }

    /// Notes that one cluster, or any, may lack something else than before.
    pub(super) fn check_room(&mut self, only: Option<&ClusterName>) {
        match only {
            Some(cluster) if self.room.is_sorted => {
                self.room.sort(cluster, self.set.lack_of(cluster));
            }
            _ => self.room.is_sorted = false,
        }
    }
}
