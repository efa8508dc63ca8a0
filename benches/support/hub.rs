//! A hub with its actors and one replica set over N clusters, in this process.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use muster_agent::{AgentDeps, AgentSettings};
use muster_api::conditions;
use muster_api::placement::Placement;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use muster_apiserver::ApiServer;
use muster_hub::{
    HubDeps, HubSettings, PlacementResolver, ReplicaSets, WorkSource, register_cluster,
};
use muster_runtime::supervision::{Health, Io, Registry, stop};
use serde_json::{Value, json};

use super::events::{mqtt, source_session};
use super::servers::{hub_api, until};

/// Name of the replica set, in namespace `default`.
pub const SET: &str = "web";

/// Actors and API of a hub.
pub struct Hub {
    /// Its API.
    pub api: ApiServer,
    /// A client of it.
    pub client: Client,
    /// The dependencies of its actors.
    pub deps: HubDeps,
    actors: (Addr<PlacementResolver>, Addr<ReplicaSets>),
}

/// Name of a cluster.
pub fn cluster(index: usize) -> String {
    format!("c{index}")
}

/// Returns the dependencies of a hub's actors, with the default settings.
pub fn deps(client: Client) -> HubDeps {
    HubDeps {
        client,
        io: Io::current(),
        registry: Registry::new(),
        health: Health::new(),
        agents: None,
        notifications: None,
        room: None,
        health_rules: [].into(),
        events: None,
        // A soak would be most of the time that is measured.
        settings: HubSettings {
            min_success_time: Duration::ZERO,
            ..HubSettings::default()
        },
    }
}

/// Sends a hub's works through a broker.
pub fn publish(deps: HubDeps, broker: &str) -> Result<Addr<WorkSource>> {
    let (session, bus) = (source_session(deps.client.clone())?, mqtt(broker, "hub")?);
    Ok(WorkSource::start(deps, session, Arc::new(bus)))
}

impl Hub {
    /// Starts a hub that knows `clusters` clusters.
    pub async fn start(clusters: usize) -> Result<Self> {
        let api = hub_api().await?;
        let client = api.client();
        for index in 0..clusters {
            register_cluster(&client, &cluster(index), &[].into()).await?;
        }
        Ok(Self::on(api))
    }

    /// Starts the actors of a hub on an existing API.
    pub fn on(api: ApiServer) -> Self {
        let client = api.client();
        let deps = deps(client.clone());
        let actors = (
            PlacementResolver::start(deps.clone()),
            ReplicaSets::start(deps.clone()),
        );
        Self {
            api,
            client,
            deps,
            actors,
        }
    }

    /// Stops the actors and the API, which frees their memory.
    pub async fn stop(self) -> Result<()> {
        let ((resolver, sets), limit) = (&self.actors, Duration::from_secs(60));
        let stopped = stop(sets, limit).await && stop(resolver, limit).await;
        ensure!(stopped, "the hub did not stop");
        self.api.shutdown().await;
        Ok(())
    }

    /// Sends the hub's works through a broker.
    pub fn publish(&self, broker: &str) -> Result<Addr<WorkSource>> {
        publish(self.deps.clone(), broker)
    }

    /// Returns the dependencies of an agent in this process that reads its works from the hub's API.
    pub fn agent_deps(&self, index: usize, spoke: Client) -> AgentDeps {
        AgentDeps {
            unthrottled: None,
            cluster: cluster(index).into(),
            hub: self.client.clone(),
            hub_link: None,
            hub_id: "loopback".to_owned(),
            agent_id: None,
            rules: None,
            spoke,
            settings: AgentSettings::default(),
            io: self.deps.io.clone(),
            registry: self.deps.registry.clone(),
            health: self.deps.health.clone(),
        }
    }

    /// Creates a replica set over all clusters and waits for its works; returns their name.
    pub async fn roll_out(&self, template: &Value, clusters: usize) -> Result<String> {
        create_set(&self.client, template).await?;
        let works: Api<ManifestWork> = Api::all(self.client.clone());
        let mut name = None;
        until(
            Duration::from_secs(60),
            "a work in each cluster",
            async || {
                let list = works.list(&ListParams::default()).await?;
                name = list.items.first().map(ResourceExt::name_any);
                Ok(list.items.len() == clusters)
            },
        )
        .await?;
        name.context("no work")
    }
}

/// Creates the replica set, and the placement that it refers to.
pub async fn create_set(client: &Client, template: &Value) -> Result<()> {
    create_set_by(client, template, &json!({"type": "All"})).await
}

/// The same, by a rollout strategy.
pub async fn create_set_by(client: &Client, template: &Value, strategy: &Value) -> Result<()> {
    add_placement(client, "all").await?;
    add_set(client, SET, template, strategy).await
}

/// Creates a placement that selects all clusters.
pub async fn add_placement(client: &Client, name: &str) -> Result<()> {
    let placement = json!({
        "apiVersion": "cluster.open-cluster-management.io/v1beta1", "kind": "Placement",
        "metadata": {"namespace": "default", "name": name}, "spec": {}});
    let placements: Api<Placement> = Api::namespaced(client.clone(), "default");
    placements
        .create(&PostParams::default(), &serde_json::from_value(placement)?)
        .await?;
    Ok(())
}

/// Creates another replica set for the placement of the first.
pub async fn add_set(
    client: &Client,
    name: &str,
    template: &Value,
    strategy: &Value,
) -> Result<()> {
    let placement_ref = json!({"name": "all", "rolloutStrategy": strategy});
    add_set_for(client, name, template, &placement_ref).await
}

/// Creates a replica set with one entry in `placementRefs`.
pub async fn add_set_for(
    client: &Client,
    name: &str,
    template: &Value,
    placement_ref: &Value,
) -> Result<()> {
    let set = json!({
        "apiVersion": "work.open-cluster-management.io/v1alpha1", "kind": "ManifestWorkReplicaSet",
        "metadata": {"namespace": "default", "name": name},
        "spec": {"placementRefs": [placement_ref], "manifestWorkTemplate": template}});
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(client.clone(), "default");
    sets.create(&PostParams::default(), &serde_json::from_value(set)?)
        .await?;
    Ok(())
}

/// Waits until a set's state satisfies `is_done`.
pub async fn until_set(
    client: &Client,
    name: &str,
    is_done: impl Fn(&ManifestWorkReplicaSet) -> bool,
) -> Result<()> {
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(client.clone(), "default");
    let only = watcher::Config::default().fields(&format!("metadata.name={name}"));
    let mut states = watcher(sets, only)
        .default_backoff()
        .applied_objects()
        .boxed();
    while let Some(set) = states.next().await {
        if set.is_ok_and(|set| is_done(&set)) {
            break;
        }
    }
    Ok(())
}

/// Returns whether all clusters have a set's current template.
pub fn is_rolled_out(set: &ManifestWorkReplicaSet) -> bool {
    let all = set.status.as_ref().map(|status| &status.conditions[..]);
    conditions::find(all.unwrap_or_default(), "PlacementRolledOut").is_some_and(|done| {
        done.status == "True" && done.observed_generation == set.metadata.generation
    })
}

/// Gives a set another template.
pub async fn change_template(client: &Client, name: &str, template: &Value) -> Result<()> {
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(client.clone(), "default");
    let patch = Patch::Merge(json!({"spec": {"manifestWorkTemplate": template}}));
    sets.patch(name, &PatchParams::default(), &patch).await?;
    Ok(())
}
