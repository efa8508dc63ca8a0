//! Plans event streams from rules and served types.
//!
//! Each item of a rule resolves to the served combinations of its groups, versions and resources,
//! with these defaults:
//!
//! | The item names | It gets |
//! |---|---|
//! | no group | the group that serves the resource, or an error if several do |
//! | no group, resource `*` | every group |
//! | no version | the preferred one of the group, or the best by Kubernetes' order if that one does not serve the resource |
//! | versions | events from each version, distinguished by their key |
//! | version `*` | a stream for each version, but events only from the default one; the others are on standby |
//!
//! So a sink receives each change once, unless a rule names several versions.
//!
//! A WatchRule gets streams in its own namespace, and a ClusterWatchRule gets cluster-wide ones. A
//! type can have both.
//!
//! Anything that fails to resolve is listed in [`RulePart::unresolved`] with a hint. It does not
//! affect the rest of the rule or other rules.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use super::catalog::Catalog;
use super::exclusions::Exclusions;
use super::resolve::{TypeIndex, Unresolved, resolve};
use super::rule::{CompiledRule, RuleName};
use super::selector::ItemScope;
use super::store::RuleSnapshot;
use crate::watch_plan::Resource;

/// Identifies a stream.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamKey {
    /// The type of its objects.
    pub resource: Resource,
    /// Its namespace, or `None` for the whole cluster.
    pub namespace: Option<Arc<str>>,
}

impl StreamKey {
    /// Returns the cluster-wide stream of the same type.
    #[must_use]
    pub fn of_cluster(&self) -> Self {
        Self {
            resource: self.resource.clone(),
            namespace: None,
        }
    }
}

/// The rules that use a stream, each with the indexes of the [`CompiledRule::items`] that resolved
/// to it.
pub type StreamRules = BTreeMap<RuleName, BTreeSet<usize>>;

/// A stream of events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stream {
    /// Kind of its objects.
    pub kind: Arc<str>,
    /// Whether its objects have a namespace.
    pub namespaced: bool,
    /// The sinks and their rules. Empty if every rule uses another version of the type.
    pub destinations: BTreeMap<Arc<str>, StreamRules>,
}

/// One rule's part of a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RulePart {
    /// The number of resolved types, counting each version.
    pub types: usize,
    /// Its streams in order, including those on standby.
    pub streams: Vec<StreamKey>,
    /// The names that failed to resolve.
    pub unresolved: Vec<Unresolved>,
}

/// The streams to run, and each rule's part in them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RulePlan {
    /// The streams.
    pub streams: BTreeMap<StreamKey, Stream>,
    /// An entry for every rule, even if nothing resolved.
    pub rules: BTreeMap<RuleName, RulePart>,
}

/// Plans the streams for the rules. The same input gives the same plan.
///
/// Do not act on the plan until [`Catalog::is_loaded`]: before that, every type is unresolved.
pub fn plan_rules(rules: &RuleSnapshot, catalog: &Catalog, exclusions: &Exclusions) -> RulePlan {
    let available = TypeIndex::new(catalog, exclusions);
    let mut plan = RulePlan::default();
    for (name, rule) in &rules.rules {
        let part = add_rule(&mut plan.streams, rule, &available);
        plan.rules.insert(name.clone(), part);
    }
    plan
}

fn add_rule(
    streams: &mut BTreeMap<StreamKey, Stream>,
    rule: &CompiledRule,
    available: &TypeIndex<'_>,
) -> RulePart {
    let mut keys = BTreeSet::new();
    let mut unresolved: Vec<Unresolved> = Vec::new();
    let mut known = HashSet::new();
    for (index, item) in rule.items.iter().enumerate() {
        let resolved = resolve(item, &rule.destination, available);
        for chosen in resolved.types {
            let key = StreamKey {
                resource: chosen.of.resource.clone(),
                namespace: match &item.reach {
                    ItemScope::Namespace(namespace) => Some(Arc::clone(namespace)),
                    ItemScope::Cluster | ItemScope::AllNamespaces => None,
                },
            };
            let stream = streams.entry(key.clone()).or_insert_with(|| Stream {
                kind: Arc::clone(&chosen.of.kind),
                namespaced: chosen.of.namespaced,
                destinations: BTreeMap::new(),
            });
            if chosen.reports {
                let destination = Arc::clone(&rule.destination);
                let stream_rules = stream.destinations.entry(destination).or_default();
                stream_rules
                    .entry(rule.name.clone())
                    .or_default()
                    .insert(index);
            }
            keys.insert(key);
        }
        for one in resolved.unresolved {
            if known.insert(one.clone()) {
                unresolved.push(one);
            }
        }
    }
    let types: BTreeSet<&Resource> = keys.iter().map(|key| &key.resource).collect();
    RulePart {
        types: types.len(),
        streams: keys.iter().cloned().collect(),
        unresolved,
    }
}
