//! One pass over one cluster. It runs on a worker, and can be repeated at any point.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use muster_api::Condition;
use muster_api::cluster::ManagedCluster;
use muster_api::conditions::{UNKNOWN, find};
use muster_api::constants::{
    MANAGED_CLUSTER_CONDITION_AVAILABLE as AVAILABLE, MANAGED_CLUSTER_FINALIZER as FINALIZER,
};
use muster_contract::conditions::set;
use muster_fleet::cluster_sets::{CLUSTER_SET_LABEL, DEFAULT};
use muster_kubeclient::api_text::text;
use muster_registration::cluster::{self, Acceptance, has_finalizer};
use muster_registration::request::AgentRequest;
use muster_registration::{approval, liveness, names};
use serde_json::{Value, json};
use tracing::{info, warn};

use super::access::{Access, StepState, remove_finalizer};
use super::add_ons;
use crate::objects::approve;

/// What the hub has seen of a cluster's lease.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LeaseFacts {
    /// The last renewal, by the agent's clock.
    pub(super) renewed: Option<Timestamp>,
    /// Whether it has stayed the same for the grace period, by the hub's clock.
    pub(super) expired: bool,
    /// How far the agent's clock was ahead at a renewal that the hub saw as it happened.
    pub(super) skew: Option<SignedDuration>,
}

/// The inputs of a pass.
pub(super) struct Pass {
    pub(super) client: Client,
    pub(super) name: String,
    pub(super) requests: Vec<AgentRequest>,
    pub(super) lease: LeaseFacts,
    /// Whether the hub saw the cluster disappear after it had been granted its rights.
    pub(super) removed: bool,
    /// Whether the cluster has rights. Its agent can edit the ManagedCluster, but cannot hide this.
    pub(super) is_bound: bool,
    pub(super) auto_accept_users: Arc<[String]>,
}

impl Pass {
    pub(super) async fn run(self) -> kube::Result<StepState> {
        let Some(mut cluster) = self.clusters().get_opt(&self.name).await? else {
            // A cluster that was never seen may be about to be restored from a backup.
            return self.clean_up(self.removed).await;
        };
        if cluster.metadata.deletion_timestamp.is_some() {
            return self.finalize(&cluster).await;
        }
        let is_managed = self.is_bound || approval::is_managed(&cluster, &self.requests);
        let mut updates = self.liveness(&cluster).await?;
        let mut result = Ok(StepState::Done);
        if is_managed {
            cluster = self.adopt(cluster).await?;
            result = self.apply_acceptance(&cluster, &mut updates).await;
        }
        cluster = self.write_conditions(cluster, updates).await?;
        // A cluster from the settings stays selected, so that its replica sets say what is wrong.
        if is_managed && let Some(taints) = cluster::taints(&cluster, Timestamp::now()) {
            self.patch(&cluster, json!({"spec": {"taints": taints}}))
                .await?;
        }
        if let Some(available) = find(cluster::conditions(&cluster), AVAILABLE)
            && available.status == UNKNOWN
        {
            add_ons::mark_unknown(&add_ons::api(&self.client, &self.name), available).await?;
        }
        result
    }

    fn clusters(&self) -> Api<ManagedCluster> {
        Api::all(self.client.clone())
    }

