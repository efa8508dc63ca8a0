//! Sources and agents on a bus.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use muster_api::ClusterName;
use muster_cloudevents::bus::{
    Bus, BusEvent, Connection, Loopback, Publish, PublishError, Publisher, Session,
};
use muster_cloudevents::client::{
    AgentClient, AgentEntry, AgentStore, ClientOptions, ConnectionState, ReadError, SourceClient,
    SourceEntry, SourceStore, SpecOutcome, StatusOutcome, Subscription, WriteError,
};
use muster_cloudevents::protocol::StatusMeta;
use muster_cloudevents::resync::{ResourceVersion, ResourceVersions, StatusHash, StatusHashes};
use muster_cloudevents::{
    Action, Agent, Dialect, Event, Outgoing, Source, ToAgent, ToSource, Topics,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use tokio::sync::Semaphore;

#[path = "support/flaky.rs"]
mod flaky;
#[path = "support/things.rs"]
mod things;

use flaky::Flaky;
use things::{Codec, Store, Thing, codec, is_done, outcome, store, thing, work};

/// The crate's example, run as a test.
#[path = "../examples/greetings.rs"]
#[allow(clippy::print_stdout, reason = "it is an example")]
mod greetings;

#[test]
fn the_example_runs_to_completion() {
    greetings::main().unwrap();
}

const DEADLINE: Duration = Duration::from_secs(600);

fn options() -> ClientOptions {
    ClientOptions {
        resync_interval: Some(Duration::from_secs(10)),
        ..ClientOptions::default()
    }
}

fn source(id: &str, store: &Arc<Store>) -> SourceClient<Codec, Store> {
    let source = Source::new(id, Dialect::Enhancement, codec()).unwrap();
    SourceClient::new(source, Arc::clone(store), options())
}

fn agent_of<S: AgentStore<Resource = Thing>>(
    cluster: &str,
    store: &Arc<S>,
) -> AgentClient<Codec, S> {
    let agent = Agent::new(cluster, cluster, Dialect::Enhancement, codec()).unwrap();
    AgentClient::new(agent, Arc::clone(store), options())
}

/// An agent that runs until it is dropped.
struct RunningAgent {
    store: Arc<Store>,
    client: AgentClient<Codec, Store>,
    worker: tokio::task::JoinHandle<()>,
    _subscription: Subscription,
}

impl RunningAgent {
    fn new(bus: &dyn Bus, cluster: &str, store: &Arc<Store>) -> Self {
        let client = agent_of(cluster, store);
        Self {
            store: Arc::clone(store),
            worker: tokio::spawn(work(client.clone(), Arc::clone(store))),
            _subscription: client.subscribe(bus),
            client,
        }
    }
}

impl Drop for RunningAgent {
    fn drop(&mut self) {
        self.worker.abort();
    }
}

/// Waits until the store satisfies a condition.
async fn until(store: &Store, what: &str, holds: impl Fn(&Store) -> bool) {
    let mut changes = store.changes();
    let wait = async {
        while !holds(store) {
            changes.changed().await.unwrap();
        }
    };
    let done = tokio::time::timeout(DEADLINE, wait).await;
    assert!(done.is_ok(), "{what}: {:#?}", store.list());
}

const CLUSTERS: [&str; 3] = ["edge-a", "edge-b", "edge-c"];

/// Messages are lost, duplicated, delayed and reordered, acknowledgements are lost, and agents
/// restart with or without their state. Each cluster must end up with exactly the desired
/// resources, and the source with their statuses.
#[tokio::test(start_paused = true)]
async fn clients_converge_over_a_flaky_bus() {
    let mut faults = 0;
    for seed in 0..24 {
        faults += converge(seed).await;
    }
    assert!(faults > 1_000, "{faults}");
}

async fn converge(seed: u64) -> usize {
    let mut random = StdRng::seed_from_u64(seed);
    let bus = Flaky::new(Loopback::new(), seed);
    let desired = store();
    let hub = source("hub", &desired);
    let _subscription = hub.subscribe(&bus);
    let mut agents: BTreeMap<_, _> = CLUSTERS
        .into_iter()
        .map(|cluster| (cluster, RunningAgent::new(&bus, cluster, &store())))
        .collect();
    let mut deleted = Vec::new();
    for step in 0..150 {
        let uid = format!("thing-{}", random.random_range(0..30));
        match random.random_range(0..20) {
            0..6 if desired.document(&uid).is_none() && !deleted.contains(&uid) => {
                let cluster = CLUSTERS.choose(&mut random).unwrap();
                desired.put(thing(&uid, cluster));
                hub.created(&uid);
            }
            0..15 => {
                if desired.set_spec(&uid, format!("{uid}, step {step}")) {
                    hub.changed(&uid);
                }
            }
            15..18 => {
                if desired.delete(&uid) {
                    deleted.push(uid.clone());
                    hub.changed(&uid);
                }
            }
            kind => {
                let cluster = CLUSTERS.choose(&mut random).unwrap();
                let old = agents.remove(cluster).unwrap();
                let local = Arc::clone(&old.store);
                drop(old);
                let local = if kind == 18 { local } else { store() };
                agents.insert(cluster, RunningAgent::new(&bus, cluster, &local));
            }
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..20))).await;
    }
    let faults = bus.calm();
    until(&desired, &format!("seed {seed}"), is_done).await;
    // In-flight messages and two rounds of resyncs change nothing.
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_secs(25)).await;
        for uid in &deleted {
            assert!(
                desired.document(uid).is_none(),
                "seed {seed}: {uid} is back"
            );
        }
        for (cluster, agent) in &agents {
            let uids = |store: &Store| -> Vec<_> {
                let things = store.list().into_iter();
                let here = things.filter(|thing| thing.cluster == *cluster);
                here.map(|thing| thing.uid.clone()).collect()
            };
            assert_eq!(uids(&agent.store), uids(&desired), "seed {seed}: {cluster}");
            assert_eq!(agent.client.waiting(), 0);
        }
        assert!(is_done(&desired));
        assert_eq!(hub.waiting(), 0);
    }
    faults
}

/// A client that the test drives by hand.
struct RawClient {
    connection: Connection,
}

impl RawClient {
    fn open(bus: &dyn Bus, filters: &[&str]) -> Self {
        let filters = filters.iter().map(|filter| (*filter).to_owned()).collect();
        let will = None;
        let connection = bus.open(Session { filters, will });
        Self { connection }
    }

    async fn send(&self, outgoing: Outgoing) {
        self.connection.publisher.publish(outgoing).await.unwrap();
    }

    async fn next(&mut self) -> (String, muster_cloudevents::Message) {
        loop {
            let event = tokio::time::timeout(DEADLINE, self.connection.events.recv()).await;
            if let BusEvent::Message(mut delivery) = event.unwrap().unwrap() {
                return (delivery.topic.clone(), delivery.take());
            }
        }
    }

    /// Waits for the next status from an agent.
    async fn status(&mut self, decoder: &Source<Codec>) -> Thing {
        loop {
            let (topic, message) = self.next().await;
            if let ToSource::Status { resource, .. } = decoder.receive(&topic, message).unwrap() {
                return *resource;
            }
        }
    }

