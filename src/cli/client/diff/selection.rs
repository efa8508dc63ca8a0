//! The clusters that a set would have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube::ResourceExt;
use kube::api::{Api, ListParams};
use muster_api::cluster::ManagedCluster;
use muster_api::cluster_set::ManagedClusterSet;
use muster_api::placement::Placement;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::fetch;
use muster_ctl::target::Target;
use muster_fleet::application::Objects;
use muster_fleet::cluster_sets::Membership;
use muster_fleet::placement::{ClusterFacts, Decided, PlacementError, decision_groups, select};
use muster_fleet::replicaset::{Decision, DeclaredGroup, PlacementFacts};
use muster_query::relay::View;

use crate::cli::client::pagination::list_each;

/// The selection of each placement of a set.
pub(super) type Selections = Vec<(String, Arc<PlacementFacts>)>;

/// Returns the clusters of all [selections](read).
pub(super) async fn selected(
    target: &Target,
    objects: &Objects,
    view: Option<&View>,
) -> Result<BTreeSet<String>, CommandError> {
    Ok(clusters(&read(target, objects, view).await?))
}

pub(super) fn clusters(all: &Selections) -> BTreeSet<String> {
    let clusters = all.iter().flat_map(|it| &it.1.clusters);
    clusters.map(ToString::to_string).collect()
}

/// Goes by the decisions on the hub, except for the placements that `objects` would change.
pub(super) async fn read(
    target: &Target,
    objects: &Objects,
    view: Option<&View>,
) -> Result<Selections, CommandError> {
    let (client, namespace) = (&target.access.client, &target.access.namespace);
    let mut all = Selections::new();
    for name in objects.set.spec.placement_refs.iter().map(|it| &it.name) {
        let failed = || failed_to(format!("read placement {name}"));
        let stored = fetch::get(&target.api::<Placement>(), name).await;
        let stored = stored.map_err(failed())?;
        let decisions = fetch::decisions(client, namespace, name).await;
        let mut decisions = decisions
            .map_err(failed())?
            .iter()
            .map(Decision::read)
            .collect::<Vec<_>>();
        let new = objects.placements.iter().find(|it| it.name_any() == *name);
        let new = new.filter(|new| stored.as_ref().is_none_or(|it| it.spec != new.spec));
        if let Some(new) = new {
            let invalid = |error| CommandError::Refused(format!("placement {name}: {error}"));
            decisions = decide(new, &facts(target, view).await?, decisions).map_err(invalid)?;
        }
        let Some(placement) = new.or(stored.as_ref()) else {
            return Err(target.access.missing(&format!("placement {name}")).await);
        };
        let mut facts = PlacementFacts::from_decisions(0, decisions.len(), &decisions);
        facts.selected = u32::try_from(facts.clusters.len()).unwrap_or(u32::MAX);
        facts.declared = DeclaredGroup::read_all(placement);
        all.push((name.clone(), facts.into()));
    }
    Ok(all)
}

/// Returns the decisions that muster's resolver would put in place of the `present` ones.
fn decide(
    placement: &Placement,
    clusters: &BTreeMap<String, ClusterFacts>,
    present: Vec<Decision>,
) -> Result<Vec<Decision>, PlacementError> {
    let decided = Decided {
        own: present.into_iter().flat_map(|it| it.clusters).collect(),
        ..Decided::default()
    };
    let chosen = select(&placement.spec, clusters, &decided, jiff::Timestamp::now())?;
    let groups = decision_groups(&placement.spec, clusters, chosen)?.into_iter();
    let decisions = groups.enumerate().map(|(index, group)| Decision {
        group_index: Some(index.to_string()),
        group_name: group.name,
        clusters: group.clusters,
        ..Decision::default()
    });
    Ok(decisions.collect())
}

async fn facts(
    target: &Target,
    view: Option<&View>,
) -> Result<BTreeMap<String, ClusterFacts>, CommandError> {
    if let Some(view) = view {
        let open = view.clusters.iter().map(|it| {
            (
                it.object.name_any(),
                ClusterFacts::new(it.object.clone(), it.sets.clone()),
            )
        });
        return Ok(open.collect());
    }
    let (client, all) = (&target.access.client, ListParams::default());
    let (api, mut sets) = (Api::<ManagedClusterSet>::all(client.clone()), Vec::new());
    let listed = list_each(&api, &all, |set| sets.push(set)).await;
    // A hub without this CRD has only the built-in sets.
    fetch::optional(listed, "the ManagedClusterSets", &mut Vec::new())?;
    let (membership, mut facts) = (Membership::new(&sets), BTreeMap::new());
    let each = |cluster: ManagedCluster| {
        let sets = membership.sets_of(cluster.labels());
        facts.insert(cluster.name_any(), ClusterFacts::new(cluster, sets));
    };
    let listed = list_each(&Api::all(client.clone()), &all, each).await;
    listed.map_err(failed_to("list the ManagedClusters"))?;
    Ok(facts)
}
