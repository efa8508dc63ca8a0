//! Sources and agents of plain documents, with a log of their connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_cloudevents::bus::{Bus, BusEvent, Connection, Mqtt, MqttOptions, Session};
use muster_cloudevents::client::{
    AgentClient, AgentEntry, AgentStore, ClientOptions, ConnectionState, ReadError, SourceClient,
    SpecOutcome, Subscription, WriteError,
};
use muster_cloudevents::{Agent, Dialect, Source};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::place::HUB;
use crate::support::SOON;

#[path = "../../../../cloudevents/tests/support/things.rs"]
mod shared;

pub(crate) use shared::{Codec, Store, Thing, codec, is_done, outcome, store, thing, work};

/// An event in the life of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ConnectionEvent {
    Subscribed,
    Lost(String, Duration),
}

/// A bus that logs its connection events.
pub(crate) struct Recorded {
    inner: Mqtt,
    log: watch::Sender<Vec<ConnectionEvent>>,
}

impl Recorded {
    pub(crate) fn new(options: MqttOptions) -> Self {
        Self {
            inner: Mqtt::new(options).unwrap(),
            log: watch::Sender::new(Vec::new()),
        }
    }

    pub(crate) fn log(&self) -> watch::Receiver<Vec<ConnectionEvent>> {
        self.log.subscribe()
    }
}

impl Bus for Recorded {
    fn open(&self, session: Session) -> Connection {
        let Connection {
            publisher,
            mut events,
        } = self.inner.open(session);
        let (sender, forwarded) = mpsc::channel(1);
        let log = self.log.clone();
        tokio::spawn(async move {
            while let Ok(room) = sender.reserve().await {
                let next = tokio::select! {
                    next = events.recv() => next,
                    () = sender.closed() => None,
                };
                let Some(event) = next else { return };
                match &event {
                    BusEvent::Subscribed => {
                        log.send_modify(|log| log.push(ConnectionEvent::Subscribed));
                    }
                    BusEvent::Lost { reason, retry_in } => {
                        let lost = ConnectionEvent::Lost(reason.clone(), *retry_in);
                        log.send_modify(|log| log.push(lost));
                    }
                    BusEvent::Message(_) => {}
                }
                room.send(event);
            }
        });
        Connection {
            publisher,
            events: forwarded,
        }
    }
}

pub(crate) fn losses(log: &[ConnectionEvent]) -> Vec<(String, Duration)> {
    let lost = log.iter().filter_map(|happened| match happened {
        ConnectionEvent::Lost(reason, retry_in) => Some((reason.clone(), *retry_in)),
        ConnectionEvent::Subscribed => None,
    });
    lost.collect()
}

/// Waits until the watched value satisfies the condition, and returns it.
pub(crate) async fn wait<T: Clone + std::fmt::Debug>(
    of: &mut watch::Receiver<T>,
    what: &str,
    holds: impl Fn(&T) -> bool,
) -> T {
    let found = timeout(SOON, of.wait_for(|value| holds(value))).await;
    let found = found.map(|found| found.unwrap().clone());
    found.unwrap_or_else(|_| panic!("{what}: {:?}", *of.borrow()))
}

/// Waits until a store satisfies the condition.
pub(crate) async fn until(store: &Store, what: &str, holds: impl Fn(&Store) -> bool) {
    let mut changes = store.changes();
    let wait = async {
        while !holds(store) {
            changes.changed().await.unwrap();
        }
    };
    if timeout(2 * SOON, wait).await.is_err() {
        let things = store.list().into_iter();
        let things: Vec<_> = things
            .map(|thing| format!("{thing:?}").chars().take(300).collect::<String>())
            .collect();
        panic!("{what}: {things:#?}");
    }
}

pub(crate) fn uids(store: &Store, cluster: &str) -> BTreeMap<String, i64> {
    let things = store.list().into_iter();
    let here = things.filter(|thing| thing.cluster == cluster);
    here.map(|thing| (thing.uid.clone(), thing.version))
        .collect()
}

fn options(resync: Option<Duration>) -> ClientOptions {
    ClientOptions {
        resync_interval: resync,
        ..ClientOptions::default()
    }
}

async fn is_subscribed(mut state: watch::Receiver<ConnectionState>) {
    let is = |state: &ConnectionState| *state == ConnectionState::Subscribed;
    wait(&mut state, "subscribed", is).await;
}

