//! Full mailboxes, batches in flight and panics.

use actix::{AsyncContext, Message, WrapFuture};
use metrics_exporter_prometheus::PrometheusBuilder;
use muster_informers::{AreaEvent, AreaFilter, RestartInformers, SetAreas, WatchSupervisor};
use tokio::time::sleep;

use super::cluster::{MAPS_OF_A, RulesFixture, item};
use super::*;
use crate::area_router::{Observed, Superseded};
use crate::informer_commands::InformerCommands;
use crate::rule_supervisor::RuleSupervisor;
use crate::running_sinks::Sinks;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Message)]
#[rtype(result = "()")]
struct Panic;

impl Handler<Panic> for EventQueue {
    type Result = ();

    fn handle(&mut self, _: Panic, _: &mut Self::Context) {
        panic!("injected");
    }
}

impl Handler<Panic> for RuleSupervisor {
    type Result = ();

    fn handle(&mut self, _: Panic, _: &mut Self::Context) {
        panic!("injected");
    }
}

/// Makes an actor ignore its mailbox for a while.
#[derive(Message)]
#[rtype(result = "()")]
struct Stall(Duration);

impl Handler<Stall> for WatchSupervisor {
    type Result = ();

    fn handle(&mut self, stall: Stall, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(1);
        ctx.wait(sleep(stall.0).into_actor(self));
    }
}

impl Handler<Stall> for EventQueue {
    type Result = ();

    fn handle(&mut self, stall: Stall, ctx: &mut Self::Context) {
        ctx.wait(sleep(stall.0).into_actor(self));
    }
}

/// Counts the messages that it receives.
#[derive(Default, Clone)]
struct Counter(Arc<Mutex<usize>>);

impl Counter {
    async fn settled(&self) -> usize {
        sleep(SECOND).await;
        *self.0.lock().unwrap()
    }
}

impl Actor for Counter {
    type Context = Context<Self>;
}

impl Handler<SetAreas> for Counter {
    type Result = ();

    fn handle(&mut self, _: SetAreas, _: &mut Self::Context) {
        *self.0.lock().unwrap() += 1;
    }
}

impl Handler<RestartInformers> for Counter {
    type Result = ();

    fn handle(&mut self, _: RestartInformers, _: &mut Self::Context) {
        *self.0.lock().unwrap() += 1;
    }
}

impl Handler<Observed> for Counter {
    type Result = Result<(), Superseded>;

    /// Holds on to the batch, as if it were still in the mailbox.
    fn handle(&mut self, batch: Observed, ctx: &mut Self::Context) -> Self::Result {
        *self.0.lock().unwrap() += 1;
        ctx.run_later(60 * SECOND, |_, _| drop(batch));
        Ok(())
    }
}

fn applied(name: &str) -> [AreaEvent; 1] {
    let object = json!({"metadata": {"namespace": "ns", "name": name, "resourceVersion": "1"}});
    let object = serde_json::from_str(&object.to_string()).unwrap();
    [AreaEvent::Applied(Arc::new(object))]
}

#[actix::test]
async fn a_refused_restart_is_counted_and_retried() {
    tokio::time::pause();
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = ::metrics::set_default_local_recorder(&recorder);
    let counter = Counter::default();
    let address = counter.clone().start();
    let mut commands = InformerCommands::new(address.clone().recipient(), address.recipient());
    let accepted = (0..100).take_while(|_| {
        commands.restart();
        commands.flush()
    });
    let accepted = accepted.count();
    let page = recorder.handle().render();
    let refusal = r#"muster_actor_mail_refused_total{message="RestartInformers",reason="full"} 1"#;
    assert!(page.contains(refusal), "{page}");
    assert_eq!(counter.settled().await, accepted);
    assert!(commands.flush() && commands.flush());
    assert_eq!(counter.settled().await, accepted + 1);
}

#[actix::test]
async fn the_supervisor_retries_refused_commands_before_the_next_heartbeat() {
    let world = RulesFixture::start().await;
    let start = Instant::now();
    world.watches.send(Stall(10 * SECOND)).await.unwrap();
    for resource in ["secrets", "services", "configmaps"] {
        world.put("rule", "one", json!([item(&[resource])])).await;
        sleep(3 * SECOND).await;
    }
    world.expect_watches(&[MAPS_OF_A]).await;
    assert!(start.elapsed() < 15 * SECOND);
    world.end().await;
}

