//! One round of checks on the works of departed clusters. Runs on a worker.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{ListParams, Patch, PatchParams};
use kube::core::Resource;
use kube::{Api, Client};
use muster_api::ClusterName;
use muster_api::cluster::ManagedCluster;
use muster_api::constants as names;
use muster_api::work::ManifestWork;
use muster_contract::conditions::set;
use muster_contract::event_draft::EventDraft;
use muster_fleet::departures::{AbandonReason, Departure, DepartureAction, decide};
use muster_inspect::events::reasons;
use muster_kubeclient::api_text::text;
use muster_runtime::events::{Recorder, reference};
use serde_json::json;
use tracing::{info, warn};

use crate::metrics;
use crate::views::{ObjectName, WorkView};

/// Works per page of a list.
const PAGE_SIZE: u32 = 500;

/// The desired `Available` condition of a ManagedCluster.
#[derive(Debug)]
pub(super) struct AvailabilityUpdate {
    pub(super) cluster: ClusterName,
    pub(super) condition: Condition,
}

/// The clusters and works to process in one round.
pub(super) struct Round {
    pub(super) client: Client,
    pub(super) events: Option<Recorder>,
    pub(super) grace: Duration,
    pub(super) clusters: Vec<(ClusterName, Departure)>,
    pub(super) labelled: Vec<ObjectName>,
    pub(super) availability_updates: Vec<AvailabilityUpdate>,
}

/// Runs the round and returns the clusters that have no works. A later round retries failures.
pub(super) async fn run_round(round: Round) -> Vec<ClusterName> {
    for update in &round.availability_updates {
        if let Err(error) = round.update_availability(update).await {
            warn!(
                cluster = update.cluster.as_str(),
                error = text(&error),
                "failed to update cluster availability, retrying"
            );
        }
    }
    for name in &round.labelled {
        let works: Api<WorkView> = Api::namespaced(round.client.clone(), &name.namespace);
        match works.get_opt(&name.name).await {
            Ok(Some(work)) => {
                let departure = Departure::Abandoned(AbandonReason::Labelled);
                round.process_work(&work, departure).await;
            }
            Ok(None) => {}
            Err(error) => {
                warn!(work = %name, error = text(&error), "failed to read a work, retrying");
            }
        }
    }
    let mut empty = Vec::new();
    for (cluster, departure) in &round.clusters {
        match round.process_cluster(cluster, *departure).await {
            Ok(0) => empty.push(cluster.clone()),
            Ok(_) => {}
            Err(error) => warn!(
                cluster = cluster.as_str(),
                error = text(&error),
                "failed to list works, retrying"
            ),
        }
    }
    empty
}

impl Round {
    async fn update_availability(&self, update: &AvailabilityUpdate) -> kube::Result<()> {
        let clusters: Api<ManagedCluster> = Api::all(self.client.clone());
        let Some(cluster) = clusters.get_opt(&update.cluster).await? else {
            return Ok(());
        };
        let mut conditions = cluster.status.unwrap_or_default().conditions;
        if set(&mut conditions, update.condition.clone()) {
            let patch = json!({
                "metadata": {"resourceVersion": cluster.metadata.resource_version},
                "status": {"conditions": conditions}});
            let params = PatchParams::default();
            clusters
                .patch_status(&update.cluster, &params, &Patch::Merge(patch))
                .await?;
        }
        Ok(())
    }

    /// Processes all works of a cluster and returns their number.
    async fn process_cluster(&self, cluster: &str, departure: Departure) -> kube::Result<usize> {
        let works: Api<WorkView> = Api::namespaced(self.client.clone(), cluster);
        let mut count = 0;
        let mut params = ListParams::default().limit(PAGE_SIZE);
        loop {
            let page = works.list(&params).await?;
            count += page.items.len();
            for work in &page.items {
                self.process_work(work, departure).await;
            }
            match page.metadata.continue_ {
                Some(token) if !token.is_empty() => params = params.continue_token(&token),
                _ => return Ok(count),
            }
        }
    }

    async fn process_work(&self, work: &WorkView, departure: Departure) {
        let now = Timestamp::now();
        let action = decide(
            &work.metadata,
            work.conditions(),
            departure,
            self.grace,
            now,
        );
        let result = match action {
            DepartureAction::Skip => return,
            DepartureAction::SetCondition(condition) => {
                self.set_condition(work, departure, *condition).await
            }
            DepartureAction::Release => self.release(work).await,
        };
        if let Err(error) = result {
            let work = ObjectName::from_meta(&work.metadata);
            warn!(
                %work, error = text(&error),
                "failed to process a work waiting for its agent, retrying"
            );
        }
    }

    /// Returns the API and name that address `work`.
    fn api_for(&self, work: &WorkView) -> (Api<WorkView>, String) {
        let ObjectName { namespace, name } = ObjectName::from_meta(&work.metadata);
        (Api::namespaced(self.client.clone(), &namespace), name)
    }

    async fn set_condition(
        &self,
        work: &WorkView,
        departure: Departure,
        condition: Condition,
    ) -> kube::Result<()> {
        let (works, name) = self.api_for(work);
        let mut version = work.metadata.resource_version.clone();
        // A deleted ManagedCluster leaves no trace, and the grace period must survive a restart.
        if departure == Departure::Abandoned(AbandonReason::Deleted)
            && AbandonReason::from_label(&work.metadata).is_none()
        {
            let label = Patch::Merge(json!({"metadata": {
                "resourceVersion": version,
                "labels": {names::ABANDONED: names::ABANDONED_CLUSTER_DELETED}}}));
            let labelled = works
                .patch_metadata(&name, &PatchParams::default(), &label)
                .await?;
            version = labelled.metadata.resource_version;
        }
        let event = match &*condition.reason {
            names::REASON_CLUSTER_ABANDONED => {
                EventDraft::warning(reasons::CLUSTER_ABANDONED, &*condition.message)
            }
            _ => EventDraft::warning(reasons::AGENT_AWAY, &*condition.message),
        };
        // `set` would keep the old transition time, but it must mark the start of the grace period.
        let mut conditions = work.conditions().to_vec();
        conditions.retain(|known| known.type_ != condition.type_);
        conditions.push(condition);
        let patch = json!({
            "metadata": {"resourceVersion": version},
            "status": {"conditions": conditions}});
        works
            .patch_status(&name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        self.record_event(work, event);
        Ok(())
    }

    async fn release(&self, work: &WorkView) -> kube::Result<()> {
        let (works, name) = self.api_for(work);
        let finalizers = work.metadata.finalizers.iter().flatten();
        let others: Vec<&String> = finalizers
            .filter(|name| *name != names::MANIFEST_WORK_FINALIZER)
            .collect();
        let patch = json!({"metadata": {
            "resourceVersion": work.metadata.resource_version, "finalizers": others}});
        works
            .patch_metadata(&name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        metrics::work_abandoned();
        let text = "cluster abandoned: removed the work and left its objects in the cluster";
        info!(
            work = %ObjectName::from_meta(&work.metadata),
            "released a work of an abandoned cluster"
        );
        self.record_event(work, EventDraft::warning(reasons::CLUSTER_ABANDONED, text));
        Ok(())
    }

    fn record_event(&self, work: &WorkView, event: EventDraft) {
        if let Some(events) = &self.events {
            let (version, kind) = (ManifestWork::api_version(&()), ManifestWork::kind(&()));
            events.record(reference(&version, &kind, &work.metadata), event);
        }
    }
}
