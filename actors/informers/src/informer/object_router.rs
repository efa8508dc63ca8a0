//! Filters an informer's events for the subscribers of single objects.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::batches::Batches;
use crate::by_name::ByName;
use crate::object::WatchedObject;
use crate::observation::{LastSeen, ObjectState, Observation};
use crate::subscription::{Observed, Subscription, SubscriptionId};

#[derive(Debug)]
struct Route {
    subscription: Arc<Subscription>,
    last: LastSeen,
}

impl Route {
    fn queue(&self, observation: Observation, batches: &mut Batches<Observed>) {
        let Subscription { id, subscriber, .. } = &*self.subscription;
        let Observed { observations } = batches.next_for(subscriber);
        observations.merge(id.clone(), observation, Observation::coalesce);
    }

    fn gone(&mut self, version: u64, state: ObjectState, batches: &mut Batches<Observed>) {
        if self.last.advance(version, state).is_some() {
            self.queue(Observation::new(version, state), batches);
        }
    }
}

impl AsRef<Subscription> for Route {
    fn as_ref(&self) -> &Subscription {
        &self.subscription
    }
}

/// An informer's copy of the subscriptions in its scope, with the last fingerprint of each object.
#[derive(Debug)]
pub struct ObjectRouter {
    namespaces: HashMap<Arc<str>, ByName<Route>>,
    /// During a list, the subscriptions whose objects it has contained.
    listed: Option<HashSet<SubscriptionId>>,
    pub(crate) batches: Batches<Observed>,
}

impl ObjectRouter {
    /// Creates a router for subscriptions to objects of one type.
    pub fn new(subscriptions: impl IntoIterator<Item = Arc<Subscription>>) -> Self {
        let mut router = Self {
            namespaces: HashMap::new(),
            listed: None,
            batches: Batches::new(|subscriber| &subscriber.observed),
        };
        for subscription in subscriptions {
            router.insert(subscription);
        }
        router
    }

    pub(crate) fn insert(&mut self, subscription: Arc<Subscription>) {
        let path = &subscription.path;
        let names = self
            .namespaces
            .entry(Arc::clone(&path.namespace))
            .or_default();
        names.insert(Route {
            subscription,
            last: LastSeen::default(),
        });
    }

    pub(crate) fn remove(&mut self, subscription: &Subscription) {
        let Subscription { id, path, .. } = subscription;
        if let Some(refused) = self.batches.refused_by(&subscription.subscriber) {
            refused.observations.remove(id);
        }
        let Some(names) = self.namespaces.get_mut(&path.namespace) else {
            return;
        };
        names.remove(subscription);
        if names.objects() == 0 {
            self.namespaces.remove(&path.namespace);
        }
    }

    /// Handles a listed, created or changed object. Returns whether it has a subscriber.
    pub fn applied(&mut self, object: &Arc<WatchedObject>) -> bool {
        let names = self.namespaces.get_mut(object.namespace());
        let routes = names
            .into_iter()
            .flat_map(|names| names.get_mut(object.name()));
        let mut is_wanted = false;
        let version = object.version();
        for route in routes {
            is_wanted = true;
            if let Some(listed) = &mut self.listed {
                listed.insert(route.subscription.id.clone());
            }
            // Only after a restore is a list behind the earlier events of the same informer.
            let is_restored = self.listed.is_some() && (1..route.last.version()).contains(&version);
            if is_restored {
                route.last = LastSeen::default();
            }
            if route.last.is_stale(version) {
                continue;
            }
            let filter = &route.subscription.filter;
            let (fingerprint, feedback) = filter.fingerprint(object, route.last.fingerprint());
            let state = ObjectState::Present(fingerprint);
            let change = route.last.advance(version, state).unwrap_or_default();
            // A list follows a gap, in which another informer may have delivered a different state.
            if change.is_relevant() || self.listed.is_some() {
                let observation = Observation {
                    object: Some(Arc::clone(object)),
                    feedback,
                    is_restored,
                    ..Observation::new(version, state)
                };
                route.queue(observation, &mut self.batches);
            }
        }
        is_wanted
    }

    /// Handles a deleted object. Returns whether it has a subscriber.
    pub fn deleted(&mut self, object: &WatchedObject) -> bool {
        let names = self.namespaces.get_mut(object.namespace());
        let routes = names
            .into_iter()
            .flat_map(|names| names.get_mut(object.name()));
        let mut is_wanted = false;
        for route in routes {
            is_wanted = true;
            route.gone(object.version(), ObjectState::Deleted, &mut self.batches);
        }
        is_wanted
    }

    /// Handles the start of a list.
    pub fn list_started(&mut self) {
        self.listed = Some(HashSet::new());
    }

    /// Handles the end of a list: objects that it lacked are absent.
    pub fn list_finished(&mut self) {
        let listed = self.listed.take().unwrap_or_default();
        let routes = self.namespaces.values_mut().flat_map(ByName::iter_mut);
        for route in routes.filter(|route| !listed.contains(&route.subscription.id)) {
            route.gone(0, ObjectState::Absent, &mut self.batches);
        }
    }

    /// Ends a batch: sends one [`Observed`] to each subscriber that has observations.
    pub fn flush(&mut self) {
        self.batches.flush();
    }
}
