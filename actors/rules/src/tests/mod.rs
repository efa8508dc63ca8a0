//! Actor tests, and the fakes that they share.

mod cluster;
mod deletions;
mod discovery;
mod faults;
mod messages;
mod queue;
mod restarts;
mod scale;
mod served_types;
mod statuses;
mod types;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::{Actor, Addr, Context, Handler};
use futures::FutureExt;
use futures::future::BoxFuture;
use muster_testing::Wait;
use muster_watchrules::rule_events::{Event, ObjectKey, QueueCapacity, State};
use muster_watchrules::watch_plan::Resource;
use muster_watchrules::watch_rules::{
    Catalog, DiscoveredVersion, Exclusions, FoundResource, GroupVersion, Interest, Operation,
    Operations, RuleSnapshot, Scan, compile_watch_rule, plan_rules,
};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::area_router::{AreaRouter, QueueMailbox};
use crate::cluster_reader::{ClusterReader, Page, Query};
use crate::event_queue::{EventQueue, QueueDeps, SinkStatus, SinkStatusChanged};
use crate::observation::{MatchedObject, Observation, Route};
use crate::request::RequestError;
use crate::sink_routes::SetRoutes;
use crate::sinks::{Sink, SinkError};
use crate::state_file::{Delivered, StateFile};
use muster_informers::{Area, Listed};
use muster_runtime::supervision::{Health, Io, Registry, Snapshot, stop};

const WAIT: Wait = Wait::new(Duration::from_secs(300), Duration::from_millis(10));

/// A scripted failure with this text makes the sink panic.
const PANIC: &str = "panic";

/// Records events. Each batch needs a permit, and fails if a failure is scripted.
#[derive(Clone)]
struct FakeSink {
    received: Arc<Mutex<Vec<Event>>>,
    permits: Arc<Semaphore>,
    failures: Arc<Mutex<VecDeque<SinkError>>>,
    /// The size of each batch.
    batches: Arc<Mutex<Vec<usize>>>,
    window: Duration,
}

impl FakeSink {
    fn new() -> Self {
        Self {
            received: Arc::default(),
            permits: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)),
            failures: Arc::default(),
            batches: Arc::default(),
            window: Duration::ZERO,
        }
    }

    /// Makes the next deliveries fail.
    fn fail_next(&self, error: &str, times: usize) {
        let errors = (0..times).map(|_| SinkError::new(error));
        self.failures.lock().unwrap().extend(errors);
    }

    /// Makes the next delivery report a loss of state.
    fn lose_state(&self) {
        self.failures.lock().unwrap().push_back(SinkError {
            text: "nothing is left".to_owned(),
            lost: true,
        });
    }

    fn events(&self) -> Vec<String> {
        let received = self.received.lock().unwrap();
        let events = received
            .iter()
            .map(|event| format!("{} {}", event.operation, event.key.name));
        events.collect()
    }
}

impl Sink for FakeSink {
    fn deliver<'a>(&'a mut self, events: &'a [Event]) -> BoxFuture<'a, Result<(), SinkError>> {
        async {
            self.permits.acquire().await.unwrap().forget();
            let failure = self.failures.lock().unwrap().pop_front();
            if let Some(error) = failure {
                assert_ne!(error.text, PANIC);
                return Err(error);
            }
            self.received.lock().unwrap().extend(events.iter().cloned());
            self.batches.lock().unwrap().push(events.len());
            Ok(())
        }
        .boxed()
    }

    fn window(&self) -> Duration {
        self.window
    }
}

#[derive(Default)]
struct FakeCluster {
    /// Name and content.
    objects: Mutex<Vec<(&'static str, u8)>>,
    /// An area whose lists fail.
    refused: Mutex<Option<Area>>,
    /// The areas of all list requests.
    lists: Mutex<Vec<Area>>,
}

impl FakeCluster {
    fn set_objects(&self, objects: &[(&'static str, u8)]) {
        *self.objects.lock().unwrap() = objects.to_vec();
    }
}

impl ClusterReader for FakeCluster {
    fn read<'a>(
        &'a self,
        route: &'a Route,
        query: Query,
    ) -> BoxFuture<'a, Result<Page, RequestError>> {
        Box::pin(async move {
            let objects = self.objects.lock().unwrap().clone();
            let observe = |(name, content): &(&str, u8)| matched(name, 100, *content);
            let observations = if let Query::Get(uncertain) = query {
                let found = objects
                    .iter()
                    .find(|(name, _)| **name == *uncertain.key.name);
                vec![found.map_or(Observation::NotFound(uncertain), observe)]
            } else {
                self.lists.lock().unwrap().push(route.area.clone());
                if self.refused.lock().unwrap().as_ref() == Some(&route.area) {
                    return Err(RequestError::Timeout(Duration::ZERO));
                }
                let names: Vec<_> = objects.iter().map(|(name, _)| *name).collect();
                let items = objects.iter().filter(|_| route.area == area()).map(observe);
                items.chain([list_finished(&names)]).collect()
            };
            Ok(Page {
                observations,
                next: None,
            })
        })
    }

