//! How much of the budget for objects a write may take. The last of it is kept for the writes that
//! get a user out of a full store.

use super::cache::State;
use super::change::{Write, WriteError};
use super::stored::{OVERHEAD_BYTES, Stored, version_len};

/// The fractions of the budget that new objects, statuses and the new objects of a change leave free.
const LEFT_BY_NEW: usize = 16;
const LEFT_BY_STATUS: usize = 32;
const LEFT_BY_CHANGE: usize = 64;
/// The server's own controllers may exceed the budget by this fraction, and at least by that size. A
/// change without its revision could not be rolled back.
const OVERDRAFT_SHARE: usize = 8;
const MIN_OVERDRAFT_BYTES: usize = 64 << 20;
/// With a disk, this fraction of an outlined object counts. It is paged out, and much smaller there.
const PAGED_SHARE: usize = 4;

/// What a write is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Ordinary,
    /// It changes only a status.
    Status,
    /// A change of existing objects may need it.
    Change,
    /// The same, from a controller in this process.
    OwnChange,
}

/// What new objects with shared specs would add.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Their number.
    pub objects: usize,
    /// The JSON of all of them, with statuses and without the specs that they share.
    pub own_bytes: usize,
    /// Each distinct spec once, and all of the objects whose specs are too small to be shared.
    pub spec_bytes: usize,
}

/// Why a [`Demand`] does not fit, in bytes of the budget for objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// What it would take.
    pub needed: usize,
    /// What new objects may still take.
    pub free: usize,
    /// The whole budget.
    pub limit: usize,
}

impl State {
    fn outlined_weight(&self, json_bytes: usize) -> usize {
        match self.packer.file {
            Some(_) => json_bytes / PAGED_SHARE,
            None => json_bytes,
        }
    }

    /// Returns what an object counts against the budget.
    pub(super) fn weight(&self, object: &Stored) -> usize {
        self.weight_with(object, 0)
    }

    fn weight_with(&self, object: &Stored, more_json: usize) -> usize {
        if !object.is_outlined() {
            return object.size() + more_json;
        }
        object.size() - object.json_len() + self.outlined_weight(object.json_len() + more_json)
    }

    fn free_below(&self, usable: usize) -> usize {
        usable.saturating_sub(self.object_bytes + self.pending_growth)
    }

    pub(super) fn shortage(&self, demand: Demand) -> Option<Shortage> {
        let limit = self.limits.object_bytes;
        let own = self.outlined_weight(demand.own_bytes);
        let needed = demand.objects * OVERHEAD_BYTES + own + demand.spec_bytes;
        let free = self.free_below(limit - limit / LEFT_BY_NEW);
        (needed > free).then_some(Shortage {
            needed,
            free,
            limit,
        })
    }

    /// Returns what a write adds besides its `new_base`, or rejects it. Deleting always works, because
    /// it is the way out.
    pub(super) fn reserve(
        &self,
        write: &Write,
        new_base: Option<&Stored>,
        (purpose, shares_specs): (Purpose, bool),
    ) -> Result<usize, WriteError> {
        let (limit, new) = (self.limits.object_bytes, &write.draft);
        let old = self.get(&write.id.resource, &write.id.key);
        let overdraft = (limit / OVERDRAFT_SHARE).max(MIN_OVERDRAFT_BYTES);
        let usable = match old {
            Some(old) if write.removed || new.deleting && !old.deleting => return Ok(0),
            _ if purpose == Purpose::OwnChange => limit.saturating_add(overdraft),
            // The order of a deletion or a rollback must get in after those controllers.
            Some(_) if purpose == Purpose::Change && shares_specs => {
                limit.saturating_add(overdraft)
            }
            Some(_) if purpose == Purpose::Status => limit - limit / LEFT_BY_STATUS,
            Some(_) => limit,
            None if purpose == Purpose::Change => limit - limit / LEFT_BY_CHANGE,
            None => limit - limit / LEFT_BY_NEW,
        };
        let left_base = old.and_then(|it| it.base()).filter(|base| {
            new.base_name() != Some(&base.key.name) && self.spec_users.of(&base.key.name) == 1
        });
        // A draft has no version yet. With the old one, a further digit refuses no update.
        let version = version_len(old.map_or(self.revision, |it| it.revision));
        let own = self.weight_with(new, version);
        let before = old.map_or(0, |it| self.weight(it));
        let added = own + new_base.map_or(0, Stored::size);
        let freed = before + left_base.map_or(0, |base| base.size());
        if added.saturating_sub(freed) > self.free_below(usable) {
            return Err(WriteError::Full(limit));
        }
        Ok(own.saturating_sub(before))
    }
}