    /// Waits for the next status resync request.
    async fn resync_request(&mut self, decoder: &Agent<Codec>) {
        loop {
            let (topic, message) = self.next().await;
            if matches!(
                decoder.receive(&topic, message),
                Ok(ToAgent::ResyncRequest { .. })
            ) {
                return;
            }
        }
    }

    async fn spec(&mut self, decoder: &Agent<Codec>) -> Thing {
        loop {
            let (topic, message) = self.next().await;
            if let ToAgent::Spec(thing) = decoder.receive(&topic, message).unwrap() {
                return *thing;
            }
        }
    }
}

fn hub(id: &str) -> Source<Codec> {
    Source::new(id, Dialect::Enhancement, codec()).unwrap()
}

fn edge(cluster: &str) -> Agent<Codec> {
    Agent::new(cluster, cluster, Dialect::Enhancement, codec()).unwrap()
}

fn version(thing: &Thing, version: i64) -> Thing {
    let thing = thing.clone();
    Thing { version, ..thing }
}

/// A late update does not undo a deletion, a duplicate changes nothing, and an older version never
/// replaces a newer one.
#[tokio::test(start_paused = true)]
async fn an_agent_ignores_stale_and_duplicate_specs() {
    let (bus, local, hub) = (Loopback::new(), store(), hub("hub"));
    let client = agent_of("edge-a", &local);
    let mut wire = RawClient::open(&bus, &["/sources/hub/clusters/+/status"]);
    let _subscription = client.subscribe(&bus);
    let first = thing("one", "edge-a");
    let send = |thing: &Thing| hub.send(Action::UpdateRequest, thing).unwrap();
    wire.send(send(&version(&first, 5))).await;
    until(&local, "stored", |store| store.document("one").is_some()).await;
    let revision = *local.changes().borrow();
    for _ in 0..5 {
        wire.send(send(&version(&first, 5))).await;
    }
    wire.send(send(&version(&first, 4))).await;
    wire.send(send(&thing("two", "edge-a"))).await;
    until(&local, "stored", |store| store.document("two").is_some()).await;
    assert_eq!(*local.changes().borrow(), revision + 1);
    assert_eq!(local.document("one").unwrap().version, 5);
    let mut deleted = first.clone();
    deleted.deleting = Some(Timestamp::UNIX_EPOCH);
    wire.send(send(&deleted)).await;
    wire.send(send(&version(&first, 9))).await;
    wire.send(send(&thing("three", "edge-a"))).await;
    until(&local, "stored", |store| store.document("three").is_some()).await;
    assert!(local.document("one").unwrap().deleting.is_some());
    local.set_gone("one");
    client.changed("one");
    assert!(wire.status(&hub).await.gone);
    until(&local, "reported", |store| store.document("one").is_none()).await;
}

/// sdk-go gives a recreated resource the same UID and version, so only the event tells them apart.
#[tokio::test(start_paused = true)]
async fn a_repeated_event_does_not_bring_back_a_deleted_resource() {
    let (bus, local, hub) = (Loopback::new(), store(), hub("hub"));
    let client = agent_of("edge-a", &local);
    let wire = RawClient::open(&bus, &[]);
    let _subscription = client.subscribe(&bus);
    let send = |thing: &Thing| hub.send(Action::UpdateRequest, thing).unwrap();
    let mut one = thing("one", "edge-a");
    let (original, recreation) = (send(&one), send(&one));
    wire.send(original.clone()).await;
    one.deleting = Some(Timestamp::UNIX_EPOCH);
    wire.send(send(&one)).await;
    let is_deleting = |store: &Store| {
        store
            .document("one")
            .is_some_and(|it| it.deleting.is_some())
    };
    until(&local, "deleting", is_deleting).await;
    local.set_gone("one");
    client.changed("one");
    until(&local, "reported", |store| store.document("one").is_none()).await;

    wire.send(original).await;
    wire.send(send(&thing("two", "edge-a"))).await;
    until(&local, "stored", |store| store.document("two").is_some()).await;
    assert!(local.document("one").is_none());
    wire.send(recreation).await;
    until(&local, "stored", |store| store.document("one").is_some()).await;
}

/// This includes deletions of unknown resources.
#[tokio::test(start_paused = true)]
async fn each_deletion_is_answered() {
    let (bus, local, hub) = (Loopback::new(), store(), hub("hub"));
    let client = agent_of("edge-a", &local);
    let mut wire = RawClient::open(&bus, &["/sources/hub/clusters/+/status"]);
    let _subscription = client.subscribe(&bus);
    let mut deleted = thing("one", "edge-a");
    deleted.deleting = Some(Timestamp::UNIX_EPOCH);
    for _ in 0..3 {
        let deletion = hub.send(Action::DeleteRequest, &deleted).unwrap();
        wire.send(deletion).await;
        let reported = wire.status(&hub).await;
        assert_eq!((reported.uid.as_str(), reported.gone), ("one", true));
    }
    assert_eq!(local.list(), []);
}

/// Sources that share an agent are isolated, even if one ID is a prefix of the other.
#[tokio::test(start_paused = true)]
async fn sources_cannot_modify_each_others_resources() {
    let bus = Loopback::new();
    let stores = [store(), store()];
    let hubs = [source("hub1", &stores[0]), source("hub10", &stores[1])];
    stores[0].put(thing("one", "edge-a"));
    stores[1].put(thing("two", "edge-a"));
    let _subscriptions: Vec<_> = hubs.iter().map(|hub| hub.subscribe(&bus)).collect();
    let edge = RunningAgent::new(&bus, "edge-a", &store());
    until(&stores[0], "first", is_done).await;
    until(&stores[1], "second", is_done).await;
    // Resync in both directions. Each source gets only its own statuses.
    edge.client.resync().await.unwrap();
    hubs[0].resync("edge-a").await.unwrap();
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(edge.store.list().len(), 2);
    assert!(is_done(&stores[0]) && is_done(&stores[1]));
    // Events for another source's resource are ignored.
    let mut stolen = thing("two", "edge-a");
    stolen.version = 7;
    hubs[0]
        .publish(Action::UpdateRequest, &stolen)
        .await
        .unwrap();
    stolen.deleting = Some(Timestamp::UNIX_EPOCH);
    hubs[0]
        .publish(Action::DeleteRequest, &stolen)
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let two = edge.store.document("two").unwrap();
    assert_eq!((two.version, two.source.as_deref()), (1, Some("hub10")));
    assert_eq!(two.deleting, None);
}

