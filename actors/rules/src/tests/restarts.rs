//! The state of a sink across restarts of the agent.

use super::*;

/// Consecutive runs of a queue with one state file.
struct Runs {
    folder: tempfile::TempDir,
    sink: FakeSink,
}

impl Runs {
    fn new() -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
            sink: FakeSink::new(),
        }
    }

    fn open(&self, name: &str) -> (StateFile, Delivered) {
        let mut file = StateFile::open(&self.folder.path().join(name)).unwrap();
        let delivered = file.load().unwrap();
        (file, delivered)
    }

    /// Starts the next run with an empty event log.
    async fn start(&self) -> QueueFixture {
        self.sink.received.lock().unwrap().clear();
        QueueFixture::start_with(
            QueueCapacity::default(),
            self.sink.clone(),
            Some(self.open("sink.redb")),
        )
        .await
    }

    /// Returns the objects in the state file, each with the rules that select its deletion.
    fn recorded(&self) -> Vec<String> {
        // Read a copy, because a running queue locks the file.
        let folder = self.folder.path();
        std::fs::copy(folder.join("sink.redb"), folder.join("copy.redb")).unwrap();
        let (_, delivered) = self.open("copy.redb");
        let mut names: Vec<String> = delivered
            .iter()
            .map(|(key, state)| format!("{} {}", key.name, state.on_delete.join(",")))
            .collect();
        names.sort();
        names
    }
}

#[actix::test]
async fn only_changes_are_delivered_after_a_restart() {
    let runs = Runs::new();
    let sink = FakeSink::new();
    let state = || Some(runs.open("sink.redb"));
    let world = QueueFixture::start_with(QueueCapacity::default(), sink.clone(), state()).await;
    for (version, name) in (1..).zip(["same", "changed", "gone"]) {
        world.observe(name, version, 1).await;
    }
    world
        .expect_events(&["CREATE same", "CREATE changed", "CREATE gone"])
        .await;
    world.end().await;
    sink.received.lock().unwrap().clear();

    let world = QueueFixture::start_with(QueueCapacity::default(), sink.clone(), state()).await;
    world.send(route(), [Observation::ListStarted]).await;
    world.observe("same", 1, 1).await;
    world.observe("changed", 7, 2).await;
    world
        .send(route(), [list_finished(&["same", "changed"])])
        .await;
    world
        .expect_events(&["UPDATE changed", "DELETE gone"])
        .await;
    world.subscribe(&[], false).await;
    world.end().await;
    sink.received.lock().unwrap().clear();

    // The objects of a removed area are new when it returns.
    let world = QueueFixture::start_with(QueueCapacity::default(), sink.clone(), state()).await;
    world.observe("same", 1, 1).await;
    world.expect_events(&["CREATE same"]).await;
    world.end().await;
    sink.received.lock().unwrap().clear();

    // A rule that was removed while the agent was down gets no deletions, now or in a later run.
    let other = interest_of("ns/other", Operations::ALL);
    for _ in 0..2 {
        let world = QueueFixture::start_with(QueueCapacity::default(), sink.clone(), state()).await;
        world.send(route(), [Observation::ListStarted]).await;
        world.observe_for("others", 1, 1, &other).await;
        let route = route_of(area(), &[("other", &["*"])]);
        world.send(route, [list_finished(&["others"])]).await;
        world.end().await;
    }
    assert_eq!(sink.events(), ["CREATE others"]);
}

