//! The list and watch requests for one collection of objects.

use std::fmt;
use std::time::Duration;

use http::header::{ACCEPT, ACCEPT_ENCODING, HeaderValue};
use kube::api::{GetParams, ListParams, Request, WatchParams};
use kube::core::ListMeta;
use kube::runtime::watcher::Config;
use kube::{Api, Client, Error, Resource, Result};
use muster_net::packing::{self, Mode, Unpacker, line};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::deadline::read_list;
use crate::delivered::{Inventory, Key, number};
use crate::event_reader::{EventReader, MAX_EVENT_BYTES};
use crate::listing::{PAGE_SIZE, bounded_page};
use crate::object::{AnyObject, Decoder, Page, Versioned};
use crate::own_writes::OwnWrites;

const METADATA_IF_OFFERED: &str =
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
/// Only muster's API server knows the first, and packs what is large.
const METADATA_UNLESS_PACKED: &str = "application/json;as=Objects;g=muster.dev;v=v1,\
    application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The server-side timeout of a watch whose [`Config`] has none, in seconds.
const DEFAULT_TIMEOUT_SECONDS: u32 = 290;
/// A watch that is silent for this much longer than its timeout has lost its connection.
pub(crate) const GRACE: Duration = Duration::from_secs(5);

/// The objects of an [`Api`] that match the selectors of a [`Config`].
pub struct Collection {
    client: Client,
    requests: Request,
    only_metadata: bool,
    config: Config,
    pub(crate) decoder: Decoder,
    /// Set if lists come from the server's cache, in one piece. Returns their limit in bytes.
    cached_list_limit: Option<Box<dyn Fn() -> usize + Send + Sync>>,
    pub(crate) own_writes: Option<OwnWrites>,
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
    pub fn new<K>(api: Api<K>, config: Config) -> Self
    where
        K: Resource + Clone + DeserializeOwned + Send + 'static,
    {
        Self {
            requests: Request::new(api.resource_url()),
            client: api.into_client(),
            only_metadata: K::metadata_api(),
            config,
            decoder: Decoder::of::<K>(),
            cached_list_limit: None,
            own_writes: None,
        }
    }

    /// Keeps these writes from coming back in the watch, where that saves bytes. The [`Api`] must be
    /// that of one namespace, its type must decode from metadata alone, and a deleted object may have
    /// no more than that.
    #[must_use]
    pub fn without_echoes(self, own_writes: OwnWrites) -> Self {
        let own_writes = Some(own_writes);
        Self { own_writes, ..self }
    }

    /// Like [`Self::new`], for only the metadata of the objects, which is decoded as `M`. Lists come
    /// from the server's cache, and fail with [`ListTooLarge`](crate::ListTooLarge) beyond `max_bytes`.
    pub fn cached_metadata<M: Versioned + Clone + DeserializeOwned>(
        api: Api<impl Resource>,
        config: Config,
        max_bytes: impl Fn() -> usize + Send + Sync + 'static,
    ) -> Self {
        Self {
            requests: Request::new(api.resource_url()),
            client: api.into_client(),
            only_metadata: true,
            config: Config {
                page_size: None,
                ..config
            },
            decoder: Decoder::of::<M>(),
            cached_list_limit: Some(Box::new(max_bytes)),
            own_writes: None,
        }
    }

    /// Requests a page of a list, whatever list strategy the [`Config`] names.
    pub(crate) async fn list(
        &self,
        continue_token: Option<String>,
        page_size: &mut Option<u32>,
        unpacker: &mut Unpacker,
    ) -> Result<Page> {
        let request = |limit| {
            let mut params = self.list_params(limit);
            params.continue_token.clone_from(&continue_token);
            if self.cached_list_limit.is_some() {
                params = params.match_any();
            }
            let request = if self.only_metadata {
                self.requests.list_metadata(&params)
            } else {
                self.requests.list(&params)
            };
            request.map_err(Error::BuildRequest)
        };
        *page_size = page_size.or(self.config.page_size);
        // An agent keeps all its works anyway, and a dropped page would cost its link.
        let Some(limit) = page_size.as_mut().filter(|_| self.own_writes.is_none()) else {
            return self.page(request(self.config.page_size)?, unpacker).await;
        };
        let request = |limit| request(Some(limit)).map(offering_packing);
        self.decode(bounded_page(&self.client, limit, request).await?, unpacker)
    }

    /// Requests the first page of a list, as metadata unless the server is muster's.
    pub(crate) async fn outline(&self, limit: usize, unpacker: &mut Unpacker) -> Result<Page> {
        let limit = u32::try_from(limit).ok();
        let request = self.requests.list(&self.list_params(limit));
        let mut request = request.map_err(Error::BuildRequest)?;
        let accepted = HeaderValue::from_static(METADATA_UNLESS_PACKED);
        request.headers_mut().insert(ACCEPT, accepted);
        self.page(request, unpacker).await
    }

    /// Reads the object that some metadata is of, unless it is gone. The server compresses a large
    /// one. It would compress a list too, but then with the texts of several teams in one window.
    pub(crate) async fn read(&self, seen: AnyObject) -> Result<Option<AnyObject>> {
        let request = self.requests.get(seen.name(), &GetParams::default());
        let request = request.map_err(Error::BuildRequest)?;
        let text = match read_compressed(&self.client, request).await {
            Err(Error::Api(status)) if status.code == 404 => return Ok(None),
            answer => answer?,
        };
        let object = (self.decoder.object)(&text).map_err(Error::SerdeError)?;
        Ok(Some(object).filter(|it| it.uid() == seen.uid()))
    }

