//! Turns what Helm has done into what muster must do. Each change is a [`Difference`].

use std::collections::BTreeSet;

use super::chart::{Chart, Hook, Kind, Release};
use super::difference::Difference;
use super::side::{CLAIM, DEFINITION, Event, Key, Object, Outcome};
use super::step::Step;

/// What is known about a step.
pub(super) struct Facts<'a> {
    pub(super) chart: &'a Chart,
    pub(super) step: &'a Step,
    /// The release that runs after it.
    pub(super) current: Option<&'a Release>,
    /// Whether muster has got the same bytes as the last time.
    pub(super) is_same_input: bool,
    /// The objects of each side before it.
    pub(super) helm_before: &'a Outcome,
    pub(super) muster_before: &'a Outcome,
}

/// The outcome that muster must have.
pub(super) struct Expectation {
    pub(super) outcome: Outcome,
    /// The differences that have changed it.
    pub(super) differences: BTreeSet<Difference>,
}

type Rule = fn(&Facts<'_>, &mut Outcome);

impl Expectation {
    pub(super) fn new(facts: &Facts<'_>, helm: &Outcome) -> Self {
        let mut outcome = helm.clone();
        let mut differences = BTreeSet::new();
        if *facts.step == Step::Restart {
            // Helm has no such step.
            return Self {
                outcome: facts.unchanged(),
                differences,
            };
        }
        if facts.current.is_none() {
            // Objects of one kind are deleted in no order.
            outcome.events.retain(|it| !matches!(it, Event::Prune(_)));
        }
        let rules: [(Difference, Rule); 8] = [
            (Difference::TestHooks, leave_out_tests),
            (Difference::HooksGo, delete_hooks),
            (Difference::InPlace, update_in_place),
            (Difference::Data, keep_data),
            (Difference::RestoredHooks, restore_hooks),
            (Difference::Pruning, prune_last),
            (Difference::Definition, keep_schema),
            (Difference::SameInput, make_no_release),
        ];
        for (difference, rule) in rules {
            let before = outcome.clone();
            rule(facts, &mut outcome);
            if outcome != before {
                differences.insert(difference);
            }
        }
        // The chart that Helm gets makes up for this one.
        let was_in_the_way = |(key, object): (&Key, &Object)| {
            let blocks = facts.chart.hook(&key.name).is_some_and(Hook::blocks_helm);
            blocks && object.is_new && facts.helm_before.objects.contains_key(key)
        };
        if outcome.objects.iter().any(was_in_the_way) {
            differences.insert(Difference::ExistingHook);
        }
        Self {
            outcome,
            differences,
        }
    }

    /// Returns a line for each way in which muster's outcome is another. `inherited` has the UIDs
    /// of the hooks that Helm has left before a takeover: muster need not delete those.
    pub(super) fn compare(
        &self,
        facts: &Facts<'_>,
        muster: &Outcome,
        inherited: &BTreeSet<String>,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        let list = |events: &[Event]| {
            let events = events.iter().filter(|it| !facts.is_unordered(it));
            events.map(Event::to_string).collect::<Vec<_>>().join(", ")
        };
        let (expected, seen) = (list(&self.outcome.events), list(&muster.events));
        if expected != seen {
            lines.push(format!(
                "the sequence\n      should be: {expected}\n      and is:    {seen}"
            ));
        }
        let keys = self.outcome.objects.keys().chain(muster.objects.keys());
        for key in keys.collect::<BTreeSet<_>>() {
            let complaint = match (self.outcome.objects.get(key), muster.objects.get(key)) {
                (Some(_), None) => "is missing".to_owned(),
                (None, Some(seen)) if !inherited.contains(&seen.uid) => "should be gone".to_owned(),
                (Some(expected), Some(seen))
                    if !expected.content.is_null() && expected.content != seen.content =>
                {
                    format!("has {}, and not {}", seen.content, expected.content)
                }
                (Some(expected), Some(seen)) if expected.is_new != seen.is_new => {
                    let not = if expected.is_new { "" } else { "not " };
                    format!("should {not}have a new UID")
                }
                _ => continue,
            };
            lines.push(format!("{} {} {complaint}", key.kind, key.name));
        }
        lines
    }
}

impl Facts<'_> {
    fn is_rollback(&self) -> bool {
        let rolls_back = matches!(
            self.step,
            Step::Undo | Step::Abort | Step::ApplyAndRollBack(_)
        );
        rolls_back && self.current.is_some()
    }

    /// Returns whether Helm gives an event no place in the sequence.
    fn is_unordered(&self, event: &Event) -> bool {
        match event {
            Event::Prune(_) => self.current.is_none(),
            Event::Write { name, .. } => {
                let hook = self.chart.hook(name);
                self.is_rollback() && hook.is_some_and(Hook::is_lasting_upgrade_hook)
            }
            _ => false,
        }
    }

    fn unchanged(&self) -> Outcome {
        let mut outcome = Outcome::default();
        self.keep(&mut outcome, |_| true);
        outcome
    }

    /// Expects the objects that `selects` to stay as muster had them.
    fn keep(&self, outcome: &mut Outcome, selects: impl Fn(&Key) -> bool) {
        for (key, old) in &self.muster_before.objects {
            let is_so = outcome.objects.get(key);
            let is_so = is_so.is_some_and(|it| !it.is_new && it.content == old.content);
            if selects(key) && !is_so {
                let kept = Object {
                    is_new: false,
                    ..old.clone()
                };
                outcome.objects.insert(key.clone(), kept);
            }
        }
    }
}

