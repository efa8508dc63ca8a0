//! Determines which sinks and rules receive the events of a stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::plan::{RulePlan, Stream, StreamKey};
use super::rule::CompiledRule;
use super::selector::{ItemSelector, Operation, Operations};
use super::store::RuleSnapshot;

/// Display names of rules. Cheap to clone.
pub type RuleNames = Arc<[Arc<str>]>;

/// The rules that match an object, by operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interest([RuleNames; 3]);

impl Interest {
    /// Collects rules, each with the operations it selects.
    pub fn new<'a>(rules: impl IntoIterator<Item = (&'a Arc<str>, Operations)>) -> Self {
        let mut names: [Vec<Arc<str>>; 3] = Default::default();
        for (name, operations) in rules {
            for operation in Operation::ALL {
                if operations.contains(operation) {
                    names[operation as usize].push(Arc::clone(name));
                }
            }
        }
        Self(names.map(Into::into))
    }

    /// Returns the rules that select this operation.
    pub const fn of(&self, operation: Operation) -> &RuleNames {
        &self.0[operation as usize]
    }
}

/// A rule that uses a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
struct StreamRule {
    name: Arc<str>,
    /// The items that resolved to the stream.
    items: Vec<ItemSelector>,
}

impl StreamRule {
    fn new(rule: &CompiledRule, items: &BTreeSet<usize>) -> Self {
        let items = items.iter().filter_map(|item| rule.items.get(*item));
        Self {
            name: rule.name.to_string().into(),
            items: items.cloned().collect(),
        }
    }

    /// Returns the operations of the items that select the object.
    fn wants(&self, selects: impl Fn(&ItemSelector) -> bool) -> Operations {
        let mut all = Operations::NONE;
        for item in self.items.iter().filter(|item| selects(item)) {
            all.insert_all(item.operations);
        }
        all
    }
}

/// The rules that route a stream to one sink. Equal audiences match the same events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Audience {
    stream_rules: Vec<StreamRule>,
    all: Arc<Interest>,
}

impl Audience {
    fn new(stream_rules: Vec<StreamRule>) -> Self {
        let all = stream_rules.iter().map(|it| (&it.name, it.wants(|_| true)));
        let all = Arc::new(Interest::new(all));
        Self { stream_rules, all }
    }

    /// Returns all rules, for an object whose labels are unknown.
    pub const fn all(&self) -> &Arc<Interest> {
        &self.all
    }

    /// Returns the rules that match this object, or `None`. Runs for every event, and does not
    /// allocate if all items match.
    pub fn of(
        &self,
        namespace: Option<&str>,
        labels: &BTreeMap<String, String>,
    ) -> Option<Arc<Interest>> {
        let selects = |item: &ItemSelector| item.matches_object(namespace, labels);
        let mut items = self
            .stream_rules
            .iter()
            .flat_map(|stream_rule| &stream_rule.items);
        if items.all(selects) {
            return (!self.stream_rules.is_empty()).then(|| Arc::clone(&self.all));
        }
        let wants = self
            .stream_rules
            .iter()
            .map(|it| (&it.name, it.wants(selects)));
        let wants: Vec<_> = wants.filter(|(_, it)| *it != Operations::NONE).collect();
        (!wants.is_empty()).then(|| Arc::new(Interest::new(wants)))
    }
}

/// The sinks of a stream, each with its rules.
pub type Routes = BTreeMap<Arc<str>, Audience>;

impl RulePlan {
    /// Returns the routes of each stream, for the sinks that `is_active` accepts. Rules missing from
    /// `rules` match nothing.
    ///
    /// A sink receives each object from one stream, so its namespaced rules join its cluster-wide
    /// stream if it has one. They keep their own streams while that one is `refused`.
    pub fn routes(
        &self,
        rules: &RuleSnapshot,
        is_active: impl Fn(&str) -> bool,
        refused: impl Fn(&StreamKey) -> bool,
    ) -> BTreeMap<StreamKey, Routes> {
        let mut stream_rules: BTreeMap<StreamKey, BTreeMap<Arc<str>, Vec<StreamRule>>> =
            BTreeMap::new();
        for (key, stream) in &self.streams {
            let sinks = stream.destinations.iter();
            for (sink, of) in sinks.filter(|(sink, _)| is_active(sink)) {
                let wide = key.of_cluster();
                let has = |stream: &Stream| stream.destinations.contains_key(sink);
                let has_wide = self.streams.get(&wide).is_some_and(has) && !refused(&wide);
                let of = of.iter().filter_map(|(name, items)| {
                    let stream_rule = StreamRule::new(rules.rules.get(name)?, items);
                    (!stream_rule.items.is_empty()).then_some(stream_rule)
                });
                let key = if has_wide { wide } else { key.clone() };
                let sinks = stream_rules.entry(key).or_default();
                sinks.entry(Arc::clone(sink)).or_default().extend(of);
            }
        }
        let audience = |(sink, stream_rules)| (sink, Audience::new(stream_rules));
        stream_rules
            .into_iter()
            .map(|(key, sinks)| (key, sinks.into_iter().map(audience).collect()))
            .collect()
    }
}
