//! Grants a cluster its namespace and rights, and withdraws them.

use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, RoleBinding};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::core::PartialObjectMeta;
use kube::{Api, Client, Resource, ResourceExt};
use muster_api::work::ManifestWork;
use muster_kubeclient::{list_each, with_outlines};
use muster_registration::cluster::{awaits_removal_order, cleanup_priority};
use muster_registration::{liveness, names, rbac};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::add_ons;
use crate::objects::{create_if_absent, unless_absent};

/// Whether a step is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepState {
    Done,
    /// It can only finish once the cluster's works are gone.
    WaitingForWorks,
}

/// The hub's objects for one cluster.
pub(super) struct Access<'a> {
    pub(super) client: &'a Client,
    pub(super) cluster: &'a str,
}

impl Access<'_> {
    fn global<K: Resource<DynamicType = ()>>(&self) -> Api<K> {
        Api::all(self.client.clone())
    }

    pub(super) fn local<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), self.cluster)
    }

    /// Returns whether the cluster's name is that of a namespace with another purpose.
    pub(super) async fn namespace_is_foreign(&self) -> kube::Result<bool> {
        let namespace = self.global::<Namespace>().get_opt(self.cluster).await?;
        Ok(namespace.is_some_and(|found| names::owner(&found.metadata) != Some(self.cluster)))
    }

    /// Creates or repairs the namespace, the rights and the lease.
    pub(super) async fn grant(&self) -> kube::Result<StepState> {
        let cluster = self.cluster;
        let namespace = Namespace {
            metadata: names::metadata(cluster, cluster),
            ..Namespace::default()
        };
        let namespace = ensure(&self.global(), namespace, |_, _| {}).await?;
        if namespace.metadata.deletion_timestamp.is_some() {
            // The steps below fail until the namespace is gone, and this binding would keep it.
            self.remove_work_binding().await?;
        }
        for role in rbac::shared_roles() {
            self.ensure_role(role).await?;
        }
        self.ensure_role(rbac::cluster_role(cluster, true)).await?;
        let repair = |current: &mut ClusterRoleBinding, wanted: ClusterRoleBinding| {
            current.subjects = wanted.subjects;
        };
        ensure(&self.global(), rbac::cluster_binding(cluster), repair).await?;
        let repair =
            |current: &mut RoleBinding, wanted: RoleBinding| current.subjects = wanted.subjects;
        ensure(&self.local(), rbac::registration_binding(cluster), repair).await?;
        let work_binding = ensure(&self.local(), rbac::work_binding(cluster), repair).await?;
        ensure(
            &self.local(),
            liveness::lease(cluster, Timestamp::now()),
            |_, _| {},
        )
        .await?;
        if work_binding.metadata.deletion_timestamp.is_some() {
            // It would block the deletion of the namespace. A later pass creates it again.
            return self.remove_work_binding().await;
        }
        Ok(StepState::Done)
    }

    async fn ensure_role(&self, role: ClusterRole) -> kube::Result<()> {
        ensure(&self.global(), role, |current, wanted| {
            current.rules = wanted.rules;
        })
        .await
        .map(drop)
    }

    /// Withdraws the rights of a denied cluster.
    pub(super) async fn deny(&self) -> kube::Result<StepState> {
        self.ensure_role(rbac::cluster_role(self.cluster, false))
            .await?;
        delete(
            &self.local::<RoleBinding>(),
            &rbac::registration_binding(self.cluster).name_any(),
        )
        .await?;
        self.remove_work_binding().await
    }

    /// Removes everything of a deleted cluster except its namespace.
    pub(super) async fn remove(&self) -> kube::Result<StepState> {
        let name = rbac::cluster_binding(self.cluster).name_any();
        delete(&self.global::<ClusterRoleBinding>(), &name).await?;
        delete(&self.global::<ClusterRole>(), &name).await?;
        delete(
            &self.local::<RoleBinding>(),
            &rbac::registration_binding(self.cluster).name_any(),
        )
        .await?;
        delete(&self.local::<Lease>(), names::LEASE).await?;
        self.remove_work_binding().await
    }

    /// The agent keeps this right for as long as it has works to clean up.
    async fn remove_work_binding(&self) -> kube::Result<StepState> {
        let (bindings, name) = (
            self.local::<RoleBinding>(),
            rbac::work_binding(self.cluster).name_any(),
        );
        delete(&bindings, &name).await?;
        let Some(binding) = bindings.get_opt(&name).await? else {
            return Ok(StepState::Done);
        };
        let works = self
            .local::<ManifestWork>()
            .list_metadata(&ListParams::default().limit(1))
            .await?;
        if !works.items.is_empty() {
            return Ok(StepState::WaitingForWorks);
        }
        remove_finalizer(&bindings, &binding, rbac::WORK_BINDING_FINALIZER).await?;
        Ok(StepState::Done)
    }

    /// Deletes the cluster's add-ons, and once they are gone its works.
    pub(super) async fn delete_works(&self) -> kube::Result<StepState> {
        let add_ons = unless_absent(delete_first(&add_ons::api(self.client, self.cluster)).await)?;
        if add_ons == Some(StepState::WaitingForWorks) {
            return Ok(StepState::WaitingForWorks);
        }
        let works: Api<PartialObjectMeta<ManifestWork>> =
            Api::namespaced(with_outlines(self.client), self.cluster);
        delete_first(&works).await
    }
}