#[tokio::test(start_paused = true)]
async fn a_source_stores_only_newer_statuses() {
    let (bus, desired, edge) = (Loopback::new(), store(), edge("edge-a"));
    desired.put(thing("one", "edge-a"));
    let client = source("hub", &desired);
    let _subscription = client.subscribe(&bus);
    let mut wire = RawClient::open(&bus, &["/sources/+/clusters/edge-a/spec"]);
    let ids: Vec<_> = (0..3).map(|_| edge.next_sequence_id()).collect();
    let send = |uid: &str, status: usize, id: &str| {
        let mut thing = thing(uid, "edge-a");
        thing.source = Some("hub".to_owned());
        thing.status = Some(status.to_string());
        edge.send(Action::UpdateRequest, id, &thing).unwrap()
    };
    let before = *desired.changes().borrow();
    for index in [1, 2, 0, 2] {
        wire.send(send("one", index, &ids[index])).await;
    }
    // A status for an unknown resource triggers its deletion.
    wire.send(send("orphan", 0, &ids[0])).await;
    let orphan = wire.spec(&edge).await;
    assert_eq!((&*orphan.uid, orphan.deleting.is_some()), ("orphan", true));
    let one = desired.document("one").unwrap();
    assert_eq!(one.status.as_deref(), Some("2"));
    assert_eq!(*desired.changes().borrow(), before + 2);
    // A status from another cluster, or for a spec that was never sent, is ignored.
    let mut odd = send("one", 9, &edge.next_sequence_id());
    odd.topic = "/sources/hub/clusters/edge-b/status".to_owned();
    wire.send(odd).await;
    let mut later = thing("one", "edge-a");
    later.source = Some("hub".to_owned());
    later.version = 8;
    let id = edge.next_sequence_id();
    wire.send(edge.send(Action::UpdateRequest, &id, &later).unwrap())
        .await;
    wire.send(send("orphan", 0, &ids[0])).await;
    wire.spec(&edge).await;
    assert_eq!(*desired.changes().borrow(), before + 2);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_status_without_a_sequence_id_does_not_replace_a_newer_one() {
    let (bus, desired, edge) = (Loopback::new(), store(), edge("edge-a"));
    desired.put(thing("one", "edge-a"));
    let client = source("hub", &desired);
    let _subscription = client.subscribe(&bus);
    let mut wire = RawClient::open(&bus, &["/sources/+/clusters/edge-a/spec"]);
    let send = |uid: &str, status: &str| {
        let mut thing = thing(uid, "edge-a");
        thing.source = Some("hub".to_owned());
        thing.status = Some(status.to_owned());
        let sent = edge.send(Action::UpdateRequest, "1", &thing).unwrap();
        let mut event = Event::try_from(sent.message).unwrap();
        event.extensions.remove("sequenceid");
        let message = event.into();
        Outgoing { message, ..sent }
    };
    let status = || desired.document("one").unwrap().status.clone();
    let old = send("one", "old");
    // The deletion of the orphan shows that the others have been handled.
    for outgoing in [old.clone(), send("one", "new"), old, send("orphan", "")] {
        wire.send(outgoing).await;
    }
    wire.spec(&edge).await;
    assert_eq!(status().as_deref(), Some("new"));

    wire.send(send("one", "old")).await;
    until(&desired, "stored", |_| status().as_deref() == Some("old")).await;
}

/// Matching hashes get no response. An empty list requests every status once, and does not block
/// concurrent changes.
#[tokio::test(start_paused = true)]
async fn a_resync_sends_only_statuses_that_differ() {
    let (bus, local, hub) = (Loopback::new(), store(), hub("hub"));
    for index in 0..2_000 {
        let mut thing = thing(&format!("thing-{index:04}"), "edge-a");
        thing.source = Some("hub".to_owned());
        thing.status = Some("3.0 ünï".to_owned());
        local.put(thing);
    }
    let client = agent_of("edge-a", &local);
    let mut wire = RawClient::open(&bus, &["/sources/hub/clusters/+/status"]);
    let _subscription = client.subscribe(&bus);
    let hashes = {
        use muster_cloudevents::client::SourceStore;
        local.status_hashes("edge-a")
    };
    local.set_status("thing-0007", "changed".to_owned());
    for request in hub.resync_requests("edge-a", hashes).unwrap() {
        wire.send(request).await;
    }
    let reported = wire.status(&hub).await;
    assert_eq!(&*reported.uid, "thing-0007");
    for request in hub.resync_requests("", StatusHashes::default()).unwrap() {
        wire.send(request).await;
    }
    wire.send(
        hub.send(Action::CreateRequest, &thing("new", "edge-a"))
            .unwrap(),
    )
    .await;
    until(&local, "stored", |store| store.document("new").is_some()).await;
    let mut reported: Vec<String> = Vec::new();
    while reported.len() < 2_000 {
        reported.push(wire.status(&hub).await.uid);
    }
    reported.sort();
    reported.dedup();
    assert_eq!(reported.len(), 2_000);
}

/// A store whose writes can be made to fail.
struct FailingStore {
    store: Arc<Store>,
    /// If set, a write ends in the background, when it gets a permit. It fails once this is closed.
    commits: Option<Arc<Semaphore>>,
    failing: AtomicBool,
    refused: AtomicUsize,
}

impl AgentStore for FailingStore {
    type Resource = Thing;

    fn entries(&self) -> Vec<AgentEntry> {
        self.store.entries()
    }

    fn find(&self, uid: &str) -> Option<AgentEntry> {
        AgentStore::find(&*self.store, uid)
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<Thing>>, ReadError> {
        AgentStore::get(&*self.store, uid).await
    }

    fn status_hash(&self, uid: &str) -> String {
        self.store.status_hash(uid)
    }

    async fn store_spec(&self, thing: Thing) -> Result<SpecOutcome, WriteError> {
        if self.failing.load(Ordering::SeqCst) {
            self.refused.fetch_add(1, Ordering::SeqCst);
            return Err(WriteError::new("no space left on device"));
        }
        let outcome = self.store.store_spec(thing).await?;
        let Some(commits) = self.commits.clone() else {
            return Ok(outcome);
        };
        Ok(SpecOutcome::Storing(tokio::spawn(async move {
            commits.acquire().await.map_err(WriteError::new)?.forget();
            Ok(())
        })))
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_failure_triggers_a_resync() {
    let (bus, desired) = (Loopback::new(), store());
    desired.put(thing("one", "edge-a"));
    let client = source("hub", &desired);
    let _subscription = client.subscribe(&bus);
    let full = Arc::new(FailingStore {
        store: store(),
        commits: None,
        failing: AtomicBool::new(true),
        refused: AtomicUsize::new(0),
    });
    let options = ClientOptions {
        resync_interval: None,
        ..ClientOptions::default()
    };
    let agent = AgentClient::new(edge("edge-a"), Arc::clone(&full), options);
    let _agent = agent.subscribe(&bus);
    tokio::time::sleep(Duration::from_secs(100)).await;
    let refused = full.refused.load(Ordering::SeqCst);
    assert!((5..20).contains(&refused), "with backoff: {refused}");
    full.failing.store(false, Ordering::SeqCst);
    until(&full.store, "kept", |store| store.document("one").is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn a_bounded_number_of_specs_wait_for_their_commit_together() {
    let (bus, desired, commits) = (Loopback::new(), store(), Arc::new(Semaphore::new(0)));
    let slow = Arc::new(FailingStore {
        store: store(),
        commits: Some(Arc::clone(&commits)),
        failing: AtomicBool::new(false),
        refused: AtomicUsize::new(0),
    });
    let options = ClientOptions {
        resync_interval: None,
        ..ClientOptions::default()
    };
    let agent = AgentClient::new(edge("edge-a"), Arc::clone(&slow), options);
    let client = source("hub", &desired);
    let _subscriptions = [agent.subscribe(&bus), client.subscribe(&bus)];
    let stored_when_idle = async || {
        tokio::time::sleep(Duration::from_secs(100)).await;
        slow.entries().len()
    };
    assert_eq!(stored_when_idle().await, 0);

    for uid in (0..90).map(|number| format!("thing-{number}")) {
        desired.put(thing(&uid, "edge-a"));
        client.created(&uid);
    }
    assert_eq!(stored_when_idle().await, 64);
    commits.add_permits(10);
    assert_eq!(stored_when_idle().await, 74);

    let mut wire = RawClient::open(&bus, &["/sources/clusters/edge-a/specresync"]);
    commits.close();
    assert_eq!(stored_when_idle().await, 90);
    wire.next().await; // the failed writes cause a resync request
}

/// A bus whose broker refuses some messages.
struct Refusing {
    inner: Loopback,
    refusals: Arc<AtomicUsize>,
    /// Number of permanently refused attempts.
    tries: Arc<AtomicUsize>,
}

struct RefusingPublisher {
    inner: Publisher,
    refusals: Arc<AtomicUsize>,
    tries: Arc<AtomicUsize>,
}

impl Publish for RefusingPublisher {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        async move {
            let topic = outgoing.topic.clone();
            let task = muster_watchdog::current().expect("publishing runs in a watched task");
            assert_eq!(task.role(), "EventClient");
            let bytes = outgoing.message.payload.len();
            if bytes > 1_000 {
                self.tries.fetch_add(1, Ordering::SeqCst);
                return Err(PublishError::Refused {
                    topic,
                    reason: "PacketTooLarge".to_owned(),
                    permanent: true,
                });
            }
            let left = self
                .refusals
                .fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
                    left.checked_sub(1)
                });
            if left.is_ok() {
                let reason = "quota exceeded".to_owned();
                return Err(PublishError::Refused {
                    topic,
                    reason,
                    permanent: false,
                });
            }
            // Presence messages are retained.
            if retain {
                return self.inner.publish_retained(outgoing).await;
            }
            self.inner.publish(outgoing).await
        }
        .boxed()
    }
}

impl Bus for Refusing {
    fn open(&self, session: Session) -> Connection {
        let Connection { publisher, events } = self.inner.open(session);
        let publisher = Publisher::new(RefusingPublisher {
            inner: publisher,
            refusals: Arc::clone(&self.refusals),
            tries: Arc::clone(&self.tries),
        });
        Connection { publisher, events }
    }
}

/// Temporary refusals are retried, and permanent ones do not block other resources.
#[tokio::test(start_paused = true)]
async fn a_refused_message_does_not_block_others() {
    let bus = Refusing {
        inner: Loopback::new(),
        refusals: Arc::new(AtomicUsize::new(5)),
        tries: Arc::default(),
    };
    let desired = store();
    let mut large = thing("large", "edge-a");
    large.spec = Some("x".repeat(2_000));
    desired.put(large);
    desired.put(thing("small", "edge-a"));
    let client = source("hub", &desired);
    let mut wire = RawClient::open(&bus.inner, &["/sources/hub/clusters/+/spec"]);
    let _subscription = client.subscribe(&bus);
    client.created("large");
    client.created("small");
    assert_eq!(wire.spec(&edge("edge-a")).await.uid, "small");
    assert_eq!(bus.refusals.load(Ordering::SeqCst), 0);
    let mut state = client.state();
    let subscribed = |state: &ConnectionState| *state == ConnectionState::Subscribed;
    state.wait_for(subscribed).await.unwrap();
    let mut changes = client.state();
    assert_eq!(*changes.borrow_and_update(), ConnectionState::Subscribed);
    // The large resource is not retried for half an hour, even if an agent requests it.
    let tries = || bus.tries.load(Ordering::SeqCst);
    assert_eq!(tries(), 1);
    let nothing = ResourceVersions::default();
    for _ in 0..29 {
        for request in edge("edge-a").resync_requests(&nothing).unwrap() {
            wire.send(request).await;
        }
        assert_eq!(wire.spec(&edge("edge-a")).await.uid, "small");
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
    assert_eq!(tries(), 1);
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(tries(), 2);
    // It is sent once it shrinks.
    desired.set_spec("large", "less".to_owned());
    client.changed("large");
    assert_eq!(wire.spec(&edge("edge-a")).await.version, 2);
    assert_eq!(tries(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_temporarily_refused_message_is_retried_once_a_minute() {
    let bus = Refusing {
        inner: Loopback::new(),
        refusals: Arc::default(),
        tries: Arc::default(),
    };
    let desired = store();
    let options = ClientOptions {
        resync_interval: None,
        ..options()
    };
    let client = SourceClient::new(hub("hub"), Arc::clone(&desired), options);
    let _subscription = client.subscribe(&bus);
    let minute = Duration::from_secs(60);
    tokio::time::sleep(minute).await;
    bus.refusals.store(usize::MAX, Ordering::SeqCst);
    desired.put(thing("one", "edge-a"));
    client.created("one");
    tokio::time::sleep(5 * minute).await;
    let before = bus.refusals.load(Ordering::SeqCst);
    tokio::time::sleep(10 * minute).await;
    assert_eq!(before - bus.refusals.load(Ordering::SeqCst), 10);
}

/// Covers an agent whose clock was set back and one that uses another node ID.
#[tokio::test(start_paused = true)]
async fn a_restarted_sequence_is_accepted_after_a_resync() {
    const FIRST: i64 = 2_126_424_645_732_143_104 + 100;
    let ten_minutes_back = FIRST - (600_000 << 22);
    let another_node = (FIRST & !(1023 << 12)) | (5 << 12);
    for back in [ten_minutes_back, another_node] {
        let (bus, desired) = (Loopback::new(), store());
        desired.put(thing("one", "edge-a"));
        let options = ClientOptions {
            resync_interval: None,
            ..ClientOptions::default()
        };
        let client = SourceClient::new(hub("hub"), Arc::clone(&desired), options);
        let mut wire = RawClient::open(&bus, &["/sources/+/clusters/statusresync"]);
        let _subscription = client.subscribe(&bus);
        let agent = edge("edge-a");
        wire.resync_request(&agent).await;
        let status = |action: Action, id: i64, text: &str| {
            let mut thing = thing("one", "edge-a");
            thing.source = Some("hub".to_owned());
            thing.status = Some(text.to_owned());
            agent.send(action, &id.to_string(), &thing).unwrap()
        };
        let is = |text: &'static str| {
            move |store: &Store| store.list()[0].status.as_deref() == Some(text)
        };
        wire.send(status(Action::UpdateRequest, FIRST, "first"))
            .await;
        until(&desired, "first", is("first")).await;
        wire.send(status(Action::UpdateRequest, back, "second"))
            .await;
        wire.resync_request(&agent).await;
        assert!(is("first")(&desired));
        // An older response is ignored.
        wire.send(status(Action::ResyncResponse, back - 1, "old"))
            .await;
        wire.send(status(Action::ResyncResponse, back + 1, "second"))
            .await;
        until(&desired, "second", |store| !is("first")(store)).await;
        assert!(is("second")(&desired), "{:?}", desired.list());
        wire.send(status(Action::UpdateRequest, back + 2, "third"))
            .await;
        until(&desired, "third", is("third")).await;
        // The source resyncs only once each time the sequence falls behind.
        wire.send(status(Action::UpdateRequest, back - 7, "late"))
            .await;
        wire.resync_request(&agent).await;
        for id in 0..5 {
            wire.send(status(Action::ResyncResponse, back - 10 - id, "later"))
                .await;
        }
        let more =
            tokio::time::timeout(Duration::from_secs(300), wire.resync_request(&agent)).await;
        assert!(more.is_err(), "asked again");
        assert!(is("third")(&desired));
    }
}

/// A request that names no cluster gets no answer.
#[test]
fn events_without_a_cluster_are_dropped() {
    let topics = Topics {
        source_events: "sources/hub/clusters/+/sourceevents".to_owned(),
        agent_events: "sources/hub/clusters/+/agentevents".to_owned(),
        source_broadcast: Some("sources/hub/sourcebroadcast".to_owned()),
        agent_broadcast: Some("clusters/+/agentbroadcast".to_owned()),
    };
    let dialect = Dialect::SdkGo(topics);
    let hub = Source::new("hub", dialect.clone(), codec()).unwrap();
    let agent = Agent::new("edge-a", "edge-a", dialect, codec()).unwrap();
    let spec = hub
        .send(Action::CreateRequest, &thing("one", "edge-a"))
        .unwrap();
    let request = hub
        .resync_requests("edge-a", StatusHashes::default())
        .unwrap()
        .remove(0);
    let broadcast = hub
        .resync_requests("", StatusHashes::default())
        .unwrap()
        .remove(0);
    for outgoing in [spec, request, broadcast] {
        let topic = outgoing.topic.clone();
        assert!(agent.receive(&topic, outgoing.message.clone()).is_ok());
        let mut unaddressed = outgoing.message.clone();
        unaddressed
            .properties
            .retain(|(name, _)| name != "ce-clustername");
        let dropped = agent.receive(&topic, unaddressed).unwrap_err();
        assert_eq!(dropped.reason(), "extension", "{topic}");
        let mut misrouted = outgoing.message;
        for (name, value) in &mut misrouted.properties {
            if name == "ce-clustername" {
                "edge-b".clone_into(value);
            }
        }
        let dropped = agent.receive(&topic, misrouted).unwrap_err();
        assert_eq!(dropped.reason(), "elsewhere", "{topic}");
    }
}

/// This includes agents that connected earlier and agents that crashed.
#[tokio::test(start_paused = true)]
async fn a_source_tracks_agent_presence() {
    let (bus, desired) = (Loopback::new(), store());
    let edge_a = RunningAgent::new(&bus, "edge-a", &store());
    let _edge_b = RunningAgent::new(&bus, "edge-b", &store());
    tokio::time::sleep(Duration::from_secs(1)).await;
    let client = source("hub", &desired);
    let _subscription = client.subscribe(&bus);
    let is = |cluster: &'static str, connected: bool| {
        move |store: &Store| store.is_connected(cluster) == Some(connected)
    };
    until(&desired, "a is there", is("edge-a", true)).await;
    until(&desired, "b is there", is("edge-b", true)).await;
    drop(edge_a);
    until(&desired, "a is gone", is("edge-a", false)).await;
    assert_eq!(desired.is_connected("edge-b"), Some(true));
    assert_eq!(desired.is_connected("edge-c"), None);
}

/// Any event marks a source as online, until it announces that it is offline.
#[tokio::test(start_paused = true)]
async fn an_agent_tracks_source_presence() {
    let (bus, local) = (Loopback::new(), store());
    let client = agent_of("edge-a", &local);
    let mut seen_since = client.source_seen_since();
    let _agent = client.subscribe(&bus);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(
        *seen_since.borrow_and_update(),
        None,
        "no source has published yet"
    );
    let source = source("hub", &store());
    let subscription = source.subscribe(&bus);
    seen_since.wait_for(Option::is_some).await.unwrap();
    drop(subscription);
    seen_since.wait_for(Option::is_none).await.unwrap();
    let hub = hub("other");
    let wire = RawClient::open(&bus, &[]);
    wire.send(
        hub.send(Action::CreateRequest, &thing("one", "edge-a"))
            .unwrap(),
    )
    .await;
    seen_since.wait_for(Option::is_some).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_agent_is_behind_after_a_spec_that_was_held_up() {
    let (bus, local) = (Loopback::new(), store());
    let client = agent_of("edge-a", &local);
    let _agent = client.subscribe(&bus);
    let lag = client.lag();
    assert_eq!(lag.caught_up().now_or_never(), Some(()));
    let spec = hub("hub").send(Action::CreateRequest, &thing("one", "edge-a"));
    let mut spec = spec.unwrap();
    let mut properties = spec.message.properties.iter_mut();
    let time = properties.find(|it| it.0 == "ce-time").unwrap();
    time.1 = Timestamp::UNIX_EPOCH.to_string();
    RawClient::open(&bus, &[]).send(spec).await;
    until(&local, "it is stored", |it| !it.list().is_empty()).await;
    assert_eq!(lag.caught_up().now_or_never(), None);
    lag.caught_up().await;
}

/// Every agent gets a broadcast, so a fleet that connects would cost its size squared.
#[tokio::test(start_paused = true)]
async fn a_source_does_not_broadcast_its_presence_for_each_agent() {
    let bus = Loopback::new();
    let mut wire = RawClient::open(&bus, &["/sources/hub/clusters/presence"]);
    let _subscription = source("hub", &store()).subscribe(&bus);
    wire.next().await;
    for cluster in CLUSTERS {
        let agent = RunningAgent::new(&bus, cluster, &store());
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(agent.client.source_seen_since().borrow().is_some());
    }
    assert_eq!(wire.next().now_or_never().map(|(topic, _)| topic), None);
}

/// The deletion can be queued before the client subscribes.
#[tokio::test(start_paused = true)]
async fn orphans_are_deleted_from_their_cluster() {
    let (bus, desired) = (Loopback::new(), store());
    let client = source("hub", &desired);
    let one = ResourceVersion {
        id: "one".into(),
        version: 3,
    };
    client.forget("edge-a", &one);
    desired.put(thing("two", "edge-a"));
    // This resource is in the store, so it must not be deleted.
    let two = ResourceVersion {
        id: "two".into(),
        ..one.clone()
    };
    client.forget("edge-a", &two);
    assert_eq!(client.waiting(), 2);
    assert_eq!(*client.state().borrow(), ConnectionState::Connecting);
    let error = client.resync("edge-a").await.unwrap_err();
    assert_eq!(error.to_string(), "the cloudevents client is not ready");
    let mut wire = RawClient::open(&bus, &["/sources/hub/clusters/+/spec"]);
    let _subscription = client.subscribe(&bus);
    let gone = wire.spec(&edge("edge-a")).await;
    assert_eq!((&*gone.uid, gone.version), ("one", 3));
    assert!(gone.deleting.is_some());
    let versions = vec![one, two];
    for request in edge("edge-a")
        .resync_requests(&ResourceVersions { versions })
        .unwrap()
    {
        wire.send(request).await;
    }
    assert_eq!(
        wire.spec(&edge("edge-a")).await.uid,
        "one",
        "two is up to date"
    );
}

#[tokio::test(start_paused = true)]
async fn the_state_is_refused_until_a_resync_request_succeeds() {
    let bus = Refusing {
        inner: Loopback::new(),
        refusals: Arc::new(AtomicUsize::new(4)),
        tries: Arc::default(),
    };
    let client = source("hub", &store());
    let _subscription = client.subscribe(&bus);
    let mut state = client.state();
    let refused = |state: &ConnectionState| matches!(state, ConnectionState::Refused { .. });
    let refused = format!("{:?}", *state.wait_for(refused).await.unwrap());
    assert!(refused.contains("quota exceeded"), "{refused}");
    let subscribed = |state: &ConnectionState| *state == ConnectionState::Subscribed;
    state.wait_for(subscribed).await.unwrap();
    assert_eq!(bus.refusals.load(Ordering::SeqCst), 0);
}

/// The agent has more resources than fit into one message.
#[tokio::test(start_paused = true)]
async fn a_multipart_resync_request_is_answered_as_one() {
    let (bus, desired, local) = (Loopback::new(), store(), store());
    for index in 0..7_000 {
        let uid = format!("{index:036}");
        let mut held = thing(&uid, "edge-a");
        held.source = Some("hub".to_owned());
        held.status = outcome(&held);
        local.put(held.clone());
        if index != 77 {
            desired.put(Thing {
                source: None,
                ..held
            });
        }
    }
    desired.set_spec(&format!("{:036}", 5), "changed".to_owned());
    let client = source("hub", &desired);
    let _subscription = client.subscribe(&bus);
    let mut wire = RawClient::open(&bus, &["/sources/hub/clusters/+/spec"]);
    let agent = agent_of("edge-a", &local);
    let _agent = agent.subscribe(&bus);
    let mut sent: Vec<(String, bool)> = Vec::new();
    for _ in 0..2 {
        let spec = wire.spec(&edge("edge-a")).await;
        sent.push((spec.uid, spec.deleting.is_some()));
    }
    sent.sort();
    let expected = [(format!("{:036}", 5), false), (format!("{:036}", 77), true)];
    assert_eq!(sent, expected);
    assert_eq!(client.waiting(), 0);
}

/// Starts a source whose broker accepts a resource and crashes before delivering it.
async fn source_after_crash(
    lossy: &Lossy,
    desired: &Arc<Store>,
) -> (SourceClient<Codec, Store>, Subscription) {
    let client = source("hub", desired);
    let subscription = client.subscribe(lossy);
    desired.put(thing("one", "edge-a"));
    client.created("one");
    while client.waiting() > 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    lossy.crash();
    let mut state = client.state();
    let lost = |state: &ConnectionState| matches!(state, ConnectionState::Lost { .. });
    state.wait_for(lost).await.unwrap();
    (client, subscription)
}

/// Not all agents would request the lost resource.
#[tokio::test(start_paused = true)]
async fn recent_messages_are_resent_after_a_broker_crash() {
    let (lossy, desired) = (Lossy::default(), store());
    let _source = source_after_crash(&lossy, &desired).await;
    let mut wire = RawClient::open(&lossy.inner, &["/sources/hub/clusters/+/spec"]);
    lossy.restart();
    assert_eq!(wire.spec(&edge("edge-a")).await.uid, "one");
}

/// Its first request reaches no one, so it repeats it when the source resyncs.
#[tokio::test(start_paused = true)]
async fn an_agent_that_reconnects_first_resyncs_again() {
    let (lossy, desired) = (Lossy::default(), store());
    let _source = source_after_crash(&lossy, &desired).await;
    let never = ClientOptions {
        resync_interval: None,
        ..ClientOptions::default()
    };
    let local = store();
    let agent = AgentClient::new(edge("edge-a"), Arc::clone(&local), never);
    let _agent = agent.subscribe(&lossy.inner);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(local.list(), []);
    // The source does not queue this resource.
    desired.put(thing("two", "edge-a"));
    lossy.restart();
    until(&local, "both", |store| store.list().len() == 2).await;
}

/// A bus that accepts and discards messages until it has crashed and restarted.
#[derive(Clone, Default)]
struct Lossy {
    inner: Loopback,
    state: Arc<tokio::sync::watch::Sender<u8>>,
}

impl Lossy {
    fn crash(&self) {
        self.state.send_replace(1);
    }

    fn restart(&self) {
        self.state.send_replace(2);
    }
}

struct LossyPublisher {
    inner: Publisher,
    state: tokio::sync::watch::Receiver<u8>,
}

impl Publish for LossyPublisher {
    fn publish(&self, outgoing: Outgoing, _: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        async move {
            let state = *self.state.borrow();
            match state {
                0 => Ok(()),
                1 => Err(PublishError::NotConnected),
                _ => self.inner.publish(outgoing).await,
            }
        }
        .boxed()
    }
}

impl Bus for Lossy {
    fn open(&self, session: Session) -> Connection {
        let (sender, events) = tokio::sync::mpsc::channel(100);
        let Connection {
            publisher,
            events: mut inner,
        } = self.inner.open(session);
        let mut state = self.state.subscribe();
        let publisher = Publisher::new(LossyPublisher {
            inner: publisher,
            state: state.clone(),
        });
        tokio::spawn(async move {
            sender.send(BusEvent::Subscribed).await.unwrap();
            state.wait_for(|state| *state == 1).await.unwrap();
            let reason = "died".to_owned();
            let retry_in = Duration::from_secs(1);
            sender
                .send(BusEvent::Lost { reason, retry_in })
                .await
                .unwrap();
            state.wait_for(|state| *state == 2).await.unwrap();
            // Discard the messages that arrived during the outage.
            while inner.try_recv().is_ok() {}
            sender.send(BusEvent::Subscribed).await.unwrap();
            while let Some(event) = inner.recv().await {
                if matches!(event, BusEvent::Message(_)) && sender.send(event).await.is_err() {
                    return;
                }
            }
        });
        Connection { publisher, events }
    }
}

/// A bus that drops some accepted messages, like a broker whose queue for a slow client overflows.
#[derive(Clone, Default)]
struct Dropping {
    inner: Loopback,
    accepted: Arc<[AtomicUsize; 2]>,
}

struct DroppingPublisher {
    inner: Publisher,
    accepted: Arc<[AtomicUsize; 2]>,
}

impl Publish for DroppingPublisher {
    fn publish(&self, outgoing: Outgoing, _: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        async move {
            // Drop only from the first burst of specs and statuses. Resync responses fit into the
            // queue, and requests do not queue up.
            let accepted = match outgoing.topic.rsplit('/').next() {
                Some("spec") => &self.accepted[0],
                Some("status") => &self.accepted[1],
                _ => return self.inner.publish(outgoing).await,
            };
            let number = accepted.fetch_add(1, Ordering::SeqCst);
            if number < 600 && number % 7 == 6 {
                return Ok(());
            }
            self.inner.publish(outgoing).await
        }
        .boxed()
    }
}

impl Bus for Dropping {
    fn open(&self, session: Session) -> Connection {
        let Connection { publisher, events } = self.inner.open(session);
        let publisher = Publisher::new(DroppingPublisher {
            inner: publisher,
            accepted: Arc::clone(&self.accepted),
        });
        Connection { publisher, events }
    }
}

/// Recovery needs neither a reconnect nor a periodic resync.
#[tokio::test(start_paused = true)]
async fn messages_dropped_by_a_full_queue_are_resynced_after_the_burst() {
    const THINGS: usize = 700;
    let bus = Dropping::default();
    let options = ClientOptions {
        resync_interval: None,
        ..ClientOptions::default()
    };
    let (desired, local) = (store(), store());
    let client = SourceClient::new(hub("hub"), Arc::clone(&desired), options);
    let _source = client.subscribe(&bus);
    let agent = AgentClient::new(edge("edge-a"), Arc::clone(&local), options);
    let _agent = agent.subscribe(&bus);
    tokio::time::sleep(Duration::from_secs(5)).await;
    for number in 0..THINGS {
        desired.put(thing(&format!("thing-{number}"), "edge-a"));
        client.changed(&format!("thing-{number}"));
    }
    until(&local, "all of them", |store| store.list().len() == THINGS).await;
    for number in 0..THINGS {
        local.set_status(&format!("thing-{number}"), "there".to_owned());
        agent.changed(&format!("thing-{number}"));
    }
    let all_reported = |store: &Store| {
        let there = |thing: &Arc<Thing>| thing.status.as_deref() == Some("there");
        store.list().iter().all(there)
    };
    until(&desired, "all reported", all_reported).await;
}

#[tokio::test(start_paused = true)]
async fn an_empty_agent_gets_its_specs_at_the_pace_of_its_statuses() {
    const THINGS: usize = 1_200;
    let (bus, desired, local) = (Loopback::new(), store(), store());
    for number in 0..THINGS {
        desired.put(thing(&format!("thing-{number}"), "edge-a"));
    }
    let (hub, agent) = (source("hub", &desired), agent_of("edge-a", &local));
    // The paused clock advances once nothing else can happen.
    let received = async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        local.list()
    };
    let _source = hub.subscribe(&bus);
    received().await;
    let _agent = agent.subscribe(&bus);
    let first = received().await;
    assert_eq!(first.len(), 500);

    for thing in &first[..30] {
        local.set_status(&thing.uid, "there".to_owned());
        agent.changed(&thing.uid);
    }
    assert_eq!(received().await.len(), 530);

    // Without statuses, the rest takes two timeouts, and no periodic resync.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(received().await.len(), THINGS);
}

#[tokio::test(start_paused = true)]
async fn a_requested_spec_is_not_sent_once_its_status_has_arrived() {
    let (bus, desired, local) = (Loopback::new(), store(), store());
    for number in 0..504 {
        desired.put(thing(&format!("thing-{number}"), "edge-a"));
    }
    let (hub, agent) = (source("hub", &desired), agent_of("edge-a", &local));
    // The paused clock advances once nothing else can happen.
    let settle = || tokio::time::sleep(Duration::from_millis(100));
    let _source = hub.subscribe(&bus);
    settle().await;
    let _agent = agent.subscribe(&bus);
    settle().await;
    let mut held = desired.list();
    held.retain(|thing| local.document(&thing.uid).is_none());
    assert_eq!(held.len(), 4);

    // The versions of a spec and of its status, whether it is being deleted, and whether it is sent.
    let cases = [
        (2, 2, false, false),
        (2, 1, false, true),
        (2, 2, true, true),
        (0, 0, false, true),
    ];
    for (thing, (current, reported, deleting, is_sent)) in held.iter().zip(cases) {
        desired.change(&thing.uid, |thing| {
            thing.version = current;
            thing.deleting = deleting.then_some(Timestamp::UNIX_EPOCH);
        });
        let (mut status, waiting) = (version(thing, reported), hub.waiting());
        status.source = Some("hub".to_owned());
        agent.publish(&status).await.unwrap();
        settle().await;
        assert_eq!(
            hub.waiting() == waiting,
            is_sent,
            "{current} {reported} {deleting}"
        );
    }
}

/// After a broker restart, the side that reconnected first repeats its request. The exchange must
/// not loop.
#[tokio::test(start_paused = true)]
async fn a_newly_connected_peer_triggers_a_resync() {
    let bus = Loopback::new();
    let options = ClientOptions {
        resync_interval: None,
        ..ClientOptions::default()
    };
    let (desired, local) = (store(), store());
    desired.put(thing("missed", "edge-a"));
    let agent = AgentClient::new(edge("edge-a"), Arc::clone(&local), options);
    let first = agent.subscribe(&bus);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let client = SourceClient::new(hub("hub"), Arc::clone(&desired), options);
    let subscription = client.subscribe(&bus);
    until(&local, "stored", |store| store.document("missed").is_some()).await;
    drop(subscription);
    // Now the source connects first.
    local.set_status("missed", "there".to_owned());
    let client = SourceClient::new(hub("hub"), Arc::clone(&desired), options);
    drop(first);
    let _subscription = client.subscribe(&bus);
    let mut wire = RawClient::open(
        &bus,
        &[
            "/sources/clusters/+/specresync",
            "/sources/+/clusters/statusresync",
        ],
    );
    tokio::time::sleep(Duration::from_secs(1)).await;
    let agent = AgentClient::new(edge("edge-a"), Arc::clone(&local), options);
    let _agent = agent.subscribe(&bus);
    let has_status = |store: &Store| {
        let status = store.document("missed").unwrap().status.clone();
        status.as_deref() == Some("there")
    };
    until(&desired, "reported", has_status).await;
    let mut requests = 0;
    while let Ok(next) = tokio::time::timeout(Duration::from_secs(60), wire.next()).await {
        drop(next);
        requests += 1;
    }
    assert!((3..20).contains(&requests), "{requests}");
}

/// The agent's retained presence arrives with the subscription, whose resync already covers it.
#[tokio::test(start_paused = true)]
async fn a_source_that_connects_last_sends_one_request_to_each_agent() {
    let (bus, desired, pause) = (Loopback::new(), store(), Duration::from_secs(1));
    desired.put(thing("known", "edge-a"));
    let agents = ["edge-a", "edge-b"].map(|cluster| agent_of(cluster, &store()).subscribe(&bus));
    let mut wire = RawClient::open(&bus, &["/sources/+/clusters/statusresync"]);
    tokio::time::sleep(pause).await;
    let _source = source("hub", &desired).subscribe(&bus);
    let mut requests = 0;
    while tokio::time::timeout(pause, wire.next()).await.is_ok() {
        requests += 1;
    }
    assert_eq!(requests, agents.len());
}

#[tokio::test(start_paused = true)]
async fn a_status_request_in_parts_triggers_one_spec_request() {
    use muster_cloudevents::resync::{StatusHash, StatusHashes};

    let (bus, local) = (Loopback::new(), store());
    let agent = agent_of("edge-a", &local);
    let _agent = agent.subscribe(&bus);
    let (source, pause) = (hub("hub"), Duration::from_secs(1));
    tokio::time::sleep(pause).await;
    let filters = source.filters().unwrap();
    let mut peer = RawClient::open(
        &bus,
        &filters.iter().map(String::as_str).collect::<Vec<_>>(),
    );

    let hashes = (0..3_000).map(|number| StatusHash {
        id: format!("{number:036}").into(),
        hash: "0".repeat(64),
    });
    let parts = source
        .resync_requests(
            "edge-a",
            StatusHashes {
                hashes: hashes.collect(),
            },
        )
        .unwrap();
    assert!(parts.len() > 2);
    for part in parts {
        peer.send(part).await;
        tokio::time::sleep(pause).await;
    }
    let mut requests = 0;
    while let Ok((topic, message)) = tokio::time::timeout(pause, peer.next()).await {
        let received = source.receive(&topic, message).unwrap();
        requests += usize::from(matches!(received, ToSource::ResyncRequest { .. }));
    }
    assert_eq!(requests, 1);
}

/// An agent asks when it connects, and again when the source asks for its statuses.
#[test]
fn spec_requests_whose_parts_alternate_are_both_received() {
    let versions = (0..10_000).map(|number| ResourceVersion {
        id: format!("{number:036}").into(),
        version: 1,
    });
    let own = ResourceVersions {
        versions: versions.collect(),
    };
    let agent = Agent::new("edge-a", "edge-a", Dialect::Enhancement, codec()).unwrap();
    let [first, second] = [(); 2].map(|()| agent.resync_requests(&own).unwrap());
    assert!(first.len() > 1);

    let (source, mut requests) = (hub("hub"), 0);
    for part in first.into_iter().zip(second).flat_map(<[_; 2]>::from) {
        let received = source.receive(&part.topic, part.message).unwrap();
        if let ToSource::ResyncRequest { reported, .. } = received {
            assert!(reported == own);
            requests += 1;
        }
    }
    assert_eq!(requests, 2);
}

/// A store whose hash of `slow` waits for the test.
struct SlowStore(Arc<Store>, Barrier);

impl AgentStore for SlowStore {
    type Resource = Thing;

    fn entries(&self) -> Vec<AgentEntry> {
        self.0.entries()
    }

    fn find(&self, uid: &str) -> Option<AgentEntry> {
        AgentStore::find(&*self.0, uid)
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<Thing>>, ReadError> {
        AgentStore::get(&*self.0, uid).await
    }

    fn status_hash(&self, uid: &str) -> String {
        if uid == "slow" {
            tokio::task::block_in_place(|| self.1.wait());
        }
        self.0.status_hash(uid)
    }

    async fn store_spec(&self, thing: Thing) -> Result<SpecOutcome, WriteError> {
        self.0.store_spec(thing).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spec_does_not_wait_for_the_answer_to_a_resync_request() {
    let (bus, slow) = (
        Loopback::new(),
        Arc::new(SlowStore(store(), Barrier::new(2))),
    );
    let agent = agent_of("edge-a", &slow);
    let _subscription = agent.subscribe(&bus);
    let mut state = agent.state();
    state
        .wait_for(|it| *it == ConnectionState::Subscribed)
        .await
        .unwrap();
    let mut hub = bus.open(Session {
        filters: Vec::new(),
        will: None,
    });
    hub.events.recv().await.unwrap();

    let source = Source::new("hub", Dialect::Enhancement, codec()).unwrap();
    let hashes = vec![StatusHash {
        id: "slow".into(),
        hash: String::new(),
    }];
    let mut messages = source
        .resync_requests("edge-a", StatusHashes { hashes })
        .unwrap();
    messages.push(
        source
            .send(Action::CreateRequest, &thing("new", "edge-a"))
            .unwrap(),
    );
    for message in messages {
        hub.publisher.publish(message).await.unwrap();
    }
    let stored = until(&slow.0, "stored", |store| store.document("new").is_some());
    let stored = tokio::time::timeout(DEADLINE / 10, stored).await;
    slow.1.wait();
    stored.unwrap();
}

/// A store whose summaries stay at the first version, like those of a hub whose watch lags.
struct Lagging(Arc<Store>);

impl SourceStore for Lagging {
    type Resource = Thing;

    fn cluster_entries(&self, cluster: &str) -> Vec<SourceEntry> {
        self.0.cluster_entries(cluster)
    }

    fn find(&self, uid: &str) -> Option<SourceEntry> {
        SourceStore::find(&*self.0, uid).map(|entry| SourceEntry {
            version: 1,
            ..entry
        })
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<Thing>>, ReadError> {
        SourceStore::get(&*self.0, uid).await
    }

    fn clusters(&self) -> BTreeSet<ClusterName> {
        self.0.clusters()
    }

    fn status_hashes(&self, cluster: &str) -> StatusHashes {
        self.0.status_hashes(cluster)
    }

    async fn store_status(
        &self,
        thing: Thing,
        status_meta: StatusMeta,
    ) -> Result<StatusOutcome, WriteError> {
        self.0.store_status(thing, status_meta).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_status_that_is_ahead_of_the_summary_but_not_of_the_store_is_taken() {
    let (bus, desired) = (Loopback::new(), store());
    desired.put(thing("one", "edge-a"));
    desired.set_spec("one", "second".to_owned());
    let source = Source::new("hub", Dialect::Enhancement, codec()).unwrap();
    let hub = SourceClient::new(source, Arc::new(Lagging(Arc::clone(&desired))), options());
    let (_subscription, _agent) = (
        hub.subscribe(&bus),
        RunningAgent::new(&bus, "edge-a", &store()),
    );
    until(&desired, "the status of the second version", is_done).await;
}

/// A broker that takes payloads of up to 20,000 bytes, and records the size of each.
#[derive(Clone, Default)]
struct Small(Arc<std::sync::Mutex<Vec<usize>>>);

impl Publish for Small {
    fn publish(&self, it: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        let (topic, bytes, limit) = (it.topic, it.message.payload.len(), 20_000);
        let error = (bytes > limit).then_some(PublishError::TooLarge {
            topic,
            bytes,
            limit,
        });
        if error.is_none() && !retain {
            self.0.lock().unwrap().push(bytes);
        }
        std::future::ready(error.map_or(Ok(()), Err)).boxed()
    }
}

impl Bus for Small {
    fn open(&self, _: Session) -> Connection {
        let (sender, events) = tokio::sync::mpsc::channel(1);
        tokio::spawn(async move {
            sender.send(BusEvent::Subscribed).await.unwrap();
            sender.closed().await;
        });
        let publisher = Publisher::new(self.clone());
        Connection { publisher, events }
    }
}

#[tokio::test(start_paused = true)]
async fn a_resync_request_is_split_to_fit_the_broker() {
    let (bus, local) = (Small::default(), store());
    for index in 0..1_000 {
        let mut held = thing(&format!("{index:036}"), "edge-a");
        held.source = Some("hub".to_owned());
        local.put(held);
    }
    let _agent = agent_of("edge-a", &local).subscribe(&bus);
    tokio::time::sleep(Duration::from_secs(5)).await;
    let sent: usize = bus.0.lock().unwrap().iter().sum();
    assert!(sent > 36 * 1_000, "{sent}");
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_first_request_to_a_grpc_server_is_repeated_once() {
    for (is_direct, requests) in [(true, 2), (false, 1)] {
        let agent = Agent::new("edge-a", "edge-a", Dialect::Enhancement, codec()).unwrap();
        let (bus, options) = (
            Small::default(),
            ClientOptions {
                is_direct,
                ..options()
            },
        );
        let _agent = AgentClient::new(agent, store(), options).subscribe(&bus);
        tokio::time::sleep(Duration::from_secs(8)).await;
        assert_eq!(bus.0.lock().unwrap().len(), requests);
    }
}