    /// Reads the resource versions of all objects, as metadata if the server offers that.
    pub(crate) async fn inventory(&self) -> Result<Inventory> {
        let (mut inventory, mut limit) = (Inventory::default(), PAGE_SIZE);
        let mut continue_token = None;
        loop {
            let request = |limit| {
                let mut params = self.list_params(Some(limit));
                params.continue_token.clone_from(&continue_token);
                let mut request = self.requests.list(&params).map_err(Error::BuildRequest)?;
                let accepted = HeaderValue::from_static(METADATA_IF_OFFERED);
                request.headers_mut().insert(ACCEPT, accepted);
                Ok(request)
            };
            let page = bounded_page(&self.client, &mut limit, request).await?;
            let page: VersionPage = serde_json::from_slice(&page).map_err(Error::SerdeError)?;
            let entry = |VersionedItem { metadata: it }| {
                let key = Key::of((&it.namespace, &it.name));
                (key, number(&it.resource_version))
            };
            (inventory.objects).extend(page.items.into_iter().flatten().map(entry));
            inventory.version = page.metadata.resource_version.as_deref().and_then(number);
            continue_token = page.metadata.continue_.filter(|it| !it.is_empty());
            if continue_token.is_none() {
                return Ok(inventory);
            }
        }
    }

    fn list_params(&self, limit: Option<u32>) -> ListParams {
        ListParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            limit,
            ..ListParams::default()
        }
    }

    async fn page(&self, request: http::Request<Vec<u8>>, unpacker: &mut Unpacker) -> Result<Page> {
        let limit = self.cached_list_limit.as_ref();
        let max_bytes = || limit.map_or(usize::MAX, |limit| limit());
        let list = read_list(&self.client, offering_packing(request), max_bytes).await?;
        self.decode(list, unpacker)
    }

    fn decode(&self, list: Vec<u8>, unpacker: &mut Unpacker) -> Result<Page> {
        let bytes = unpacked(list, unpacker)?;
        let text = String::from_utf8(bytes).map_err(Error::FromUtf8)?;
        (self.decoder.page)(&text).map_err(Error::SerdeError)
    }

    /// Requests the changes after a resource version.
    pub(crate) async fn watch(
        &self,
        version: &str,
        mode: Mode,
        only_metadata: bool,
        timeout_seconds: u32,
    ) -> Result<EventReader> {
        let params = WatchParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            timeout: Some(timeout_seconds),
            bookmarks: self.config.bookmarks,
            ..WatchParams::default()
        };
        let request = if self.only_metadata || only_metadata {
            self.requests.watch_metadata(&params, version)
        } else {
            self.requests.watch(&params, version)
        };
        let request = request.map_err(Error::BuildRequest)?;
        let max_silence = Duration::from_secs(timeout_seconds.into()) + GRACE;
        EventReader::open(&self.client, request, mode, max_silence).await
    }

    /// Returns the usual timeout of a watch.
    pub(crate) fn timeout_seconds(&self) -> u32 {
        self.config.timeout.unwrap_or(DEFAULT_TIMEOUT_SECONDS)
    }
}

/// Returns the JSON of one object, which the server compresses if it is large.
///
/// # Errors
///
/// Fails if the object cannot be read.
pub async fn read_compressed(
    client: &Client,
    mut request: http::Request<Vec<u8>>,
) -> Result<String> {
    (request.headers_mut()).insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
    let mut bytes = read_list(client, request, || MAX_EVENT_BYTES).await?;
    if bytes.starts_with(&GZIP_MAGIC) {
        bytes = packing::gunzip(&bytes, MAX_EVENT_BYTES).map_err(Error::ReadEvents)?;
    }
    String::from_utf8(bytes).map_err(Error::FromUtf8)
}

/// What an [`Inventory`] needs of a page.
#[derive(Deserialize)]
struct VersionPage {
    metadata: ListMeta,
    items: Option<Vec<VersionedItem>>,
}

#[derive(Deserialize)]
struct VersionedItem {
    metadata: VersionedName,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct VersionedName {
    namespace: String,
    name: String,
    resource_version: String,
}

fn offering_packing(mut request: http::Request<Vec<u8>>) -> http::Request<Vec<u8>> {
    let mode = HeaderValue::from_static(Mode::Whole.value());
    request.headers_mut().insert(packing::HEADER, mode);
    request
}

/// Replaces the packed lines of a list with their items.
fn unpacked(list: Vec<u8>, unpacker: &mut Unpacker) -> Result<Vec<u8>> {
    let lines = || memchr::memchr_iter(b'\n', &list).map(|end| &list[end + 1..]);
    if !lines().any(line::is_packed) {
        return Ok(list);
    }
    let mut text = Vec::new();
    for piece in list.split(|it| *it == b'\n') {
        if line::is_packed(piece) {
            let item = unpacker.unpack_line(piece, MAX_EVENT_BYTES);
            text.extend(item.map_err(|error| Error::Service(error.into()))?);
        } else {
            text.extend_from_slice(piece);
        }
    }
    Ok(text)
}
