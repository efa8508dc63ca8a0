//! Buffering, batching and delivery by an event queue.

use super::*;

#[actix::test]
async fn changes_are_delivered_once_and_in_order() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    world.observe("a", 1, 1).await;
    world.observe("b", 2, 1).await;
    world.observe("a", 3, 1).await;
    world.observe("a", 4, 2).await;
    world.send(route(), [unmatched("b", 5)]).await;
    let events = ["CREATE a", "CREATE b", "UPDATE a", "DELETE b"];
    world.expect_events(&events).await;
    assert_eq!(world.count_of("ns/rule").await, Some(4));
    assert_eq!(world.count_of("ns/other").await, None);
    let state = world.state().await;
    assert_eq!(
        (&state["delivered"], &state["objects"]),
        (&4.into(), &1.into())
    );
    world.end().await;
}

#[actix::test]
async fn unselected_operations_are_tracked_but_not_delivered() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    let mut operations = Operations::NONE;
    operations.insert(Operation::Delete);
    let only_deletions = interest_of("ns/rule", operations);
    world.observe_for("a", 1, 1, &only_deletions).await;
    world.observe_for("a", 2, 2, &only_deletions).await;
    world.send(route(), [unmatched("a", 3)]).await;
    world.expect_events(&["DELETE a"]).await;
    world.end().await;
}

/// A rule that never matched the object, or was removed since, gets no deletion.
#[actix::test]
async fn a_deletion_goes_to_the_rules_that_matched_the_object() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    let mut changes = Operations::NONE;
    for operation in [Operation::Create, Operation::Update] {
        changes.insert(operation);
    }
    let [one, two]: [Arc<str>; 2] = ["ns/one", "ns/two"].map(Into::into);
    let all = route_of(
        area(),
        &[
            ("one", &["CREATE", "UPDATE"]),
            ("two", &["*"]),
            ("rule", &["*"]),
        ],
    );
    let of = |rule: &Arc<str>, operations| Interest::new([(rule, operations)]);
    let of_gone_rule = interest_of("ns/gone", Operations::ALL);
    world.observe_for("a", 1, 1, &of(&one, changes)).await;
    world
        .observe_for("b", 2, 1, &of(&two, Operations::ALL))
        .await;
    world.observe_for("c", 3, 1, &of_gone_rule).await;
    world
        .send(all, ["a", "b", "c"].map(|name| unmatched(name, 9)))
        .await;
    world
        .expect_events(&["CREATE a", "CREATE b", "CREATE c", "DELETE b"])
        .await;
    let rules = world.sink.received.lock().unwrap()[3].rules.clone();
    assert_eq!(*rules, [two]);
    assert_eq!(world.sizes().await, (0, 0));
    assert_eq!(world.count_of("ns/one").await, Some(1));
    world.end().await;
}

#[actix::test]
async fn a_failed_delivery_is_reported_and_retried() {
    let sink = FakeSink::new();
    sink.fail_next("disk full", 2);
    let world = QueueFixture::start(QueueCapacity::default(), sink).await;
    world.observe("a", 1, 1).await;
    let state = WAIT
        .until(|| world.state(), |state| !state["failing"].is_null())
        .await;
    assert_eq!(state["failing"][0], "disk full");
    assert_eq!(state["waiting"], 1);
    world.observe("b", 2, 1).await;
    world.expect_events(&["CREATE a", "CREATE b"]).await;
    assert!(world.state().await["failing"].is_null());
    world.end().await;
}

#[actix::test]
async fn a_successful_delivery_resets_the_backoff() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    for n in 1..=5 {
        world.sink.fail_next("disk full", 1);
        let before = Instant::now();
        world.observe("a", n, u8::try_from(n).unwrap()).await;
        eventually(|| world.sink.events().len(), |events| *events as u64 == n).await;
        let took = before.elapsed().as_secs_f64();
        assert!((0.3..0.6).contains(&took), "{took} at failure {n}");
    }
    world.end().await;
}

