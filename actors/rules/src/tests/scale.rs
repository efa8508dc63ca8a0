//! Many rules, changes and threads.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use muster_watchrules::rule_events::QueueCapacity;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::cluster::{MAPS_OF_A, Options, RulesFixture, item};
use super::types::watchable;
use super::{FakeSink, QueueFixture, eventually, matched, route, status_wait};

/// Creates 200 rules and deletes most of them while discovery is slow. No write waits, and the
/// final watches match the remaining rules.
#[actix::test]
async fn many_rules_that_change_together_are_one_update() {
    let world = RulesFixture::start_as(Options {
        max_watches: 100,
        ..Options::default()
    })
    .await;
    let own = ["watchrules", "customresourcedefinitions"];
    let paths = watchable(&world.server, true).await;
    let types: Vec<(&str, &str)> = paths
        .iter()
        .filter_map(|path| path.rsplit_once('/'))
        .filter(|(_, plural)| !own.contains(plural))
        .collect();
    let (updates, wait) = (world.updates().await, Duration::from_secs(1));
    world.gate.slow_down("/apis", wait);
    for n in 0..200 {
        let before = Instant::now();
        let (_, plural) = types[n % types.len()];
        world
            .put(&format!("r{n}"), "one", json!([item(&[plural])]))
            .await;
        assert!(before.elapsed() < Duration::from_millis(50), "r{n}");
        sleep(Duration::from_micros(500)).await;
    }
    for n in 10..200 {
        world.remove(&format!("r{n}")).await;
    }
    sleep(Duration::from_secs(5)).await;
    let left = (0..10).map(|n| types[n % types.len()]);
    let left: BTreeSet<String> = left
        .map(|(root, plural)| format!("{root}/namespaces/a/{plural}"))
        .collect();
    let left: Vec<&str> = left.iter().map(String::as_str).collect();
    world.expect_watches(&left).await;
    assert_eq!(world.updates().await - updates, 1);
    world.end().await;
}

/// Returns the open watches and the actors' snapshots, without cumulative counters.
async fn held(world: &RulesFixture) -> (BTreeSet<String>, Vec<Value>) {
    let actors = world.registry.report(Duration::from_secs(1)).await;
    let states = actors.into_iter().map(|actor| {
        let mut state = actor.state;
        for counter in ["revision", "updates", "delivered", "changes", "restarts"] {
            if let Some(fields) = state.as_object_mut() {
                fields.remove(counter);
            }
        }
        json!([actor.role, actor.name, state])
    });
    let mut states: Vec<Value> = states.collect();
    states.sort_by_key(Value::to_string);
    (world.gate.open(), states)
}

#[actix::test]
async fn rules_that_come_and_go_leave_nothing_behind() {
    let world = RulesFixture::start().await;
    world.write("a", "x", "1", json!({})).await;
    let before = held(&world).await;
    for round in 0..200 {
        let name = format!("r{}", round % 100);
        world
            .put(&name, "one", json!([item(&["configmaps"])]))
            .await;
        sleep(Duration::from_millis(2_500)).await;
        if round % 50 == 0 {
            world.expect_watches(&[MAPS_OF_A]).await;
        }
        world.remove(&name).await;
        sleep(Duration::from_millis(2_500)).await;
    }
    assert_eq!(world.fake_sinks["one"].events(), vec!["CREATE x"; 200]);
    assert_eq!(held(&world).await, before);
    // A rule that reuses a name starts with a new event count.
    world.put("r0", "one", json!([item(&["configmaps"])])).await;
    let events = async || {
        let rules: kube::Api<muster_api::rules::WatchRule> =
            kube::Api::namespaced(world.server.client(), "a");
        rules
            .get("r0")
            .await
            .unwrap()
            .status
            .unwrap_or_default()
            .events
    };
    status_wait(60).until(&events, |count| *count != 0).await;
    assert_eq!(events().await, 1);
    world.end().await;
}

#[actix::test]
async fn concurrent_senders_keep_the_order_per_object() {
    const THREADS: usize = 10;
    // Large enough that no events are coalesced.
    let room = QueueCapacity {
        events: 4 * THREADS * 100,
        ..QueueCapacity::default()
    };
    let world = QueueFixture::start(room, FakeSink::new()).await;
    let threads = (0..THREADS).map(|thread| {
        let mailbox = world.mailbox.clone();
        tokio::task::spawn_blocking(move || {
            for (version, content) in (1..).zip(0..100) {
                let batch = vec![matched(&format!("n{thread}"), version, content)];
                futures::executor::block_on(mailbox.send(route(), 1, 1, batch)).unwrap();
            }
        })
    });
    for ended in join_all(threads).await {
        ended.unwrap();
    }
    let events = || world.sink.received.lock().unwrap().len();
    eventually(events, |events| *events == THREADS * 100).await;
    let received = world.sink.received.lock().unwrap().clone();
    for thread in 0..THREADS {
        let name = format!("n{thread}");
        let versions = received.iter().filter(|event| *event.key.name == *name);
        assert!(versions.map(|event| event.version).eq(1..=100), "{name}");
    }
    world.end().await;
}
