//! Reads a set and what belongs to it, for the commands and the dashboard.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use kube::api::{Api, ListParams};
use kube::core::Status;
use kube::{Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::constants as names;
use muster_api::placement::{Placement, PlacementDecision};
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::release::{Releases, RevisionId};
use muster_fleet::replicaset::{
    Decision, Neighbour, PlacementRef, Revision, SetConfig, blockers_of, owner_label, qualified,
    revision_hash,
};
use muster_inspect::explain::{FetchedSet, FetchedWork, Lookup};
use muster_kubeclient::list_each;
use serde::de::DeserializeOwned;

use crate::relay::Relay;
use crate::works::{self, Detail, FEW_CLUSTERS};

/// The most requests in flight when a command reads cluster by cluster.
pub const CONCURRENT_READS: usize = 8;
/// A fleet of at most this many clusters takes one request.
const FIRST_PAGE: u32 = 50;

/// Notes on omitted data, printed at the end of the output.
pub type Notes = Vec<String>;

/// A failed request.
#[derive(Debug, thiserror::Error)]
#[error("failed to read {what}: {source}")]
pub struct FetchError {
    pub what: String,
    pub source: kube::Error,
}

/// Returns whether `error` means that the named object is missing, as opposed to its type.
pub fn is_missing(error: &kube::Error, name: &str) -> bool {
    let kube::Error::Api(status) = error else {
        return false;
    };
    let named = status.details.as_ref().map(|details| details.name.as_str());
    status.is_not_found() && named == Some(name)
}

/// Returns whether a list failed because it is forbidden or its type does not exist. The status
/// code is all that the API server provides in these cases.
pub fn is_forbidden_or_not_found(status: &Status) -> bool {
    [403, 404].contains(&status.code)
}

/// Handles the result of an optional read. If the type is missing or access is forbidden, adds a
/// note and returns `None`.
pub fn optional<T>(
    result: kube::Result<T>,
    what: &str,
    notes: &mut Notes,
) -> Result<Option<T>, FetchError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(kube::Error::Api(status)) if is_forbidden_or_not_found(&status) => {
            notes.push(format!("{what} could not be read: {}", status.message));
            Ok(None)
        }
        Err(source) => Err(FetchError {
            what: what.to_owned(),
            source,
        }),
    }
}

/// Reads an object. A hub's own account may only list.
pub async fn get<K>(api: &Api<K>, name: &str) -> kube::Result<Option<K>>
where
    K: Clone + DeserializeOwned + std::fmt::Debug,
{
    match api.get(name).await {
        Err(error) if is_missing(&error, name) => Ok(None),
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let listed = api
                .list(&ListParams::default().fields(&format!("metadata.name={name}")))
                .await;
            listed
                .map(|mut it| it.items.pop())
                .map_err(|_| kube::Error::Api(status))
        }
        result => result.map(Some),
    }
}

/// Returns the label selector for the works of a set.
pub fn works_selector(namespace: &str, name: &str) -> String {
    let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
    format!("{label}={}", owner_label(namespace, name))
}

/// Returns the conversion for the error of a list of a set's works.
pub fn unread_works(namespace: &str, name: &str) -> impl FnOnce(kube::Error) -> FetchError {
    let what = format!("the works of mwrs {namespace}/{name}");
    move |source| FetchError { what, source }
}

/// Reads the works of a set, each with the hash of its revision.
pub async fn works(
    client: &Client,
    namespace: &str,
    name: &str,
    detail: Detail,
) -> Result<Vec<FetchedWork>, FetchError> {
    let labels = works_selector(namespace, name);
    let read = Box::pin(works::read(client, &labels, detail)).await;
    read.map_err(unread_works(namespace, name))
}

/// Lists the decisions of a placement.
pub async fn decisions(
    client: &Client,
    namespace: &str,
    placement: &str,
) -> kube::Result<Vec<PlacementDecision>> {
    let params = ListParams::default().labels(&format!("{}={placement}", names::PLACEMENT_LABEL));
    let (api, mut all) = (Api::namespaced(client.clone(), namespace), Vec::new());
    list_each(&api, &params, |decision| all.push(decision)).await?;
    Ok(all)
}

/// What a caller needs of a set.
#[derive(Debug, Clone, Copy)]
struct Reading {
    detail: Detail,
    /// Whether it needs the clusters that the set does not select.
    all_clusters: bool,
    is_preview: bool,
}

