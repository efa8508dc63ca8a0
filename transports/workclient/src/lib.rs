//! Provides a [`kube::Client`] for ManifestWorks over any driver.
//!
//! A controller or an agent reads and writes its works through this client and does not know what carries them:
//!
//! | Driver | The works are in |
//! |---|---|
//! | [`Driver::Kube`] | the API of the hub, reached with a kubeconfig |
//! | [`Driver::Loopback`] | the API of a hub in the same process, called without a socket |
//! | [`Driver::Events`] | a local API server, synced through CloudEvents; see [`events`] |
//! | [`Driver::Source`] | a source's own store, from which they are sent as CloudEvents |
//! | [`Driver::Local`] | a store of the process's own, without a bus |
//!
//! [`SourceSettings`] chooses among them from a settings file. `docs/work-client.md` is the guide.
//!
//! The client also has a [hub id](WorkClient::hub_id), from which the names of AppliedManifestWorks
//! are derived.

pub mod api_text;
mod driver;
mod error;
pub mod events;
mod hub_config;
mod publisher;
mod routing;
#[cfg(feature = "source-settings")]
mod settings;
mod store;

use std::sync::Arc;

use kube::Client;
use muster_apiserver::ApiServer;
pub use muster_apiserver::{Keyring, Storage};
pub use muster_cloudevents::bus::Bus;
use tokio::task::JoinSet;

pub use driver::Driver;
pub use error::BuildError;
pub use hub_config::HubConfig;
pub use publisher::Publisher;
#[cfg(feature = "source-settings")]
pub use settings::{SourceSettings, StoreSettings};
pub use store::{work_definition, work_store};

use events::{AgentSession, AgentWorks, EventsError, HubLink};

/// The default hub id of the loopback driver, whose hub has no address.
pub const LOOPBACK_HUB_ID: &str = "loopback";

/// Builds a [`WorkClient`].
#[derive(Clone)]
pub struct WorkClientBuilder {
    driver: Driver,
    hub_id: Option<String>,
    other_kinds: Option<Client>,
    keys: Keyring,
}

/// Omits the client, which does not implement `Debug`.
impl std::fmt::Debug for WorkClientBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WorkClientBuilder")
            .field("driver", &self.driver)
            .finish_non_exhaustive()
    }
}

impl WorkClientBuilder {
    /// Sends the requests for everything but ManifestWorks to `client`. A controller then needs only
    /// one client, as it did when its works were in Kubernetes.
    #[must_use]
    pub fn other_kinds(mut self, client: Client) -> Self {
        self.other_kinds = Some(client);
        self
    }

    /// Encrypts the works that the client stores itself.
    #[must_use]
    pub fn encryption(mut self, keys: Keyring) -> Self {
        self.keys = keys;
        self
    }

    /// Overrides the hub id, so that an agent keeps its AppliedManifestWorks when the hub's address
    /// changes.
    #[must_use]
    pub fn hub_id(mut self, hub_id: impl Into<String>) -> Self {
        self.hub_id = Some(hub_id.into());
        self
    }

    /// Builds the client without sending a request.
    ///
    /// # Errors
    ///
    /// [`BuildError`] when the settings are missing or wrong.
    pub async fn build(self) -> Result<WorkClient, BuildError> {
        let (mut client, session) = self.build_parts().await?;
        if let (Some(works), Some(session)) = (&mut client.works, session) {
            works.spawn(session);
        }
        Ok(client)
    }

