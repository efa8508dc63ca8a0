//! Reads the sets, works and clusters of the fleet.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as OWNER_LABEL;
use muster_api::placement::PlacementDecision;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_contract::query::carrier::OTHER_WORKS;
use muster_fleet::replicaset::owner_label;
use muster_inspect::fleet::{ClusterLine, DecisionLine, Fleet, Id, SetLine, WorkLine};

use super::views::Views;
use crate::cli::client::pagination::{Notes, list_each, optional};
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::fetch::{CONCURRENT_READS, works_selector};
use muster_ctl::works::{self, Detail};

/// A team's member cannot list works, and the status of the team's sets is all there is to show.
const NO_WORKS: &str = "this user cannot list ManifestWorks, so clusters are left out; muster explain shows those of a set";

fn id_of(object: &impl ResourceExt) -> Id {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// Reads the fleet, or the sets of one namespace with their works.
pub(super) async fn read(
    client: &Client,
    namespace: Option<&str>,
) -> Result<(Fleet, Notes), CommandError> {
    let (mut fleet, mut notes, all) = (Fleet::default(), Notes::new(), ListParams::default());
    let (sets, decisions): (Api<ManifestWorkReplicaSet>, Api<PlacementDecision>) = match namespace {
        Some(namespace) => (
            Api::namespaced(client.clone(), namespace),
            Api::namespaced(client.clone(), namespace),
        ),
        None => (Api::all(client.clone()), Api::all(client.clone())),
    };
    let each = |set: ManifestWorkReplicaSet| {
        fleet.sets.insert(id_of(&set), SetLine::read(&set));
    };
    let listed = list_each(&sets, &all, each).await;
    listed.map_err(failed_to("list ManifestWorkReplicaSets"))?;
    let each = |cluster: ManagedCluster| {
        let line = ClusterLine::read(&cluster);
        fleet.clusters.insert(cluster.name_any(), line);
    };
    let listed = list_each(&Api::all(client.clone()), &all, each).await;
    optional(listed, "ManagedClusters", &mut notes)?;
    if fleet.needs_decisions() {
        let each = |it: PlacementDecision| {
            fleet.decisions.insert(id_of(&it), DecisionLine::read(&it));
        };
        let listed = list_each(&decisions, &all, each).await;
        optional(listed, "PlacementDecisions", &mut notes)?;
    }
    match Box::pin(add_works(client, namespace.is_some(), &mut fleet)).await {
        Err(kube::Error::Api(status)) if namespace.is_some() && status.code == 403 => {
            let fleet = Fleet {
                sets: fleet.sets,
                ..Fleet::default()
            };
            return Ok((fleet, vec![NO_WORKS.to_owned()]));
        }
        listed => listed.map_err(failed_to("list ManifestWorks"))?,
    }
    Ok((fleet, notes))
}

/// Gives a fleet that has only works what else decides their states: their sets with their views, and
/// the clusters, or the one that has all these works.
pub(in crate::cli::client) async fn add_owners(
    client: &Client,
    cluster: Option<&str>,
    fleet: &mut Fleet,
) -> Result<Notes, CommandError> {
    let (mut notes, mut params) = (Notes::new(), ListParams::default());
    let owners = fleet.works.values().map(|it| it.owner.clone());
    let owners: BTreeSet<String> = owners.filter(|it| !it.is_empty()).collect();
    if owners.is_empty() {
        return Ok(notes);
    }
    let each = |set: ManifestWorkReplicaSet| {
        let id = id_of(&set);
        if owners.contains(&owner_label(&id.0, &id.1)) {
            fleet.sets.insert(id, SetLine::read(&set));
        }
    };
    let listed = list_each(&Api::all(client.clone()), &params, each).await;
    optional(listed, "ManifestWorkReplicaSets", &mut notes)?;
    params.field_selector = cluster.map(|it| format!("metadata.name={it}"));
    let each = |managed: ManagedCluster| {
        let line = ClusterLine::read(&managed);
        fleet.clusters.insert(managed.name_any(), line);
    };
    let listed = list_each(&Api::all(client.clone()), &params, each).await;
    optional(listed, "ManagedClusters", &mut notes)?;
    let mut views = Views::default();
    views.complete(client, fleet, &mut notes).await;
    Ok(notes)
}

/// Reads the works that the status of their sets cannot stand for.
async fn add_works(client: &Client, is_namespaced: bool, fleet: &mut Fleet) -> kube::Result<()> {
    let samples = fleet.samples();
    let lists = (samples.iter()).map(|it| (Some(it.clone()), OTHER_WORKS.to_owned()));
    fleet.works.extend(lines(client, lists.collect()).await?);
    fleet.sum_up(&samples);
    let lists = if is_namespaced {
        let open = (fleet.sets.keys()).filter(|id| !fleet.alike.contains_key(*id));
        open.map(|id| (None, works_selector(&id.0, &id.1)))
            .collect()
    } else if fleet.alike.is_empty() {
        vec![(None, OTHER_WORKS.to_owned())]
    } else {
        let summed = fleet.alike.keys().map(|id| owner_label(&id.0, &id.1));
        let summed = summed.collect::<Vec<_>>().join(",");
        vec![(
            None,
            format!("{OTHER_WORKS},{OWNER_LABEL} notin ({summed})"),
        )]
    };
    fleet.works.extend(lines(client, lists).await?);
    Ok(())
}

/// Reads lists of works, each in a cluster or in all, and with a label selector.
async fn lines(
    client: &Client,
    lists: Vec<(Option<String>, String)>,
) -> kube::Result<Vec<(Id, WorkLine)>> {
    let reads = stream::iter(lists).map(|(cluster, labels)| async move {
        let (params, mut all) = (ListParams::default().labels(&labels), Vec::new());
        let each = |work: RawManifestWork| all.push((id_of(&work), WorkLine::read(&work)));
        let cluster = cluster.as_deref();
        let listed = works::list(client, cluster, &params, Detail::Conditions, each).await;
        listed.map(|()| all)
    });
    Box::pin(reads.buffered(CONCURRENT_READS).try_concat()).await
}