/// A source that runs until it is dropped.
pub(crate) struct Hub {
    pub(crate) store: Arc<Store>,
    pub(crate) client: SourceClient<Codec, Store>,
    pub(crate) log: watch::Receiver<Vec<ConnectionEvent>>,
    _subscription: Subscription,
}

impl Hub {
    pub(crate) fn new(options: MqttOptions, store: &Arc<Store>) -> Self {
        Self::resyncing(options, store, None)
    }

    pub(crate) fn resyncing(
        mqtt: MqttOptions,
        store: &Arc<Store>,
        resync: Option<Duration>,
    ) -> Self {
        let source = Source::new(HUB, Dialect::Enhancement, codec()).unwrap();
        let client = SourceClient::new(source, Arc::clone(store), options(resync));
        let bus = Recorded::new(mqtt);
        Self {
            store: Arc::clone(store),
            log: bus.log(),
            _subscription: client.subscribe(&bus),
            client,
        }
    }

    pub(crate) async fn subscribed(&self) {
        is_subscribed(self.client.state()).await;
    }

    pub(crate) fn put(&self, thing: Thing) {
        let uid = thing.uid.clone();
        self.store.put(thing);
        self.client.created(&uid);
    }

    pub(crate) fn set(&self, uid: &str, spec: &str) {
        if self.store.set_spec(uid, spec.to_owned()) {
            self.client.changed(uid);
        }
    }

    pub(crate) fn delete(&self, uid: &str) {
        if self.store.delete(uid) {
            self.client.changed(uid);
        }
    }
}

/// An agent that runs until it is dropped.
pub(crate) struct Edge {
    pub(crate) store: Arc<Store>,
    pub(crate) client: AgentClient<Codec, Store>,
    pub(crate) log: watch::Receiver<Vec<ConnectionEvent>>,
    worker: Option<JoinHandle<()>>,
    _subscription: Subscription,
}

impl Edge {
    pub(crate) fn new(mqtt: MqttOptions, cluster: &str) -> Self {
        Self::resyncing(mqtt, cluster, &store(), None)
    }

    pub(crate) fn resyncing(
        mqtt: MqttOptions,
        cluster: &str,
        store: &Arc<Store>,
        resync: Option<Duration>,
    ) -> Self {
        let mut edge = Self::idle(mqtt, cluster, store, resync);
        let work = work(edge.client.clone(), Arc::clone(store));
        edge.worker = Some(tokio::spawn(work));
        edge
    }

    /// Starts an agent that receives documents but reports no status.
    pub(crate) fn idle(
        mqtt: MqttOptions,
        cluster: &str,
        store: &Arc<Store>,
        resync: Option<Duration>,
    ) -> Self {
        let agent = Agent::new(cluster, cluster, Dialect::Enhancement, codec()).unwrap();
        let client = AgentClient::new(agent, Arc::clone(store), options(resync));
        let bus = Recorded::new(mqtt);
        Self {
            store: Arc::clone(store),
            log: bus.log(),
            worker: None,
            _subscription: client.subscribe(&bus),
            client,
        }
    }

    pub(crate) async fn subscribed(&self) {
        is_subscribed(self.client.state()).await;
    }
}

impl Drop for Edge {
    fn drop(&mut self) {
        if let Some(worker) = &self.worker {
            worker.abort();
        }
    }
}

/// A store with slow writes. Each written document gets its status immediately.
pub(crate) struct Slow {
    pub(crate) store: Arc<Store>,
    pub(crate) pause: Duration,
}

impl Slow {
    /// Starts an agent on this store and follows its connection.
    pub(crate) fn agent(
        self,
        mqtt: MqttOptions,
        cluster: &str,
    ) -> (Subscription, watch::Receiver<Vec<ConnectionEvent>>) {
        let agent = Agent::new(cluster, cluster, Dialect::Enhancement, codec()).unwrap();
        let client = AgentClient::new(agent, Arc::new(self), options(None));
        let bus = Recorded::new(mqtt);
        let log = bus.log();
        (client.subscribe(&bus), log)
    }
}

impl AgentStore for Slow {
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
        tokio::time::sleep(self.pause).await;
        let uid = thing.uid.clone();
        self.store.store_spec(thing).await?;
        self.store
            .change(&uid, |thing| thing.status = outcome(thing));
        Ok(SpecOutcome::SendStatus)
    }
}