fn leave_out_tests(facts: &Facts<'_>, outcome: &mut Outcome) {
    let is_test = |name: &str| facts.chart.hook(name).is_some_and(|it| it.events == "test");
    outcome.events.retain(|it| !it.hook().is_some_and(is_test));
    outcome.objects.retain(|key, _| !is_test(&key.name));
}

fn delete_hooks(facts: &Facts<'_>, outcome: &mut Outcome) {
    outcome.objects.retain(|key, _| {
        facts.chart.hook(&key.name).is_none_or(|hook| {
            let current = facts.current;
            current.is_some_and(|it| hook.versions.contains(&it.version))
        })
    });
}

fn update_in_place(facts: &Facts<'_>, outcome: &mut Outcome) {
    for (key, object) in &mut outcome.objects {
        let hook = facts.chart.hook(&key.name);
        let is_lasting = hook.is_some_and(|it| it.kind != Kind::Job);
        if is_lasting && facts.muster_before.objects.contains_key(key) {
            object.is_new = false;
        }
    }
}

fn keep_data(facts: &Facts<'_>, outcome: &mut Outcome) {
    facts.keep(outcome, |key| key.kind == CLAIM);
    // Helm has deleted these before anything could be read.
    for hook in facts.chart.hooks.iter().filter(|it| it.kind == Kind::Claim) {
        let key = Key {
            kind: CLAIM,
            name: hook.name.clone(),
        };
        outcome.objects.entry(key).or_insert_with(|| Object {
            uid: String::new(),
            is_new: true,
            content: serde_json::Value::Null,
        });
    }
}

fn restore_hooks(facts: &Facts<'_>, outcome: &mut Outcome) {
    let Some(current) = facts.current.filter(|_| facts.is_rollback()) else {
        return;
    };
    for (key, object) in &mut outcome.objects {
        let hook = facts.chart.hook(&key.name);
        if hook.is_some_and(Hook::is_lasting_upgrade_hook) {
            object.content["text"] = current.version.to_string().into();
        }
    }
}

fn prune_last(facts: &Facts<'_>, outcome: &mut Outcome) {
    let Some(current) = facts.current else { return };
    let has_failed = current.fault.is_some() && matches!(facts.step, Step::Apply(_));
    let wanted = format!("only-{}", current.version);
    let stays = |name: &str| name.starts_with("only-") && (has_failed || name == wanted);
    facts.keep(outcome, |key| stays(&key.name));
    let events = &mut outcome.events;
    events.retain(|it| !matches!(it, Event::Prune(name) if stays(name)));
    events.sort_by_key(|it| matches!(it, Event::Prune(_)));
}

fn keep_schema(facts: &Facts<'_>, outcome: &mut Outcome) {
    if facts.is_rollback() {
        facts.keep(outcome, |key| key.kind == DEFINITION);
    }
}

fn make_no_release(facts: &Facts<'_>, outcome: &mut Outcome) {
    if facts.is_same_input {
        *outcome = facts.unchanged();
    }
}
