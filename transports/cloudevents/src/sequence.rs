//! Sequence IDs, which order status updates.
//!
//! They are 63-bit Snowflake IDs in decimal: milliseconds since an epoch, a node, and a step within
//! the millisecond. The node is always 1, because sdk-go treats IDs from different nodes as an
//! error and drops the status permanently.

const EPOCH_MILLIS: i64 = 1_288_834_974_657;
const NODE: i64 = 1;
const NODE_SHIFT: u32 = 12;
const TIME_SHIFT: u32 = 22;
const MAX_STEPS: i64 = (1 << NODE_SHIFT) - 1;
const NODE_MASK: i64 = ((1 << (TIME_SHIFT - NODE_SHIFT)) - 1) << NODE_SHIFT;
/// The highest id to continue from. It leaves a year of IDs before they overflow.
const MAX_START: i64 = i64::MAX - ((365 * 24 * 3_600_000) << TIME_SHIFT);

/// A generator of strictly increasing sequence IDs.
///
/// ```
/// # use muster_cloudevents::sequence::{Sequence, is_newer};
/// let mut sequence = Sequence::new();
/// let first = sequence.next(1_800_000_000_000);
/// let after_clock_reset = sequence.next(1_700_000_000_000);
/// assert!(is_newer(&first, &after_clock_reset)?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Default)]
pub struct Sequence {
    last: i64,
    /// The highest ID reserved across restarts.
    reserved: i64,
}

impl Sequence {
    /// Creates a generator.
    pub const fn new() -> Self {
        Self {
            last: 0,
            reserved: 0,
        }
    }

    /// Ensures that new IDs are greater than `id`, which a previous run may have generated with a
    /// clock that was ahead. Ignores IDs that are malformed, from another node or close to
    /// overflowing.
    pub fn begin_after(&mut self, id: &str) {
        if let Ok(id) = id.parse::<i64>()
            && id <= MAX_START
            && id & NODE_MASK == NODE << NODE_SHIFT
        {
            self.last = self.last.max(id);
        }
    }

    /// Reserves another `millis` of IDs if the reservation is used up, and returns the new bound.
    pub(crate) fn reserve(&mut self, millis: i64) -> Option<String> {
        if self.last <= self.reserved {
            return None;
        }
        self.reserved = self.last + (millis << TIME_SHIFT);
        Some(self.reserved.to_string())
    }

    /// Returns the next ID, given the Unix time in milliseconds.
    pub fn next(&mut self, now_millis: i64) -> String {
        let now = (now_millis - EPOCH_MILLIS).max(0);
        let (time, step) = (self.last >> TIME_SHIFT, self.last & MAX_STEPS);
        // Run ahead of the clock if it was set back or this millisecond has no steps left.
        let (time, step) = if now > time || self.last == 0 {
            (now, 0)
        } else if step < MAX_STEPS {
            (time, step + 1)
        } else {
            (time + 1, 0)
        };
        self.last = (time << TIME_SHIFT) | (NODE << NODE_SHIFT) | step;
        self.last.to_string()
    }
}

/// Two sequence IDs cannot be compared.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SequenceError {
    /// An ID is not a number.
    #[error("the sequence id {0:?} is not a number")]
    Malformed(String),
    /// The IDs come from different nodes.
    #[error("the sequence ids {0} and {1} are not from the same node")]
    Nodes(i64, i64),
}

/// Returns whether `incoming` is newer than `last`, which is empty before the first status.
///
/// # Errors
///
/// Fails if an ID is malformed or the IDs come from different nodes.
pub fn is_newer(last: &str, incoming: &str) -> Result<bool, SequenceError> {
    let number = |text: &str| {
        let malformed = || SequenceError::Malformed(text.to_owned());
        text.parse::<i64>().map_err(|_| malformed())
    };
    if last.is_empty() && !incoming.is_empty() {
        return Ok(true);
    }
    let (last, incoming) = (number(last)?, number(incoming)?);
    if last & NODE_MASK != incoming & NODE_MASK {
        return Err(SequenceError::Nodes(last, incoming));
    }
    // The time is in the high bits, and the nodes are equal.
    Ok(incoming > last)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_795_814_117_259;

    #[test]
    fn ids_match_the_go_library() {
        assert_eq!(Sequence::new().next(NOW), "2126424645732143104");
    }

    #[test]
    fn ids_increase_regardless_of_the_clock() {
        let mut sequence = Sequence::new();
        let mut last = String::new();
        let times = [NOW, NOW, NOW - 60_000, NOW + 1, NOW + 1];
        for time in times
            .into_iter()
            .chain(std::iter::repeat_n(NOW + 2, 10_000))
        {
            let id = sequence.next(time);
            assert_eq!(is_newer(&last, &id), Ok(true), "{last} {id}");
            last = id;
        }
    }

    #[test]
    fn the_reservation_covers_all_used_ids() {
        let mut sequence = Sequence::new();
        let (mut reserved, mut times) = (String::new(), 0);
        for second in 0..600 {
            let id = sequence.next(NOW + 1_000 * second);
            if let Some(until) = sequence.reserve(60_000) {
                reserved = until;
                times += 1;
            }
            assert_ne!(is_newer(&reserved, &id), Ok(true), "{second}");
        }
        assert_eq!(times, 10);
        let mut restarted = Sequence::new();
        restarted.begin_after(&reserved);
        let last = sequence.next(NOW + 600_000);
        let next = restarted.next(NOW - 600_000);
        assert_eq!(is_newer(&last, &next), Ok(true));
    }

    #[test]
    fn ids_continue_after_those_of_a_previous_run() {
        let used = Sequence::new().next(NOW + 5_000);
        let mut sequence = Sequence::new();
        sequence.begin_after("no id");
        sequence.begin_after(&(1_i64 << 40).to_string());
        sequence.begin_after(&used);
        let next = sequence.next(NOW);
        assert_eq!(is_newer(&used, &next), Ok(true));
    }

    #[test]
    fn an_id_close_to_overflowing_is_ignored() {
        let highest = (i64::MAX & !NODE_MASK) | (NODE << NODE_SHIFT);
        for id in [highest, highest - (1_000 << TIME_SHIFT)] {
            let mut sequence = Sequence::new();
            sequence.begin_after(&id.to_string());
            let next = sequence.next(NOW);
            assert_eq!(next, Sequence::new().next(NOW));
            let reserved = sequence.reserve(60_000).unwrap();
            assert_eq!(is_newer(&next, &reserved), Ok(true));
        }
    }
}
