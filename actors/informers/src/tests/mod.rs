//! The supervisor against an embedded cluster, on a paused clock. A proxy counts the open watches,
//! so the limit is checked independently of the supervisor.

mod areas;
mod delivery;
pub(crate) mod recorder;
mod restarts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::Addr;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use muster_testing::{Wait, WatchFault, World};
use muster_watchrules::watch_plan::{Resource, WatchLimits};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::recorder::{AnyChange, Recorder};
use super::*;
use crate::supervisor::tests::CountObjects;
use muster_runtime::supervision::{Snapshot, stop};

const EVENTUALLY: Duration = Duration::from_secs(60);

const RESTART_ALL: RestartInformers = RestartInformers {
    scope: RestartScope::All,
};

/// A watch supervisor on a cluster with the namespaces `a`, `b` and `c`.
struct WatchFixture {
    world: World,
    areas: areas::Areas,
    supervisor: Addr<WatchSupervisor>,
}

/// A subscriber to one object.
struct Subscriber {
    recorder: Recorder,
    addr: Addr<Recorder>,
    guard: SubscriptionGuard,
}

impl std::ops::Deref for WatchFixture {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl WatchFixture {
    async fn start(max_watches: usize) -> Self {
        tokio::time::pause();
        let world = World::start(Vec::new()).await;
        let limits = WatchLimits {
            max_watches,
            ..WatchLimits::default()
        };
        let supervisor = WatchSupervisor::new(
            "c1",
            world.gated_client(),
            limits,
            world.io.clone(),
            world.registry.clone(),
            world.health.clone(),
        );
        let supervisor = world.registry.start("WatchSupervisor", "c1", supervisor);
        world.create_namespaces(&["a", "b", "c"]).await;
        Self {
            world,
            areas: areas::Areas::default(),
            supervisor,
        }
    }

    async fn subscribe(&self, resource: &Resource, namespace: &str, name: &str) -> Subscriber {
        let (recorder, addr) = Recorder::spawn();
        let path = ObjectPath {
            resource: resource.clone(),
            namespace: namespace.into(),
            name: name.into(),
        };
        let client = SubscriptionClient::new(self.supervisor.clone(), addr.clone());
        let request = client.subscribe(name, path, Arc::new(AnyChange));
        let (guard, coverage) = request.await.unwrap();
        recorder.0.lock().unwrap().coverage.get_or_insert(coverage);
        Subscriber {
            recorder,
            addr,
            guard,
        }
    }

    async fn config_map(&self, namespace: &str, name: &str) -> Subscriber {
        self.subscribe(&Resource::new("", "v1", "configmaps"), namespace, name)
            .await
    }

    async fn write(&self, namespace: &str, name: &str, value: &str) {
        let api: Api<ConfigMap> = Api::namespaced(self.server.client(), namespace);
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": name}, "data": {"v": value}});
        let params = PatchParams::apply("test").force();
        api.patch(name, &params, &Patch::Apply(&object))
            .await
            .unwrap();
    }

    async fn delete(&self, namespace: &str, name: &str) {
        let api: Api<ConfigMap> = Api::namespaced(self.server.client(), namespace);
        api.delete(name, &DeleteParams::default()).await.unwrap();
    }

    /// Waits until exactly these watches are open.
    async fn open(&self, wanted: &[&str]) {
        let wanted: BTreeSet<_> = wanted.iter().map(|path| (*path).to_owned()).collect();
        eventually(|| self.gate.open(), |open| *open == wanted).await;
    }

    async fn state(&self) -> Value {
        self.supervisor.send(Snapshot).await.unwrap()
    }

    async fn end(self) {
        assert!(stop(&self.supervisor, Duration::from_secs(10)).await);
        self.assert_quiet(Duration::from_secs(1)).await;
        self.open(&[]).await;
    }
}

impl Subscriber {
    fn coverage(&self) -> Coverage {
        self.recorder.received().coverage.unwrap()
    }

    async fn receives(&self, value: Option<&str>) {
        let value = value.map(Value::from);
        eventually(
            || self.recorder.received().value,
            |received| *received == value,
        )
        .await;
    }

