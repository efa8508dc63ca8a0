//! The registry, and the routers and coverage derived from it, without a cluster.

use std::sync::Arc;
use std::time::Duration;

use actix::{Addr, Handler, Message};
use muster_watchrules::watch_plan::{Demand, Resource, Scope, WatchKey};

use super::notifier::{CoverageNotifier, WatchCoverage};
use super::registry::SubscriptionRegistry;
use crate::subscription::Subscriber;
use crate::tests::recorder::{AnyChange, Received, Recorder};
use crate::*;

pub(crate) const DELTA_LIMIT: usize = super::pool::MAX_DELTAS;

/// Asks for the number of subscribed objects.
#[derive(Message)]
#[rtype(result = "usize")]
pub(crate) struct CountObjects;

impl Handler<CountObjects> for WatchSupervisor {
    type Result = usize;

    fn handle(&mut self, _: CountObjects, _: &mut Self::Context) -> usize {
        let demands = self.subscriptions.demands(2, |_| false);
        demands.iter().map(|demand| demand.objects).sum()
    }
}

/// Asks for the addresses of all informers.
#[derive(Message)]
#[rtype(result = "Vec<Addr<WatchedResource>>")]
pub(crate) struct Informers;

impl Handler<Informers> for WatchSupervisor {
    type Result = Vec<Addr<WatchedResource>>;

    fn handle(&mut self, _: Informers, _: &mut Self::Context) -> Self::Result {
        self.pool.iter().map(|it| it.addr.clone()).collect()
    }
}

fn pods() -> Resource {
    Resource::new("", "v1", "pods")
}

fn path(namespace: &str, name: &str) -> ObjectPath {
    ObjectPath {
        resource: pods(),
        namespace: namespace.into(),
        name: name.into(),
    }
}

fn key(scope: Scope) -> WatchKey {
    WatchKey {
        resource: pods(),
        scope,
    }
}

fn object(namespace: &str, name: &str, version: u64) -> Arc<WatchedObject> {
    let json = serde_json::json!({"metadata": {
        "namespace": namespace, "name": name, "resourceVersion": version.to_string(),
    }});
    Arc::new(serde_json::from_str(&json.to_string()).unwrap())
}

fn subscription(path: ObjectPath, subscriber: Arc<Subscriber>) -> Arc<Subscription> {
    Arc::new(Subscription {
        id: SubscriptionId::new(&path.name),
        path,
        filter: Arc::new(AnyChange),
        subscriber,
    })
}

/// Pauses the clock and registers one subscriber per object.
fn registry<const N: usize>(
    objects: [(&str, &str); N],
) -> (SubscriptionRegistry, [(Recorder, Arc<Subscription>); N]) {
    tokio::time::pause();
    let mut registry = SubscriptionRegistry::default();
    let subscribers = objects.map(|(namespace, name)| {
        let (recorder, addr) = Recorder::spawn();
        let subscription = subscription(path(namespace, name), Arc::new(Subscriber::new(addr)));
        registry.insert(Arc::clone(&subscription));
        (recorder, subscription)
    });
    (registry, subscribers)
}

fn router(registry: &SubscriptionRegistry, scope: Scope) -> ObjectRouter {
    ObjectRouter::new(registry.objects_in(&key(scope)).cloned())
}

async fn received(recorder: &Recorder) -> Received {
    tokio::time::sleep(Duration::from_millis(1)).await;
    recorder.received()
}

#[actix::test]
async fn subscribers_receive_only_their_own_object() {
    let (mut registry, [(a, first), (b, _)]) = registry([("ns1", "x"); 2]);
    let nodes = WatchKey {
        resource: Resource::new("", "v1", "nodes"),
        scope: Scope::Cluster,
    };
    assert_eq!(registry.objects_in(&nodes).count(), 0);
    let mut router = router(&registry, Scope::Cluster);
    assert!(router.applied(&object("ns1", "x", 7)));
    assert!(!router.applied(&object("ns2", "x", 8)));
    router.flush();
    registry.remove(&first);
    router.remove(&first);
    assert!(router.deleted(&object("ns1", "x", 9)));
    router.flush();
    assert_eq!(received(&a).await.messages, [["x 7"]]);
    assert_eq!(received(&b).await.messages, [["x 7"], ["x deleted"]]);
    assert!(registry.has_type(&pods()));
}

