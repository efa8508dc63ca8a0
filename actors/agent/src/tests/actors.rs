//! Actor lifecycle: start, stop, restart and settings changes.

use actix::{Handler, StreamHandler};
use muster_api::constants::WORK_APPLIED;
use muster_api::work::RawManifestWork;
use serde_json::{Value, json};

use super::*;
use crate::ChangeSettings;
use crate::Work;
use muster_runtime::supervision::{Snapshot, Stop};
use muster_runtime::watching::WatchEvent;

async fn snapshot(world: &AgentFixture) -> Value {
    world.agent.send(Snapshot).await.unwrap()
}

/// Makes an actor panic.
#[derive(Debug, actix::Message)]
#[rtype(result = "()")]
pub(super) struct Panic;

/// Asks the agent for the actor of a work.
#[derive(Debug, actix::Message)]
#[rtype(result = "Option<Addr<crate::ManifestWork>>")]
pub(super) struct GetWorkActor(pub(super) &'static str);

impl Handler<Panic> for crate::ManifestWork {
    type Result = ();
    fn handle(&mut self, _: Panic, _: &mut Self::Context) {
        panic!("injected panic");
    }
}

impl Handler<Panic> for ClusterAgent {
    type Result = ();
    fn handle(&mut self, _: Panic, _: &mut Self::Context) {
        panic!("injected panic");
    }
}

impl Handler<GetWorkActor> for ClusterAgent {
    type Result = Option<Addr<crate::ManifestWork>>;
    fn handle(&mut self, GetWorkActor(name): GetWorkActor, _: &mut Self::Context) -> Self::Result {
        self.child(&name.into()).cloned()
    }
}

/// Delivers several watch events in one handler call.
#[derive(Debug, actix::Message)]
#[rtype(result = "()")]
struct InjectEvents {
    events: Vec<WatchEvent<Work>>,
    then_panic: bool,
}

impl InjectEvents {
    fn new(events: Vec<WatchEvent<Work>>) -> Self {
        let then_panic = false;
        Self { events, then_panic }
    }
}

async fn observed(world: &AgentFixture, name: &str) -> Work {
    let api: Api<RawManifestWork> = Api::namespaced(world.hub.clone(), CLUSTER);
    Work::from(api.get(name).await.unwrap())
}

/// Returns an agent that has applied the work `w`, and that work.
async fn agent_with_a_work() -> (AgentFixture, Work) {
    let world = AgentFixture::start().await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    let work = observed(&world, "w").await;
    (world, work)
}

impl Handler<InjectEvents> for ClusterAgent {
    type Result = ();
    fn handle(&mut self, injected: InjectEvents, ctx: &mut Self::Context) {
        for event in injected.events {
            StreamHandler::handle(self, event, ctx);
        }
        assert!(!injected.then_panic, "injected panic");
    }
}

#[actix::test]
async fn a_work_recreated_while_its_actor_stops_gets_a_new_actor() {
    let (world, work) = agent_with_a_work().await;
    let old = world.agent.send(GetWorkActor("w")).await.unwrap().unwrap();
    let events = vec![WatchEvent::Gone(work.clone()), WatchEvent::Changed(work)];
    world.agent.send(InjectEvents::new(events)).await.unwrap();
    eventually(|| snapshot(&world), |state| state["works"] == 1).await;
    let new = world.agent.send(GetWorkActor("w")).await.unwrap().unwrap();
    assert!(!old.connected() && new.connected());
    world.end().await;
}

#[actix::test]
async fn a_work_recreated_and_deleted_while_its_actor_stops_gets_no_actor() {
    let (world, work) = agent_with_a_work().await;
    let events = [WatchEvent::Gone, WatchEvent::Changed, WatchEvent::Gone];
    let events = events.map(|event| event(work.clone())).into();
    world.agent.send(InjectEvents::new(events)).await.unwrap();
    world.polls(1).await;
    assert_eq!(snapshot(&world).await["works"], 0);
    world.end().await;
}

#[actix::test]
async fn the_agent_becomes_ready_again_after_the_only_failing_work_is_gone() {
    let world = AgentFixture::start().await;
    world
        .create_work("a", workload([config_map("a", json!({}))]))
        .await;
    world.settled("a").await;
    world.polls(5).await;
    let fault = |_: &_, path: &str| {
        path.ends_with("/appliedmanifestworks")
            .then_some(Fault::Broken)
    };
    world.spoke_gate.fail(fault);
    world
        .create_work("b", workload([config_map("b", json!({}))]))
        .await;
    let reasons = || async { world.deps.health.not_ready() };
    eventually(reasons, |reasons| !reasons.is_empty()).await;
    let events = vec![WatchEvent::Gone(observed(&world, "b").await)];
    world.agent.send(InjectEvents::new(events)).await.unwrap();
    eventually(reasons, Vec::is_empty).await;
    world.end().await;
}

#[actix::test]
async fn a_panic_in_one_work_actor_does_not_affect_the_others() {
    let world = AgentFixture::start().await;
    for name in ["a", "b"] {
        world
            .create_work(name, workload([config_map(name, json!({"n": "1"}))]))
            .await;
        world.settled(name).await;
    }
    let a = world.agent.send(GetWorkActor("a")).await.unwrap().unwrap();
    world.spoke_world.expect_panic();
    assert!(a.send(Panic).await.is_err());
    for name in ["a", "b"] {
        world
            .edit_work(name, workload([config_map(name, json!({"n": "2"}))]))
            .await;
        world.settled(name).await;
        assert_eq!(world.get(cm(name)).await.unwrap()["data"]["n"], "2");
    }
    let report = world.deps.registry.report(Duration::from_secs(1)).await;
    let restarts: Vec<_> = report
        .iter()
        .filter(|actor| actor.role == "ManifestWork")
        .map(|actor| (actor.name.as_str(), actor.restarts))
        .collect();
    assert_eq!(restarts, [("cluster1/a", 1), ("cluster1/b", 0)]);
    world.end().await;
}

#[actix::test]
async fn the_agent_keeps_its_work_actors_and_relists_after_a_panic() {
    let world = AgentFixture::start().await;
    for name in ["a", "b"] {
        world
            .create_work(name, workload([config_map(name, json!({}))]))
            .await;
        world.settled(name).await;
    }
    let before = world.agent.send(GetWorkActor("a")).await.unwrap().unwrap();
    world.spoke_world.expect_panic();
    assert!(world.agent.send(Panic).await.is_err());
    // Delete the work while the watch is down.
    world
        .patch_work("b", json!({"metadata": {"finalizers": null}}))
        .await;
    world.delete_work("b").await;
    eventually(
        || snapshot(&world),
        |state| state["synced"] == true && state["works"] == 1,
    )
    .await;
    let after = world.agent.send(GetWorkActor("a")).await.unwrap().unwrap();
    assert!(before == after, "the same actor");
    world
        .edit_work("a", workload([config_map("a2", json!({}))]))
        .await;
    world.settled("a").await;
    world.end().await;
}

#[actix::test]
async fn each_work_has_exactly_one_actor() {
    let world = AgentFixture::start().await;
    eventually(|| snapshot(&world), |state| state["synced"] == true).await;
    let permanent = [
        "ClusterAgent/cluster1",
        "WatchSupervisor/cluster1",
        "ChangeDetector/cluster1",
    ];
    assert_eq!(world.deps.registry.leftovers(), permanent);
    for name in ["a", "b"] {
        world
            .create_work(name, workload([config_map(name, json!({}))]))
            .await;
        world.settled(name).await;
    }
    let names = world.deps.registry.leftovers();
    assert_eq!(
        names,
        [
            "ClusterAgent/cluster1",
            "WatchSupervisor/cluster1",
            "ChangeDetector/cluster1",
            "ManifestWork/cluster1/a",
            "ManifestWork/cluster1/b"
        ]
    );
    world.delete_work("a").await;
    world.work_gone("a").await;
    eventually(|| snapshot(&world), |state| state["works"] == 1).await;
    world.end().await;
}

#[actix::test]
async fn a_work_that_vanished_while_the_watch_was_down_loses_its_actor() {
    let world = AgentFixture::start().await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    // Delete the work while the agent is stopped. The next agent starts with a new list.
    assert!(stop(&world.agent, Duration::from_secs(10)).await);
    world
        .patch_work("w", json!({"metadata": {"finalizers": null}}))
        .await;
    world.delete_work("w").await;
    let agent = start(world.deps.clone());
    let world = AgentFixture { agent, ..world };
    eventually(|| snapshot(&world), |state| state["synced"] == true).await;
    assert_eq!(snapshot(&world).await["works"], 0);
    assert!(world.get(cm("cm1")).await.is_some(), "left to eviction");
    world.end().await;
}

#[actix::test]
async fn new_settings_take_effect_at_once() {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    world
        .create_work("w", workload([config_map("cm1", json!({"a": "b"}))]))
        .await;
    world.settled("w").await;
    world
        .merge(cm("cm1"), json!({"data": {"a": "changed"}}))
        .await;
    let settings = AgentSettings {
        poll_interval: Duration::from_secs(1),
        ..world.deps.settings.clone()
    };
    world.agent.send(ChangeSettings(settings)).await.unwrap();
    let started = tokio::time::Instant::now();
    world
        .object(cm("cm1"), |object| object.unwrap()["data"]["a"] == "b")
        .await;
    assert!(
        started.elapsed() < Duration::from_secs(2),
        "{:?}",
        started.elapsed()
    );
    world.end().await;
}

#[actix::test]
async fn changes_during_a_pass_coalesce_into_one_more_pass() {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    world
        .create_work("w", workload([config_map("cm1", json!({"n": "0"}))]))
        .await;
    world.settled("w").await;
    // The spec changes while the first pass hangs until its timeout.
    let mut hung = false;
    world.spoke_gate.fail(move |_, path| {
        let hang = path.contains("configmaps") && !std::mem::replace(&mut hung, true);
        hang.then_some(Fault::Silent)
    });
    world.spoke_gate.clear();
    for n in 1..=10 {
        let n = n.to_string();
        world
            .edit_work("w", workload([config_map("cm1", json!({ "n": n }))]))
            .await;
    }
    world
        .work_within(Duration::from_secs(60), "w", |work| {
            has_condition(work, WORK_APPLIED, "True")
        })
        .await;
    assert_eq!(world.get(cm("cm1")).await.unwrap()["data"]["n"], "10");
    let puts = world
        .spoke_gate
        .writes()
        .into_iter()
        .filter(|(method, _)| method == "PUT");
    assert_eq!(puts.count(), 1);
    world.end().await;
}

#[actix::test]
async fn shutdown_does_not_wait_for_an_unresponsive_cluster() {
    let world = AgentFixture::start().await;
    world.spoke_gate.fail(|_, _| Some(Fault::Silent));
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    eventually(|| snapshot(&world), |state| state["works"] == 1).await;
    let started = tokio::time::Instant::now();
    world.end().await;
    assert!(
        started.elapsed() < Duration::from_secs(1),
        "{:?}",
        started.elapsed()
    );
}

#[actix::test]
async fn a_panicking_pass_is_retried_and_does_not_affect_other_works() {
    let world = AgentFixture::start().await;
    let mut panics = 2;
    world.spoke_gate.fail(move |_, path| {
        if path.ends_with("-bad") && panics > 0 {
            panics -= 1;
            panic!("injected panic");
        }
        None
    });
    world
        .create_work("bad", workload([config_map("cm1", json!({}))]))
        .await;
    world
        .create_work("good", workload([config_map("cm2", json!({}))]))
        .await;
    world.settled("good").await;
    world.settled("bad").await;
    world.end().await;
}

#[actix::test]
async fn a_panic_while_a_work_stops_does_not_strand_it() {
    let world = AgentFixture::start().await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    let old = world.agent.send(GetWorkActor("w")).await.unwrap().unwrap();
    let gone_then_panic = InjectEvents {
        events: vec![WatchEvent::Gone(observed(&world, "w").await)],
        then_panic: true,
    };
    world.spoke_world.expect_panic();
    assert!(world.agent.send(gone_then_panic).await.is_err());
    // The list finds the work, which needs a new actor.
    eventually(|| snapshot(&world), |state| state["works"] == 1).await;
    let new = world.agent.send(GetWorkActor("w")).await.unwrap().unwrap();
    assert!(new != old, "not the one that was stopping");
    let names = [
        "ClusterAgent/cluster1",
        "WatchSupervisor/cluster1",
        "ChangeDetector/cluster1",
        "ManifestWork/cluster1/w",
    ];
    let leftovers = || async { world.deps.registry.leftovers() };
    eventually(leftovers, |leftovers| *leftovers == names).await;
    world.end().await;
}

#[actix::test]
async fn a_work_that_is_seen_while_the_agent_stops_gets_no_actor() {
    let world = AgentFixture::start().await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    let mut late = observed(&world, "w").await;
    late.name = "late".into();
    // An event that was pending when the watch was cancelled arrives after `Stop`.
    let seen = InjectEvents::new(vec![WatchEvent::Changed(late)]);
    let (stopped, _) = tokio::join!(world.agent.send(Stop), world.agent.send(seen));
    assert!(stopped.is_ok());
    assert_eq!(world.deps.registry.ended(POLL).await, Ok(()));
    world.end().await;
}

#[actix::test]
async fn the_newest_state_arrives_when_the_mailbox_overflows() {
    let (world, work) = agent_with_a_work().await;
    // These states are made up. Reject patches, so that the hub cannot respond with the real one.
    world.hub_gate.fail(|method, _| {
        let refused = Fault::Refused(403, "Forbidden", "not now");
        (method == "PATCH").then_some(refused)
    });
    let state = |n: i64| {
        let mut state = work.clone();
        state.generation += n;
        state.resource_version = (1_000_000 + n).to_string().into();
        WatchEvent::Changed(state)
    };
    let events = (1..=200).map(state).collect();
    world.agent.send(InjectEvents::new(events)).await.unwrap();
    let actor = world.agent.send(GetWorkActor("w")).await.unwrap().unwrap();
    let generation = || async { actor.send(Snapshot).await.unwrap()["generation"].clone() };
    let newest = json!(work.generation + 200);
    eventually(generation, |generation| *generation == newest).await;
    world.end().await;
}
