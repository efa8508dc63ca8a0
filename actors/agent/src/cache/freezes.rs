//! Measures the length of each freeze from when the agent has first seen it, so no two clocks meet.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use jiff::Timestamp;
use muster_contract::freeze::{MAX_DURATION, WorkFreeze};

use crate::work::Work;

/// When each freeze ends, by the agent's clock.
#[derive(Debug, Default)]
pub(crate) struct Freezes(Mutex<BTreeMap<WorkFreeze, Timestamp>>);

impl Freezes {
    /// Returns when the freeze of a work ends, unless that is past.
    pub(crate) fn end_of(&self, work: &Work) -> Option<Timestamp> {
        let (freeze, now) = (**work.freeze.as_ref()?, Timestamp::now());
        let mut ends = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ends.retain(|_, end| end.checked_add(MAX_DURATION).is_ok_and(|it| it > now));
        let measured = freeze.left.and_then(|it| now.checked_add(it).ok());
        let end = *ends
            .entry(freeze)
            .or_insert(measured.unwrap_or(freeze.until));
        drop(ends);
        (end > now).then_some(end)
    }
}