/// Deletes the objects with the lowest cleanup priority, except those that await an order.
async fn delete_first<K>(api: &Api<K>) -> kube::Result<StepState>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    let mut objects = Vec::new();
    list_each(api, &ListParams::default(), |object| {
        let is_due =
            object.meta().deletion_timestamp.is_none() && !awaits_removal_order(object.meta());
        objects.push((
            cleanup_priority(object.meta()),
            is_due.then(|| object.name_any()),
        ));
    })
    .await?;
    let Some(lowest) = objects.iter().map(|(priority, _)| *priority).min() else {
        return Ok(StepState::Done);
    };
    objects.retain(|(priority, _)| *priority == lowest);
    for name in objects.into_iter().filter_map(|(_, name)| name) {
        delete(api, &name).await?;
    }
    Ok(StepState::WaitingForWorks)
}

/// Creates an object, or restores its labels and what `repair` copies. Returns the object.
async fn ensure<K>(api: &Api<K>, wanted: K, repair: impl FnOnce(&mut K, K)) -> kube::Result<K>
where
    K: Resource + Clone + Debug + PartialEq + Serialize + DeserializeOwned,
{
    let name = wanted.name_any();
    let Some(current) = api.get_opt(&name).await? else {
        return create_if_absent(api, &wanted).await.map(|()| wanted);
    };
    let mut repaired = current.clone();
    repaired.labels_mut().extend(wanted.labels().clone());
    repair(&mut repaired, wanted);
    if repaired == current {
        return Ok(current);
    }
    api.replace(&name, &PostParams::default(), &repaired).await
}

async fn delete<K: Clone + Debug + DeserializeOwned>(api: &Api<K>, name: &str) -> kube::Result<()> {
    match api.delete(name, &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        deleted => deleted.map(drop),
    }
}

pub(super) async fn remove_finalizer<K>(
    api: &Api<K>,
    object: &K,
    finalizer: &str,
) -> kube::Result<()>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    let others: Vec<_> = object
        .finalizers()
        .iter()
        .filter(|name| *name != finalizer)
        .collect();
    let patch =
        json!({"metadata": {"resourceVersion": object.resource_version(), "finalizers": others}});
    api.patch(
        &object.name_any(),
        &PatchParams::default(),
        &Patch::Merge(patch),
    )
    .await
    .map(drop)
}