#[actix::test]
async fn refused_routes_are_retried_with_a_relist() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    let other = FakeSink::new();
    let mut sinks = Sinks::new([("other".to_owned(), Arc::new(other.clone()) as _)].into());
    sinks.start(
        "other",
        Ok((None, Delivered::new())),
        world.deps.clone(),
        &world.registry,
    );
    while sinks.flush() {
        sinks.set_routes(SetRoutes::default());
    }
    sinks.set_routes(routes([router(
        route(),
        1,
        &[("other", sinks.mailbox("other").unwrap())],
    )]));
    assert!(!sinks.flush());
    world.cluster.set_objects(&[("a", 1)]);
    sleep(SECOND).await;
    assert!(sinks.flush());
    eventually(|| other.events(), |events| *events == ["CREATE a"]).await;
    sinks.stop().await;
    world.end().await;
}

#[actix::test]
async fn the_mailbox_is_bounded_in_batches_and_bytes() {
    tokio::time::pause();
    for (bytes, admitted) in [(1, 8), (3 << 19, 2), (5 << 20, 1)] {
        let counter = Counter::default();
        let mailbox = QueueMailbox::new(counter.clone().start().recipient(), Arc::default());
        let json: Arc<str> = "x".repeat(bytes).into();
        actix::spawn(async move {
            for _ in 0..20 {
                let object = MatchedObject {
                    json: Arc::clone(&json),
                    ..object("a", 1, 1, &interest())
                };
                mailbox
                    .send(route(), 1, 1, vec![Observation::Matched(object)])
                    .await
                    .unwrap();
            }
        });
        assert_eq!(counter.settled().await, admitted);
    }
}

#[actix::test]
async fn a_batch_from_a_replaced_router_follows_the_new_routes() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    let added = Counter::default();
    let mailbox = QueueMailbox::new(added.clone().start().recipient(), Arc::default());
    let old = router(route(), 1, &[("log", &world.mailbox)]);
    let new = route_of(area(), &[("new", &["*"])]);
    let new = router(new, 2, &[("log", &world.mailbox), ("added", &mailbox)]);
    world.queue.send(routes([new])).await.unwrap();
    sleep(SECOND).await;
    old.forward(1, &applied("a")).await;
    world.expect_events(&["CREATE a"]).await;
    assert_eq!(
        *world.sink.received.lock().unwrap()[0].rules,
        ["ns/new".into()]
    );
    assert_eq!(added.settled().await, 1);

    // A batch for a removed area is dropped.
    world.subscribe(&[], false).await;
    old.forward(1, &applied("b")).await;
    assert_eq!(world.sizes().await, (0, 0));
    world.end().await;
}

#[actix::test]
async fn a_restarted_queue_resends_its_batch_and_relists() {
    let sink = FakeSink::new();
    let permits = sink.permits.forget_permits(Semaphore::MAX_PERMITS);
    let world = QueueFixture::start(QueueCapacity::default(), sink).await;
    world.observe("a", 1, 1).await;
    world.cluster.set_objects(&[("a", 1), ("lost", 1)]);
    world.queue.send(Panic).await.unwrap_err();
    sleep(SECOND).await;
    world.sink.permits.add_permits(permits);
    world.expect_events(&["CREATE a", "CREATE lost"]).await;
    world.end().await;
}

#[actix::test]
async fn a_sink_that_panics_gets_the_batch_again() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    world.sink.fail_next(PANIC, 1);
    world.observe("a", 1, 1).await;
    let error = eventually(|| world.failing(), Option::is_some).await;
    assert!(error.unwrap().contains("panicked"));
    world.expect_events(&["CREATE a"]).await;
    world.end().await;
}

#[actix::test]
async fn a_restarted_supervisor_applies_the_rules_it_was_debouncing() {
    let world = RulesFixture::start().await;
    let start = Instant::now();
    world
        .put("maps", "one", json!([item(&["configmaps"])]))
        .await;
    sleep(SECOND).await;
    world.expect_panic();
    world.rules.supervisor.send(Panic).await.unwrap_err();
    world.expect_watches(&[MAPS_OF_A]).await;
    assert!(start.elapsed() < 5 * SECOND);
    world.end().await;
}

#[actix::test]
async fn a_stalled_queue_releases_its_informer_and_catches_up() {
    let world = QueueFixture::start(QueueCapacity::default(), FakeSink::new()).await;
    sleep(SECOND).await;
    world.queue.send(Stall(30 * SECOND)).await.unwrap();
    world.cluster.set_objects(&[("a", 1), ("b", 1), ("c", 1)]);
    let start = Instant::now();
    for name in ["a", "b", "c"] {
        world.observe(name, 1, 1).await;
    }
    assert!(start.elapsed() < 3 * SECOND);
    sleep(40 * SECOND).await;
    world.observe("d", 9, 1).await;
    world
        .expect_events(&["CREATE a", "CREATE b", "CREATE c", "CREATE d"])
        .await;
    world.end().await;
}