/// Reads all that explains a set, including where the sets that it depends on are healthy.
pub async fn set(
    client: &Client,
    set: ManifestWorkReplicaSet,
    detail: Detail,
) -> Result<(FetchedSet, Notes), FetchError> {
    let reading = Reading {
        detail,
        all_clusters: false,
        is_preview: false,
    };
    Box::pin(with_needs(client, set, reading)).await
}

/// Like [`set`], for a rehearsal, which may select other clusters. With `is_preview`, it needs no right
/// to Secrets.
pub async fn set_for(
    client: &Client,
    set: ManifestWorkReplicaSet,
    is_preview: bool,
) -> Result<(FetchedSet, Notes), FetchError> {
    let reading = Reading {
        detail: Detail::Conditions,
        all_clusters: true,
        is_preview,
    };
    Box::pin(with_needs(client, set, reading)).await
}

/// Adds the status of each object to the works of some clusters, after a read of only conditions.
pub async fn add_objects(
    client: &Client,
    fetched: &mut FetchedSet,
    clusters: Vec<String>,
) -> Result<(), FetchError> {
    let (namespace, name) = (fetched.set.namespace(), fetched.set.name_any());
    let namespace = namespace.unwrap_or_default();
    let params = &ListParams::default().labels(&works_selector(&namespace, &name));
    let reads = stream::iter(clusters).map(|cluster| async move {
        works::fetched(client, Some(&cluster), params, Detail::Status).await
    });
    let read = match Box::pin(reads.buffered(CONCURRENT_READS).try_concat()).await {
        // A member of a team has got whole works from the hub.
        Err(kube::Error::Api(status)) if status.is_forbidden() => return Ok(()),
        read => read.map_err(unread_works(&namespace, &name))?,
    };
    let mut by_uid = BTreeMap::new();
    for work in read {
        by_uid.insert(work.metadata.uid.clone(), work);
    }
    for work in &mut fetched.works {
        let whole = by_uid.remove(&work.metadata.uid);
        if let Some(whole) = whole.filter(|it| it.metadata.generation == work.metadata.generation) {
            (work.status, work.unreadable) = (whole.status, whole.unreadable);
        }
    }
    Ok(())
}

async fn with_needs(
    client: &Client,
    set: ManifestWorkReplicaSet,
    reading: Reading,
) -> Result<(FetchedSet, Notes), FetchError> {
    let home = set.namespace().unwrap_or_default();
    let needs = SetConfig::of(&set).map(|config| config.depends_on);
    let (mut fetched, mut notes) = own_objects(client, set, reading).await?;
    let reading = Reading {
        detail: Detail::Conditions,
        all_clusters: false,
        ..reading
    };
    for name in needs.unwrap_or_default() {
        let (namespace, own) = qualified(&home, &name);
        let found = get(&Api::namespaced(client.clone(), namespace), own).await;
        let state = match optional(found, &format!("mwrs {name}"), &mut notes)? {
            Some(Some(set)) => {
                let read = own_objects(client, set, reading).await;
                let what = format!("the works of mwrs {name}");
                let read = optional(read.map_err(|it| it.source), &what, &mut notes)?;
                read.map_or(Neighbour::Unknown, |it| Neighbour::Known(it.0.presence()))
            }
            Some(None) => Neighbour::Missing,
            None => Neighbour::Unknown,
        };
        fetched.needs.push((name, state));
    }
    Ok((fetched, notes))
}

/// Reads the placements of a set, their decisions, its works and their clusters.
async fn own_objects(
    client: &Client,
    set: ManifestWorkReplicaSet,
    reading: Reading,
) -> Result<(FetchedSet, Notes), FetchError> {
    let (namespace, mut notes) = (&set.namespace().unwrap_or_default(), Notes::new());
    let blockers = blockers_of(&set);
    let api: Api<Placement> = Api::namespaced(client.clone(), namespace);
    let (mut placements, mut decided) = (BTreeMap::new(), Some(Vec::new()));
    for PlacementRef { name, .. } in PlacementRef::read_all(&set.spec.placement_refs) {
        let found = match get(&api, &name).await {
            Ok(found) => found.map_or(Lookup::Missing, Lookup::Found),
            Err(error) => {
                let message = match &error {
                    kube::Error::Api(status) => status.message.clone(),
                    other => other.to_string(),
                };
                optional(
                    Err::<(), _>(error),
                    &format!("placement {name}"),
                    &mut notes,
                )?;
                Lookup::Failed(format!("it could not be read: {message}"))
            }
        };
        let listed = decisions(client, namespace, &name).await;
        let listed = optional(
            listed,
            &format!("decisions of placement {name}"),
            &mut notes,
        )?;
        decided = decided.zip(listed).map(|(all, more)| [all, more].concat());
        placements.insert(name, found);
    }

    let selected = (decided.iter().flatten())
        .flat_map(|it| Decision::read(it).clusters)
        .collect();
    let (all, clusters) = Box::pin(fleet_side(
        client,
        namespace,
        &set.name_any(),
        selected,
        reading,
        &mut notes,
    ))
    .await?;
    let revisions = revisions(client, &set, &mut notes).await?;
    let now = crate::clock::hub_time(client).await;
    Ok((
        FetchedSet {
            set,
            revisions,
            blockers,
            placements,
            decisions: decided,
            works: all,
            clusters,
            needs: Vec::new(),
            now,
        },
        notes,
    ))
}