/// A full batch, a retry and the final flush do not wait for the window.
#[actix::test]
async fn events_within_the_window_share_a_batch() {
    let mut sink = FakeSink::new();
    sink.window = Duration::from_secs(5);
    let world = QueueFixture::start(QueueCapacity::default(), sink).await;
    let batches = || std::mem::take(&mut *world.sink.batches.lock().unwrap());
    let before = Instant::now();
    for name in ["a", "b", "c", "d"] {
        world.observe(name, 1, 1).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    world
        .expect_events(&["CREATE a", "CREATE b", "CREATE c", "CREATE d"])
        .await;
    let took = before.elapsed().as_secs_f64();
    assert!((5.0..5.2).contains(&took), "{took}");
    assert_eq!(batches(), [4]);

    let before = Instant::now();
    let batch = (0..450).map(|n| matched(&format!("n{n}"), 2, 1));
    world.send(route(), batch).await;
    eventually(|| world.sink.events().len(), |events| *events == 404).await;
    assert!(before.elapsed() < Duration::from_secs(1));
    eventually(|| world.sink.events().len(), |events| *events == 454).await;
    assert_eq!(batches(), [200, 200, 50]);

    world.sink.fail_next("disk full", 1);
    world.observe("a", 3, 2).await;
    let before = Instant::now();
    eventually(|| world.sink.events().len(), |events| *events == 455).await;
    let took = before.elapsed().as_secs_f64();
    assert!((5.0..7.0).contains(&took), "{took}");
    world.observe("a", 4, 3).await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    let (sink, before) = (world.sink.clone(), Instant::now());
    world.end().await;
    assert_eq!(sink.events().len(), 456);
    assert!(before.elapsed() < Duration::from_secs(1));
}

/// Nothing is lost or delivered twice.
#[actix::test]
async fn a_relist_recovers_from_an_overflow() {
    let sink = FakeSink::new();
    let all = sink.permits.forget_permits(Semaphore::MAX_PERMITS);
    let room = QueueCapacity {
        events: 4,
        bytes: 1_000,
    };
    let world = QueueFixture::start(room, sink).await;
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for (version, name) in (1..).zip(names) {
        world.observe(name, version, 1).await;
        world.cluster.objects.lock().unwrap().push((name, 1));
    }
    assert_eq!(world.sizes().await, (4, 1));
    // The relist delivers the newest state.
    world.cluster.objects.lock().unwrap()[7].1 = 2;
    world.sink.permits.add_permits(all);
    let events = eventually(|| world.sink.events(), |events| events.len() == 8).await;
    assert!(
        events.iter().all(|events| events.starts_with("CREATE")),
        "{events:?}"
    );
    let last = world.sink.received.lock().unwrap()[7].object.clone();
    assert_eq!(last.as_deref(), Some(r#"{"data":2}"#));
    assert_eq!(world.sizes().await, (8, 0));
    world.end().await;
}

#[actix::test]
async fn a_failing_relist_is_retried_and_does_not_block_others() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    let first = Area {
        resource: Resource::new("", "v1", "bindings"),
        namespace: None,
    };
    *world.cluster.refused.lock().unwrap() = Some(first.clone());
    world.cluster.set_objects(&[("a", 1)]);
    world.subscribe(&[first.clone(), area()], true).await;
    world.expect_events(&["CREATE a"]).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let listed = || {
        let mut lists = world.cluster.lists.lock().unwrap();
        std::mem::take(&mut *lists)
    };
    let times = listed().iter().filter(|area| **area == first).count();
    assert!((3..=5).contains(&times), "{times} times in a minute");
    world.cluster.refused.lock().unwrap().take();
    eventually(listed, |lists| *lists == [first.clone()]).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert!(listed().is_empty(), "it is no longer behind");
    world.end().await;
}

#[actix::test]
async fn uncertain_objects_are_read_directly() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    world.send(route(), [Observation::ListStarted]).await;
    world.observe("there", 9, 1).await;
    world.observe("gone", 10, 1).await;
    world.cluster.objects.lock().unwrap().push(("there", 2));
    world.send(route(), [list_finished(&[])]).await;
    world
        .expect_events(&["CREATE there", "CREATE gone", "DELETE gone", "UPDATE there"])
        .await;
    world.end().await;
}

#[actix::test]
async fn a_removed_area_is_forgotten_without_deletions() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    world.observe("a", 1, 1).await;
    world.expect_events(&["CREATE a"]).await;
    world.subscribe(&[], false).await;
    world.observe("b", 2, 1).await;
    assert_eq!(world.sizes().await, (0, 0));
    // A recreated rule gets the existing objects again.
    world.subscribe(&[area()], false).await;
    world.observe("a", 1, 1).await;
    world.expect_events(&["CREATE a", "CREATE a"]).await;
    world.end().await;
}

#[actix::test]
async fn buffered_events_are_flushed_at_shutdown() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    let batch = (0..1_000).map(|n| matched(&format!("n{n}"), n + 1, 1));
    world.send(route(), batch).await;
    let sink = world.sink.clone();
    world.end().await;
    assert_eq!(sink.events().len(), 1_000);
}

#[actix::test]
async fn a_stuck_sink_does_not_block_shutdown() {
    let sink = FakeSink::new();
    sink.permits.forget_permits(Semaphore::MAX_PERMITS);
    let world = QueueFixture::start(QueueCapacity::default(), sink).await;
    world.observe("a", 1, 1).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(world.state().await["waiting"], 1);
    let warnings = muster_testing::Warnings::listen();
    world.end().await;
    assert_eq!(warnings.of("stopped with undelivered events").len(), 1);
}

#[actix::test]
async fn the_queue_age_is_refreshed_while_a_sink_hangs() {
    const AGE: &str = "muster_rule_queue_age_seconds";
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _recording = ::metrics::set_default_local_recorder(&recorder);
    let sink = FakeSink {
        permits: Arc::new(Semaphore::new(0)),
        ..FakeSink::new()
    };
    let world = QueueFixture::start(QueueCapacity::default(), sink).await;
    world.observe("a", 1, 1).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    // Ages follow the wall clock, which cannot be advanced: check that a marker is overwritten.
    ::metrics::gauge!(AGE, "cluster" => "c1", "sink" => "log").set(-1.0);
    tokio::time::sleep(Duration::from_secs(10)).await;
    let page = recorder.handle().render();
    assert!(!page.contains("} -1\n"), "{page}");
    world.sink.permits.add_permits(1);
    world.expect_events(&["CREATE a"]).await;
    world.end().await;
}
