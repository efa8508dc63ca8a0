//! Filters an informer's events for the subscribers of single objects.

use std::collections::HashMap;
use std::sync::Arc;

use crate::batches::Batches;
use crate::object::WatchedObject;
use crate::observation::{LastSeen, ObjectState, Observation};
use crate::subscription::{Observed, Subscription};

#[derive(Debug)]
struct Route {
    subscription: Arc<Subscription>,
    last: LastSeen,
    /// Whether the object has appeared since the latest list started.
    listed: bool,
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

type RoutesByName = HashMap<Arc<str>, Vec<Route>>;

/// An informer's copy of the subscriptions in its scope, with the last fingerprint of each object.
#[derive(Debug)]
pub struct ObjectRouter {
    namespaces: HashMap<Arc<str>, RoutesByName>,
    listing: bool,
    pub(crate) batches: Batches<Observed>,
}

impl ObjectRouter {
    /// Creates a router for subscriptions to objects of one type.
    pub fn new(subscriptions: impl IntoIterator<Item = Arc<Subscription>>) -> Self {
        let mut router = Self {
            namespaces: HashMap::new(),
            listing: false,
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
        let routes = names.entry(Arc::clone(&path.name));
        // Most objects have a single subscriber.
        let routes = routes.or_insert_with(|| Vec::with_capacity(1));
        routes.push(Route {
            subscription,
            last: LastSeen::default(),
            listed: false,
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
        if let Some(routes) = names.get_mut(&path.name) {
            routes.retain(|route| route.subscription.id != *id);
            if routes.is_empty() {
                names.remove(&path.name);
            }
        }
        if names.is_empty() {
            self.namespaces.remove(&path.namespace);
        }
    }

    /// Handles a listed, created or changed object. Returns whether it has a subscriber.
    pub fn applied(&mut self, object: &Arc<WatchedObject>) -> bool {
        let names = self.namespaces.get_mut(object.namespace());
        let Some(routes) = names.and_then(|names| names.get_mut(object.name())) else {
            return false;
        };
        let version = object.version();
        for route in routes {
            route.listed = true;
            if route.last.is_stale(version) {
                continue;
            }
            let filter = &route.subscription.filter;
            let (fingerprint, feedback) = filter.fingerprint(object, route.last.fingerprint());
            let state = ObjectState::Present(fingerprint);
            let change = route.last.advance(version, state).unwrap_or_default();
            // A list follows a gap, in which another informer may have delivered a different state.
            if change.is_relevant() || self.listing {
                let observation = Observation {
                    object: Some(Arc::clone(object)),
                    feedback,
                    ..Observation::new(version, state)
                };
                route.queue(observation, &mut self.batches);
            }
        }
        true
    }

    /// Handles a deleted object. Returns whether it has a subscriber.
    pub fn deleted(&mut self, object: &WatchedObject) -> bool {
        let names = self.namespaces.get_mut(object.namespace());
        let Some(routes) = names.and_then(|names| names.get_mut(object.name())) else {
            return false;
        };
        for route in routes {
            route.gone(object.version(), ObjectState::Deleted, &mut self.batches);
        }
        true
    }

    /// Handles the start of a list.
    pub fn list_started(&mut self) {
        self.listing = true;
        let routes = self.namespaces.values_mut().flat_map(HashMap::values_mut);
        for route in routes.flatten() {
            route.listed = false;
        }
    }

    /// Handles the end of a list: objects that it lacked are absent.
    pub fn list_finished(&mut self) {
        self.listing = false;
        let routes = self.namespaces.values_mut().flat_map(HashMap::values_mut);
        for route in routes.flatten().filter(|route| !route.listed) {
            route.gone(0, ObjectState::Absent, &mut self.batches);
        }
    }

    /// Ends a batch: sends one [`Observed`] to each subscriber that has observations.
    pub fn flush(&mut self) {
        self.batches.flush();
    }
}