    fn access(&self) -> Access<'_> {
        Access {
            client: &self.client,
            cluster: &self.name,
        }
    }

    /// Fails with a conflict if the cluster has changed.
    async fn patch(
        &self,
        cluster: &ManagedCluster,
        mut patch: Value,
    ) -> kube::Result<ManagedCluster> {
        patch["metadata"]["resourceVersion"] = json!(cluster.resource_version());
        self.clusters()
            .patch(&self.name, &PatchParams::default(), &Patch::Merge(patch))
            .await
    }

    /// Adds the finalizer and the label of a set, and accepts the cluster if a trusted user asks for it.
    async fn adopt(&self, mut cluster: ManagedCluster) -> kube::Result<ManagedCluster> {
        if !has_finalizer(&cluster.metadata, FINALIZER) {
            let finalizers = [cluster.finalizers(), &[FINALIZER.to_owned()]].concat();
            cluster = self
                .patch(&cluster, json!({"metadata": {"finalizers": finalizers}}))
                .await?;
        }
        if cluster
            .labels()
            .get(CLUSTER_SET_LABEL)
            .is_none_or(String::is_empty)
        {
            let patch = json!({"metadata": {"labels": {CLUSTER_SET_LABEL: DEFAULT}}});
            cluster = self.patch(&cluster, patch).await?;
        }
        let Some(request) = approval::accepts(&cluster, &self.requests, &self.auto_accept_users)
        else {
            return Ok(cluster);
        };
        if self.access().namespace_is_foreign().await? {
            warn!(
                cluster = self.name,
                "not accepting a cluster automatically, because a namespace has its name"
            );
            return Ok(cluster);
        }
        let annotations = json!({
            names::AUTO_ACCEPTED_ON: format!("{:.0}", Timestamp::now()),
            names::AUTO_ACCEPTED_FOR: request.uid});
        let patch =
            json!({"metadata": {"annotations": annotations}, "spec": {"hubAcceptsClient": true}});
        let accepted = self.patch(&cluster, patch).await?;
        info!(
            cluster = self.name,
            requester = request.requester,
            "accepted a cluster automatically"
        );
        Ok(accepted)
    }

    /// Grants or withdraws the rights. Requests are approved last, so a new certificate works at once.
    async fn apply_acceptance(
        &self,
        cluster: &ManagedCluster,
        updates: &mut Vec<Condition>,
    ) -> kube::Result<StepState> {
        let now = Timestamp::now();
        if !cluster.spec.hub_accepts_client {
            if !self.is_bound && !cluster::was_granted(cluster) {
                return Ok(StepState::Done);
            }
            let progress = self.access().deny().await?;
            updates
                .extend((progress == StepState::Done).then(|| Acceptance::Denied.condition(now)));
            return Ok(progress);
        }
        let granted = self.access().grant().await;
        let failed =
            |error: &kube::Error| updates.push(Acceptance::Failed(&text(error)).condition(now));
        let progress = granted.inspect_err(failed)?;
        updates.push(Acceptance::Accepted.condition(now));
        for request in &self.requests {
            if approval::approves(cluster, request, &self.auto_accept_users)
                && approve(&self.client, request, approval::REASON).await?
            {
                info!(
                    cluster = self.name,
                    request = request.name,
                    "approved a certificate request"
                );
            }
        }
        Ok(progress)
    }

    /// Returns the conditions that follow from the lease.
    async fn liveness(&self, cluster: &ManagedCluster) -> kube::Result<Vec<Condition>> {
        let now = Timestamp::now();
        let mut updates = Vec::from_iter(
            self.lease
                .skew
                .map(|skew| liveness::clock(cluster, skew, now)),
        );
        if self.lease.expired {
            // A stalled watch must not make the whole fleet unknown.
            let lease = self.access().local::<Lease>().get_opt(names::LEASE).await?;
            if lease.is_some_and(|lease| liveness::renewed(&lease) == self.lease.renewed) {
                updates.push(liveness::lease_expired(now));
            }
        }
        Ok(updates)
    }

    async fn write_conditions(
        &self,
        cluster: ManagedCluster,
        updates: Vec<Condition>,
    ) -> kube::Result<ManagedCluster> {
        let mut conditions = cluster::conditions(&cluster).to_vec();
        let changed: Vec<_> = updates
            .into_iter()
            .filter(|update| set(&mut conditions, update.clone()))
            .collect();
        if changed.is_empty() {
            return Ok(cluster);
        }
        let patch = json!({
            "metadata": {"resourceVersion": cluster.resource_version()},
            "status": {"conditions": conditions}});
        let written = self
            .clusters()
            .patch_status(&self.name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        for Condition {
            type_,
            status,
            reason,
            ..
        } in changed
        {
            info!(
                cluster = self.name,
                condition = type_,
                status,
                reason,
                "cluster condition changed"
            );
        }
        Ok(written)
    }

    async fn finalize(&self, cluster: &ManagedCluster) -> kube::Result<StepState> {
        let is_held = has_finalizer(&cluster.metadata, FINALIZER);
        if !is_held && !self.is_bound {
            return Ok(StepState::Done);
        }
        // Any token can create a cluster with the name of a namespace that holds works of others.
        let progress = self.clean_up(cluster::was_granted(cluster)).await?;
        if is_held && progress == StepState::Done {
            remove_finalizer(&self.clusters(), cluster, FINALIZER).await?;
            info!(cluster = self.name, "removed a cluster");
        }
        Ok(progress)
    }

    async fn clean_up(&self, with_works: bool) -> kube::Result<StepState> {
        let progress = self.access().remove().await?;
        if with_works && self.access().delete_works().await? == StepState::WaitingForWorks {
            return Ok(StepState::WaitingForWorks);
        }
        Ok(progress)
    }
}
