//! The places where a client's works can be.

use std::sync::Arc;

use kube::Client;
use muster_apiserver::Storage;
use muster_cloudevents::bus::Bus;

use crate::events::AgentEvents;
use crate::hub_config::HubConfig;
use crate::publisher::Publisher;

/// The transport between hub and agent.
#[derive(Clone)]
#[non_exhaustive]
pub enum Driver {
    /// The API server of the hub.
    Kube(HubConfig),
    /// The API of a hub in this process.
    Loopback(Client),
    /// CloudEvents from one or more sources.
    Events {
        /// The agent's configuration.
        agent: Box<AgentEvents>,
        /// The bus that carries the events.
        bus: Arc<dyn Bus>,
        /// An id for all sources together, such as the broker's address.
        hub_id: String,
    },
    /// A source's own store, from which works are sent as CloudEvents. Of the processes that share
    /// a store, only one may use this driver at a time.
    Source(Storage, Publisher),
    /// A store from which this client sends nothing. Agents in the same process can use it through
    /// [`Self::Loopback`], and another process can publish a shared one.
    Local(Storage),
}

/// Omits the client, which does not implement `Debug`.
impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Kube(hub) => f.debug_tuple("Kube").field(hub).finish(),
            Self::Loopback(_) => f.write_str("Loopback"),
            Self::Events { agent, .. } => f.debug_tuple("Events").field(agent).finish(),
            Self::Source(store, publisher) => f
                .debug_tuple("Source")
                .field(store)
                .field(publisher)
                .finish(),
            Self::Local(store) => f.debug_tuple("Local").field(store).finish(),
        }
    }
}
