//! Delivery guarantees when subscribers, filters or informers misbehave.

use super::recorder::Stall;
use super::*;
use crate::supervisor::tests::{DELTA_LIMIT, Informers};

#[actix::test]
async fn a_full_mailbox_gets_the_newest_state_and_delays_nobody_else() {
    let world = WatchFixture::start(5).await;
    let slow = world.config_map("a", "x").await;
    let fast = world.config_map("a", "x").await;
    slow.watched().await;
    let stall = Duration::from_secs(30);
    slow.addr.send(Stall(stall)).await.unwrap();
    let start = Instant::now();
    for value in 0..40 {
        world.write("a", "x", &value.to_string()).await;
        fast.receives(Some(&value.to_string())).await;
    }
    // Coverage changes find the mailbox full, too.
    for max_watches in [0, 5] {
        let limits = WatchLimits {
            max_watches,
            ..WatchLimits::default()
        };
        world.supervisor.send(ChangeLimits(limits)).await.unwrap();
        fast.is(|it| (*it == Coverage::Watched) == (max_watches > 0))
            .await;
    }
    assert!(start.elapsed() < stall);
    slow.receives(Some("39")).await;
    slow.watched().await;
    let received = slow.recorder.received();
    assert_eq!(received.coverage_changes, 2);
    assert!(received.messages.len() < 20, "{received:?}");
    world.end().await;
}

/// Blocks the worker of an informer forever.
#[derive(Debug)]
struct Stuck;

impl AreaFilter for Stuck {
    fn forward<'a>(&'a self, _: u64, _: &'a [AreaEvent]) -> BoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }
}

#[actix::test]
async fn a_stuck_informer_delays_no_subscription_and_is_replaced() {
    let world = WatchFixture::start(5).await;
    let area = world.area(Some("a"));
    area.watched().await;
    area.set(Arc::new(Stuck), 0);
    let x = world.config_map("a", "x").await;
    world.write("a", "x", "1").await;
    x.receives(Some("1")).await;
    drop(area);

    let start = Instant::now();
    let mut subscribers = Vec::new();
    for n in 0..DELTA_LIMIT {
        subscribers.push(world.config_map("a", &format!("x{n}")).await);
    }
    let last = world.config_map("a", "last").await;
    assert_eq!(start.elapsed(), Duration::ZERO);
    world.write("a", "last", "1").await;
    last.receives(Some("1")).await;
    drop((x, subscribers, last));
    assert_eq!(world.supervisor.send(CountObjects).await.unwrap(), 0);
    world.end().await;
}

#[actix::test]
async fn a_cancelled_subscribe_leaves_nothing_behind() {
    let world = WatchFixture::start(5).await;
    let x = world.config_map("a", "x").await;
    let client = SubscriptionClient::new(world.supervisor.clone(), x.addr.clone());
    let path = ObjectPath {
        name: "y".into(),
        ..x.guard.subscription().path.clone()
    };
    let request = client.subscribe("y", path, Arc::new(AnyChange));
    assert_eq!(world.supervisor.send(CountObjects).await.unwrap(), 2);
    drop(request);
    assert_eq!(world.supervisor.send(CountObjects).await.unwrap(), 1);
    world.end().await;
}

impl actix::Handler<Panic> for WatchedResource {
    type Result = ();

    fn handle(&mut self, _: Panic, _: &mut Self::Context) {
        panic!("injected panic");
    }
}

#[actix::test]
async fn a_restarted_informer_serves_old_and_new_subscriptions() {
    let world = WatchFixture::start(5).await;
    let old = world.config_map("a", "x").await;
    old.watched().await;
    let informers = world.supervisor.send(Informers).await.unwrap();
    world.expect_panic();
    assert!(informers[0].send(Panic).await.is_err());
    let new = world.config_map("a", "x").await;
    eventually(|| world.gate.opened(), |opened| *opened == 2).await;
    world.write("a", "x", "1").await;
    old.receives(Some("1")).await;
    new.receives(Some("1")).await;
    world.end().await;
}

#[actix::test]
async fn a_panic_in_a_filter_causes_a_relist() {
    let world = WatchFixture::start(5).await;
    let x = world.config_map("a", "x").await;
    x.watched().await;
    world.write("a", "x", "poison").await;
    eventually(|| world.health.not_ready(), |reasons| reasons.len() == 1).await;
    world.write("a", "x", "1").await;
    x.receives(Some("1")).await;
    eventually(|| world.health.not_ready(), Vec::is_empty).await;
    world.end().await;
}
