//! The per-principal quota of retained topics.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mqtt5::broker::router::MessageRouter;
use muster_cloudevents::access::Principal;
use tokio::time::Instant;

/// How long a message may take to reach the retained store.
const STORE_DELAY: Duration = Duration::from_secs(60);

/// Tracks the owner of each retained topic.
#[derive(Debug)]
pub(crate) struct Retained {
    /// The quota per principal. Operators are exempt.
    share: usize,
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    of: HashMap<String, (Principal, Instant)>,
    counts: HashMap<Principal, usize>,
}

impl Kept {
    fn remove(&mut self, topic: &str) {
        let Some((by, _)) = self.of.remove(topic) else {
            return;
        };
        if let Some(count) = self.counts.get_mut(&by) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&by);
            }
        }
    }

    fn insert(&mut self, topic: &str, by: &Principal) {
        self.remove(topic);
        *self.counts.entry(by.clone()).or_default() += 1;
        self.of
            .insert(topic.to_owned(), (by.clone(), Instant::now()));
    }
}

impl Retained {
    pub(crate) fn new(share: usize) -> Self {
        Self {
            share,
            kept: Mutex::default(),
        }
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a new or replaced retained message. Returns false if it exceeds the quota.
    pub(crate) fn keep(&self, topic: &str, by: &Principal) -> bool {
        self.keep_within(self.share, topic, by)
    }

    fn keep_within(&self, limit: usize, topic: &str, by: &Principal) -> bool {
        if *by == Principal::Everything {
            return true;
        }
        let mut kept = self.kept();
        let has = kept.of.get(topic).is_some_and(|(owner, _)| owner == by);
        let count = kept.counts.get(by).copied().unwrap_or_default();
        let allowed = has || count < limit;
        if allowed {
            kept.insert(topic, by);
        }
        allowed
    }

    /// Like [`Self::keep`], for a will. Wills may use twice the quota, because their client cannot
    /// see a refusal.
    pub(crate) fn keep_will(&self, topic: &str, by: &Principal) -> bool {
        self.keep_within(self.share.saturating_mul(2), topic, by)
    }

    /// Records that a topic has no retained message.
    pub(crate) fn forget(&self, topic: &str) {
        self.kept().remove(topic);
    }

    /// Removes the topics whose messages have expired.
    pub(crate) async fn prune(&self, router: &MessageRouter) {
        let old: Vec<String> = {
            let kept = self.kept();
            let old = kept.of.iter();
            old.filter(|(_, (_, since))| since.elapsed() > STORE_DELAY)
                .map(|(topic, _)| topic.clone())
                .collect()
        };
        for topic in old {
            if !router.has_retained_message(&topic).await {
                self.forget(&topic);
            }
        }
    }

    /// Returns the highest usage of any principal.
    pub(crate) fn most(&self) -> usize {
        self.kept()
            .counts
            .values()
            .copied()
            .max()
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(name: &str) -> Principal {
        Principal::Agent(name.to_owned())
    }

    #[tokio::test(start_paused = true)]
    async fn a_share_is_of_topics_not_of_messages() {
        let retained = Retained::new(2);
        for topic in ["a", "b", "a", "b"] {
            assert!(retained.keep(topic, &agent("c1")), "{topic}");
        }
        assert!(!retained.keep("c", &agent("c1")));
        assert!(retained.keep("c", &agent("c2")));
        retained.forget("a");
        assert!(retained.keep("d", &agent("c1")));
        assert!(retained.keep_will("e", &agent("c1")));
        assert_eq!(retained.most(), 3);
        for topic in 0..10 {
            assert!(retained.keep(&topic.to_string(), &Principal::Everything));
        }
        // A message that is not in the store is either in flight or expired.
        let router = MessageRouter::new();
        retained.prune(&router).await;
        assert_eq!(retained.most(), 3);
        tokio::time::advance(STORE_DELAY * 2).await;
        retained.prune(&router).await;
        assert_eq!(retained.most(), 0);
        assert!(retained.keep("f", &agent("c1")));
    }

    #[test]
    fn wills_cannot_fill_the_store() {
        let retained = Retained::new(2);
        let kept =
            ["a", "b", "c", "d", "e", "a"].map(|topic| retained.keep_will(topic, &agent("c1")));
        assert_eq!(kept, [true, true, true, true, false, true]);
        assert!(retained.keep_will("e", &agent("c2")));
    }
}