/// Delivery is at least once, even if an object's rules change while it is buffered.
#[actix::test]
async fn buffered_events_are_not_recorded_as_delivered() {
    let runs = Runs::new();
    let (one, two): (Arc<str>, Arc<str>) = ("ns/one".into(), "ns/two".into());
    let both = Interest::new([(&one, Operations::ALL), (&two, Operations::ALL)]);
    runs.sink.fail_next("disk full", 1_000);
    let world = runs.start().await;
    world.observe("a", 1, 1).await;
    eventually(|| world.failing(), Option::is_some).await;
    world.observe_for("a", 1, 1, &both).await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    world.end().await;
    assert!(runs.recorded().is_empty() && runs.sink.events().is_empty());

    runs.sink.failures.lock().unwrap().clear();
    let all = runs.sink.permits.forget_permits(Semaphore::MAX_PERMITS);
    let world = runs.start().await;
    world.observe("a", 1, 1).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    // The object's rules change during its delivery.
    world.observe_for("a", 1, 1, &both).await;
    runs.sink.permits.add_permits(all);
    world.expect_events(&["CREATE a"]).await;
    world.end().await;
    assert_eq!(runs.recorded(), ["a ns/one,ns/two"]);
}

/// Buffered events and recorded objects are discarded.
#[actix::test]
async fn a_sink_that_lost_its_state_gets_all_objects_again() {
    let runs = Runs::new();
    let world = runs.start().await;
    world.cluster.set_objects(&[("a", 2), ("b", 1)]);
    world.observe("a", 1, 1).await;
    world.observe("b", 2, 1).await;
    world.expect_events(&["CREATE a", "CREATE b"]).await;
    runs.sink.lose_state();
    world.observe("a", 3, 2).await;
    let events = ["CREATE a", "CREATE b", "CREATE a", "CREATE b"];
    world.expect_events(&events).await;
    world.end().await;
    assert_eq!(runs.recorded(), ["a ns/rule", "b ns/rule"]);

    // An object that is deleted before the relist is not delivered.
    let world = runs.start().await;
    world.cluster.set_objects(&[("b", 1)]);
    runs.sink.lose_state();
    world.observe("a", 200, 3).await;
    world.expect_events(&["CREATE b"]).await;
    world.end().await;
    assert_eq!(runs.recorded(), ["b ns/rule"]);

    // A restart does not cancel the resend.
    let world = runs.start().await;
    world.cluster.set_objects(&[("b", 4)]);
    runs.sink.lose_state();
    runs.sink.fail_next("disk full", 1_000);
    world.observe("b", 300, 4).await;
    eventually(
        || world.failing(),
        |failing| failing.as_deref() == Some("disk full"),
    )
    .await;
    world.end().await;
    assert!(runs.sink.events().is_empty());
    runs.sink.failures.lock().unwrap().clear();
    let world = runs.start().await;
    world.observe("b", 300, 4).await;
    world.expect_events(&["CREATE b"]).await;
    world.end().await;
}

/// A queue that has delivered "a" and failed to record it. The file is writable again.
async fn after_a_failed_write(runs: &Runs) -> QueueFixture {
    let (mut file, restored) = runs.open("sink.redb");
    let _blocked = file.block_writes();
    let world = QueueFixture::start_with(
        QueueCapacity::default(),
        FakeSink::new(),
        Some((file, restored)),
    )
    .await;
    world.observe("a", 1, 1).await;
    let reasons = eventually(|| world.deps.health.not_ready(), |all| !all.is_empty()).await;
    assert!(
        reasons[0].starts_with("agent/c1/sink/log/storage: failed to write"),
        "{reasons:?}"
    );
    world
}

#[actix::test]
async fn a_failing_state_file_is_reported_and_retried_after_a_backoff() {
    let runs = Runs::new();
    let world = after_a_failed_write(&runs).await;
    world.observe("b", 2, 1).await;
    world.expect_events(&["CREATE a", "CREATE b"]).await;
    assert!(runs.recorded().is_empty(), "written during the backoff");
    eventually(|| world.deps.health.not_ready(), Vec::is_empty).await;
    assert_eq!(runs.recorded().len(), 2);
    world.end().await;
}

#[actix::test]
async fn buffered_records_are_written_at_shutdown() {
    let runs = Runs::new();
    let world = after_a_failed_write(&runs).await;
    world.end().await;
    assert_eq!(runs.recorded().len(), 1);
}
