//! A permission that stands until the objects which it rests on change.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// One more than the change counter at the last yes.
#[derive(Debug, Default)]
pub(crate) struct Standing(AtomicU64);

impl Standing {
    /// Returns the answer of `decide`, which runs unless it has said yes at this count of `changes`.
    pub(crate) fn holds(&self, changes: u64, decide: impl FnOnce() -> bool) -> bool {
        let holds = self.0.load(Relaxed) == changes + 1 || decide();
        if holds {
            self.0.store(changes + 1, Relaxed);
        }
        holds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_yes_stands_and_only_until_a_change() {
        let standing = Standing::default();
        assert!(!standing.holds(0, || false));
        assert!(standing.holds(0, || true));
        assert!(standing.holds(0, || false));
        assert!(!standing.holds(1, || false));
        assert!(!standing.holds(1, || false));
    }
}
