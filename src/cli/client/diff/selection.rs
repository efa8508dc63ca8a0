//! The clusters that a set would have.

use std::collections::{BTreeMap, BTreeSet};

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
use muster_fleet::placement::{ClusterFacts, Decided, select};
use muster_query::relay::View;

use crate::cli::client::pagination::list_each;

/// Goes by the decisions on the hub, except for the placements that `objects` would change.
pub(super) async fn selected(
    target: &Target,
    objects: &Objects,
    view: Option<&View>,
) -> Result<BTreeSet<String>, CommandError> {
    let (client, namespace) = (&target.access.client, &target.access.namespace);
    let mut clusters = BTreeSet::new();
    for name in objects.set.spec.placement_refs.iter().map(|it| &it.name) {
        let failed = || failed_to(format!("read placement {name}"));
        let stored = fetch::get(&target.api::<Placement>(), name).await;
        let stored = stored.map_err(failed())?.map(|it| it.spec);
        let decisions = fetch::decisions(client, namespace, name).await;
        let statuses = decisions
            .map_err(failed())?
            .into_iter()
            .filter_map(|it| it.status);
        let own = statuses
            .flat_map(|it| it.decisions)
            .map(|it| it.cluster_name);
        match objects.placements.iter().find(|it| it.name_any() == *name) {
            Some(new) if stored.as_ref() != Some(&new.spec) => {
                let decided = Decided {
                    own: own.collect(),
                    ..Decided::default()
                };
                let chosen = select(
                    &new.spec,
                    &facts(target, view).await?,
                    &decided,
                    jiff::Timestamp::now(),
                );
                let invalid = |error| CommandError::Refused(format!("placement {name}: {error}"));
                clusters.extend(chosen.map_err(invalid)?);
            }
            _ if stored.is_some() => clusters.extend(own),
            _ => return Err(target.access.missing(&format!("placement {name}")).await),
        }
    }
    Ok(clusters)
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
