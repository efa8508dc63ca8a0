//! All subscriptions of one cluster.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use muster_watchrules::watch_plan::{Demand, Resource, Scope, WatchKey};

use crate::area::{Area, AreaSubscription};
use crate::by_name::ByName;
use crate::subscription::Subscription;

/// The subscriptions to objects of one type in one namespace.
#[derive(Debug)]
struct Namespace {
    since: u64,
    objects: ByName<Arc<Subscription>>,
}

#[derive(Debug)]
struct AreaEntry {
    since: u64,
    subscription: AreaSubscription,
}

#[derive(Debug, Default)]
pub(super) struct SubscriptionRegistry {
    types: HashMap<Resource, HashMap<Arc<str>, Namespace>>,
    areas: BTreeMap<Area, AreaEntry>,
    /// Orders subscriptions by age. The oldest gets the next free slot.
    sequence: u64,
}

impl SubscriptionRegistry {
    pub(super) fn insert(&mut self, subscription: Arc<Subscription>) {
        self.sequence += 1;
        let path = &subscription.path;
        let namespaces = self.types.entry(path.resource.clone()).or_default();
        let namespace = namespaces.entry(Arc::clone(&path.namespace));
        let namespace = namespace.or_insert_with(|| Namespace {
            since: self.sequence,
            objects: ByName::default(),
        });
        namespace.objects.insert(subscription);
    }

    pub(super) fn remove(&mut self, subscription: &Subscription) {
        let path = &subscription.path;
        let Some(namespaces) = self.types.get_mut(&path.resource) else {
            return;
        };
        let Some(namespace) = namespaces.get_mut(&path.namespace) else {
            return;
        };
        namespace.objects.remove(subscription);
        if namespace.objects.objects() == 0 {
            namespaces.remove(&path.namespace);
        }
        if namespaces.is_empty() {
            self.types.remove(&path.resource);
        }
    }

    /// Replaces the area subscriptions. Returns the areas that need a fresh list.
    pub(super) fn set_areas(&mut self, areas: BTreeMap<Area, AreaSubscription>) -> Vec<Area> {
        let previous = std::mem::take(&mut self.areas);
        let mut unlisted = Vec::new();
        for (area, subscription) in areas {
            self.sequence += 1;
            let known = previous.get(&area);
            if known.is_none_or(|known| known.subscription.epoch != subscription.epoch) {
                unlisted.push(area.clone());
            }
            let since = known.map_or(self.sequence, |known| known.since);
            self.areas.insert(
                area,
                AreaEntry {
                    since,
                    subscription,
                },
            );
        }
        unlisted
    }

    pub(super) fn areas(&self) -> impl Iterator<Item = &Area> {
        self.areas.keys()
    }

    fn areas_of(&self, resource: &Resource) -> impl Iterator<Item = (&Area, &AreaEntry)> {
        let first = Area {
            resource: resource.clone(),
            namespace: None,
        };
        self.areas
            .range(first..)
            .take_while(move |(area, _)| area.resource == *resource)
    }

    /// Returns the area subscriptions that overlap the scope of a watch.
    pub(super) fn areas_in(&self, key: &WatchKey) -> Vec<(Area, AreaSubscription)> {
        self.areas_of(&key.resource)
            .filter(|(area, _)| area.overlaps(key))
            .map(|(area, entry)| (area.clone(), entry.subscription.clone()))
            .collect()
    }

    /// Returns the object subscriptions in the scope of a watch, without visiting any others.
    pub(super) fn objects_in<'a>(
        &'a self,
        key: &'a WatchKey,
    ) -> impl Iterator<Item = &'a Arc<Subscription>> {
        let (namespace, name) = match &key.scope {
            Scope::Cluster => (None, None),
            Scope::Namespace(namespace) => (Some(&**namespace), None),
            Scope::Object { namespace, name } => (Some(&**namespace), Some(&**name)),
        };
        self.types
            .get(&key.resource)
            .into_iter()
            .flat_map(move |namespaces| one_or_all(namespaces, namespace))
            .flat_map(move |Namespace { objects, .. }| {
                let all = name.is_none().then(|| objects.iter()).into_iter().flatten();
                all.chain(name.into_iter().flat_map(|name| objects.get(name)))
            })
    }

    /// Returns whether a type has any subscription.
    pub(super) fn has_type(&self, resource: &Resource) -> bool {
        self.types.contains_key(resource) || self.areas_of(resource).next().is_some()
    }

    /// Summarizes the subscriptions as input for the watch plan. See [`Demand::names`].
    pub(super) fn demands(
        &self,
        widen_after: usize,
        refused: impl Fn(&WatchKey) -> bool,
    ) -> Vec<Demand> {
        let empty = |resource: &Resource, namespace: &Arc<str>, since, whole| Demand {
            resource: resource.clone(),
            namespace: Arc::clone(namespace),
            since,
            objects: 0,
            names: Vec::new(),
            whole,
        };
        let mut demands = HashMap::new();
        for (area, entry) in &self.areas {
            // A cluster-wide area shares its place with cluster-scoped objects.
            let namespace = area.namespace.clone().unwrap_or_default();
            let demand = empty(&area.resource, &namespace, entry.since, true);
            demands.insert((&area.resource, namespace), demand);
        }
        for (resource, namespaces) in &self.types {
            for (namespace, Namespace { since, objects }) in namespaces {
                let demand = demands
                    .entry((resource, Arc::clone(namespace)))
                    .or_insert_with(|| empty(resource, namespace, *since, false));
                let names = if refused(&demand.wide()) {
                    objects.objects()
                } else {
                    widen_after.max(2)
                };
                demand.since = demand.since.min(*since);
                demand.objects = objects.objects();
                demand.names = objects.names().take(names).cloned().collect();
            }
        }
        demands.into_values().collect()
    }
}

/// Returns the value for `key`, or all values if there is no key.
fn one_or_all<'a, V>(
    map: &'a HashMap<Arc<str>, V>,
    key: Option<&str>,
) -> impl Iterator<Item = &'a V> + use<'a, V> {
    let all = key.is_none().then(|| map.values()).into_iter().flatten();
    all.chain(key.and_then(|key| map.get(key)))
}
