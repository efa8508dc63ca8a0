//! Carries the rules from the store to the supervisor through a channel with one slot.
//!
//! Publishing never blocks, and the newest rules win. The publisher withdraws an unread message
//! before it changes the rules, so it changes them in place. Only the first change after a read
//! copies them, and reads are spaced in proportion to that cost.
//!
//! The slot is empty during a change. The two actors share an arbiter, so the supervisor never sees
//! that. A receiver on another thread would have to poll.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::Message;
use crossbeam_channel::{Receiver, Sender, bounded};
use muster_api::rules::WatchRuleStatus;
use muster_watchrules::watch_rules::{RuleName, RuleStoreState};
use tokio::time::Instant;

use crate::metrics::{self, PendingSignal};

/// Copying a rule takes up to 1 µs, so copies use at most 5% of a core during a flood of changes.
/// With 10,000 rules a change waits up to 200 ms.
const COOLDOWN_PER_RULE: Duration = Duration::from_micros(20);

/// The parts of a rule object on which its next status depends.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedRule {
    /// The generation of the spec.
    pub generation: i64,
    /// The status on the cluster.
    pub status: WatchRuleStatus,
    /// The reason why the rule is invalid, if it is.
    pub error: Option<String>,
}

/// The rules of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// The valid rules.
    pub compiled: RuleStoreState,
    /// All rules, including invalid ones. Snapshots share the entries.
    pub observed: BTreeMap<RuleName, Arc<ObservedRule>>,
}

impl Rules {
    /// Returns a number that grows with each effective change, or `None` before the initial lists.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.compiled.snapshot().map(|snapshot| snapshot.revision)
    }
}

/// The message in the slot: an immutable snapshot of all rules.
#[derive(Debug)]
pub struct RulesChanged(pub Arc<Rules>);

/// Wakes the supervisor, because an actor cannot wait on a crossbeam channel.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(crate) struct SlotFilled;

/// A message, with a signal if it contains an effective change.
type Envelope = (RulesChanged, Option<PendingSignal>);

/// Holds the store's rules and publishes every change to them.
#[derive(Debug)]
pub struct RulePublisher {
    rules: Arc<Rules>,
    slot: Sender<Envelope>,
    unread: Receiver<Envelope>,
}

/// The supervisor's end of the slot.
#[derive(Debug)]
pub struct RuleReceiver {
    slot: Receiver<Envelope>,
    next_read: Instant,
}

/// Creates an empty slot.
pub fn rule_slot() -> (RulePublisher, RuleReceiver) {
    let (sender, receiver) = bounded(1);
    let publisher = RulePublisher {
        rules: Arc::default(),
        slot: sender,
        unread: receiver.clone(),
    };
    let receiver = RuleReceiver {
        slot: receiver,
        next_read: Instant::now(),
    };
    (publisher, receiver)
}

impl RulePublisher {
    /// Changes the rules, and publishes them once both kinds have been listed. `change` returns
    /// whether it was effective, that is, whether it affects the plan.
    ///
    /// Returns whether to wake the receiver: only for the first effective change since its last read.
    pub fn change(&mut self, change: impl FnOnce(&mut Rules) -> bool) -> bool {
        let mut signal = self.unread.try_recv().ok().and_then(|(_, signal)| signal);
        let is_effective = change(Arc::make_mut(&mut self.rules));
        if !self.rules.compiled.ready() {
            return false;
        }
        let wake = is_effective && signal.is_none();
        if is_effective {
            metrics::signal(wake);
            signal.get_or_insert_with(PendingSignal::new);
        }
        let message = RulesChanged(Arc::clone(&self.rules));
        let sent = self.slot.try_send((message, signal));
        debug_assert!(sent.is_ok(), "the only sender has just emptied the slot");
        wake
    }

    /// Returns the current rules.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }
}

impl RuleReceiver {
    /// Takes the message out of the slot, if there is one.
    pub fn take(&mut self) -> Option<RulesChanged> {
        let (message, _) = self.slot.try_recv().ok()?;
        let rules = u32::try_from(message.0.observed.len()).unwrap_or(u32::MAX);
        self.next_read = Instant::now() + COOLDOWN_PER_RULE * rules;
        Some(message)
    }

