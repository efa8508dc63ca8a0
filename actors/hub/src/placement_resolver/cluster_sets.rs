//! The ManagedClusterSets and bindings of an embedded hub: their cache, and the writes that they need.

use std::collections::{BTreeMap, HashMap};

use jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_api::Condition;
use muster_api::cluster_set::{
    ClusterSetStatus, ManagedClusterSet, ManagedClusterSetBinding, ManagedClusterSetSpec,
};
use muster_contract::conditions::set;
use muster_fleet::cluster_sets::{
    DEFAULT, GLOBAL, Membership, binding_condition, built_in_selector,
};
use muster_fleet::placement::ClusterFacts;
use muster_runtime::watching::WatchEvent;
use serde_json::{Value, json};

use crate::views::ObjectName;

/// The objects of one watch.
#[derive(Debug)]
pub(super) struct Cache<K> {
    objects: HashMap<ObjectName, K>,
    pub(super) synced: bool,
}

impl<K> Default for Cache<K> {
    fn default() -> Self {
        Self {
            objects: HashMap::new(),
            synced: false,
        }
    }
}

impl<K: ResourceExt> Cache<K> {
    pub(super) fn apply(&mut self, event: WatchEvent<K>) {
        match event {
            WatchEvent::Listing => *self = Self::default(),
            WatchEvent::Listed => self.synced = true,
            WatchEvent::Item(object) | WatchEvent::Changed(object) => {
                self.objects
                    .insert(ObjectName::from_meta(object.meta()), object);
            }
            WatchEvent::Gone(object) => {
                drop(self.objects.remove(&ObjectName::from_meta(object.meta())));
            }
        }
    }
}

/// One request.
#[derive(Debug)]
pub(super) enum Write {
    /// Creates or repairs a built-in set.
    Set(Box<ManagedClusterSet>),
    SetStatus(String, Value),
    BindingStatus(ObjectName, Value),
}

impl Write {
    pub(super) async fn send(self, client: Client) -> kube::Result<()> {
        let (sets, params) = (
            Api::<ManagedClusterSet>::all(client.clone()),
            PatchParams::default(),
        );
        match self {
            Self::Set(set) if set.uid().is_none() => {
                sets.create(&PostParams::default(), &set).await.map(drop)
            }
            Self::Set(set) => sets
                .replace(&set.name_any(), &PostParams::default(), &set)
                .await
                .map(drop),
            Self::SetStatus(name, patch) => sets
                .patch_status(&name, &params, &Patch::Merge(patch))
                .await
                .map(drop),
            Self::BindingStatus(id, patch) => {
                let bindings = Api::<ManagedClusterSetBinding>::namespaced(client, &id.namespace);
                bindings
                    .patch_status(&id.name, &params, &Patch::Merge(patch))
                    .await
                    .map(drop)
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ClusterSets {
    pub(super) sets: Cache<ManagedClusterSet>,
    pub(super) bindings: Cache<ManagedClusterSetBinding>,
    /// Whether anything has changed since the last plan.
    pub(super) dirty: bool,
    pub(super) in_flight: bool,
}

impl ClusterSets {
    fn set(&self, name: &str) -> Option<&ManagedClusterSet> {
        self.sets.objects.get(&ObjectName {
            namespace: String::new(),
            name: name.to_owned(),
        })
    }

    pub(super) fn plan(
        &self,
        membership: &Membership,
        clusters: &BTreeMap<String, ClusterFacts>,
    ) -> Vec<Write> {
        let (now, mut writes) = (Timestamp::now(), Vec::new());
        for name in [DEFAULT, GLOBAL] {
            let missing = || ManagedClusterSet::new(name, ManagedClusterSetSpec::default());
            let mut set = self.set(name).cloned().unwrap_or_else(missing);
            if let Some(selector) = built_in_selector(name, set.annotations())
                && (set.uid().is_none() || set.spec.cluster_selector != selector)
            {
                set.spec.cluster_selector = selector;
                writes.push(Write::Set(Box::new(set)));
            }
        }
        let mut sizes: HashMap<&str, usize> = HashMap::new();
        for set in clusters.values().flat_map(|cluster| &cluster.sets) {
            *sizes.entry(set).or_default() += 1;
        }
        for (ObjectName { name, .. }, set) in &self.sets.objects {
            let size = sizes.get(name.as_str()).copied().unwrap_or_default();
            let patch = status_patch(set.status.as_ref(), membership.condition(name, size, now));
            writes.extend(patch.map(|patch| Write::SetStatus(name.clone(), patch)));
        }
        for (id, binding) in &self.bindings.objects {
            let bound = binding_condition(self.set(&binding.spec.cluster_set).is_some(), now);
            let patch = status_patch(binding.status.as_ref(), bound);
            writes.extend(patch.map(|patch| Write::BindingStatus(id.clone(), patch)));
        }
        writes
    }
}

/// Returns `None` if the status already has the condition.
fn status_patch(status: Option<&ClusterSetStatus>, condition: Condition) -> Option<Value> {
    let mut status = status.cloned().unwrap_or_default();
    set(&mut status.conditions, condition).then(|| json!({"status": status}))
}
