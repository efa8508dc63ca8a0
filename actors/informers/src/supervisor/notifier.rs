//! Derives the coverage of subscriptions from that of watches, and sends changes to subscribers.

use std::collections::{BTreeMap, HashMap};

use actix::Recipient;
use muster_runtime::supervision::{Refused, tell};
use muster_watchrules::watch_plan::{Resource, Scope, WatchKey};

use super::registry::SubscriptionRegistry;
use crate::area::{Area, AreaCoverageChanged};
use crate::batches::Batches;
use crate::coverage::{Coverage, Unwatched};
use crate::object::ObjectPath;
use crate::subscription::{CoverageChanged, Subscription};

/// The coverage that each watch provides. Watches that are still opening have no entry.
#[derive(Debug, Default)]
pub(super) struct WatchCoverage(pub(super) HashMap<WatchKey, Coverage>);

impl WatchCoverage {
    fn get(&self, resource: &Resource, scope: Scope) -> Option<&Coverage> {
        let resource = resource.clone();
        self.0.get(&WatchKey { resource, scope })
    }

    fn of_object(&self, path: &ObjectPath) -> Coverage {
        let ObjectPath {
            resource,
            namespace,
            name,
        } = path.clone();
        let scopes = [
            Scope::Cluster,
            Scope::Namespace(namespace.clone()),
            Scope::Object { namespace, name },
        ];
        combine(
            scopes
                .into_iter()
                .filter_map(|scope| self.get(&resource, scope)),
        )
    }

    fn of_area(&self, area: &Area) -> Coverage {
        // If a wider watch is refused, the area gets its own.
        let wider = self
            .get(&area.resource, Scope::Cluster)
            .filter(|wider| !matches!(wider, Coverage::Polled(Unwatched::Refused(..))));
        combine(
            wider
                .into_iter()
                .chain(self.get(&area.resource, area.scope())),
        )
    }
}

/// Combines the coverage of nested watches, widest first. A working watch takes precedence, then
/// one that waits for a slot, then the narrowest.
fn combine<'a>(watches: impl Iterator<Item = &'a Coverage>) -> Coverage {
    let mut combined = &Coverage::Opening;
    for coverage in watches {
        match (combined, coverage) {
            (_, Coverage::Watched) => return Coverage::Watched,
            (Coverage::Polled(Unwatched::Full(_)), _) => {}
            _ => combined = coverage,
        }
    }
    combined.clone()
}

#[derive(Debug)]
struct AreaSubscriber {
    recipient: Recipient<AreaCoverageChanged>,
    /// The last coverage sent. `None` while a message is due.
    sent: Option<BTreeMap<Area, Coverage>>,
}

#[derive(Debug)]
pub(super) struct CoverageNotifier {
    watches: WatchCoverage,
    objects: Batches<CoverageChanged>,
    areas: Option<AreaSubscriber>,
}

impl CoverageNotifier {
    pub(super) fn new() -> Self {
        Self {
            watches: WatchCoverage::default(),
            objects: Batches::new(|subscriber| &subscriber.coverage),
            areas: None,
        }
    }

    pub(super) fn coverage_of(&self, path: &ObjectPath) -> Coverage {
        self.watches.of_object(path)
    }

    /// Replaces the coverage of watches and notifies the affected subscribers.
    pub(super) fn update(&mut self, watches: WatchCoverage, registry: &SubscriptionRegistry) {
        let (before, after) = (&self.watches.0, &watches.0);
        let removed = before.keys().filter(|key| !after.contains_key(key));
        let changed = after.keys().filter(|key| before.get(key) != after.get(key));
        for subscription in removed
            .chain(changed)
            .flat_map(|key| registry.objects_in(key))
        {
            let coverage = watches.of_object(&subscription.path);
            if coverage != self.watches.of_object(&subscription.path) {
                let message = self.objects.next_for(&subscription.subscriber);
                message.coverage.push(subscription.id.clone(), coverage);
            }
        }
        self.watches = watches;
        self.objects.flush();
        self.notify_areas(registry);
    }

    /// Sends the coverage of all areas to `recipient`, now and on each change.
    pub(super) fn set_area_subscriber(
        &mut self,
        recipient: Recipient<AreaCoverageChanged>,
        registry: &SubscriptionRegistry,
    ) {
        self.areas = Some(AreaSubscriber {
            recipient,
            sent: None,
        });
        self.notify_areas(registry);
    }

    fn notify_areas(&mut self, registry: &SubscriptionRegistry) {
        let Some(subscriber) = &mut self.areas else {
            return;
        };
        let coverage: BTreeMap<_, _> = registry
            .areas()
            .map(|area| (area.clone(), self.watches.of_area(area)))
            .collect();
        if subscriber.sent.as_ref() == Some(&coverage) {
            return;
        }
        match tell(&subscriber.recipient, AreaCoverageChanged(coverage.clone())) {
            Ok(()) => subscriber.sent = Some(coverage),
            Err(Refused::Full(_)) => subscriber.sent = None,
            Err(Refused::Closed(_)) => self.areas = None,
        }
    }

    /// Drops any unsent change of a subscription that has ended.
    pub(super) fn forget(&mut self, subscription: &Subscription) {
        if let Some(refused) = self.objects.refused_by(&subscription.subscriber) {
            refused.coverage.remove(&subscription.id);
        }
    }

    /// Returns whether any message waits for mailbox room.
    pub(super) fn has_refused(&self) -> bool {
        self.objects.has_refused()
            || self
                .areas
                .as_ref()
                .is_some_and(|areas| areas.sent.is_none())
    }

    pub(super) fn resend(&mut self, registry: &SubscriptionRegistry) {
        self.objects.resend();
        self.notify_areas(registry);
    }
}
