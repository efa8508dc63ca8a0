//! Maps group, version and kind to an API path, with a discovery cache per cluster.
//!
//! Only the requested group version is discovered, so a broken API group affects only its own
//! kinds. A missing kind is looked up at most once a second, by one request at a time, however many
//! works wait for it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResourceList;
use muster_contract::manifest::Gvk;
use tokio::time::Instant;

use crate::client::calls::{ApiError, Calls, within_limit};
use crate::client::served;

/// Minimum time between two discoveries of one group version.
const REFRESH_AFTER: Duration = Duration::from_secs(1);

/// How long the versions of a group are remembered. They only improve a message.
const VERSIONS_LAST: Duration = Duration::from_secs(60);

/// The resource and scope of a kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mapping {
    /// Resource name in plural.
    pub(crate) resource: String,
    /// Whether the objects have a namespace.
    pub(crate) namespaced: bool,
    /// Whether it has a status subresource.
    pub(crate) has_status: bool,
}

/// Failure to map a kind.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum MapError {
    /// The kind is not served. The text is upstream's.
    #[error("the server doesn't have a resource type {kind:?}")]
    NoKind {
        /// The kind.
        kind: String,
    },
    /// Discovery failed.
    #[error("failed to discover {group_version}: {source}")]
    Discovery {
        /// Group and version.
        group_version: String,
        /// The cause.
        #[source]
        source: ApiError,
    },
}

/// The last discovery result for a group version.
#[derive(Debug)]
struct Known {
    /// By kind; empty if the group version is not served.
    kinds: Result<HashMap<String, Mapping>, ApiError>,
    asked_at: Instant,
}

type Slot = Arc<tokio::sync::Mutex<Option<Known>>>;

/// The versions of each group, and when they were read.
type Versions = HashMap<String, (Instant, Vec<String>)>;

/// The table of one cluster. Cheap to clone; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct RestMapper {
    calls: Calls,
    /// One slot per group version, locked during its discovery.
    slots: Arc<Mutex<HashMap<String, Slot>>>,
    versions: Arc<tokio::sync::Mutex<Versions>>,
}

impl RestMapper {
    /// An empty table.
    pub(crate) fn new(calls: Calls) -> Self {
        Self {
            calls,
            slots: Arc::default(),
            versions: Arc::default(),
        }
    }

    /// Finds the path of a kind, asking the server if the table does not have it.
    ///
    /// # Errors
    ///
    /// Fails if the kind is not served or discovery fails. Failures are cached for a second.
    pub(crate) async fn find(&self, gvk: Gvk<'_>) -> Result<Mapping, MapError> {
        let group_version = group_version(gvk);
        let slot = self.slot(&group_version);
        let mut known = slot.lock().await;
        if let Some(mapping) = known.as_ref().and_then(|known| known.get(gvk.kind)) {
            return Ok(mapping);
        }
        let stale = |known: &Known| known.asked_at.elapsed() >= REFRESH_AFTER;
        if known.as_ref().is_none_or(stale) {
            let kinds = self.discover(gvk, &group_version).await;
            *known = Some(Known {
                kinds,
                asked_at: Instant::now(),
            });
        }
        match known.as_ref().map(|known| &known.kinds) {
            Some(Err(source)) => Err(MapError::Discovery {
                group_version,
                source: source.clone(),
            }),
            Some(Ok(kinds)) if kinds.contains_key(gvk.kind) => Ok(kinds[gvk.kind].clone()),
            _ => Err(MapError::NoKind {
                kind: gvk.kind.to_owned(),
            }),
        }
    }

    /// Returns another version of its group that has this kind.
    pub(crate) async fn other_version(&self, gvk: Gvk<'_>) -> Option<String> {
        let mut known = self.versions.lock().await;
        known.retain(|_, it| it.0.elapsed() < VERSIONS_LAST);
        if !known.contains_key(gvk.group) {
            let versions = served::versions(&self.calls, gvk.group).await.ok()?;
            known.insert(gvk.group.to_owned(), (Instant::now(), versions));
        }
        let versions = known.get(gvk.group)?.1.clone();
        drop(known);
        for version in versions {
            let other = Gvk {
                version: &version,
                ..gvk
            };
            if self.find(other).await.is_ok() {
                return Some(group_version(other));
            }
        }
        None
    }

    /// Evicts a kind whose cached path returned a 404.
    pub(crate) async fn forget(&self, gvk: Gvk<'_>) {
        let slot = self.slot(&group_version(gvk));
        if let Some(Known {
            kinds: Ok(kinds), ..
        }) = slot.lock().await.as_mut()
        {
            kinds.remove(gvk.kind);
        }
    }

    fn slot(&self, group_version: &str) -> Slot {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(slots.entry(group_version.to_owned()).or_default())
    }

    /// Asks about one group version. One that is not served has no kinds.
    async fn discover(
        &self,
        gvk: Gvk<'_>,
        group_version: &str,
    ) -> Result<HashMap<String, Mapping>, ApiError> {
        let client = self.calls.client();
        let answer = if gvk.group.is_empty() {
            within_limit(client.list_core_api_resources(gvk.version)).await
        } else {
            within_limit(client.list_api_group_resources(group_version)).await
        };
        match answer {
            Ok(list) => Ok(kinds_of(list)),
            Err(error) if error.is_not_found() => Ok(HashMap::new()),
            Err(error) => Err(error),
        }
    }
}

impl Known {
    fn get(&self, kind: &str) -> Option<Mapping> {
        self.kinds.as_ref().ok()?.get(kind).cloned()
    }
}

fn group_version(gvk: Gvk<'_>) -> String {
    if gvk.group.is_empty() {
        gvk.version.to_owned()
    } else {
        format!("{}/{}", gvk.group, gvk.version)
    }
}

/// The resources by kind, without subresources (`pods/status`). A kind with several resources is
/// known by the first.
fn kinds_of(list: APIResourceList) -> HashMap<String, Mapping> {
    let mut kinds = HashMap::with_capacity(list.resources.len());
    let names = list.resources.iter().map(|resource| &resource.name);
    let with_status: Vec<_> = names
        .filter_map(|name| Some(name.strip_suffix("/status")?.to_owned()))
        .collect();
    for resource in list.resources {
        if !resource.name.contains('/') {
            kinds.entry(resource.kind).or_insert(Mapping {
                has_status: with_status.contains(&resource.name),
                resource: resource.name,
                namespaced: resource.namespaced,
            });
        }
    }
    kinds
}
