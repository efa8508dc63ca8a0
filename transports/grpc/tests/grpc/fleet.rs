//! The generic source and agents, which exchange plain documents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_cloudevents::client::{AgentClient, ClientOptions, SourceClient, Subscription};
use muster_cloudevents::{Agent, Codec as _, Dialect, Source};
use muster_grpc::client::{Grpc, GrpcOptions};
use muster_testing::{Wait, eventually};
use tokio_util::task::AbortOnDropHandle;

use crate::site::Site;
use crate::things::{Codec, Store, Thing, codec, is_done, store, work};

/// Only a reconnect causes a resync.
fn options() -> ClientOptions {
    ClientOptions {
        resync_interval: None,
        is_direct: true,
        ..ClientOptions::default()
    }
}

pub(crate) struct Hub {
    pub(crate) store: Arc<Store>,
    pub(crate) client: SourceClient<Codec, Store>,
    _subscription: Subscription,
}

impl Hub {
    pub(crate) fn start(site: &Site, store: Arc<Store>) -> Self {
        let source = Source::new("hub", Dialect::Enhancement, codec()).unwrap();
        let client = SourceClient::new(source, Arc::clone(&store), options());
        Self {
            _subscription: client.subscribe(&site.agents),
            store,
            client,
        }
    }

    pub(crate) fn put(&self, thing: Thing) {
        let uid = thing.uid.clone();
        self.store.put(thing);
        self.client.created(&uid);
    }

    /// Waits until the agents have exactly the hub's documents, and the hub has their statuses.
    pub(crate) async fn agrees_with(&self, edges: &[&Edge]) {
        let versions = |store: &Store| -> BTreeMap<_, _> {
            store
                .list()
                .iter()
                .map(|thing| (thing.uid.clone(), thing.version))
                .collect()
        };
        // A probe copies thousands of resources, and frequent ones would starve the transfer.
        let wait = Wait::with_backoff(Duration::from_secs(180));
        wait.eventually("hub and agents to agree", async || {
            let theirs: BTreeMap<_, _> = edges
                .iter()
                .flat_map(|edge| versions(&edge.store))
                .collect();
            let (ours, waiting) = (versions(&self.store), self.client.waiting());
            let agree = is_done(&self.store) && ours == theirs && !ours.is_empty();
            agree
                .then_some(())
                .ok_or((ours.len(), theirs.len(), waiting))
                .map_err(|it| format!("{it:?}"))
        })
        .await;
    }

    pub(crate) async fn sees(&self, cluster: &str, connected: bool) {
        let seen = async || {
            self.store
                .is_connected(cluster)
                .filter(|it| *it == connected)
                .ok_or("not yet")
        };
        eventually("a change of presence", seen).await;
    }
}

pub(crate) struct Edge {
    pub(crate) store: Arc<Store>,
    pub(crate) client: AgentClient<Codec, Store>,
    _running: (Subscription, AbortOnDropHandle<()>),
}

impl Edge {
    pub(crate) fn start(connection: GrpcOptions, cluster: &str) -> Self {
        Self::with(connection, cluster, store())
    }

    pub(crate) fn with(connection: GrpcOptions, cluster: &str, store: Arc<Store>) -> Self {
        let agent = Agent::new(cluster, cluster, Dialect::Enhancement, codec()).unwrap();
        let client = AgentClient::new(agent, Arc::clone(&store), options());
        let bus = Grpc::new(connection, cluster, &codec().data_type()).unwrap();
        let worker = AbortOnDropHandle::new(tokio::spawn(work(client.clone(), Arc::clone(&store))));
        Self {
            _running: (client.subscribe(&bus), worker),
            store,
            client,
        }
    }
}
