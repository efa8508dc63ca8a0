//! Finds what each cluster has, and what the set would give it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use muster_api::cluster::ManagedCluster;
use muster_api::conditions;
use muster_api::constants as names;
use muster_api::work::RawManifestWork;
use muster_fleet::application::Objects;
use muster_fleet::blueprint::{ClusterValues, Patcher, Variations};
use muster_fleet::replicaset::SetConfig;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::selection::selected;
use super::sides::{Sides, Work};
use crate::commands::pagination::list_each;
use crate::commands::set::Target;
use crate::error::{CommandError, failed_to};

/// The two sides of a diff.
#[derive(Default)]
pub(crate) struct Plan {
    pub(super) clusters: BTreeMap<String, Sides>,
    /// The labels that change how a work is applied.
    pub(super) labels: BTreeMap<String, String>,
}

/// What the hub knows of the clusters: their values, and whether they are offline.
type Known = BTreeMap<String, (ClusterValues, bool)>;

impl Plan {
    /// Reads both sides for the clusters in `only`, or for all if that is empty.
    pub(crate) async fn read(
        target: &Target,
        objects: &Objects,
        only: &[String],
    ) -> Result<Self, CommandError> {
        let config = SetConfig::of(&objects.set).map_err(|error| target.refused(error))?;
        let parts = &config.blueprint.variations().parts;
        let blueprint = config
            .blueprint
            .with_parts(contents(target, objects, parts).await?);
        let blueprint = blueprint.map_err(|error| target.refused(error))?;
        let blueprint =
            blueprint.with_secrets(secret_data(target, objects, blueprint.variations()).await?);
        let known = match known(target).await {
            Err(error) if blueprint.uses_values() => return Err(error),
            known => known.unwrap_or_default(),
        };
        let mut clusters = existing(target).await?;
        let patcher: Patcher = |object, patch| Ok(muster_apiserver::patch_object(object, patch)?);
        let is_wanted = |cluster: &String| only.is_empty() || only.contains(cluster);
        for cluster in selected(target, objects)
            .await?
            .into_iter()
            .filter(is_wanted)
        {
            let values = known.get(&cluster).map(|(values, _)| values);
            let render = |part| Ok(blueprint.render_part(part, &cluster, values, patcher)?.0);
            let rendered = (0..=parts.len()).map(render).collect();
            let sides = clusters.entry(cluster).or_default();
            match rendered {
                Ok(specs) => sides.new = specs,
                Err(error) => sides.error = Some(error),
            }
        }
        clusters.retain(|cluster, _| is_wanted(cluster));
        if let Some(other) = only.iter().find(|it| !clusters.contains_key(*it)) {
            return Err(target.refused(format_args!("cluster {other} is not one of its clusters")));
        }
        Ok(Self {
            labels: config.labels,
            ..Self::new(clusters, &known)
        })
    }

    /// Returns the plan in which the set leaves every cluster.
    pub(crate) async fn of_deletion(target: &Target) -> Result<Self, CommandError> {
        let known = known(target).await.unwrap_or_default();
        Ok(Self::new(existing(target).await?, &known))
    }

    fn new(mut clusters: BTreeMap<String, Sides>, known: &Known) -> Self {
        for (cluster, sides) in &mut clusters {
            sides.is_offline = known
                .get(cluster)
                .is_some_and(|(_, is_offline)| *is_offline);
            sides.old.sort_by(|a, b| a.name.cmp(&b.name));
        }
        Self {
            clusters,
            ..Self::default()
        }
    }
}

/// Reads the works of the set. Equal specs share their memory.
async fn existing(target: &Target) -> Result<BTreeMap<String, Sides>, CommandError> {
    let mut clusters = BTreeMap::<_, Sides>::new();
    let mut last = HashMap::<_, Arc<RawValue>>::new();
    let each = |work: RawManifestWork| {
        let (name, cluster) = (work.name_any(), work.namespace().unwrap_or_default());
        let is_first = !work.labels().contains_key(names::PART_LABEL);
        let Some(spec) = work.spec else { return };
        let same = last.get(&name).filter(|it| it.get() == spec.get()).cloned();
        let spec = same.unwrap_or_else(|| spec.into());
        last.insert(name.clone(), Arc::clone(&spec));
        let status = work.status.filter(|_| is_first);
        let sides = clusters.entry(cluster).or_default();
        sides.old.push(Work { name, spec, status });
    };
    target.works(each).await?;
    Ok(clusters)
}

async fn known(target: &Target) -> Result<Known, CommandError> {
    let mut known = Known::new();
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
    listed.map_err(failed_to("list the ManagedClusters"))?;
    Ok(known)
}

/// Returns the data of each part, from `objects` or else from the hub.
async fn contents(
    target: &Target,
    objects: &Objects,
    parts: &[String],
) -> Result<Vec<Value>, CommandError> {
    let mut contents = Vec::new();
    for name in parts {
        let part = if let Some(own) = objects.parts.iter().find(|it| it.name_any() == *name) {
            own.clone()
        } else {
            let stored = target.api::<ControllerRevision>().get(name).await;
            stored.map_err(failed_to(format!("read part {name}")))?
        };
        contents.push(part.data.0);
    }
    Ok(contents)
}

/// Returns the data of each referenced Secret: from `objects`, or else what the hub would use.
async fn secret_data(
    target: &Target,
    objects: &Objects,
    variations: &Variations,
) -> Result<Vec<Value>, CommandError> {
    let mut all = Vec::new();
    for reference in &variations.secret_refs {
        let secret = if let Some(own) = objects
            .secrets
            .iter()
            .find(|it| it.name_any() == reference.name)
        {
            own.clone()
        } else {
            let name = variations
                .secret_snapshots
                .get(&reference.name)
                .unwrap_or(&reference.name);
            let stored = target.api::<Secret>().get(name).await;
            stored.map_err(failed_to(format!("read Secret {name}")))?
        };
        let (mut data, texts) = (
            secret.data.unwrap_or_default(),
            secret.string_data.unwrap_or_default(),
        );
        data.extend(
            texts
                .into_iter()
                .map(|(key, text)| (key, ByteString(text.into_bytes()))),
        );
        all.push(json!(data));
    }
    Ok(all)
}
