//! The servers that stories share. They start on first use and stop with the run.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, anyhow};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::sync::OnceCell;

use super::api_server::{Flavor, RealApiServer};
use super::browser::Browser;
use super::cluster::{Cluster, unique_name};
use super::control_plane::ControlPlane;
use super::embedded::EmbeddedApiServer;
use super::etcd::Etcd;
use super::mosquitto::{Mosquitto, MosquittoConf, mqtt5};
use super::node::Node;
use super::own_process::Unsupported;
use super::parts::{MissingPart, Part, Parts};
use super::postgres::Postgres;
use super::prometheus::{Prometheus, Promtool};

/// The API server behind a story's clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    /// muster's own API server, in process.
    Embedded,
    /// kube-apiserver with etcd.
    Real,
}

impl Backend {
    /// All backends.
    pub(crate) const ALL: [Self; 2] = [Self::Embedded, Self::Real];

    /// The first part of a story's name.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Embedded => "embedded",
            Self::Real => "real",
        }
    }
}

/// A story's access to servers and parts.
#[derive(Clone, Debug)]
pub(crate) struct World {
    backend: Backend,
    servers: Arc<Servers>,
}

impl World {
    pub(crate) fn new(backend: Backend, servers: Arc<Servers>) -> Self {
        Self { backend, servers }
    }

    /// A program of this run, or a folder.
    pub(crate) fn part(&self, part: Part) -> Result<PathBuf> {
        self.servers.part(part)
    }

    /// The cluster that works are written to.
    pub(crate) async fn hub(&self) -> Result<Cluster> {
        self.cluster(&self.servers.hub).await
    }

    /// A cluster that works are applied to. `tokio::try_join!` with [`Self::hub`] starts both
    /// at a time.
    pub(crate) async fn spoke(&self) -> Result<Cluster> {
        self.cluster(&self.servers.spoke).await
    }

    /// The kubectl of this run.
    pub(crate) fn kubectl(&self) -> Result<PathBuf> {
        self.servers.kubectl()
    }

    /// A folder for files that are worth a look when the story fails.
    pub(crate) fn dir(&self, name: &str) -> Result<PathBuf> {
        self.servers.new_dir(name)
    }

    /// Returns the story's backend.
    pub(crate) const fn backend(&self) -> Backend {
        self.backend
    }

    /// A cluster dedicated to this story, for what would disturb others: a hub whose controllers
    /// act on everything in it.
    pub(crate) async fn own_cluster(&self) -> Result<OwnCluster> {
        let servers = &self.servers;
        Ok(match self.backend {
            Backend::Embedded => OwnCluster::Embedded(Box::new(servers.own_embedded().await?)),
            Backend::Real => OwnCluster::Real(Box::new(servers.own_api_server().await?)),
        })
    }

    /// A mosquitto dedicated to this story.
    pub(crate) async fn mosquitto(&self, conf: MosquittoConf) -> Result<Mosquitto> {
        self.servers.mosquitto(conf).await
    }

    async fn cluster(&self, shared: &SharedCluster) -> Result<Cluster> {
        let servers = &self.servers;
        Ok(match self.backend {
            Backend::Embedded => {
                let start = Box::pin(servers.start_embedded(shared.name));
                shared.embedded.get(start).await?.cluster().clone()
            }
            Backend::Real => {
                let start = Box::pin(servers.start_real(shared.prefix));
                shared.real.get(start).await?.cluster().clone()
            }
        })
    }
}

/// A server that one story has for itself, until it drops or stops it.
#[derive(Debug)]
pub(crate) enum OwnCluster {
    Embedded(Box<EmbeddedApiServer>),
    Real(Box<RealApiServer>),
}

impl OwnCluster {
    /// The cluster that it serves.
    pub(crate) fn cluster(&self) -> &Cluster {
        match self {
            Self::Embedded(server) => server.cluster(),
            Self::Real(server) => server.cluster(),
        }
    }
}

/// The servers of a run.
#[derive(Debug)]
pub(crate) struct Servers {
    parts: Parts,
    dir: TempDir,
    etcd: Shared<Etcd>,
    hub: SharedCluster,
    spoke: SharedCluster,
    control_plane: Shared<Arc<ControlPlane>>,
    node: Shared<Node>,
}

