//! Finds what each cluster has, and what the set would give it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use muster_api::cluster::ManagedCluster;
use muster_api::conditions;
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::fetch;
use muster_ctl::parts;
use muster_ctl::progress::Line;
use muster_ctl::target::Target;
use muster_fleet::application::Objects;
use muster_fleet::blueprint::FirstConfigs;
use muster_fleet::blueprint::{Blueprint, ClusterValues, Patcher, Variations};
use muster_fleet::release::{Releases, RevisionId};
use muster_fleet::replicaset::{Progress, SetConfig, pending_removal};
use muster_query::relay::View;
use serde_json::{Value, json};

use super::existing;
use super::selection::{self, Selections, selected};
use super::sides::{Sides, Work};
use super::spec::{Reader, Spec};
use crate::cli::client::pagination::list_each;

/// The two sides of a diff.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Plan {
    pub(super) clusters: BTreeMap<String, Sides>,
    /// The labels that change how a work is applied.
    pub(super) labels: BTreeMap<String, String>,
    /// Whether data needs a consent.
    pub(crate) is_protected: bool,
    /// Whether it rests on the set alone, so that no agent is asked.
    pub(super) is_estimate: bool,
    /// Whether the hub asks the agents, because the user has no rights to works.
    pub(super) is_relayed: bool,
    /// Whether it has no values of Secrets.
    pub(super) is_preview: bool,
    /// The new blueprint, with its parts.
    pub(super) blueprint: Option<Arc<Blueprint>>,
    /// What the placements would select.
    pub(super) selections: Selections,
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
        match Box::pin(Self::read_from(target, objects, only, None)).await {
            Err(error) if error.is_forbidden() => {
                let view = target.relay(false).view(true, only).await;
                let view = view.map_err(|source| target.failed("read the works of", source))?;
                let view = view.ok_or(error)?;
                Box::pin(Self::read_from(target, objects, only, Some(&view))).await
            }
            plan => plan,
        }
    }

    /// Takes the works and the clusters from `view`, or else from the hub's API.
    pub(super) async fn read_from(
        target: &Target,
        objects: &Objects,
        only: &[String],
        view: Option<&View>,
    ) -> Result<Self, CommandError> {
        let config = SetConfig::of(&objects.set).map_err(|error| target.refused(error))?;
        let parts = &config.blueprint.variations().parts;
        let blueprint = config
            .blueprint
            .with_parts(contents(target, objects, parts).await?);
        let blueprint = blueprint.map_err(|error| target.refused(error))?;
        let is_preview = view.is_some_and(|it| it.is_preview);
        let mut values = vec![json!({}); blueprint.variations().secret_refs.len()];
        if !is_preview {
            values = secret_data(target, objects, blueprint.variations()).await?;
        }
        let blueprint = blueprint.with_secrets(values);
        let blueprint = match executor(target).await {
            Some(executor) => blueprint.with_executor(executor),
            None => blueprint,
        };
        let record = Releases::read(objects.set.metadata.annotations.as_ref());
        let blueprint = match record.filter(|_| config.choices.is_built_in) {
            Some(record) => {
                let own = blueprint.config_digests().cloned().unwrap_or_default();
                let is_same = record.current.revision == RevisionId::of(&blueprint.hash());
                let next = (!is_same).then(|| own.continuing(record.configs.as_ref()));
                blueprint.with_first_configs(FirstConfigs {
                    digests: next.or(record.configs),
                    salt: objects.set.metadata.uid.clone().unwrap_or_default(),
                })
            }
            None => blueprint,
        };
        let known = match known(target, view).await {
            Err(error) if blueprint.uses_values() => return Err(error),
            known => known.unwrap_or_default(),
        };
        let mut reader = Reader::default();
        let mut clusters = Box::pin(existing::read(target, view, only, &mut reader)).await?;
        let patcher: Patcher = |object, patch| Ok(muster_apiserver::patch_object(object, patch)?);
        let wanted: BTreeSet<_> = only.iter().collect();
        let is_wanted = |cluster: &String| wanted.is_empty() || wanted.contains(cluster);
        let selections = selection::read(target, objects, view).await?;
        let mut chosen = selection::clusters(&selections);
        chosen.retain(is_wanted);
        let (total, mut progress) = (chosen.len(), Line::default());
        for (done, cluster) in chosen.into_iter().enumerate() {
            progress.count("rendering for the clusters", done, total);
            let values = known.get(&cluster).map(|(values, _)| values);
            let spec_of =
                |part| Ok(reader.read(blueprint.render_part(part, &cluster, values, patcher)?.0));
            let rendered = (0..=parts.len()).map(spec_of).collect();
            let sides = clusters.entry(cluster).or_default();
            match rendered {
                Ok(specs) => sides.new = specs,
                Err(error) => sides.error = Some(error),
            }
        }
        // The hub leaves a suspended cluster as it is.
        let is_suspended =
            |cluster: &String| known.get(cluster).is_some_and(|it| it.0.is_suspended);
        clusters.retain(|cluster, sides| {
            is_wanted(cluster) && !(sides.new.is_empty() && is_suspended(cluster))
        });
        if let Some(other) = only.iter().find(|it| !clusters.contains_key(*it)) {
            return Err(target.refused(format_args!("cluster {other} is not one of its clusters")));
        }
        let plan = Self::new(clusters, &known);
        Ok(Self {
            labels: config.labels,
            is_relayed: view.is_some(),
            is_preview,
            blueprint: Some(blueprint.into()),
            selections,
            is_protected: config.protects_data == Some(true) || plan.is_protected,
            ..plan
        })
    }

    /// Returns a plan for asking about data. A user who may not read the works, as a team may not,
    /// gets an estimate from the templates. So does a change that takes nothing from a set whose
    /// clusters all have its template, because reading the works of a fleet takes long.
    pub(crate) async fn of_change(
        target: &Target,
        old: &ManifestWorkReplicaSet,
        new: Option<&Objects>,
    ) -> Result<Self, CommandError> {
        let Some(new) = new else {
            return match Self::of_deletion(target).await {
                Err(error) if error.is_forbidden() => Self::estimate(target, old, None).await,
                plan => plan,
            };
        };
        let estimate = Self::estimate(target, old, Some(new)).await;
        let is_settled = Progress::of_all_clusters(old) == Progress::Ready
            && old.status.as_ref().and_then(pending_removal).is_none();
        let takes_nothing = |it: &Self| {
            let keeps_all = |sides: &Sides| !sides.contents().risk_data();
            let is_left = |sides: &Sides| sides.new.is_empty();
            !it.clusters.values().any(is_left) && it.clusters.values().take(1).all(keeps_all)
        };
        if is_settled && estimate.as_ref().is_ok_and(takes_nothing) {
            return Ok(Self::default());
        }
        match Self::read_from(target, new, &[], None).await {
            Err(error) if error.is_forbidden() => estimate,
            plan => plan,
        }
    }

    /// Compares two templates as they are written.
    async fn estimate(
        target: &Target,
        old: &ManifestWorkReplicaSet,
        new: Option<&Objects>,
    ) -> Result<Self, CommandError> {
        let stored = Objects::from(old.clone());
        let (before, had) = (
            unrendered(target, &stored).await?,
            decided(target, old).await?,
        );
        let (mut after, mut stays) = (Vec::new(), BTreeSet::new());
        if let Some(new) = new {
            after = unrendered(target, new).await?;
            stays = match selected(target, new, None).await {
                Err(error) if error.is_forbidden() => {
                    match target.relay(false).view(false, &[]).await {
                        Ok(Some(view)) => Box::pin(selected(target, new, Some(&view))).await?,
                        // Whatever a new selector takes away is then not listed, and its data stays.
                        Ok(None) | Err(_) => had.clone(),
                    }
                }
                selected => selected?,
            };
        }
        let work = |spec| Work {
            spec: Arc::clone(spec),
            ..Work::default()
        };
        let sides = |cluster: &String| Sides {
            old: before.iter().map(work).collect(),
            new: (after.iter().filter(|_| stays.contains(cluster)).cloned()).collect(),
            ..Sides::default()
        };
        Ok(Self {
            clusters: had.iter().map(|it| (it.clone(), sides(it))).collect(),
            labels: BTreeMap::new(),
            is_protected: protects_data(old, new.map_or(old, |it| &it.set)) == Some(true),
            is_estimate: true,
            ..Self::default()
        })
    }

    /// Returns whether a workload would get new pods, going by one cluster.
    pub(super) fn replaces_pods(&self) -> bool {
        let staying = self.clusters.values().filter(|it| !it.new.is_empty());
        (staying.min_by_key(|it| it.old.is_empty())).is_some_and(Sides::replaces_pods)
    }

    /// Returns whether the set would leave a cluster.
    pub(crate) fn leaves(&self, cluster: &str) -> bool {
        (self.clusters.get(cluster)).is_some_and(|it| it.new.is_empty())
    }

    /// Returns the clusters that the set would leave.
    pub(crate) fn left(&self) -> Vec<&str> {
        let all = self.clusters.iter();
        let left = all.filter(|(_, it)| it.new.is_empty() && it.error.is_none());
        left.map(|it| it.0.as_str()).collect()
    }

    /// Returns whether the set leaves its only cluster for others.
    pub(crate) fn is_move(&self) -> bool {
        let old = self.clusters.values().filter(|it| !it.old.is_empty());
        old.count() == 1 && self.left().len() == 1 && self.clusters.len() > 1
    }

    /// Returns the plan in which the set leaves every cluster.
    async fn of_deletion(target: &Target) -> Result<Self, CommandError> {
        let known = known(target, None).await.unwrap_or_default();
        let clusters = Box::pin(existing::read(target, None, &[], &mut Reader::default())).await?;
        Ok(Self::new(clusters, &known))
    }

    /// Makes it a plan for `--no-hooks`.
    pub(crate) fn skip_hooks(&mut self) {
        for sides in self.clusters.values_mut() {
            sides.runs_hooks = false;
        }
    }

    fn new(mut clusters: BTreeMap<String, Sides>, known: &Known) -> Self {
        for (cluster, sides) in &mut clusters {
            sides.is_offline = known
                .get(cluster)
                .is_some_and(|(_, is_offline)| *is_offline);
            sides.old.sort_by(|a, b| a.name.cmp(&b.name));
        }
        let mut works = clusters.values().flat_map(|it| &it.old);
        Self {
            is_protected: works.any(|it| it.is_protected),
            clusters,
            ..Self::default()
        }
    }
}

