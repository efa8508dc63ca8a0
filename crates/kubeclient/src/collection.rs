//! The list and watch requests for one collection of objects.

use std::fmt;
use std::time::Duration;

use kube::api::{ListParams, ObjectList, Request, WatchParams};
use kube::runtime::watcher::Config;
use kube::{Api, Client, Error, Resource, Result};
use serde::de::DeserializeOwned;

use crate::deadline::read_list;
use crate::event_reader::EventReader;

/// The server-side timeout of a watch whose [`Config`] has none, in seconds.
const DEFAULT_TIMEOUT_SECONDS: u32 = 290;
/// A watch that is silent for this much longer than its timeout has lost its connection.
const GRACE: Duration = Duration::from_secs(5);

/// The objects of an [`Api`] that match the selectors of a [`Config`].
pub struct Collection {
    client: Client,
    requests: Request,
    only_metadata: bool,
    config: Config,
}

impl fmt::Debug for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Collection")
            .field(&self.requests.url_path)
            .finish()
    }
}

impl Collection {
    /// Takes the selectors, the page size and the timeout from `config`.
    pub fn new<K: Resource>(api: Api<K>, config: Config) -> Self {
        Self {
            requests: Request::new(api.resource_url()),
            client: api.into_client(),
            only_metadata: K::metadata_api(),
            config,
        }
    }

    /// Requests a page of a consistent list, whatever list strategy the [`Config`] names.
    pub(crate) async fn list<K: Clone + DeserializeOwned>(
        &self,
        continue_token: Option<String>,
    ) -> Result<ObjectList<K>> {
        self.page(continue_token, self.config.page_size).await
    }

    /// Returns whether the server is behind a resource version that it has given out, as it is after
    /// a restore of etcd. It would accept a watch from there, and skip all changes up to it.
    pub(crate) async fn is_behind<K: Clone + DeserializeOwned>(
        &self,
        version: &str,
    ) -> Result<bool> {
        let current = self
            .page::<K>(None, Some(1))
            .await?
            .metadata
            .resource_version;
        let current = current.and_then(|it| it.parse::<u64>().ok());
        Ok(current
            .zip(version.parse().ok())
            .is_some_and(|(now, seen)| now < seen))
    }

    async fn page<K: Clone + DeserializeOwned>(
        &self,
        continue_token: Option<String>,
        limit: Option<u32>,
    ) -> Result<ObjectList<K>> {
        let params = ListParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            limit,
            continue_token,
            ..ListParams::default()
        };
        let request = if self.only_metadata {
            self.requests.list_metadata(&params)
        } else {
            self.requests.list(&params)
        };
        let text = read_list(&self.client, request.map_err(Error::BuildRequest)?).await?;
        serde_json::from_slice(&text).map_err(Error::SerdeError)
    }

    /// Requests the changes after a resource version.
    pub(crate) async fn watch(&self, version: &str) -> Result<EventReader> {
        let params = WatchParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            timeout: Some(self.timeout_seconds()),
            bookmarks: self.config.bookmarks,
            ..WatchParams::default()
        };
        let request = if self.only_metadata {
            self.requests.watch_metadata(&params, version)
        } else {
            self.requests.watch(&params, version)
        };
        EventReader::open(&self.client, request.map_err(Error::BuildRequest)?).await
    }

    /// Returns how long a working watch can be silent.
    pub(crate) fn max_silence(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds().into()) + GRACE
    }

    fn timeout_seconds(&self) -> u32 {
        self.config.timeout.unwrap_or(DEFAULT_TIMEOUT_SECONDS)
    }
}
