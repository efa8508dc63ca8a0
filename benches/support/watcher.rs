//! Watches Deployments in a separate process, with muster's informers or with a baseline.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use actix::Addr;
use anyhow::{Context as _, Result, bail};
use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{DynamicObject, ListParams, WatchEvent, WatchParams};
use kube::config::Kubeconfig;
use kube::core::{ApiResource, Request};
use kube::runtime::reflector::{self, Store, reflector};
use kube::runtime::watcher::{self, watcher};
use kube::{Api, Client};
use muster_agent::WatchedGroup;
use muster_informers::WatchSupervisor;
use muster_runtime::supervision::{Health, Io, Registry};
use muster_watchrules::watch_plan::WatchLimits;
use serde_json::Value;
use tokio::sync::watch;

use super::agent::KUBECONFIGS;
use super::process::{self, Process, Usage};
use super::{bare_agent, fixtures, servers, slow};

/// The program's argument that makes it a watcher.
pub const ARGUMENT: &str = "watcher";

/// How long it may take until something was seen.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The injected slowdown of muster's watches: bytes for each object, and busy time for each report of
/// an object, for every object that is watched.
const BALLAST: usize = 8 << 10;
const RECOUNT: Duration = if cfg!(debug_assertions) {
    Duration::from_micros(1)
} else {
    Duration::from_nanos(100)
};

/// The watcher implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A `WatchSupervisor`, its informers, and what an agent keeps of each watched object.
    Muster,
    /// kube's reflector with a store for each namespace.
    Reflector,
    /// A watch request for each namespace and `serde_json` into a `Value`, nothing kept.
    Values,
    /// See [`bare_agent::receive`].
    Receive,
    /// See [`bare_agent::relay`].
    Relay,
    /// See [`bare_agent::deliver`].
    Deliver,
}

impl Kind {
    const ALL: [(Self, &'static str); 6] = [
        (Self::Muster, "muster"),
        (Self::Reflector, "reflector"),
        (Self::Values, "values"),
        (Self::Receive, "receive"),
        (Self::Relay, "relay"),
        (Self::Deliver, "deliver"),
    ];
}

/// Name of the n-th Deployment of a namespace.
pub fn object_name(number: usize) -> String {
    format!("web-{number:04}")
}

/// Runs it: `watcher KIND FOLDER`. Obeys `watch OBJECTS NAMESPACE`, `seen COUNT` and `usage`.
pub fn run() -> Result<()> {
    let mut arguments = std::env::args().skip_while(|arg| arg != ARGUMENT).skip(1);
    let kind = arguments.next().context("no kind")?;
    let kind = Kind::ALL.into_iter().find(|(_, name)| *name == kind);
    let (kind, _) = kind.context("no such kind")?;
    let dir = PathBuf::from(arguments.next().context("no folder with kubeconfigs")?);
    servers::block_on(serve_commands(kind, &dir))
}

async fn serve_commands(kind: Kind, dir: &Path) -> Result<()> {
    let [hub, spoke] = KUBECONFIGS.map(|name| dir.join(name));
    let client = servers::spoke_client(Kubeconfig::read_from(spoke)?).await?;
    let (seen, mut seen_so_far) = watch::channel(0);
    let hub = async || servers::client(Kubeconfig::read_from(&hub)?).await;
    let mut observed = match kind {
        Kind::Muster => Observed::Muster(Muster::start(client)),
        Kind::Reflector => Observed::Reflector(client, Vec::new()),
        Kind::Values => Observed::Values(client),
        Kind::Receive => Observed::Receive(client),
        Kind::Relay => Observed::Relay(hub().await?, client),
        Kind::Deliver => Observed::Deliver(hub().await?, client),
    };
    let mut commands = process::commands();
    while let Some(command) = commands.recv().await {
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["watch", objects, namespace] => {
                observed.watch(objects.parse()?, namespace, &seen).await?;
            }
            ["seen", count] => {
                let count: usize = count.parse()?;
                let all = seen_so_far.wait_for(|seen| *seen >= count);
                let waited = tokio::time::timeout(WAIT_TIMEOUT, all).await;
                waited.map(|seen| seen.map(drop)).with_context(|| {
                    format!("{kind:?} has not seen {count} in {WAIT_TIMEOUT:?}")
                })??;
            }
            ["usage"] => {}
            _ => bail!("odd command: {command}"),
        }
        println!("{}", serde_json::to_string(&Usage::now()?)?);
    }
    Ok(())
}

enum Observed {
    Muster(Muster),
    Reflector(Client, Vec<Store<DynamicObject>>),
    Values(Client),
    Receive(Client),
    /// With clients of the hub and of the cluster.
    Relay(Client, Client),
    Deliver(Client, Client),
}