    /// Like [`build`](Self::build), but leaves the session of [`Driver::Events`] to the caller, who
    /// must drive it and flush it before closing the client.
    ///
    /// # Errors
    ///
    /// [`BuildError`] when the settings are missing or wrong.
    pub async fn build_parts(self) -> Result<(WorkClient, Option<AgentSession>), BuildError> {
        let (mut parts, mut own_store, mut publisher) = (None, None, JoinSet::new());
        let (client, hub_id) = match self.driver {
            Driver::Loopback(client) => (client, LOOPBACK_HUB_ID.to_owned()),
            Driver::Events { agent, bus, hub_id } => {
                let (works, session) = AgentWorks::open(*agent, &*bus, self.keys).await?;
                let client = works.client();
                parts = Some((works, session));
                (client, hub_id)
            }
            Driver::Local(store) => {
                let server = work_store(store)
                    .encryption(self.keys)
                    .build()
                    .await
                    .map_err(EventsError::from)?;
                (
                    own_store.insert(server).client(),
                    LOOPBACK_HUB_ID.to_owned(),
                )
            }
            Driver::Source(store, Publisher { source, start }) => {
                let server = work_store(store)
                    .encryption(self.keys)
                    .build()
                    .await
                    .map_err(EventsError::from)?;
                let client = own_store.insert(server).client();
                publisher.spawn(start(client.clone())?);
                (client, source)
            }
            Driver::Kube(hub) => {
                let (config, hub_id) = hub.resolve()?;
                let client = muster_kubeclient::multiplexed_client(config).map_err(|source| {
                    BuildError::Client {
                        hub_id: hub_id.clone(),
                        source: Box::new(source),
                    }
                })?;
                (client, hub_id)
            }
        };
        let (works, session) = parts.unzip();
        // A controller keeps only the Kubernetes client, so that has to keep the source running.
        let rest = self
            .other_kinds
            .or_else(|| (!publisher.is_empty()).then(|| client.clone()));
        let client = match rest {
            Some(rest) => routing::split(client, rest, Arc::new(publisher)),
            None => client,
        };
        let client = WorkClient {
            client,
            hub_id: self.hub_id.unwrap_or(hub_id),
            works,
            own_store,
        };
        Ok((client, session))
    }
}

/// A client for ManifestWorks over any driver. Cheap to clone.
#[derive(Clone)]
pub struct WorkClient {
    client: Client,
    hub_id: String,
    works: Option<AgentWorks>,
    own_store: Option<ApiServer>,
}

impl std::fmt::Debug for WorkClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WorkClient")
            .field("hub_id", &self.hub_id)
            .finish_non_exhaustive()
    }
}

impl WorkClient {
    /// Returns a builder for `driver`.
    pub const fn builder(driver: Driver) -> WorkClientBuilder {
        WorkClientBuilder {
            driver,
            hub_id: None,
            other_kinds: None,
            keys: Keyring::NONE,
        }
    }

    /// Follows the current storage error. Returns `None` if works are not kept on disk.
    pub fn storage_failure(&self) -> Option<tokio::sync::watch::Receiver<Option<String>>> {
        match &self.own_store {
            Some(store) => store.storage_failure(),
            None => self.works.as_ref()?.storage_failure(),
        }
    }

    /// Returns the Kubernetes client.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns the state of the bus connection, for the events driver.
    pub fn link(&self) -> Option<HubLink> {
        self.works.as_ref().map(AgentWorks::hub_link)
    }

    /// Waits until locally stored works are on disk.
    pub async fn close(&self) {
        if let Some(works) = &self.works {
            works.close().await;
        }
        if let Some(store) = self.own_store.clone() {
            store.shutdown().await;
        }
    }

    /// Returns the server address exactly as in the kubeconfig, or [`LOOPBACK_HUB_ID`]. As in OCM,
    /// two spellings of one address are different hubs.
    pub fn hub_id(&self) -> &str {
        &self.hub_id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn idle_client() -> Client {
        let config = kube::Config::new("http://127.0.0.1:9".parse().unwrap());
        Client::try_from(config).unwrap()
    }

    #[tokio::test]
    async fn a_loopback_hub_has_a_default_id() {
        let driver = Driver::Loopback(idle_client());
        let client = WorkClient::builder(driver.clone()).build().await.unwrap();
        assert_eq!(client.hub_id(), "loopback");
        let client = WorkClient::builder(driver)
            .hub_id("hub-a")
            .build()
            .await
            .unwrap();
        assert_eq!(client.hub_id(), "hub-a");
        assert_eq!(client.client().default_namespace(), "default");
    }

    #[tokio::test]
    async fn debug_texts_show_no_credentials() {
        let mut config = kube::Config::new("http://hub:80".parse().unwrap());
        config.auth_info.token = Some("s3cret".to_owned().into());
        let driver = Driver::Kube(HubConfig::from(config));
        let builder = WorkClient::builder(driver);
        let text = format!("{builder:?} {:?}", builder.clone().build().await.unwrap());
        assert!(
            text.contains("http://hub") && !text.contains("s3cret"),
            "{text}"
        );
    }
}