    fn has_lost<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<bool, RequestError>> {
        Box::pin(async { Ok(false) })
    }
}

fn area() -> Area {
    Area {
        resource: Resource::new("", "v1", "configmaps"),
        namespace: Some("ns".into()),
    }
}

fn key(name: &str) -> ObjectKey {
    ObjectKey {
        resource: area().resource,
        namespace: "ns".into(),
        name: name.into(),
    }
}

fn interest() -> Interest {
    interest_of("ns/rule", Operations::ALL)
}

fn interest_of(rule: &str, operations: Operations) -> Interest {
    Interest::new([(&rule.into(), operations)])
}

/// Returns a catalog that serves ConfigMaps.
pub(crate) fn catalog() -> Catalog {
    let maps = FoundResource {
        resource: "configmaps".to_owned(),
        kind: "ConfigMap".to_owned(),
        namespaced: true,
        verbs: ["list", "watch"].map(str::to_owned).into(),
    };
    let answer = DiscoveredVersion {
        preferred: true,
        resources: Ok(vec![maps]),
    };
    let scan = Scan {
        answers: [(GroupVersion::new("", "v1"), answer)].into(),
        complete: true,
    };
    let mut catalog = Catalog::default();
    catalog.observe(jiff::Timestamp::UNIX_EPOCH, scan);
    catalog
}

fn route() -> Arc<Route> {
    route_in(area())
}

fn route_in(area: Area) -> Arc<Route> {
    route_of(area, &[("rule", &["*"])])
}

/// Returns a route for rules in namespace `ns`, given by name and operations.
fn route_of(area: Area, rules: &[(&str, &[&str])]) -> Arc<Route> {
    let mut snapshot = RuleSnapshot::default();
    for (name, operations) in rules {
        let items = json!([{"resources": ["configmaps"], "operations": operations}]);
        let rule = json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule",
            "metadata": {"namespace": "ns", "name": name},
            "spec": {"destination": "log", "rules": items}});
        let rule = compile_watch_rule(&serde_json::from_value(rule).unwrap()).unwrap();
        snapshot.rules.insert(rule.name.clone(), Arc::new(rule));
    }
    let plan = plan_rules(&snapshot, &catalog(), &Exclusions::default());
    let routes = plan.routes(&snapshot, |_| true, |_| false);
    Arc::new(Route {
        area,
        kind: "ConfigMap".into(),
        audience: routes.values().next().unwrap()["log"].clone(),
    })
}

fn router(route: Arc<Route>, generation: u64, sinks: &[(&str, &QueueMailbox)]) -> AreaRouter {
    AreaRouter {
        area: route.area.clone(),
        kind: Arc::clone(&route.kind),
        generation,
        epoch: 1,
        sinks: sinks
            .iter()
            .map(move |&(sink, mailbox)| (sink.into(), (Arc::clone(&route), mailbox.clone())))
            .collect(),
    }
}

fn routes(routers: impl IntoIterator<Item = AreaRouter>) -> SetRoutes {
    let by_area = |router: AreaRouter| (router.area.clone(), Arc::new(router));
    SetRoutes {
        routers: routers.into_iter().map(by_area).collect(),
        catalog: Arc::new(catalog()),
        ..SetRoutes::default()
    }
}

fn object(name: &str, version: u64, content: u8, interest: &Interest) -> MatchedObject {
    MatchedObject {
        key: key(name),
        state: State {
            uid: "u".into(),
            version,
            hash: [content; 32],
            on_delete: Arc::clone(interest.of(Operation::Delete)),
        },
        json: format!("{{\"data\":{content}}}").into(),
        interest: Arc::new(interest.clone()),
    }
}

fn matched(name: &str, version: u64, content: u8) -> Observation {
    Observation::Matched(object(name, version, content, &interest()))
}

fn unmatched(name: &str, version: u64) -> Observation {
    let key = key(name);
    Observation::Unmatched { key, version }
}

