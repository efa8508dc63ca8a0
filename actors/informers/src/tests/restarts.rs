//! Replacing informers, with free slots and at the limit.

use super::*;
use crate::informer::CLOSE_DELAY;

#[actix::test]
async fn a_restart_overlaps_when_slots_are_free() {
    let world = WatchFixture::start(8).await;
    assert_eq!(restart_under_load(&world).await, 6);
    world.end().await;
}

#[actix::test]
async fn a_restart_at_the_limit_stays_within_it() {
    let world = WatchFixture::start(3).await;
    assert_eq!(restart_under_load(&world).await, 3);
    world.end().await;
}

/// Fills all slots with the watches of `x` in the namespaces `a`, `b` and `c`.
async fn at_the_limit() -> (WatchFixture, Vec<Subscriber>) {
    let world = WatchFixture::start(3).await;
    let mut subscribers = Vec::new();
    for namespace in ["a", "b", "c"] {
        subscribers.push(world.config_map(namespace, "x").await);
    }
    eventually(|| world.gate.opened(), |opened| *opened == 3).await;
    (world, subscribers)
}

#[actix::test]
async fn a_restart_at_the_limit_waits_for_all_slots_at_once() {
    let (world, _subscribers) = at_the_limit().await;
    let started = Instant::now();
    world.supervisor.send(RESTART_ALL).await.unwrap();
    eventually(|| world.gate.opened(), |opened| *opened == 6).await;
    assert!((CLOSE_DELAY..2 * CLOSE_DELAY).contains(&started.elapsed()));
    assert_eq!(world.gate.most(), 3);
    world.end().await;
}

/// A list after the gap would not show an object that came and went in it.
#[actix::test]
async fn changes_between_two_watches_are_delivered() {
    let (world, subscribers) = at_the_limit().await;
    world.supervisor.send(RESTART_ALL).await.unwrap();
    let of_x = of_object(MAPS_OF_A, "x");
    eventually(|| world.gate.open(), |open| !open.contains(&of_x)).await;
    assert_eq!(world.state().await["open"], 3);
    world.write("a", "x", "1").await;
    world.delete("a", "x").await;
    let received = || subscribers[0].recorder.received().messages.concat();
    eventually(received, |all| all.iter().any(|it| it == "x deleted")).await;
    world.end().await;
}

#[actix::test]
async fn a_watch_keeps_its_slot_until_its_replacement_has_listed() {
    let (world, subscribers) = at_the_limit().await;
    world.gate.refuse(&of_object(MAPS_OF_A, "x"), 503);
    world.supervisor.send(RESTART_ALL).await.unwrap();
    eventually(|| world.gate.opened(), |opened| *opened == 5).await;
    world.write("a", "x", "1").await;
    subscribers[0].receives(Some("1")).await;
    world.gate.allow();
    eventually(|| world.gate.opened(), |opened| *opened == 6).await;
    assert_eq!(world.gate.most(), 3);
    world.end().await;
}

/// The narrow watches wait for a wide one that fails, and must not hold up another type.
#[actix::test]
async fn a_failing_replacement_does_not_starve_other_watches() {
    let (world, _subscribers) = at_the_limit().await;
    world.gate.refuse(MAPS, 503);
    let secrets = Resource::new("", "v1", "secrets");
    let _secret = world.subscribe(&secrets, "a", "x").await;
    let of_secret = of_object("/api/v1/namespaces/a/secrets", "x");
    let open = eventually(|| world.gate.open(), |open| open.contains(&of_secret)).await;
    assert_eq!((open.len(), world.gate.most()), (3, 3));
    world.end().await;
}

/// Replaces three watches while an object changes. Returns the peak number of open watches.
async fn restart_under_load(world: &WatchFixture) -> usize {
    let subscribers = [
        world.config_map("a", "x").await,
        world
            .subscribe(&Resource::new("", "v1", "secrets"), "a", "x")
            .await,
        world
            .subscribe(&Resource::new("", "v1", "services"), "a", "x")
            .await,
    ];
    for subscriber in &subscribers {
        subscriber.watched().await;
    }
    world.write("a", "x", "first").await;
    subscribers[0].receives(Some("first")).await;
    let open: Vec<_> = world.gate.open().into_iter().collect();
    assert_eq!((open.len(), world.gate.opened()), (3, 3));
    world.supervisor.send(RESTART_ALL).await.unwrap();
    for value in 0..20 {
        world.write("a", "x", &value.to_string()).await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    subscribers[0].receives(Some("19")).await;
    eventually(|| world.gate.opened(), |opened| *opened == 6).await;
    let open: Vec<_> = open.iter().map(String::as_str).collect();
    world.open(&open).await;
    eventually(|| world.gate.open_count(), |open: &usize| *open == 3).await;
    for subscriber in &subscribers {
        subscriber.watched().await;
        assert_eq!(subscriber.recorder.received().coverage_changes, 0);
    }
    // Only the list before its creation reported it absent.
    assert_eq!(subscribers[0].recorder.received().removals, 1);
    world.gate.most()
}