    /// Returns how long to wait before the next [`Self::take`], if at all.
    pub(crate) fn cooldown(&self) -> Option<Duration> {
        let delay = self.next_read.saturating_duration_since(Instant::now());
        (!delay.is_zero()).then_some(delay)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use muster_watchrules::watch_rules::{CompiledRule, RuleKind};

    use super::*;

    fn rule(name: &str) -> CompiledRule {
        CompiledRule {
            name: RuleName {
                namespace: Some("ns".into()),
                name: name.into(),
            },
            uid: "u".into(),
            generation: 1,
            destination: "sink".into(),
            items: Vec::new(),
        }
    }

    fn put(publisher: &mut RulePublisher, rule: CompiledRule) -> bool {
        let observed = ObservedRule {
            generation: 1,
            status: WatchRuleStatus::default(),
            error: None,
        };
        publisher.change(|rules| {
            rules.observed.insert(rule.name.clone(), observed.into());
            rules.compiled.put(rule)
        })
    }

    fn sizes(RulesChanged(rules): &RulesChanged) -> [usize; 2] {
        [
            rules.compiled.snapshot().unwrap().rules.len(),
            rules.observed.len(),
        ]
    }

    /// Returns a slot after two empty initial lists.
    fn listed() -> (RulePublisher, RuleReceiver) {
        let (mut publisher, mut receiver) = rule_slot();
        publisher.change(|rules| {
            rules.compiled.replace_all(RuleKind::WatchRule, []);
            rules.compiled.replace_all(RuleKind::ClusterWatchRule, [])
        });
        assert!(receiver.take().is_some());
        (publisher, receiver)
    }

    #[test]
    fn nothing_is_published_before_both_kinds_are_listed() {
        let (mut publisher, mut receiver) = rule_slot();
        assert!(!put(&mut publisher, rule("a")));
        assert!(
            !publisher.change(|rules| rules.compiled.replace_all(RuleKind::WatchRule, [rule("a")]))
        );
        assert!(receiver.take().is_none());
        assert!(
            publisher.change(|rules| rules.compiled.replace_all(RuleKind::ClusterWatchRule, []))
        );
        assert_eq!(sizes(&receiver.take().unwrap()), [1, 1]);
    }

    #[test]
    fn rules_are_copied_only_after_a_read() {
        let (mut publisher, mut receiver) = listed();
        put(&mut publisher, rule("a"));
        let before = receiver.take().unwrap();
        let addresses = |rules: &Rules| {
            (
                std::ptr::from_ref(rules),
                Arc::as_ptr(&rules.compiled.snapshot().unwrap()),
            )
        };
        assert_eq!(addresses(&before.0), addresses(publisher.rules()));
        assert!(put(&mut publisher, rule("b")));
        let copy = addresses(publisher.rules());
        assert!(!put(&mut publisher, rule("c")));
        let after = receiver.take().unwrap();
        assert_eq!(addresses(&after.0), copy);
        assert_eq!([sizes(&before), sizes(&after)], [[1, 1], [3, 3]]);
        assert!(after.0.revision() > before.0.revision());
    }

    #[test]
    fn an_ineffective_change_is_published_without_a_signal() {
        let (mut publisher, mut receiver) = listed();
        let at = |generation| CompiledRule {
            generation,
            ..rule("a")
        };
        put(&mut publisher, at(1));
        let before = receiver.take().unwrap();
        assert!(!put(&mut publisher, at(2)));
        let generations = [before, receiver.take().unwrap()]
            .map(|read| read.0.compiled.snapshot().unwrap().rules[&rule("a").name].generation);
        assert_eq!(generations, [1, 2]);
        assert!(!put(&mut publisher, at(3)));
        assert!(put(&mut publisher, rule("b")));
    }

    #[test]
    fn unread_changes_coalesce_into_one_message() {
        let (mut publisher, mut receiver) = listed();
        let signals = (0..1_000).filter(|n| put(&mut publisher, rule(&format!("r{n}"))));
        assert_eq!(signals.count(), 1);
        assert_eq!(sizes(&receiver.take().unwrap()), [1_000; 2]);
        assert!(receiver.take().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_rules_causes_a_linear_amount_of_copying() {
        let (mut publisher, mut receiver) = listed();
        let mut copied = 0;
        for n in 0..10_000 {
            put(&mut publisher, rule(&format!("r{n}")));
            if receiver.cooldown().is_none() {
                copied += sizes(&receiver.take().unwrap())[0];
            }
            tokio::time::advance(Duration::from_micros(100)).await;
        }
        assert!(copied <= 6 * 10_000, "{copied}");
    }

    #[test]
    fn a_concurrent_reader_gets_the_last_change_of_many_threads() {
        let (mut publisher, mut receiver) = listed();
        let (changes, mailbox) = std::sync::mpsc::channel();
        for (writer, changes) in vec![changes; 8].into_iter().enumerate() {
            thread::spawn(move || {
                for n in 0..200 {
                    changes.send(rule(&format!("r{writer}-{n}"))).unwrap();
                }
            });
        }
        let store = thread::spawn(move || {
            for rule in mailbox {
                put(&mut publisher, rule);
            }
        });
        let mut read = 0;
        loop {
            let finished = store.is_finished();
            if let Some([rules, _]) = receiver.take().as_ref().map(sizes) {
                assert!(rules >= read, "{rules} after {read}");
                read = rules;
            } else if finished {
                break;
            }
        }
        assert_eq!(read, 8 * 200);
    }

    #[test]
    fn one_cluster_does_not_hide_the_pending_signal_of_another() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let _recording = ::metrics::set_default_local_recorder(&recorder);
        let (mut publisher, _receiver) = listed();
        assert!(put(&mut publisher, rule("a")));
        let _other = listed();
        let page = recorder.handle().render();
        assert!(page.contains("muster_rule_signal_depth 1\n"), "{page}");
    }
}
