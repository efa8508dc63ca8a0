//! The areas that rules subscribe to, with their routers and coverage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_informers::{Area, AreaSubscription, Coverage, Unwatched};
use muster_watchrules::watch_rules::{Routes, RulePlan, StreamKey};

use crate::area_router::{AreaRouter, QueueMailbox, Routers};
use crate::observation::Route;

/// The effect of a plan on the subscriptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    None,
    /// The same areas are routed differently.
    Routes,
    /// Areas were added or removed.
    Areas,
}

#[derive(Debug)]
struct Entry {
    router: Arc<AreaRouter>,
    coverage: Coverage,
}

/// The area subscriptions of one cluster.
#[derive(Debug, Default)]
pub(crate) struct AreaSubscriptions {
    by_stream: BTreeMap<StreamKey, Entry>,
    generation: u64,
}

impl AreaSubscriptions {
    /// Builds a new router for each area whose routes differ from the `desired` ones.
    pub(crate) fn update(
        &mut self,
        plan: &RulePlan,
        desired: BTreeMap<StreamKey, Routes>,
        mailbox: impl Fn(&str) -> Option<QueueMailbox>,
    ) -> Change {
        self.generation += 1;
        let same_areas = self.by_stream.keys().eq(desired.keys());
        let mut change = if same_areas {
            Change::None
        } else {
            Change::Areas
        };
        self.by_stream.retain(|key, _| desired.contains_key(key));
        for (key, routes) in desired {
            let old = self.by_stream.get(&key);
            if old.is_some_and(|old| has_routes(&old.router, &routes)) {
                continue;
            }
            change = change.max(Change::Routes);
            let area = Area::from(&key);
            let kind = plan
                .streams
                .get(&key)
                .map(|stream| Arc::clone(&stream.kind))
                .unwrap_or_default();
            let sinks = routes.into_iter().filter_map(|(sink, audience)| {
                let route = Route {
                    area: area.clone(),
                    kind: Arc::clone(&kind),
                    audience,
                };
                mailbox(&sink).map(|mailbox| (sink, (Arc::new(route), mailbox)))
            });
            let router = Arc::new(AreaRouter {
                sinks: sinks.collect(),
                area,
                kind,
                generation: self.generation,
                epoch: old.map_or(self.generation, |old| old.router.epoch),
            });
            let coverage = old.map_or(Coverage::Opening, |old| old.coverage.clone());
            self.by_stream.insert(key, Entry { router, coverage });
        }
        change
    }

    pub(crate) fn set_coverage(&mut self, mut coverage: BTreeMap<Area, Coverage>) {
        for entry in self.by_stream.values_mut() {
            entry.coverage = coverage
                .remove(&entry.router.area)
                .unwrap_or(Coverage::Opening);
        }
    }

    pub(crate) fn routers(&self) -> Routers {
        self.by_stream
            .values()
            .map(|entry| (entry.router.area.clone(), Arc::clone(&entry.router)))
            .collect()
    }

    /// Returns the subscriptions in the form that informers take.
    pub(crate) fn for_informers(&self) -> BTreeMap<Area, AreaSubscription> {
        let subscription = |router: Arc<AreaRouter>| AreaSubscription {
            epoch: router.epoch,
            filter: router,
        };
        self.routers()
            .into_iter()
            .map(|(area, router)| (area, subscription(router)))
            .collect()
    }

    pub(crate) fn clear(&mut self) {
        self.by_stream.clear();
    }

    pub(crate) fn len(&self) -> usize {
        self.by_stream.len()
    }

    /// Returns the number of types with an open watch.
    pub(crate) fn watched_types(&self) -> usize {
        let watched = self.streams(|coverage| *coverage == Coverage::Watched);
        let types: BTreeSet<_> = watched.map(|key| &key.resource).collect();
        types.len()
    }

    /// Returns whether any area is still waiting for its first list.
    pub(crate) fn is_opening(&self) -> bool {
        let mut opening = self.streams(|coverage| {
            matches!(
                coverage,
                Coverage::Opening | Coverage::Polled(Unwatched::Failing(_))
            )
        });
        opening.next().is_some()
    }

    /// Returns the streams whose watch the API server refused.
    pub(crate) fn refused(&self) -> BTreeSet<StreamKey> {
        self.streams(|coverage| matches!(coverage, Coverage::Polled(Unwatched::Refused(..))))
            .cloned()
            .collect()
    }

    /// Returns the coverage of each planned stream, by its own area or else by the cluster-wide one.
    pub(crate) fn coverage(&self, plan: &RulePlan) -> BTreeMap<StreamKey, Coverage> {
        let coverage = |key: &StreamKey| {
            let entry = self.by_stream.get(key);
            let entry = entry.or_else(|| self.by_stream.get(&key.of_cluster()))?;
            Some((key.clone(), entry.coverage.clone()))
        };
        plan.streams.keys().filter_map(coverage).collect()
    }

    fn streams(&self, matches: fn(&Coverage) -> bool) -> impl Iterator<Item = &StreamKey> {
        let entries = self.by_stream.iter();
        entries.filter_map(move |(key, entry)| matches(&entry.coverage).then_some(key))
    }
}

fn has_routes(router: &AreaRouter, desired: &Routes) -> bool {
    router
        .sinks
        .iter()
        .map(|(sink, (route, _))| (sink, &route.audience))
        .eq(desired)
}