/// Reads the revisions of a set whose spec is not that of its current release.
async fn revisions(
    client: &Client,
    set: &ManifestWorkReplicaSet,
    notes: &mut Notes,
) -> Result<Option<Vec<Revision>>, FetchError> {
    let spec = revision_hash(set).ok().map(|it| RevisionId::of(&it));
    let record = Releases::read(set.metadata.annotations.as_ref());
    if record.is_none_or(|it| Some(it.current.revision) == spec) {
        return Ok(None);
    }
    let listed = optional(
        crate::revisions::list(client, set).await,
        "its revisions",
        notes,
    )?;
    Ok(listed.map(|all| all.into_iter().map(|it| it.0).collect()))
}

/// Reads the works of a set and the clusters. A member of a team gets its share of them from the hub.
async fn fleet_side(
    client: &Client,
    namespace: &str,
    name: &str,
    mut selected: BTreeSet<String>,
    reading: Reading,
    notes: &mut Notes,
) -> Result<(Vec<FetchedWork>, BTreeMap<String, ManagedCluster>), FetchError> {
    let error = match works(client, namespace, name, reading.detail).await {
        Ok(all) => {
            selected.extend(all.iter().map(|it| it.cluster().to_owned()));
            let wanted = (!reading.all_clusters).then_some(selected);
            let listed = Box::pin(clusters(client, wanted)).await;
            let listed = optional(listed, "ManagedClusters", notes)?;
            return Ok((all, listed.unwrap_or_default()));
        }
        Err(error) => error,
    };
    if !matches!(&error.source, kube::Error::Api(status) if status.is_forbidden()) {
        return Err(error);
    }
    let view = match Relay::new(client, namespace, name, reading.is_preview)
        .view(false, &[])
        .await
    {
        Ok(view) => view.ok_or(error)?,
        Err(source) => return Err(FetchError { source, ..error }),
    };
    let all = view.works.iter().map(|work| FetchedWork {
        spec_hash: work.revision,
        ..FetchedWork::read(view.whole(work))
    });
    let all = all.collect();
    let clusters = view
        .clusters
        .into_iter()
        .map(|it| (it.object.name_any(), it.object));
    Ok((all, clusters.collect()))
}

/// Reads at least the `wanted` clusters, or else all. A few of a large fleet are read by name.
async fn clusters(
    client: &Client,
    wanted: Option<BTreeSet<String>>,
) -> kube::Result<BTreeMap<String, ManagedCluster>> {
    let (api, mut all) = (&Api::<ManagedCluster>::all(client.clone()), BTreeMap::new());
    let mut add = |mut cluster: ManagedCluster| {
        cluster.metadata.managed_fields = None;
        all.insert(cluster.name_any(), cluster);
    };
    let Some(mut wanted) = wanted.filter(|it| it.len() <= FEW_CLUSTERS) else {
        list_each(api, &ListParams::default(), add).await?;
        return Ok(all);
    };
    let first = api.list(&ListParams::default().limit(FIRST_PAGE)).await?;
    if first.metadata.continue_.is_none_or(|it| it.is_empty()) {
        wanted.clear();
    }
    for cluster in first.items {
        wanted.remove(&cluster.name_any());
        add(cluster);
    }
    // The right to list is the only one that the commands ask for.
    let reads = stream::iter(wanted).map(|name| async move {
        let named = ListParams::default().fields(&format!("metadata.name={name}"));
        api.list(&named).await.map(|it| it.items)
    });
    let read = Box::pin(reads.buffered(CONCURRENT_READS).try_concat()).await?;
    read.into_iter().for_each(add);
    Ok(all)
}