    async fn is(&self, coverage: impl Fn(&Coverage) -> bool) -> Coverage {
        eventually(|| self.coverage(), coverage).await
    }

    async fn watched(&self) {
        self.is(|coverage| *coverage == Coverage::Watched).await;
    }
}

async fn eventually<T: std::fmt::Debug>(ask: impl Fn() -> T, wanted: impl Fn(&T) -> bool) -> T {
    let wait = Wait::new(EVENTUALLY, Duration::from_millis(10));
    wait.until(|| std::future::ready(ask()), wanted).await
}

const MAPS_OF_A: &str = "/api/v1/namespaces/a/configmaps";
const MAPS: &str = "/api/v1/configmaps";

fn of_object(collection: &str, name: &str) -> String {
    format!("{collection}?{name}")
}

/// An object that is missing at the start is reported as absent at once.
#[actix::test]
async fn creation_changes_and_deletion_are_delivered() {
    let world = WatchFixture::start(5).await;
    let x = world.config_map("a", "x").await;
    world.open(&[&of_object(MAPS_OF_A, "x")]).await;
    x.watched().await;
    assert_eq!(x.recorder.received().removals, 1);
    world.write("a", "x", "1").await;
    x.receives(Some("1")).await;
    world.write("a", "x", "2").await;
    world.write("a", "other", "9").await;
    x.receives(Some("2")).await;
    world.delete("a", "x").await;
    x.receives(None).await;
    assert_eq!(x.recorder.received().coverage_changes, 0);
    drop(x);
    world.open(&[]).await;
    world.end().await;
}

/// C049: one watch serves all subscribers as they come and go.
#[actix::test]
async fn objects_of_a_namespace_share_a_watch_until_the_last_unsubscribes() {
    let world = WatchFixture::start(5).await;
    let (x, y) = (
        world.config_map("a", "x").await,
        world.config_map("a", "y").await,
    );
    world.open(&[MAPS_OF_A]).await;
    let twice = world.config_map("a", "x").await;
    world.write("a", "x", "1").await;
    x.receives(Some("1")).await;
    twice.receives(Some("1")).await;
    drop((x, y));
    world.write("a", "x", "2").await;
    twice.receives(Some("2")).await;
    world.open(&[MAPS_OF_A]).await;
    drop(twice);
    world.open(&[]).await;
    assert_eq!(world.gate.most(), 1);
    world.end().await;
}

/// C048: a subscription over the limit is polled until a slot is free.
#[actix::test]
async fn the_limit_holds_and_a_free_slot_goes_to_the_longest_waiting() {
    let world = WatchFixture::start(2).await;
    let maps = world.config_map("a", "x").await;
    maps.watched().await;
    let secrets = world
        .subscribe(&Resource::new("", "v1", "secrets"), "a", "x")
        .await;
    secrets.watched().await;
    let services = world
        .subscribe(&Resource::new("", "v1", "services"), "a", "x")
        .await;
    let full = Coverage::Polled(Unwatched::Full(2));
    services.is(|coverage| *coverage == full).await;
    assert_eq!(services.recorder.received().coverage_changes, 1);
    let pods = world
        .subscribe(&Resource::new("", "v1", "pods"), "a", "x")
        .await;
    pods.is(|coverage| *coverage == full).await;
    assert_eq!(
        world.state().await["waiting"],
        json!(["services.v1 a/x", "pods.v1 a/x"])
    );

    drop(secrets);
    services.watched().await;
    assert_eq!(services.recorder.received().coverage_changes, 2);
    pods.is(|coverage| *coverage == full).await;
    drop(maps);
    pods.watched().await;
    assert_eq!(world.gate.most(), 2);
    world.end().await;
}

#[actix::test]
async fn a_wide_watch_takes_over_without_a_gap() {
    let world = WatchFixture::start(3).await;
    let subscribers = [
        world.config_map("a", "x").await,
        world.config_map("b", "x").await,
        world.config_map("c", "x").await,
    ];
    for (subscriber, namespace) in subscribers.iter().zip(["a", "b", "c"]) {
        subscriber.watched().await;
        world.write(namespace, "x", "1").await;
        subscriber.receives(Some("1")).await;
    }
    // A fourth watch exceeds the limit, so the config maps share a cluster-wide one.
    let secret = world
        .subscribe(&Resource::new("", "v1", "secrets"), "a", "x")
        .await;
    world
        .open(&[MAPS, &of_object("/api/v1/namespaces/a/secrets", "x")])
        .await;
    secret.watched().await;
    for (subscriber, namespace) in subscribers.iter().zip(["a", "b", "c"]) {
        world.write(namespace, "x", "2").await;
        subscriber.receives(Some("2")).await;
        assert_eq!(subscriber.recorder.received().coverage_changes, 0);
    }
    assert_eq!(world.gate.most(), 3);
    world.end().await;
}

#[actix::test]
async fn a_new_limit_takes_effect_at_once() {
    let world = WatchFixture::start(2).await;
    let maps = world.config_map("a", "x").await;
    maps.watched().await;
    let secrets = world
        .subscribe(&Resource::new("", "v1", "secrets"), "a", "x")
        .await;
    secrets.watched().await;
    let limits = |max_watches| {
        ChangeLimits(WatchLimits {
            max_watches,
            ..WatchLimits::default()
        })
    };
    world.supervisor.send(limits(1)).await.unwrap();
    world.open(&[&of_object(MAPS_OF_A, "x")]).await;
    let full = Coverage::Polled(Unwatched::Full(1));
    secrets.is(|coverage| *coverage == full).await;
    world.supervisor.send(limits(0)).await.unwrap();
    world.open(&[]).await;
    world.supervisor.send(limits(7)).await.unwrap();
    maps.watched().await;
    secrets.watched().await;
    world.write("a", "x", "1").await;
    maps.receives(Some("1")).await;
    world.end().await;
}

#[actix::test]
async fn changing_widen_after_replaces_all_informers() {
    let world = WatchFixture::start(8).await;
    let (x, y) = (
        world.config_map("a", "x").await,
        world.config_map("a", "y").await,
    );
    let secret = world
        .subscribe(&Resource::new("", "v1", "secrets"), "a", "x")
        .await;
    world
        .open(&[MAPS_OF_A, &of_object("/api/v1/namespaces/a/secrets", "x")])
        .await;
    secret.watched().await;
    let limits = WatchLimits {
        max_watches: 8,
        widen_after: 3,
        ..WatchLimits::default()
    };
    world.supervisor.send(ChangeLimits(limits)).await.unwrap();
    // The shared watch keeps its scope, but is replaced like all others.
    eventually(|| world.gate.opened(), |opened| *opened == 4).await;
    world.write("a", "x", "1").await;
    world.write("a", "y", "1").await;
    x.receives(Some("1")).await;
    y.receives(Some("1")).await;
    eventually(|| world.gate.open_count(), |open: &usize| *open == 2).await;
    assert_eq!(world.state().await["generation"], 1);
    world.end().await;
}

#[actix::test]
async fn a_refused_wide_watch_falls_back_and_is_retried() {
    let world = WatchFixture::start(5).await;
    world.gate.refuse(MAPS_OF_A, 403);
    let (x, y) = (
        world.config_map("a", "x").await,
        world.config_map("a", "y").await,
    );
    let (of_x, of_y) = (of_object(MAPS_OF_A, "x"), of_object(MAPS_OF_A, "y"));
    world.open(&[&of_x, &of_y]).await;
    x.watched().await;
    y.watched().await;
    world.write("a", "x", "1").await;
    x.receives(Some("1")).await;
    let state = world.state().await;
    let reason = &state["refused"]["configmaps.v1 in a"];
    assert_eq!(*reason, format!("no watch of {MAPS_OF_A}"));
    let before = Instant::now();
    world.gate.allow();
    world.open(&[MAPS_OF_A]).await;
    assert!(before.elapsed() <= Duration::from_secs(30));
    world.write("a", "y", "1").await;
    y.receives(Some("1")).await;
    assert!(world.health.not_ready().is_empty());
    world.end().await;
}

#[actix::test]
async fn a_forbidden_object_is_polled_with_a_reason() {
    let world = WatchFixture::start(5).await;
    let of_x = of_object(MAPS_OF_A, "x");
    world.gate.refuse(&of_x, 403);
    let x = world.config_map("a", "x").await;
    let polled = x
        .is(|coverage| matches!(coverage, Coverage::Polled(_)))
        .await;
    let Coverage::Polled(reason) = polled else {
        panic!()
    };
    assert!(reason.to_string().contains("no watch of"), "{reason}");
    // Retries do not change the coverage.
    tokio::time::sleep(EVENTUALLY).await;
    assert_eq!(x.recorder.received().coverage_changes, 1);
    assert_eq!(world.gate.opened(), 0);
    world.gate.allow();
    x.watched().await;
    assert_eq!(x.recorder.received().coverage_changes, 2);
    world.end().await;
}

#[actix::test]
async fn a_granted_permission_is_used_within_seconds() {
    let world = WatchFixture::start(5).await;
    let of_x = of_object(MAPS_OF_A, "x");
    world.gate.refuse(&of_x, 403);
    let x = world.config_map("a", "x").await;
    x.is(|coverage| matches!(coverage, Coverage::Polled(_)))
        .await;
    tokio::time::sleep(Duration::from_secs(180)).await;
    let before = world.gate.refusals();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let tries = world.gate.refusals() - before;
    assert!((15..=30).contains(&tries), "{tries} tries in a minute");
    world.gate.allow();
    let granted = Instant::now();
    x.watched().await;
    assert!(granted.elapsed() <= Duration::from_secs(4));
    world.end().await;
}

/// Subscribes to a forbidden object in each of 100 namespaces, and waits until all are polled.
async fn forbid_many(world: &WatchFixture, plural: &str) -> Vec<Subscriber> {
    world.gate.refuse(&of_object(plural, "x"), 403);
    let resource = Resource::new("", "v1", plural);
    let mut subscribers = Vec::new();
    for n in 0..100 {
        subscribers.push(world.subscribe(&resource, &format!("n{n}"), "x").await);
    }
    for subscriber in &subscribers {
        let polled = |coverage: &Coverage| matches!(coverage, Coverage::Polled(_));
        subscriber.is(polled).await;
    }
    subscribers
}

#[actix::test]
async fn granting_a_type_opens_all_its_watches_within_seconds() {
    let world = WatchFixture::start(500).await;
    let _secrets = forbid_many(&world, "secrets").await;
    let maps = forbid_many(&world, "configmaps").await;
    world.gate.allow();
    world.gate.refuse(&of_object("secrets", "x"), 403);
    let (granted, before) = (Instant::now(), world.gate.refusals());
    for subscriber in &maps {
        subscriber.watched().await;
    }
    assert!(granted.elapsed() <= Duration::from_secs(4));
    let retries = world.gate.refusals() - before;
    assert!(retries < 100, "{retries} retries of the other type");
    world.end().await;
}

#[actix::test]
async fn many_refused_watches_share_a_retry_budget() {
    let world = WatchFixture::start(500).await;
    let names: Vec<String> = (0..200).map(|n| format!("x{n}")).collect();
    let mut subscribers = Vec::new();
    for name in &names {
        let namespace = format!("n{name}");
        let maps = format!("/api/v1/namespaces/{namespace}/configmaps");
        world.gate.refuse(&of_object(&maps, name), 403);
        subscribers.push(world.config_map(&namespace, name).await);
    }
    for subscriber in &subscribers {
        let polled = |coverage: &Coverage| matches!(coverage, Coverage::Polled(_));
        subscriber.is(polled).await;
    }
    tokio::time::sleep(Duration::from_secs(180)).await;
    let before = world.gate.refusals();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let tries = world.gate.refusals() - before;
    assert!((400..=700).contains(&tries), "{tries} tries in a minute");
    world.end().await;
}

#[actix::test]
async fn retrying_a_refused_watch_displaces_no_other() {
    let world = WatchFixture::start(2).await;
    world.gate.refuse(MAPS_OF_A, 403);
    let (x, y) = (
        world.config_map("a", "x").await,
        world.config_map("a", "y").await,
    );
    x.watched().await;
    y.watched().await;
    let opened = world.gate.opened();
    tokio::time::sleep(EVENTUALLY * 3).await;
    assert_eq!(world.gate.opened(), opened, "nothing was closed for it");
    x.watched().await;
    y.watched().await;
    world.end().await;
}

/// Subscribers are notified once, even if the error changes. A brief interruption is not reported.
#[actix::test]
async fn a_watch_that_keeps_failing_falls_back_to_polling() {
    let world = WatchFixture::start(5).await;
    let of_x = of_object(MAPS_OF_A, "x");
    let x = world.config_map("a", "x").await;
    x.watched().await;
    world.gate.break_watches(WatchFault::Cut);
    tokio::time::sleep(EVENTUALLY).await;
    assert_eq!(x.recorder.received().coverage_changes, 0);
    assert_eq!(world.state().await["connected"], 1);

    world.gate.refuse(&of_x, 503);
    world.gate.break_watches(WatchFault::Cut);
    let polled = x
        .is(|coverage| matches!(coverage, Coverage::Polled(_)))
        .await;
    let Coverage::Polled(reason) = polled else {
        panic!()
    };
    let reason = reason.to_string();
    assert!(
        reason.starts_with("polled instead of watched: the watch fails: "),
        "{reason}"
    );
    assert!(reason.contains("no watch of"), "{reason}");
    let state = world.state().await;
    assert_eq!(
        (&state["connected"], &state["open"]),
        (&json!(0), &json!(1))
    );
    tokio::time::sleep(EVENTUALLY).await;
    assert_eq!(x.recorder.received().coverage_changes, 1);
    world.gate.allow();
    // The backoff alone can take this long, and the recovery period follows it.
    tokio::time::sleep(EVENTUALLY).await;
    x.watched().await;
    assert_eq!(x.recorder.received().coverage_changes, 2);
    assert_eq!(world.state().await["connected"], 1);
    world.end().await;
}

#[actix::test]
async fn resubscribing_retries_a_missing_type_at_once() {
    let world = WatchFixture::start(5).await;
    let of_x = of_object(MAPS_OF_A, "x");
    world.gate.refuse(&of_x, 404);
    let x = world.config_map("a", "x").await;
    x.is(|coverage| matches!(coverage, Coverage::Polled(_)))
        .await;
    world.gate.allow();
    drop(x);
    assert_eq!(world.supervisor.send(CountObjects).await.unwrap(), 0);
    tokio::time::sleep(Duration::from_millis(100)).await;
    let before = Instant::now();
    let x = world.config_map("a", "x").await;
    x.watched().await;
    assert!(before.elapsed() < Duration::from_secs(1));
    world.end().await;
}

/// Once the churn ends, every remaining subscription is watched.
#[actix::test]
async fn the_limit_holds_under_random_churn() {
    let world = WatchFixture::start(4).await;
    let types = [
        "configmaps",
        "secrets",
        "services",
        "pods",
        "endpoints",
        "limitranges",
    ]
    .map(|resource| Resource::new("", "v1", resource));
    let mut random = 12_345_u64;
    let mut next = |below: usize| {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        usize::try_from(random >> 33).unwrap() % below
    };
    let mut subscribers: Vec<Subscriber> = Vec::new();
    for _ in 0..300 {
        if next(3) > 0 || subscribers.is_empty() {
            let namespace = ["a", "b", "c"][next(3)];
            let name = ["x", "y", "z"][next(3)];
            subscribers.push(
                world
                    .subscribe(&types[next(types.len())], namespace, name)
                    .await,
            );
        } else {
            subscribers.swap_remove(next(subscribers.len()));
        }
        if next(10) == 0 {
            world.supervisor.send(RESTART_ALL).await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(7)).await;
    }
    assert!(world.gate.most() <= 4, "{}", world.gate.most());
    // One watch for each type is enough, and there is room for four.
    eventually(|| world.gate.open().len(), |open| *open == 4).await;
    let four: BTreeSet<_> = types[..4].iter().cloned().collect();
    subscribers.retain(|subscriber| four.contains(&subscriber.guard.subscription().path.resource));
    for subscriber in &subscribers {
        subscriber.watched().await;
    }
    drop(subscribers);
    world.open(&[]).await;
    world.end().await;
}

#[actix::test]
async fn watches_survive_a_supervisor_panic() {
    let world = WatchFixture::start(2).await;
    let x = world.config_map("a", "x").await;
    x.watched().await;
    world.expect_panic();
    assert!(world.supervisor.send(Panic).await.is_err());
    let y = world.config_map("b", "y").await;
    y.watched().await;
    x.watched().await;
    assert_eq!((world.gate.opened(), world.gate.most()), (2, 2));
    world.end().await;
}

/// Makes an actor panic.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct Panic;

impl actix::Handler<Panic> for WatchSupervisor {
    type Result = ();

