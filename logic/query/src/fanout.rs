//! The progress of one query on the hub: whom to ask next, and what to pass on.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use muster_contract::query::carrier::HEARTBEAT;
use muster_contract::query::{Answer, State};

/// The most questions on their way at once. No work waits behind more than these.
const WINDOW: usize = 64;
/// A cluster that takes longer no longer counts as on its way.
const SLOW: Duration = Duration::from_secs(1);
/// A batch is full at this size. With one more answer it stays below the limit of etcd.
const BATCH_BYTES: usize = 512 << 10;

/// Times are measured from the start of the query.
#[derive(Debug, Default)]
pub struct Fanout {
    timeout: Duration,
    is_watch: bool,
    unasked: VecDeque<String>,
    on_their_way: VecDeque<(Duration, String)>,
    /// When each cluster that owes an answer counts as silent.
    deadlines: BTreeMap<String, Duration>,
    /// A digest of the last answer of each cluster that has one.
    digests: BTreeMap<String, u64>,
    unsent: BTreeMap<String, Answer>,
}

impl Fanout {
    /// Starts with the clusters to ask, and how long each may take.
    pub fn new(
        clusters: impl IntoIterator<Item = String>,
        timeout: Duration,
        is_watch: bool,
    ) -> Self {
        Self {
            timeout,
            is_watch,
            unasked: clusters.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Returns the cluster to ask now, if there is room for a question.
    pub fn next_to_ask(&mut self, now: Duration) -> Option<String> {
        self.on_their_way.retain(|(asked, _)| *asked + SLOW > now);
        let is_free = self.on_their_way.len() < WINDOW;
        let cluster = is_free.then(|| self.unasked.pop_front())??;
        self.on_their_way.push_back((now, cluster.clone()));
        self.deadlines.insert(cluster.clone(), now + self.timeout);
        Some(cluster)
    }

    /// Takes what an agent has written. Unless it is a watch, only its first answer counts.
    pub fn answered(&mut self, cluster: &str, answer: Answer, now: Duration) {
        let is_awaited = self.deadlines.contains_key(cluster);
        if is_awaited || self.is_watch && self.digests.contains_key(cluster) {
            self.settle(cluster, answer);
            if self.is_watch {
                let deadline = now + HEARTBEAT + self.timeout;
                self.deadlines.insert(cluster.to_owned(), deadline);
            }
        }
    }

    /// Answers instead of a cluster.
    pub fn settle(&mut self, cluster: &str, answer: Answer) {
        self.deadlines.remove(cluster);
        self.on_their_way.retain(|(_, other)| other != cluster);
        let mut hasher = DefaultHasher::new();
        answer.hash(&mut hasher);
        let digest = hasher.finish();
        if self.digests.insert(cluster.to_owned(), digest) != Some(digest) {
            self.unsent.insert(cluster.to_owned(), answer);
        }
    }

    /// Gives up on the clusters that are overdue.
    pub fn expire(&mut self, now: Duration) {
        let overdue = self.deadlines.iter().filter(|(_, due)| **due <= now);
        let overdue: Vec<_> = overdue.map(|(cluster, _)| cluster.clone()).collect();
        for cluster in overdue {
            let why = format!("its agent was silent for {} s", self.timeout.as_secs());
            self.settle(&cluster, Answer::empty(State::Silent, why));
        }
    }

    /// Returns whether there is anything to pass on.
    pub fn has_updates(&self) -> bool {
        !self.unsent.is_empty() || self.is_done()
    }

    /// Takes the answers for one batch.
    pub fn take(&mut self) -> Vec<(String, Answer)> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some((cluster, answer)) = self.unsent.pop_first()
        {
            bytes += 64 + cluster.len() + answer.message.len() + answer.packed.len();
            batch.push((cluster, answer));
        }
        batch
    }

    /// Returns whether every cluster's answer has been taken. A watch is never done.
    pub fn is_done(&self) -> bool {
        !self.is_watch
            && self.unasked.is_empty()
            && self.deadlines.is_empty()
            && self.unsent.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    fn fanout(clusters: usize, is_watch: bool) -> Fanout {
        Fanout::new((0..clusters).map(|it| it.to_string()), TIMEOUT, is_watch)
    }

    fn states(fanout: &mut Fanout) -> Vec<State> {
        fanout.take().iter().map(|it| it.1.state).collect()
    }

    #[test]
    fn silent_clusters_hold_the_window_only_briefly() {
        let mut fanout = fanout(3 * WINDOW, false);
        let ask = |it: &mut Fanout, now| std::iter::from_fn(|| it.next_to_ask(now)).count();
        assert_eq!(ask(&mut fanout, Duration::ZERO), WINDOW);
        fanout.answered("0", Answer::empty(State::Answered, ""), Duration::ZERO);
        assert_eq!(ask(&mut fanout, Duration::ZERO), 1);
        assert_eq!(ask(&mut fanout, SLOW), WINDOW);
    }

    #[test]
    fn a_watch_reports_a_cluster_that_falls_silent_and_returns() {
        let (mut fanout, answer) = (fanout(1, true), || Answer::empty(State::Answered, ""));
        fanout.next_to_ask(Duration::ZERO);
        fanout.answered("0", answer(), Duration::ZERO);
        assert_eq!(states(&mut fanout), [State::Answered]);
        fanout.answered("0", answer(), HEARTBEAT);
        fanout.expire(HEARTBEAT + TIMEOUT);
        assert!(!fanout.has_updates());
        fanout.expire(2 * HEARTBEAT + TIMEOUT);
        assert_eq!(states(&mut fanout), [State::Silent]);
        fanout.answered("0", answer(), 3 * HEARTBEAT);
        assert_eq!(states(&mut fanout), [State::Answered]);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default()
        })]

        #[test]
        fn every_cluster_is_passed_on_exactly_once(
            clusters in 0_usize..150,
            answers in prop::collection::vec((0_usize..160, 0_usize..300_000), 0..200),
        ) {
            let (mut fanout, mut now) = (fanout(clusters, false), Duration::ZERO);
            let (mut answers, mut seen) = (answers.into_iter(), Vec::new());
            while !fanout.is_done() {
                while fanout.next_to_ask(now).is_some() {}
                for (cluster, bytes) in answers.by_ref().take(9) {
                    let answer = Answer { packed: "a".repeat(bytes), ..Answer::empty(State::Answered, "") };
                    fanout.answered(&cluster.to_string(), answer, now);
                }
                now += SLOW / 2;
                fanout.expire(now);
                let batch = fanout.take();
                prop_assert!(batch.iter().map(|it| it.1.packed.len()).sum::<usize>() < 1 << 20);
                seen.extend(batch.into_iter().map(|it| it.0.parse::<usize>().unwrap()));
            }
            seen.sort_unstable();
            prop_assert_eq!(seen, (0..clusters).collect::<Vec<_>>());
        }
    }
}