fn list_finished(names: &[&str]) -> Observation {
    let mut listed = Listed::default();
    for name in names {
        listed.add("ns", name);
    }
    Observation::ListFinished(Arc::new(listed))
}

/// Keeps the last status that a queue reported.
#[derive(Default, Clone)]
struct FakeSupervisor(Arc<Mutex<SinkStatus>>);

impl Actor for FakeSupervisor {
    type Context = Context<Self>;
}

impl Handler<SinkStatusChanged> for FakeSupervisor {
    type Result = ();

    fn handle(&mut self, changed: SinkStatusChanged, _: &mut Self::Context) {
        *self.0.lock().unwrap() = changed.status;
    }
}

/// One event queue between a fake cluster and a fake sink, on a paused clock.
struct QueueFixture {
    sink: FakeSink,
    cluster: Arc<FakeCluster>,
    supervisor: FakeSupervisor,
    queue: Addr<EventQueue>,
    mailbox: QueueMailbox,
    registry: Registry,
    deps: QueueDeps,
}

impl QueueFixture {
    async fn start(room: QueueCapacity, sink: FakeSink) -> Self {
        Self::start_with(room, sink, None).await
    }

    async fn start_with(
        room: QueueCapacity,
        sink: FakeSink,
        state: Option<(StateFile, Delivered)>,
    ) -> Self {
        tokio::time::pause();
        let (registry, cluster) = (Registry::new(), Arc::new(FakeCluster::default()));
        let supervisor = FakeSupervisor::default();
        let deps = QueueDeps {
            cluster: "c1".into(),
            room,
            reader: Arc::clone(&cluster) as _,
            io: Io::current(),
            health: Health::new(),
            supervisor: supervisor.clone().start().recipient(),
        };
        let (file, restored) = state.unzip();
        let queue = EventQueue::new(
            deps.clone(),
            "log".into(),
            Box::new(sink.clone()),
            file,
            restored.unwrap_or_default(),
        );
        let (queue, mailbox) = queue.spawn(&registry);
        let world = Self {
            sink,
            cluster,
            supervisor,
            queue,
            mailbox,
            registry,
            deps,
        };
        world.subscribe(&[area()], false).await;
        world
    }

    async fn subscribe(&self, areas: &[Area], relist: bool) {
        let router = |area: &Area| router(route_in(area.clone()), 1, &[("log", &self.mailbox)]);
        let command = routes(areas.iter().map(router));
        self.queue
            .send(SetRoutes { relist, ..command })
            .await
            .unwrap();
    }

    async fn send(&self, route: Arc<Route>, batch: impl IntoIterator<Item = Observation>) {
        let batch = batch.into_iter().collect();
        self.mailbox.send(route, 1, 1, batch).await.unwrap();
    }

    async fn observe(&self, name: &str, version: u64, content: u8) {
        self.observe_for(name, version, content, &interest()).await;
    }

    async fn observe_for(&self, name: &str, version: u64, content: u8, interest: &Interest) {
        let object = object(name, version, content, interest);
        self.send(route(), [Observation::Matched(object)]).await;
    }

    fn failing(&self) -> Option<String> {
        self.supervisor.0.lock().unwrap().error.clone()
    }

    /// Returns the event count of a rule, once the queue has had time to report it.
    async fn count_of(&self, rule: &str) -> Option<u64> {
        tokio::time::sleep(Duration::from_secs(1)).await;
        Some(self.supervisor.0.lock().unwrap().counts.get(rule)?.0)
    }

    /// Returns the numbers of mirrored objects and of areas that are behind.
    async fn sizes(&self) -> (u64, u64) {
        let state = self.state().await;
        let number = |key: &str| state[key].as_u64().unwrap();
        (number("objects"), number("behind"))
    }

    async fn expect_events(&self, expected: &[&str]) {
        eventually(|| self.sink.events(), |events| *events == expected).await;
    }

    async fn state(&self) -> Value {
        self.queue.send(Snapshot).await.unwrap()
    }

    async fn end(self) {
        assert!(stop(&self.queue, Duration::from_secs(10)).await);
        assert_eq!(self.registry.ended(Duration::from_secs(1)).await, Ok(()));
        tokio::time::resume();
    }
}

async fn eventually<T: std::fmt::Debug>(probe: impl Fn() -> T, expected: impl Fn(&T) -> bool) -> T {
    WAIT.until(|| std::future::ready(probe()), expected).await
}

/// Returns a wait for the status of a rule, which takes a request per probe.
fn status_wait(seconds: u64) -> Wait {
    Wait::new(Duration::from_secs(seconds), Duration::from_millis(100))
}
