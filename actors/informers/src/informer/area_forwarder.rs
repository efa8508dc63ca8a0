//! Batches an informer's events by area and hands them to the areas' filters.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use muster_watchrules::watch_plan::WatchKey;

use crate::area::{Area, AreaEvent, AreaSubscription, Listed};
use crate::object::WatchedObject;

#[derive(Debug)]
struct Route {
    area: Area,
    subscription: AreaSubscription,
    /// The list in progress. `None` if the subscription missed its start, since an incomplete list
    /// would make objects appear deleted.
    listed: Option<Listed>,
}

/// The areas that overlap an informer's scope, by namespace. The empty name is the whole cluster.
#[derive(Debug, Default)]
pub(super) struct AreaForwarder {
    routes: HashMap<Arc<str>, Route>,
    batches: BTreeMap<Arc<str>, Vec<AreaEvent>>,
}

impl AreaForwarder {
    pub(super) fn replace(&mut self, areas: Vec<(Area, AreaSubscription)>) {
        let mut previous = std::mem::take(&mut self.routes);
        for (area, subscription) in areas {
            let namespace = area.namespace.clone().unwrap_or_default();
            let listed = previous
                .remove(&namespace)
                .filter(|route| route.subscription.epoch == subscription.epoch)
                .and_then(|route| route.listed);
            self.routes.insert(
                namespace,
                Route {
                    area,
                    subscription,
                    listed,
                },
            );
        }
    }

    pub(super) fn list_started(&mut self, key: &WatchKey) {
        for (namespace, route) in &mut self.routes {
            if route.area.is_within(key) {
                route.listed = Some(Listed::default());
                let batch = self.batches.entry(Arc::clone(namespace)).or_default();
                batch.push(AreaEvent::ListStarted);
            }
        }
    }

    pub(super) fn list_finished(&mut self) {
        for (namespace, route) in &mut self.routes {
            if let Some(listed) = route.listed.take() {
                let batch = self.batches.entry(Arc::clone(namespace)).or_default();
                batch.push(AreaEvent::ListFinished(Arc::new(listed)));
            }
        }
    }

    /// Queues an event for the areas that contain `object`. Returns whether there are any.
    pub(super) fn push(
        &mut self,
        event: fn(Arc<WatchedObject>) -> AreaEvent,
        object: &Arc<WatchedObject>,
    ) -> bool {
        let own = Some(object.namespace()).filter(|namespace| !namespace.is_empty());
        let mut wanted = false;
        for namespace in std::iter::once("").chain(own) {
            let Some(route) = self.routes.get_mut(namespace) else {
                continue;
            };
            if let Some(listed) = &mut route.listed {
                listed.add(object.namespace(), object.name());
            }
            let namespace = route.area.namespace.clone().unwrap_or_default();
            let batch = self.batches.entry(namespace).or_default();
            batch.push(event(Arc::clone(object)));
            wanted = true;
        }
        wanted
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.batches.is_empty()
    }

    /// Forwards the queued events. Waits while a recipient's mailbox is full.
    pub(super) async fn flush(&mut self, informer: u64) {
        while let Some((namespace, events)) = self.batches.pop_first() {
            if let Some(route) = self.routes.get(&namespace) {
                route.subscription.filter.forward(informer, &events).await;
            }
        }
    }
}
