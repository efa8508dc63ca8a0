//! Finds what each cluster has, and what the set would give it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube::ResourceExt;
use kube::api::{Api, ListParams};
use muster_api::cluster::ManagedCluster;
use muster_api::conditions;
use muster_api::constants as names;
use muster_api::placement::Placement;
use muster_api::replicaset::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_core::blueprint::{ClusterValues, Patcher, RenderError};
use muster_core::replicaset::SetConfig;
use serde_json::value::RawValue;

use crate::cli::client::pagination::list_each;
use crate::cli::client::set::Target;
use crate::cli::error::{CommandError, failed_to};
use crate::fetch;

/// The two sides of a diff.
pub(super) struct Plan {
    pub(super) clusters: BTreeMap<String, Sides>,
    /// The labels that change how a work is applied.
    pub(super) labels: BTreeMap<String, String>,
}

#[derive(Default)]
pub(super) struct Sides {
    /// The work that the cluster has.
    pub(super) old: Option<RawManifestWork>,
    /// The spec that it would get, or `None` if no placement selects it.
    pub(super) new: Option<Result<Arc<RawValue>, RenderError>>,
    /// Whether the hub has lost its agent.
    pub(super) is_offline: bool,
}

/// Reads both sides for the clusters in `only`, or for all if that is empty.
pub(super) async fn read(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    only: &[String],
) -> Result<Plan, CommandError> {
    let config = SetConfig::of(set).map_err(|error| target.refused(error))?;
    let is_wanted = |cluster: &String| only.is_empty() || only.contains(cluster);
    let mut clusters = BTreeMap::<_, Sides>::new();
    let each = |work: RawManifestWork| {
        if let Some(cluster) = work.namespace().filter(is_wanted) {
            clusters.entry(cluster).or_default().old.get_or_insert(work);
        }
    };
    target.works(each).await?;

    let mut known = BTreeMap::new();
    let api: Api<ManagedCluster> = Api::all(target.access.client.clone());
    let each = |cluster: ManagedCluster| {
        let all = cluster.status.as_ref().map_or(&[][..], |it| &it.conditions);
        let available = conditions::find(all, names::MANAGED_CLUSTER_CONDITION_AVAILABLE);
        let is_offline = available.is_some_and(|it| it.status != conditions::TRUE);
        known.insert(
            cluster.name_any(),
            (ClusterValues::of(&cluster), is_offline),
        );
    };
    let listed = list_each(&api, &ListParams::default(), each).await;
    if config.blueprint.uses_values() {
        listed.map_err(failed_to("list the ManagedClusters"))?;
    }

    let patcher: Patcher = |object, patch| Ok(muster_apiserver::patch_object(object, patch)?);
    for cluster in selected(target, set).await?.into_iter().filter(is_wanted) {
        let (values, is_offline) = known.remove(&cluster).unzip();
        let rendered = config.blueprint.render(&cluster, values.as_ref(), patcher);
        let sides = clusters.entry(cluster).or_default();
        sides.new = Some(rendered.map(|(spec, _)| spec));
        sides.is_offline = is_offline.unwrap_or_default();
    }
    if let Some(other) = only.iter().find(|it| !clusters.contains_key(*it)) {
        return Err(target.refused(format_args!("cluster {other} is not one of its clusters")));
    }
    Ok(Plan {
        clusters,
        labels: config.labels,
    })
}

/// Returns the clusters that the set's placements select now.
async fn selected(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<BTreeSet<String>, CommandError> {
    let (client, namespace) = (&target.access.client, &target.access.namespace);
    let placements: Api<Placement> = Api::namespaced(client.clone(), namespace);
    let mut clusters = BTreeSet::new();
    for reference in &set.spec.placement_refs {
        let name = &reference.name;
        let failed = |source| CommandError::Api {
            what: format!("read placement {name}"),
            source,
        };
        placements.get_metadata(name).await.map_err(failed)?;
        let decisions = fetch::decisions(client, namespace, name)
            .await
            .map_err(failed)?;
        let all = decisions
            .into_iter()
            .filter_map(|it| it.status)
            .flat_map(|it| it.decisions);
        clusters.extend(all.map(|it| it.cluster_name));
    }
    Ok(clusters)
}
