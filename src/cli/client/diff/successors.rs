//! Corrects a preview by the other sets of the namespace and of the tree. An agent that is offline, or that
//! has yet to get such a set, cannot say that it wants an object.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube::ResourceExt;
use kube::api::ListParams;
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::consent::{key_of, object_key};
use muster_contract::dry_run::Effect;
use muster_contract::manifest::Gvk;
use muster_ctl::error::CommandError;
use muster_ctl::target::Target;
use muster_fleet::application::Objects;
use muster_work::preview::Preview;
use serde_json::Value;

use super::plan::{Plan, decided, unrendered};
use super::spec::{Spec, manifests};
use crate::cli::client::pagination::list_each;

/// The specs of a set, by cluster.
pub(super) type Specs = BTreeMap<String, Vec<Arc<Spec>>>;

/// Keeps the objects that leave a set, and that another `set` is about to get with these specs.
pub(super) fn hand_over(
    previews: &mut BTreeMap<String, Preview>,
    leaves: impl Fn(&str) -> bool,
    (set, specs): (&str, &Specs),
) {
    let mut known = BTreeMap::new();
    for (cluster, preview) in previews {
        let specs = specs.get(cluster).map_or(&[][..], Vec::as_slice);
        let keys: &Vec<_> = (known.entry(specs.iter().map(Arc::as_ptr).collect::<Vec<_>>()))
            .or_insert_with(|| {
                manifests(specs)
                    .flat_map(keys_of)
                    .filter(|it| leaves(it))
                    .collect()
            });
        preview.keep_wanted(keys, set);
        for key in keys {
            if preview.changes.contains_key(key) {
                preview.add(key, Effect::Keep(format!("set {set} wants it")));
            }
        }
    }
}

/// An application of a tree, as the command is about to write it.
pub(crate) struct Planned {
    target: Target,
    objects: Box<Objects>,
}

impl Planned {
    pub(crate) fn new(target: &Target, objects: &Objects) -> Self {
        Self {
            target: Target::new(
                &target.access.client,
                &target.access.namespace,
                &target.name,
            ),
            objects: Box::new(objects.clone()),
        }
    }
}

/// Keeps the data that another application of the tree will have. A consent would delete it if that
/// application failed before it has reached the cluster.
pub(super) async fn keep_planned(
    target: &Target,
    previews: &mut BTreeMap<String, Preview>,
    planned: &[Planned],
) {
    let id = |it: &Target| format!("{}/{}", it.access.namespace, it.name);
    let all_keys =
        |specs: &[Arc<Spec>]| -> Vec<String> { manifests(specs).flat_map(keys_of).collect() };
    for Planned {
        target: other,
        objects,
    } in planned
    {
        let set = id(other);
        if set == id(target) || previews.values().all(|it| it.data.is_empty()) {
            continue;
        }
        let written = Box::pin(unrendered(other, objects)).await;
        let written = all_keys(&written.unwrap_or_default());
        // A name with a variable differs between the clusters.
        let may_be_data =
            |key: &String| key.contains("${") || previews.values().any(|it| it.data.contains(key));
        if !written.iter().any(may_be_data) {
            continue;
        }
        let with_data = previews.iter_mut().filter(|it| !it.1.data.is_empty());
        if let Ok(plan) = Box::pin(Plan::read(other, objects, &[])).await {
            for (cluster, preview) in with_data {
                match plan.clusters.get(cluster) {
                    Some(sides) if sides.error.is_some() => preview.keep_wanted(&written, &set),
                    Some(sides) => preview.keep_wanted(&all_keys(&sides.new), &set),
                    None => {}
                }
            }
        } else {
            // A placement without decisions may select any cluster.
            let clusters = decided(other, &objects.set).await.unwrap_or_default();
            for (cluster, preview) in with_data {
                if clusters.is_empty() || clusters.contains(cluster) {
                    preview.keep_wanted(&written, &set);
                }
            }
        }
    }
}

/// Keeps the data that another set wants. What cannot be read changes nothing.
pub(super) async fn keep_wanted(target: &Target, previews: &mut BTreeMap<String, Preview>) {
    if previews.values().all(|it| it.data.is_empty()) {
        return;
    }
    let mut others = Vec::new();
    let each = |set: ManifestWorkReplicaSet| {
        let is_other = set.name_any() != target.name && set.metadata.deletion_timestamp.is_none();
        others.extend(is_other.then_some(set));
    };
    let _ = list_each(&target.api(), &ListParams::default(), each).await;
    for set in others {
        let _ = Box::pin(keep_for(target, set, previews)).await;
    }
}

async fn keep_for(
    target: &Target,
    set: ManifestWorkReplicaSet,
    previews: &mut BTreeMap<String, Preview>,
) -> Result<(), CommandError> {
    let objects = Objects {
        set,
        placements: Vec::new(),
        parts: Vec::new(),
        secrets: Vec::new(),
    };
    let specs = unrendered(target, &objects).await?;
    let mut keys: Vec<_> = manifests(&specs).flat_map(keys_of).collect();
    keys.retain(|key| previews.values().any(|it| it.data.contains(key)));
    if keys.is_empty() {
        return Ok(());
    }
    let name = format!("{}/{}", target.access.namespace, objects.set.name_any());
    for cluster in decided(target, &objects.set).await? {
        if let Some(preview) = previews.get_mut(&cluster) {
            preview.keep_wanted(&keys, &name);
        }
    }
    Ok(())
}

/// Only a cluster knows whether the namespace of a manifest counts.
fn keys_of(manifest: &Value) -> [String; 2] {
    let name = manifest["metadata"]["name"].as_str().unwrap_or_default();
    [key_of(manifest), object_key(Gvk::of(manifest), "", name)]
}