#[actix::test]
async fn a_batch_is_one_message_per_subscriber() {
    let (registry, [(recorder, x)]) = registry([("ns1", "x")]);
    let mut router = router(&registry, Scope::Cluster);
    router.insert(subscription(path("ns1", "y"), Arc::clone(&x.subscriber)));
    for (name, version) in [("x", 1), ("y", 2), ("x", 3)] {
        router.applied(&object("ns1", name, version));
    }
    router.flush();
    assert_eq!(received(&recorder).await.messages, [["x 3", "y 2"]]);
}

#[actix::test]
async fn removing_the_last_subscription_leaves_nothing_behind() {
    let (mut registry, [(_, subscription)]) = registry([("ns1", "x")]);
    assert_eq!(registry.demands(2, |_| false)[0].objects, 1);
    let mut router = router(&registry, Scope::Cluster);
    registry.remove(&subscription);
    router.remove(&subscription);
    assert!(!registry.has_type(&pods()));
    assert!(!router.deleted(&object("ns1", "x", 1)));
    assert_eq!(registry.demands(2, |_| false), []);
}

#[actix::test]
async fn a_list_reports_absent_objects_within_its_scope() {
    let (registry, [(x, _), (y, _), (other, _)]) =
        registry([("ns1", "x"), ("ns1", "y"), ("ns2", "x")]);
    let list = |scope| {
        let mut router = router(&registry, scope);
        router.list_started();
        router.applied(&object("ns1", "x", 1));
        router.list_finished();
        router.flush();
    };
    list(Scope::Namespace("ns1".into()));
    assert_eq!(received(&x).await.messages, [["x 1"]]);
    assert_eq!(received(&y).await.messages, [["y absent"]]);
    assert_eq!(received(&other).await.messages.len(), 0);
    list(Scope::Cluster);
    assert_eq!(received(&other).await.messages, [["x absent"]]);
}

#[actix::test]
async fn coverage_changes_reach_the_affected_subscribers() {
    use Coverage::{Polled, Watched};
    let (registry, [(x, _), (other, _)]) = registry([("ns1", "x"), ("ns2", "x")]);
    let mut notifier = CoverageNotifier::new();
    assert_eq!(notifier.coverage_of(&path("ns1", "x")), Coverage::Opening);
    let mut update = async |watches: &[(&WatchKey, &Coverage)]| {
        let watches = watches.iter().map(|&(key, it)| (key.clone(), it.clone()));
        notifier.update(WatchCoverage(watches.collect()), &registry);
        let received = received(&x).await;
        (received.coverage.unwrap(), received.coverage_changes)
    };
    let narrow = key(Scope::Object {
        namespace: "ns1".into(),
        name: "x".into(),
    });
    let (wide, full) = (key(Scope::Cluster), Polled(Unwatched::Full(1)));
    assert_eq!(update(&[(&narrow, &Watched)]).await, (Watched, 0));
    for _ in 0..2 {
        assert_eq!(update(&[(&narrow, &full)]).await, (full.clone(), 1));
    }
    // Any working watch takes precedence.
    assert_eq!(
        update(&[(&narrow, &full), (&wide, &Watched)]).await,
        (Watched, 2)
    );
    assert_eq!(other.received().coverage_changes, 0);

    let refused = Unwatched::Refused(Denial::Forbidden, "pods is forbidden".into());
    assert_eq!(
        refused.to_string(),
        "polled instead of watched: pods is forbidden"
    );
    update(&[(&wide, &Polled(refused.clone()))]).await;
    assert_eq!(other.received().coverage, Some(Polled(refused)));
}

#[actix::test]
async fn places_are_ordered_by_their_first_subscription() {
    let (registry, subscriptions) = registry([("b", "x"), ("a", "x"), ("b", "y"), ("b", "z")]);
    let mut demands = registry.demands(2, |_| false);
    demands.sort_by_key(|demand| demand.since);
    let seen = |demand: &Demand| {
        (
            demand.namespace.to_string(),
            demand.objects,
            demand.names.len(),
        )
    };
    let expected = [("b".to_owned(), 3, 2), ("a".to_owned(), 1, 1)];
    assert_eq!(demands.iter().map(seen).collect::<Vec<_>>(), expected);
    // Without the wide watch, each object needs its own.
    let names: usize = registry
        .demands(2, |_| true)
        .iter()
        .map(|demand| demand.names.len())
        .sum();
    assert_eq!(names, subscriptions.len());
}