    fn handle(&mut self, _: Panic, _: &mut Self::Context) {
        panic!("injected panic");
    }
}

#[actix::test]
async fn a_failing_server_affects_readiness_until_it_recovers() {
    let world = WatchFixture::start(2).await;
    let x = world.config_map("a", "x").await;
    x.watched().await;
    world.write("a", "x", "1").await;
    x.receives(Some("1")).await;
    let y = world.config_map("b", "y").await;
    world
        .gate
        .refuse(&of_object("/api/v1/namespaces/b/configmaps", "y"), 500);
    eventually(|| world.health.not_ready(), |reasons| reasons.len() == 1).await;
    let reasons = world.health.not_ready();
    assert!(
        reasons[0].starts_with("c1 watch of configmaps.v1 b/y: "),
        "{reasons:?}"
    );
    assert_eq!(y.coverage(), Coverage::Opening);
    world.gate.allow();
    y.watched().await;
    eventually(|| world.health.not_ready(), Vec::is_empty).await;
    world.end().await;
}

#[actix::test]
async fn a_forbidden_watch_stays_refused_when_listing_is_allowed() {
    let world = WatchFixture::start(5).await;
    world.gate.allow_lists();
    world.gate.refuse(&of_object(MAPS_OF_A, "x"), 403);
    let x = world.config_map("a", "x").await;
    x.is(|coverage| matches!(coverage, Coverage::Polled(_)))
        .await;
    tokio::time::sleep(EVENTUALLY).await;
    assert_eq!(x.recorder.received().coverage_changes, 1);
    assert_eq!(world.gate.asked(MAPS_OF_A, false).len(), 1);
    world.gate.allow();
    let granted = Instant::now();
    x.watched().await;
    assert!(granted.elapsed() <= Duration::from_secs(5));
    assert_eq!(world.gate.most(), 1);
    world.end().await;
}

#[actix::test]
async fn a_watch_whose_requests_fail_slowly_is_not_open() {
    let world = WatchFixture::start(5).await;
    let of_x = of_object(MAPS_OF_A, "x");
    let x = world.config_map("a", "x").await;
    x.watched().await;
    world.open(&[&of_x]).await;
    world.gate.slow_down(&of_x, Duration::from_secs(8));
    world.gate.refuse(&of_x, 503);
    world.gate.break_watches(WatchFault::Cut);
    x.is(|coverage| matches!(coverage, Coverage::Polled(_)))
        .await;
    for _ in 0..30 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(world.state().await["connected"], 0);
    }
    world.gate.allow();
    tokio::time::sleep(EVENTUALLY).await;
    x.watched().await;
    assert_eq!(x.recorder.received().coverage_changes, 2);
    world.end().await;
}

#[actix::test]
async fn a_watch_and_its_replacement_have_separate_health() {
    let world = WatchFixture::start(5).await;
    let of_x = of_object(MAPS_OF_A, "x");
    let x = world.config_map("a", "x").await;
    x.watched().await;
    world.open(&[&of_x]).await;
    world.gate.refuse(&of_x, 503);
    world.supervisor.send(RESTART_ALL).await.unwrap();
    tokio::time::sleep(EVENTUALLY).await;
    assert_eq!(world.state().await["connected"], 1);
    assert_eq!(x.coverage(), Coverage::Watched);
    // An event on the old watch does not clear the failure of the new one.
    world.write("a", "x", "1").await;
    x.receives(Some("1")).await;
    assert_eq!(world.health.not_ready().len(), 1);
    world.end().await;
}
