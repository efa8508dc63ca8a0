//! The API servers, and a watch on everything that happens in them.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use futures::TryStreamExt;
use http::Request;
use kube::Client;
use kube::api::WatchEvent;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_FINALIZER;
use muster_apiserver::{ApiServer, GarbageCollection};
use muster_simulator::{SimulatorOptions, WorkloadSimulator};
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::lock::Lock;
use crate::objects::{self, Fields, Resource, cluster_name};
use crate::plan::{CLUSTERS, Role, Settings};

/// One write to a server.
pub(crate) struct Change {
    /// The process in whose cluster it happened.
    pub(crate) place: Role,
    pub(crate) resource: Resource,
    pub(crate) object: Value,
    pub(crate) is_deleted: bool,
    seen: Instant,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_deleted { "deleted" } else { "wrote" };
        write!(f, "{:?}: {verb} {}", self.place, self.object)
    }
}

type Changes = Arc<Mutex<Vec<Change>>>;

pub(crate) struct Servers {
    pub(crate) hub: Client,
    pub(crate) spokes: Vec<Client>,
    changes: Changes,
    _running: Vec<ApiServer>,
}

impl Servers {
    pub(crate) async fn start(settings: Settings) -> Result<Self> {
        let (mut running, changes) = (Vec::new(), Changes::default());
        let mut start = async |place, crds: Vec<_>, resources: &[Resource]| {
            let builder = ApiServer::builder()
                .watch_history(settings.watch_history)
                .garbage_collection(GarbageCollection {
                    orphan_after: vec![MANIFEST_WORK_REPLICA_SET_FINALIZER.to_owned()],
                });
            let builder = crds
                .into_iter()
                .fold(builder, muster_apiserver::ApiServerBuilder::trusted_crd);
            let server = builder.build().await?;
            let client = server.client();
            running.push(server);
            for resource in resources {
                tokio::spawn(observe(client.clone(), place, *resource, changes.clone()));
            }
            anyhow::Ok(client)
        };
        let observed = [
            objects::WORKS,
            objects::SETS,
            objects::MANAGED_CLUSTERS,
            objects::EVENTS,
        ];
        let hub = start(Role::Hub, muster_api::crds::hub(), &observed).await?;
        let mut spokes = Vec::new();
        for cluster in 0..CLUSTERS {
            let labels = [("selected".to_owned(), "true".to_owned())].into();
            muster_hub::register_cluster(&hub, &cluster_name(cluster), &labels).await?;
            let crds = [muster_api::crds::spoke(), muster_api::crds::rules()].concat();
            let mut observed = vec![objects::RECORDS, objects::RULES, objects::CRDS];
            observed.extend(objects::WORKLOADS.map(|it| it.0));
            let spoke = start(Role::Agent(cluster), crds, &observed).await?;
            let options = SimulatorOptions {
                pace: Duration::from_millis(300),
                ..SimulatorOptions::default()
            };
            let workloads = WorkloadSimulator::new(spoke.clone(), options);
            tokio::spawn(workloads.run(CancellationToken::new()));
            spokes.push(spoke);
        }
        Ok(Self {
            hub,
            spokes,
            changes,
            _running: running,
        })
    }

    pub(crate) fn local_to(&self, role: Role) -> &Client {
        match role {
            Role::Hub => &self.hub,
            Role::Agent(cluster) => &self.spokes[cluster],
        }
    }

    /// Takes the changes before `now`, in the order of each server. Those at `now` may be
    /// incomplete, but the clock does not advance while a watch has something to deliver.
    pub(crate) fn take_changes(&self, now: Instant) -> Vec<Change> {
        let mut changes: Vec<_> = self
            .changes
            .locked()
            .extract_if(.., |it| it.seen < now)
            .collect();
        changes.sort_by_key(|it| (it.seen, it.object.number("/metadata/resourceVersion")));
        changes
    }
}

async fn observe(client: Client, place: Role, resource: Resource, changes: Changes) {
    let watch = async || {
        let uri = format!("{}?watch=true&timeoutSeconds=86400", resource.path(""));
        let events = client.request_events::<Value>(Request::get(uri).body(Vec::new())?);
        let mut events = std::pin::pin!(events.await?);
        while let Some(event) = events.try_next().await? {
            let is_deleted = matches!(event, WatchEvent::Deleted(_));
            if let WatchEvent::Added(mut object)
            | WatchEvent::Modified(mut object)
            | WatchEvent::Deleted(mut object) = event
            {
                object["metadata"]["managedFields"].take(); // they would drown the log
                changes.locked().push(Change {
                    place,
                    resource,
                    object,
                    is_deleted,
                    seen: Instant::now(),
                });
            }
        }
        anyhow::Ok(())
    };
    // Only the watch of widgets ever ends, with their CRD.
    loop {
        let _ = watch().await;
        sleep(Duration::from_secs(5)).await;
    }
}