impl Observed {
    /// Begins to watch the objects of one more namespace, and to count the states that it sees.
    async fn watch(
        &mut self,
        objects: usize,
        namespace: &str,
        seen: &watch::Sender<usize>,
    ) -> Result<()> {
        match self {
            Self::Muster(muster) => muster.watch(objects, namespace, seen.clone()).await,
            Self::Reflector(client, stores) => {
                stores.push(reflect(client.clone(), namespace, seen.clone()));
                Ok(())
            }
            Self::Values(client) => values(client.clone(), namespace, seen.clone()).await,
            Self::Receive(spoke) => bare_agent::receive(spoke, namespace, seen.clone()).await,
            Self::Relay(hub, spoke) => {
                bare_agent::relay(hub.clone(), spoke, namespace, seen.clone()).await
            }
            Self::Deliver(hub, spoke) => {
                bare_agent::deliver(hub, spoke.clone(), seen.clone()).await
            }
        }
    }
}

struct Muster {
    supervisor: Addr<WatchSupervisor>,
    /// Objects of all groups.
    objects: Arc<AtomicU32>,
    ballast: Vec<Vec<u8>>,
}

impl Muster {
    fn start(client: Client) -> Self {
        let registry = Registry::new();
        let supervisor = WatchSupervisor::new(
            "bench",
            client,
            WatchLimits::default(),
            Io::current(),
            registry.clone(),
            Health::new(),
        );
        Self {
            supervisor: registry.start("WatchSupervisor", "bench", supervisor),
            objects: Arc::default(),
            ballast: Vec::new(),
        }
    }

    async fn watch(
        &mut self,
        objects: usize,
        namespace: &str,
        seen: watch::Sender<usize>,
    ) -> Result<()> {
        self.objects
            .fetch_add(objects.try_into()?, Ordering::Relaxed);
        if slow::injected() {
            self.ballast.push(vec![1; objects * BALLAST]);
        }
        let total = Arc::clone(&self.objects);
        let on_report = move |reported: usize| {
            for _ in 0..reported {
                slow::spin(RECOUNT * total.load(Ordering::Relaxed));
            }
            seen.send_modify(|seen| *seen += reported);
        };
        let metas = (0..objects).map(|n| fixtures::deployment_meta(&object_name(n), namespace));
        let rules = fixtures::feedback_rules();
        WatchedGroup::spawn(self.supervisor.clone(), metas, &rules, on_report).await?;
        Ok(())
    }
}

fn deployments() -> ApiResource {
    ApiResource::erase::<Deployment>(&())
}

fn reflect(client: Client, namespace: &str, seen: watch::Sender<usize>) -> Store<DynamicObject> {
    let resource = deployments();
    let api: Api<DynamicObject> = Api::namespaced_with(client, namespace, &resource);
    let writer = reflector::store::Writer::new(resource);
    let store = writer.as_reader();
    let events = reflector(writer, watcher(api, watcher::Config::default()));
    tokio::spawn(events.for_each(move |event| {
        match event {
            Ok(watcher::Event::InitApply(_) | watcher::Event::Apply(_)) => {
                seen.send_modify(|seen| *seen += 1);
            }
            Ok(_) => {}
            Err(error) => eprintln!("reflector: {error}"),
        }
        std::future::ready(())
    }));
    store
}

async fn values(client: Client, namespace: &str, seen: watch::Sender<usize>) -> Result<()> {
    let resource = deployments();
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
    let version = api.list(&ListParams::default().limit(1)).await?.metadata;
    let version = version.resource_version.context("a list has a version")?;
    let request = Request::new(api.resource_url());
    let request = request.watch(&WatchParams::default(), &version)?;
    let events = client.request_events::<Value>(request).await?;
    let mut events = Box::pin(events);
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            match event {
                Ok(WatchEvent::Modified(value)) => {
                    std::hint::black_box(value);
                    seen.send_modify(|seen| *seen += 1);
                }
                Ok(_) => {}
                Err(error) => eprintln!("watch: {error}"),
            }
        }
    });
    Ok(())
}

/// A handle to the child process.
pub struct Watcher {
    process: Process,
    seen: usize,
}

impl Watcher {
    /// Starts it with the kubeconfigs in `dir`.
    pub fn start(kind: Kind, dir: &Path) -> Result<Self> {
        let (_, name) = Kind::ALL
            .into_iter()
            .find(|(other, _)| *other == kind)
            .context("every kind has a name")?;
        let dir = dir.to_str().context("an odd folder for temporary files")?;
        Ok(Self {
            process: Process::start(&[ARGUMENT, name, dir])?,
            seen: 0,
        })
    }

    /// Begins to watch one more namespace, which has this many objects.
    pub async fn watch(&mut self, objects: usize, namespace: &str) -> Result<Usage> {
        self.process
            .command(&format!("watch {objects} {namespace}"))
            .await
    }

    /// Waits until it has seen so many more states of objects.
    pub async fn sees(&mut self, more: usize) -> Result<Usage> {
        self.seen += more;
        self.process.command(&format!("seen {}", self.seen)).await
    }

    /// Returns its current usage.
    pub async fn usage(&mut self) -> Result<Usage> {
        self.process.usage().await
    }
}
