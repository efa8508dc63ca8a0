//! The API servers of the hub and the clusters.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use kube::Client;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_FINALIZER;
use muster_apiserver::{
    ApiServer, ApiServerBuilder, BACKUP_PATH, Backup, BackupEntry, GarbageCollection,
};
use muster_simulator::{SimulatorOptions, WorkloadSimulator};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::disk::Disk;
use crate::lock::Lock;
use crate::objects::{self, cluster_name};
use crate::observer::{Changes, Observer};
use crate::plan::{CLUSTERS, Role, Settings};

/// Where a server is reached, also after a restart.
#[derive(Clone, Default)]
pub(crate) struct Endpoint(Arc<Mutex<Option<Client>>>);

impl Endpoint {
    pub(crate) fn connect(&self) -> Result<Client> {
        self.0.locked().clone().context("connection refused")
    }
}

/// An API server, and what outlives its restarts.
pub(crate) struct Server {
    pub(crate) endpoint: Endpoint,
    pub(crate) disk: Disk,
    place: Role,
    settings: Settings,
    observers: Vec<Arc<Observer>>,
    running: Option<(ApiServer, JoinSet<()>)>,
    off_until: Duration,
}

/// Waits until the tasks of this runtime have nothing left to do at this time.
async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

impl Server {
    async fn create(place: Role, settings: Settings, changes: &Changes) -> Result<Self> {
        use muster_api::crds;
        use objects::{CRDS, EVENTS, MANAGED_CLUSTERS, RECORDS, RULES, SETS, WORKLOADS, WORKS};

        let (crds, observed) = match place {
            Role::Hub => (crds::hub(), vec![WORKS, SETS, MANAGED_CLUSTERS, EVENTS]),
            Role::Agent(_) => (
                [crds::spoke(), crds::rules()].concat(),
                [&[RECORDS, RULES, CRDS][..], &WORKLOADS.map(|it| it.0)].concat(),
            ),
        };
        let observe = |resource| Observer::new(place, resource, changes.clone());
        let mut server = Self {
            endpoint: Endpoint::default(),
            disk: Disk::default(),
            place,
            settings,
            observers: observed.into_iter().map(observe).collect(),
            running: None,
            off_until: Duration::ZERO,
        };
        let builder = crds
            .into_iter()
            .fold(ApiServer::builder(), ApiServerBuilder::trusted_crd);
        server.start(builder).await?;
        Ok(server)
    }

    async fn start(&mut self, mut builder: ApiServerBuilder) -> Result<()> {
        if self.place == Role::Hub {
            builder = muster_hub::share_specs(builder);
        }
        let builder = builder
            .storage(self.disk.storage(self.settings.has_disks))
            .watch_history(self.settings.watch_history)
            .garbage_collection(GarbageCollection {
                orphan_after: vec![MANIFEST_WORK_REPLICA_SET_FINALIZER.to_owned()],
            });
        let (server, mut tasks) = (builder.build().await?, JoinSet::new());
        // Nothing may be written between an observer's list and its watch.
        settle().await;
        for observer in &self.observers {
            tasks.spawn(observer.clone().run(server.client()));
        }
        settle().await;
        if self.place != Role::Hub {
            let options = SimulatorOptions {
                pace: Duration::from_millis(300),
                ..SimulatorOptions::default()
            };
            let workloads = WorkloadSimulator::new(server.client(), options);
            tasks.spawn(workloads.run(CancellationToken::new()));
        }
        *self.endpoint.0.locked() = Some(server.client());
        self.running = Some((server, tasks));
        Ok(())
    }

    pub(crate) async fn back_up(&self) -> Result<String> {
        let request = http::Request::get(BACKUP_PATH).body(Vec::new())?;
        Ok(self.endpoint.connect()?.request_text(request).await?)
    }

    pub(crate) async fn stop(&mut self) {
        *self.endpoint.0.locked() = None;
        // The observers have to see all that a client may have seen.
        settle().await;
        if let Some((server, _)) = self.running.take() {
            tokio::spawn(server.shutdown());
        }
    }

    /// Starts the stopped server on a new disk, with all of a backup or only its types.
    pub(crate) async fn restore(&mut self, backup: &str, has_objects: bool) -> Result<()> {
        self.disk = Disk::default();
        let (storage, backup) = (self.disk.storage(true), Backup::open(backup.as_bytes())?);
        let is_kept =
            |it: &BackupEntry| has_objects || it.object["kind"] == "CustomResourceDefinition";
        storage.restore(backup, is_kept).await?;
        self.observers.iter().for_each(|observer| observer.reset());
        Box::pin(self.start(ApiServer::builder())).await
    }

    /// Stops the server if it has lost power, and starts it once that is back.
    async fn step(&mut self, now: Duration) -> Result<()> {
        if let Some(until) = self.disk.step(now) {
            self.off_until = until;
            self.stop().await;
        } else if self.running.is_none() && now >= self.off_until && self.disk.is_healthy() {
            Box::pin(self.start(ApiServer::builder())).await?;
        }
        Ok(())
    }

    /// Returns whether a write would be stored at once.
    pub(crate) fn is_writable(&self) -> bool {
        let accepts = |server: &ApiServer| {
            server
                .storage_failure()
                .is_none_or(|it| it.borrow().is_none())
        };
        self.disk.is_healthy() && self.running.as_ref().is_some_and(|it| accepts(&it.0))
    }
}

pub(crate) struct Servers {
    /// By [`Role::index`].
    pub(crate) all: Vec<Server>,
    pub(crate) changes: Changes,
}

impl Servers {
    pub(crate) async fn start(settings: Settings) -> Result<Self> {
        let (mut all, changes) = (Vec::new(), Changes::default());
        for place in Role::all() {
            all.push(Server::create(place, settings, &changes).await?);
        }
        let hub = all[Role::Hub.index()].endpoint.connect()?;
        for cluster in 0..CLUSTERS {
            let labels = [("selected".to_owned(), "true".to_owned())].into();
            muster_hub::register_cluster(&hub, &cluster_name(cluster), &labels).await?;
        }
        Ok(Self { all, changes })
    }

    pub(crate) fn local_to(&self, role: Role) -> &Server {
        &self.all[role.index()]
    }

    pub(crate) async fn step(&mut self, now: Duration) -> Result<()> {
        for server in &mut self.all {
            server.step(now).await?;
        }
        Ok(())
    }
}