impl Servers {
    /// Nothing is started yet. Logs and data go under the build's own folder for such things.
    pub(crate) fn new() -> Result<Self> {
        let dir = tempfile::Builder::new()
            .prefix("stories-")
            .tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        Ok(Self {
            parts: Parts::find()?,
            dir,
            etcd: Shared::new(),
            // The hub has the prefix of a server by default: it shows in some messages.
            hub: SharedCluster::new("hub", "registry"),
            spoke: SharedCluster::new("spoke", "spoke"),
            control_plane: Shared::new(),
            node: Shared::new(),
        })
    }

    /// The control plane with controllers that stories share.
    pub(crate) async fn control_plane(&self) -> Result<Arc<ControlPlane>> {
        let shared = self.control_plane.get(self.own_control_plane());
        shared.await.cloned()
    }

    /// A control plane with controllers dedicated to one story.
    pub(crate) async fn own_control_plane(&self) -> Result<Arc<ControlPlane>> {
        let dir = self.dir.path().join(unique_name("control-plane"));
        let plane = Box::pin(ControlPlane::start(&self.parts, &dir)).await?;
        Ok(Arc::new(plane))
    }

    /// Like [`Self::own_control_plane`], of the oldest supported Kubernetes.
    pub(crate) async fn old_control_plane(&self) -> Result<Arc<ControlPlane>> {
        let programs = self.part(Part::OldControlPlane)?;
        let parts = self.parts.with(Part::ControlPlane, programs);
        let dir = self.dir.path().join(unique_name("old-control-plane"));
        let plane = Box::pin(ControlPlane::start(&parts, &dir)).await?;
        Ok(Arc::new(plane))
    }

    /// The cluster with real containers that stories share.
    pub(crate) async fn node(&self) -> Result<&Node> {
        let dir = self.dir.path().join("node");
        let start = Box::pin(Node::start(&self.parts, &dir));
        self.node.get(start).await
    }

    /// A cluster with real containers dedicated to one story.
    pub(crate) async fn own_node(&self) -> Result<Node> {
        let dir = self.dir.path().join(unique_name("node"));
        Box::pin(Node::start(&self.parts, &dir)).await
    }

    /// A real API server dedicated to one story, which may count its watches or kill it.
    pub(crate) async fn own_api_server(&self) -> Result<RealApiServer> {
        self.start_real(&unique_name("own")).await
    }

    /// Like [`Self::own_api_server`], with an etcd of its own.
    pub(crate) async fn own_etcd_and_api_server(&self) -> Result<(Etcd, RealApiServer)> {
        let dir = &self.new_dir(&unique_name("own"))?;
        let etcd = Etcd::start(&self.parts, dir).await?;
        let server = RealApiServer::start(&self.parts, dir, &etcd, "api", Flavor::Plain).await?;
        Ok((etcd, server))
    }

    /// Like [`Self::own_api_server`], with an audit log.
    pub(crate) async fn audited_api_server(&self) -> Result<RealApiServer> {
        self.start_real_with(&unique_name("audited"), Flavor::Audited)
            .await
    }

    /// A PostgreSQL server dedicated to one story.
    pub(crate) async fn postgres(&self) -> Result<Postgres> {
        Box::pin(Postgres::start(&self.parts, false)).await
    }

    /// A folder for one story.
    pub(crate) fn new_dir(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.path().join(name);
        std::fs::create_dir(&dir)?;
        Ok(dir)
    }

    async fn start_real(&self, prefix: &str) -> Result<RealApiServer> {
        self.start_real_with(prefix, Flavor::Plain).await
    }

    async fn start_real_with(&self, prefix: &str, flavor: Flavor) -> Result<RealApiServer> {
        let etcd = self
            .etcd
            .get(Etcd::start(&self.parts, self.dir.path()))
            .await?;
        RealApiServer::start(&self.parts, self.dir.path(), etcd, prefix, flavor).await
    }

    async fn start_embedded(&self, name: &str) -> Result<EmbeddedApiServer> {
        EmbeddedApiServer::start(&self.parts, self.dir.path(), name).await
    }

    /// The kubectl of this run.
    pub(crate) fn kubectl(&self) -> Result<PathBuf> {
        self.part(Part::Kubectl)
    }

    /// A program of this run.
    pub(crate) fn part(&self, part: Part) -> Result<PathBuf> {
        Ok(self.parts.path(part)?.to_owned())
    }