/// Returns whether the data that leaves with a change is protected, if the set says so. Turning the
/// protection off covers only what stays in the set.
pub(crate) fn protects_data(
    old: &ManifestWorkReplicaSet,
    new: &ManifestWorkReplicaSet,
) -> Option<bool> {
    let of = |set| SetConfig::of(set).ok()?.protects_data;
    match of(new) {
        Some(false) => of(old),
        on => on.or(of(old).filter(|it| *it)),
    }
}

/// Returns the executor that the hub gives the works of a team's namespace.
async fn executor(target: &Target) -> Option<Value> {
    let namespaces = Api::<Namespace>::all(target.access.client.clone());
    let namespace = namespaces.get(&target.access.namespace).await.ok()?;
    Some(muster_fleet::teams::executor(
        namespace.labels().get(names::EXECUTOR_LABEL)?,
    ))
}

async fn known(target: &Target, view: Option<&View>) -> Result<Known, CommandError> {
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
    if let Some(view) = view {
        view.clusters
            .iter()
            .map(|it| it.object.clone())
            .for_each(each);
    } else {
        let listed = list_each(&api, &ListParams::default(), each).await;
        listed.map_err(failed_to("list the ManagedClusters"))?;
    }
    Ok(known)
}

/// Returns the template and the parts of a set as specs.
pub(super) async fn unrendered(
    target: &Target,
    objects: &Objects,
) -> Result<Vec<Arc<Spec>>, CommandError> {
    let config = SetConfig::of(&objects.set).map_err(|error| target.refused(error))?;
    let mut specs = vec![Arc::clone(config.blueprint.template())];
    for part in contents(target, objects, &config.blueprint.variations().parts).await? {
        let spec = serde_json::value::to_raw_value(&json!({"workload": part}));
        specs.push(spec.map_err(|error| target.refused(error))?.into());
    }
    let mut reader = Reader::default();
    Ok(specs.into_iter().map(|it| reader.read(it)).collect())
}

/// Returns the clusters in the decisions of a set's placements.
pub(crate) async fn decided(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<BTreeSet<String>, CommandError> {
    let (access, mut clusters) = (&target.access, BTreeSet::new());
    for name in set.spec.placement_refs.iter().map(|it| &it.name) {
        let decisions = fetch::decisions(&access.client, &access.namespace, name).await;
        let decisions = decisions.map_err(failed_to(format!("read placement {name}")))?;
        let statuses = decisions.into_iter().filter_map(|it| it.status);
        clusters.extend(
            statuses
                .flat_map(|it| it.decisions)
                .map(|it| it.cluster_name),
        );
    }
    Ok(clusters)
}

/// Returns the data of each part, from `objects` or else from the hub.
async fn contents(
    target: &Target,
    objects: &Objects,
    parts: &[String],
) -> Result<Vec<Value>, CommandError> {
    let mut contents = Vec::new();
    for name in parts {
        let part = match objects.parts.iter().find(|it| it.name_any() == *name) {
            Some(own) => Box::pin(parts::reveal(target, own.clone(), &objects.secrets)).await?,
            None => Box::pin(parts::read(target, name)).await?,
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