    /// An embedded API server dedicated to one story.
    pub(crate) async fn own_embedded(&self) -> Result<EmbeddedApiServer> {
        Box::pin(self.start_embedded(&unique_name("own"))).await
    }

    /// A Prometheus dedicated to one story, with these lines of settings.
    pub(crate) async fn prometheus(&self, settings: &str) -> Result<Prometheus> {
        let dir = self.new_dir(&unique_name("prometheus"))?;
        Prometheus::start(&self.parts, &dir, settings).await
    }

    /// The promtool of this run.
    pub(crate) fn promtool(&self) -> Result<Promtool> {
        Ok(Promtool::new(self.parts.path(Part::Promtool)?))
    }

    /// A `mosquitto_pub` that speaks MQTT 5 to any broker on this port.
    pub(crate) fn publisher(&self, port: u16) -> Result<Command> {
        Ok(mqtt5(self.parts.path(Part::MosquittoPub)?, port))
    }

    /// The same for `mosquitto_sub`.
    pub(crate) fn subscriber(&self, port: u16) -> Result<Command> {
        Ok(mqtt5(self.parts.path(Part::MosquittoSub)?, port))
    }

    /// A mosquitto dedicated to one story.
    pub(crate) async fn mosquitto(&self, conf: MosquittoConf) -> Result<Mosquitto> {
        let dir = self.dir.path().join(unique_name("mosquitto"));
        std::fs::create_dir(&dir)?;
        Mosquitto::start(&self.parts, &dir, conf).await
    }

    /// Starts a mosquitto with its files in `dir`, and `more` at the end of its configuration.
    pub(crate) async fn mosquitto_with(&self, dir: &Path, more: &str) -> Result<Mosquitto> {
        Mosquitto::start_with(&self.parts, dir, MosquittoConf::default(), more).await
    }

    /// A browser dedicated to one story.
    pub(crate) async fn browser(&self) -> Result<Browser> {
        let dir = self.new_dir(&unique_name("browser"))?;
        Browser::start(&self.parts, &dir).await
    }

    /// Ends every server. The files go too, unless `keep_files` asks for them; then their
    /// folder is returned.
    pub(crate) async fn stop(self, keep_files: bool) -> Result<Option<PathBuf>> {
        for cluster in [self.hub, self.spoke] {
            if let Some(api_server) = cluster.embedded.into_inner() {
                api_server.stop().await;
            }
            if let Some(api_server) = cluster.real.into_inner() {
                api_server.stop().await?;
            }
        }
        if let Some(plane) = self.control_plane.into_inner().and_then(Arc::into_inner) {
            Box::pin(plane.stop()).await?;
        }
        if let Some(node) = self.node.into_inner() {
            Box::pin(node.stop()).await?;
        }
        if let Some(etcd) = self.etcd.into_inner() {
            etcd.stop().await?;
        }
        Ok(keep_files.then(|| self.dir.keep()))
    }

    /// Returns the folder that holds the files of all stories.
    pub(crate) fn root(&self) -> &Path {
        self.dir.path()
    }
}

/// A cluster that stories share, on each backend.
#[derive(Debug)]
struct SharedCluster {
    name: &'static str,
    /// Where the real one keeps its objects in etcd.
    prefix: &'static str,
    embedded: Shared<EmbeddedApiServer>,
    real: Shared<RealApiServer>,
}

impl SharedCluster {
    const fn new(name: &'static str, prefix: &'static str) -> Self {
        Self {
            name,
            prefix,
            embedded: Shared::new(),
            real: Shared::new(),
        }
    }
}

/// A server that stories share: started by the first that asks, and once only, since one that
/// fails to start would fail again for every story, at the price of its time limit.
#[derive(Debug)]
struct Shared<T>(OnceCell<Result<T, String>>);

impl<T> Shared<T> {
    const fn new() -> Self {
        Self(OnceCell::const_new())
    }

    async fn get(&self, start: impl Future<Output = Result<T>>) -> Result<&T> {
        let started = self.0.get_or_try_init(|| async {
            match start.await {
                Err(skip) if skip.is::<MissingPart>() || skip.is::<Unsupported>() => Err(skip),
                started => Ok(started.map_err(|err| format!("{err:#}"))),
            }
        });
        started.await?.as_ref().map_err(|err| anyhow!("{err}"))
    }

    fn into_inner(self) -> Option<T> {
        self.0.into_inner()?.ok()
    }
}
