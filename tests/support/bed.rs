//! The test bed: a `muster hub`, and a `muster agent` for a cluster with real controllers.

#![allow(dead_code, reason = "a toolbox, of which each story needs a part")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use muster_testing::free_ports;
use serde_json::{Value, json};

use super::api_server::RealApiServer;
use super::cluster::{Cluster, client_of, kubectl_at, unique_name};
use super::control_plane::ControlPlane;
use super::driver::Driver;
use super::etcd::Etcd;
use super::grpc::{GrpcPki, allow_works};
use super::live::Live;
use super::muster::{Ended, Muster, hub_kubeconfig, run_with};
use super::parts::{MissingPart, Part};
use super::proxy::Proxy;
use super::rest::Rest;
use super::world::Servers;

/// The name of the cluster with controllers. It has the label `name=edge`.
pub(crate) const EDGE: &str = "edge";

const PROXY_FILE: &str = "proxy.json";

/// Where the hub keeps its objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum HubKind {
    /// In its own API server, with a data directory.
    #[default]
    Embedded,
    /// In a kube-apiserver without controllers.
    Kubernetes,
    /// In a control plane with controllers, which takes longer to start.
    Controlled,
}

/// What a story asks of its bed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Setup<'a> {
    pub(crate) driver: Driver,
    pub(crate) hub: HubKind,
    /// Whether the cluster is this story's alone. Needed to delete CRDs that others use.
    pub(crate) own_cluster: bool,
    /// Whether pods run as real containers. Such a cluster is always shared, and has no audit log.
    pub(crate) containers: bool,
    /// Whether the story writes the decisions of placements, as OCM's scheduler would.
    pub(crate) own_decisions: bool,
    /// More settings as dotted keys, such as `agent.eviction_grace = '5s'`.
    pub(crate) hub_settings: &'a str,
    pub(crate) agent_settings: &'a str,
    /// Another build of the program, for the hub and the agents.
    pub(crate) program: Option<&'a Path>,
}

impl From<Driver> for Setup<'_> {
    fn from(driver: Driver) -> Self {
        Self {
            driver,
            ..Self::default()
        }
    }
}

/// Keeps the API server of a hub running.
enum HubApi {
    Embedded,
    Kubernetes(Box<(Etcd, RealApiServer)>),
    Controlled(Arc<ControlPlane>),
}

/// A hub and its agents. They end when it is dropped.
pub(crate) struct Bed {
    /// The settings with which the hub starts the next time.
    pub(crate) hub_settings: String,
    /// What [`Setup::agent_settings`] adds to agents that start from now on.
    pub(crate) agent_settings: String,
    /// The build of the processes that start from now on, if not this one.
    pub(crate) program: Option<PathBuf>,
    agents: BTreeMap<String, Muster>,
    hub: Option<Muster>,
    hub_file: PathBuf,
    hub_api: HubApi,
    cluster: Cluster,
    /// None with real containers.
    plane: Option<Arc<ControlPlane>>,
    /// The agent's service account in `kube-system`.
    account: String,
    driver: Driver,
    /// Where the broker or the gRPC server listens.
    address: String,
    /// The address of a proxy that agents use in place of the hub's.
    proxy: Option<String>,
    pki: GrpcPki,
    dir: PathBuf,
    kubectl: Option<PathBuf>,
}

impl Bed {
    /// Starts the hub and the agent of [`EDGE`]. Pass a [`Driver`] or a [`Setup`].
    pub(crate) async fn start<'a>(servers: &Servers, setup: impl Into<Setup<'a>>) -> Result<Self> {
        let setup = setup.into();
        if setup.containers {
            let cluster = servers.node().await?.cluster().clone();
            return Box::pin(Self::start_with(servers, setup, cluster, None)).await;
        }
        let plane = if setup.own_cluster {
            servers.own_control_plane().await?
        } else {
            servers.control_plane().await?
        };
        Self::start_on(servers, setup, plane).await
    }

    /// Like [`Self::start`], on a cluster that the story has started, such as for several beds.
    pub(crate) async fn start_on(
        servers: &Servers,
        setup: Setup<'_>,
        plane: Arc<ControlPlane>,
    ) -> Result<Self> {
        let cluster = plane.cluster().clone();
        Box::pin(Self::start_with(servers, setup, cluster, Some(plane))).await
    }

    async fn start_with(
        servers: &Servers,
        setup: Setup<'_>,
        cluster: Cluster,
        plane: Option<Arc<ControlPlane>>,
    ) -> Result<Self> {
        let hub_api = match setup.hub {
            HubKind::Embedded => HubApi::Embedded,
            HubKind::Kubernetes => {
                HubApi::Kubernetes(Box::new(servers.own_etcd_and_api_server().await?))
            }
            HubKind::Controlled => HubApi::Controlled(servers.own_control_plane().await?),
        };
        let account = unique_name("bed");
        let dir = servers.new_dir(&account)?;
        write_agent_kubeconfig(&cluster, &account, &dir.join("edge.kubeconfig")).await?;

        let [api_port, port] = free_ports();
        let (address, pki) = (format!("127.0.0.1:{port}"), GrpcPki::new(&dir)?);
        let data = dir.join("data");
        let on_kubernetes = |cluster: &Cluster| {
            let settings = format!(
                "hub.api = 'kubeconfig'\nhub.kubeconfig = '{}'",
                cluster.kubeconfig().display()
            );
            (cluster.kubeconfig().to_owned(), settings)
        };
        let (hub_file, store) = match &hub_api {
            HubApi::Embedded => (
                hub_kubeconfig(&data),
                format!(
                    "hub.listen = '127.0.0.1:{api_port}'\nhub.data_dir = '{}'",
                    data.display()
                ),
            ),
            HubApi::Kubernetes(servers) => on_kubernetes(servers.1.cluster()),
            HubApi::Controlled(plane) => on_kubernetes(plane.cluster()),
        };
        let transport = match setup.driver {
            Driver::Kube => String::new(),
            Driver::Mqtt => format!(
                "mqtt.source = 'hub'\nbroker.listen = '{address}'\nbroker.allow_anonymous = true"
            ),
            Driver::Grpc => format!("grpc.listen = '{address}'\n{}", dotted(&pki.server())),
        };
        let mut bed = Self {
            hub_settings: format!(
                "{store}\nhub.resolve_placements = {}\ntransport.driver = '{}'\n{transport}\n{}\n",
                !setup.own_decisions,
                setup.driver.name(),
                setup.hub_settings
            ),
            agent_settings: setup.agent_settings.to_owned(),
            program: setup.program.map(Path::to_owned),
            agents: BTreeMap::new(),
            hub: None,
            hub_file,
            hub_api,
            cluster,
            plane,
            account,
            driver: setup.driver,
            address,
            proxy: None,
            pki,
            dir,
            kubectl: servers.kubectl().ok(),
        };
        bed.start_hub().await?;
        bed.register(EDGE).await?;
        bed.start_agent(EDGE).await?;
        Ok(bed)
    }

    /// Makes a cluster known to the hub, with its name as the label `name`.
    pub(crate) async fn register(&self, cluster: &str) -> Result<()> {
        let client = client_of(&self.hub_file).await?;
        let labels = [("name".to_owned(), cluster.to_owned())].into();
        muster_hub::register_cluster(&client, cluster, &labels).await?;
        if self.driver == Driver::Grpc {
            allow_works(&client, cluster).await?;
        }
        Ok(())
    }

    /// Starts the hub on the same ports and data as before, and waits until it is ready.
    pub(crate) async fn start_hub(&mut self) -> Result<()> {
        let dir = self.dir.join("hub");
        self.hub = Some(
            Muster::start_build(self.program.as_deref(), &dir, "hub", &self.hub_settings).await?,
        );
        Ok(())
    }

    /// Kills the hub, and with it the broker.
    pub(crate) async fn stop_hub(&mut self) -> Result<()> {
        self.hub.take().context("no hub runs")?.kill().await
    }

    /// Backs up the etcd of a hub on Kubernetes.
    pub(crate) async fn back_up_etcd(&mut self) -> Result<()> {
        let (etcd, server) = self.hub_servers()?;
        etcd.back_up().await?;
        server.kill_and_start().await
    }

    /// Restores that backup. The hub keeps running.
    pub(crate) async fn restore_etcd(&mut self) -> Result<()> {
        let (etcd, server) = self.hub_servers()?;
        etcd.restore().await?;
        server.kill_and_start().await
    }

    fn hub_servers(&mut self) -> Result<&mut (Etcd, RealApiServer)> {
        match &mut self.hub_api {
            HubApi::Kubernetes(servers) => Ok(servers),
            _ => bail!("the hub has no etcd of its own"),
        }
    }

    /// Adds a further real cluster to the fleet, and starts its agent.
    pub(crate) async fn add_cluster(&mut self, name: &str, cluster: &Cluster) -> Result<()> {
        write_agent_kubeconfig(cluster, &self.account, &self.kubeconfig_of(name)).await?;
        self.register(name).await?;
        self.start_agent(name).await
    }

    fn kubeconfig_of(&self, cluster: &str) -> PathBuf {
        self.dir.join(format!("{cluster}.kubeconfig"))
    }

    /// Starts the agent of a registered cluster. Any but [`EDGE`] and the added ones is simulated.
    pub(crate) async fn start_agent(&mut self, cluster: &str) -> Result<()> {
        let (address, file) = match &self.proxy {
            Some(address) => (address, &self.dir.join(PROXY_FILE)),
            None => (&self.address, &self.hub_file),
        };
        let transport = match self.driver {
            Driver::Kube => format!("hub.kubeconfig = '{}'", file.display()),
            Driver::Mqtt => format!("mqtt.broker = '{address}'"),
            Driver::Grpc => dotted(&self.pki.agent(address, cluster)?),
        };
        let kubeconfig = self.kubeconfig_of(cluster);
        let access = if kubeconfig.exists() {
            format!("kubeconfig = '{}'", kubeconfig.display())
        } else {
            "simulated = true".to_owned()
        };
        let settings = format!(
            "transport.driver = '{}'\n{transport}\nagent.leader_election = false\n\
             clusters = [{{ name = '{cluster}', {access} }}]\n{}\n",
            self.driver.name(),
            self.agent_settings
        );
        let agent = Muster::start_build(
            self.program.as_deref(),
            &self.dir.join(cluster),
            "agent",
            &settings,
        )
        .await?;
        self.agents.insert(cluster.to_owned(), agent);
        Ok(())
    }

    /// Restarts an agent so that it reaches the hub through a proxy, as later ones will too.
    pub(crate) async fn put_proxy_before(&mut self, cluster: &str) -> Result<Proxy> {
        let proxy = match self.driver {
            Driver::Kube => Proxy::open(&self.hub_file, &self.dir.join(PROXY_FILE)).await?,
            Driver::Mqtt | Driver::Grpc => Proxy::to(self.address.parse()?).await?,
        };
        self.proxy = Some(proxy.address().to_owned());
        self.stop_agent(cluster).await?;
        self.start_agent(cluster).await?;
        Ok(proxy)
    }

    /// Kills the agent of a cluster.
    pub(crate) async fn stop_agent(&mut self, cluster: &str) -> Result<()> {
        let agent = self.agents.remove(cluster);
        agent.context("no such agent runs")?.kill().await
    }

    /// The hub's process, for its metrics and probes.
    pub(crate) fn hub(&self) -> Result<&Muster> {
        self.hub.as_ref().context("no hub runs")
    }

    /// The process of an agent.
    pub(crate) fn agent(&self, cluster: &str) -> Result<&Muster> {
        self.agents.get(cluster).context("no such agent runs")
    }

    /// The hub's API.
    pub(crate) async fn hub_rest(&self) -> Result<Rest> {
        Ok(Rest::new(client_of(&self.hub_file).await?))
    }

    /// The administrator's kubeconfig for the hub.
    pub(crate) fn hub_file(&self) -> &Path {
        &self.hub_file
    }

    /// The cluster [`EDGE`]. Unless it is the story's own, use unique names in it.
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// An object of that cluster, such as `("/api/v1/namespaces", "shop")`.
    pub(crate) fn live(&self, collection: &str, name: &str) -> Live {
        Live::new(self.cluster().rest(), collection, name)
    }

    /// The story's folder. An embedded hub has its data in `data`. `hub` and the folders of the
    /// clusters each have a `muster.toml` and a `muster.log`.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    fn audit_log(&self) -> Result<Vec<Value>> {
        self.plane.as_ref().context("no audit log")?.writes()
    }

    /// Returns the entries of the audit log for what the agent has written to the cluster so far.
    pub(crate) fn audited_writes(&self) -> Result<Vec<Value>> {
        let user = format!("system:serviceaccount:kube-system:{}", self.account);
        let mut all = self.audit_log()?;
        all.retain(|it| {
            let uri = it["requestURI"].as_str().unwrap_or_default();
            // Access reviews and dry runs change nothing.
            let is_write = !uri.contains("accessreviews") && !uri.contains("dryRun=");
            is_write && it["user"]["username"] == *user
        });
        Ok(all)
    }

    /// Returns the same as `verb URI`.
    pub(crate) fn writes(&self) -> Result<Vec<String>> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let line = |it: &Value| format!("{} {}", text(&it["verb"]), text(&it["requestURI"]));
        Ok(self.audited_writes()?.iter().map(line).collect())
    }

    /// Counts the objects that agents have created by a request whose URI starts like this.
    pub(crate) fn creations(&self, uri: &str) -> Result<usize> {
        let is_creation = |it: &&Value| {
            let asked = it["requestURI"].as_str().unwrap_or_default();
            it["responseStatus"]["code"] == 201 && asked.starts_with(uri)
        };
        Ok(self.audit_log()?.iter().filter(is_creation).count())
    }

    /// Runs `muster` with the words of `line` against the hub, with `input` as standard input.
    pub(crate) async fn run(&self, line: &str, input: &str) -> Result<Ended> {
        run_at(&self.hub_file, line, input).await
    }

    /// Like [`Self::run`], but checks the exit code, and returns all that it printed.
    pub(crate) async fn exits(&self, code: i32, line: &str, input: &str) -> Result<String> {
        exits_at(&self.hub_file, code, line, input).await
    }

    /// Like [`Self::exits`], with the rights of a user.
    pub(crate) async fn exits_as(
        &self,
        user: &str,
        code: i32,
        line: &str,
        input: &str,
    ) -> Result<String> {
        exits_at(&self.hub_file_as(user)?, code, line, input).await
    }

    /// Writes a kubeconfig for the hub that impersonates a user.
    pub(crate) fn hub_file_as(&self, user: &str) -> Result<PathBuf> {
        let text = std::fs::read_to_string(&self.hub_file)?;
        let mut config: Value = serde_saphyr::from_str(&text)?;
        config["users"][0]["user"]["as"] = user.into();
        let file = self.dir.join(format!("{user}.kubeconfig"));
        // Another command of this user may be reading it.
        let new = file.with_extension("new");
        std::fs::write(&new, config.to_string())?;
        std::fs::rename(new, &file)?;
        Ok(file)
    }

    /// Runs kubectl with the words of `line` against the hub, and returns its output.
    pub(crate) async fn kubectl(&self, line: &str, input: &str) -> Result<String> {
        let missing = MissingPart(Part::Kubectl);
        let program = self.kubectl.as_ref().ok_or(missing)?;
        let words: Vec<_> = line.split_whitespace().collect();
        kubectl_at(program, &self.hub_file, &words, input)
            .await?
            .ok()
    }
}

async fn run_at(kubeconfig: &Path, line: &str, input: &str) -> Result<Ended> {
    let file = kubeconfig.to_string_lossy();
    let words = line.split_whitespace().chain(["--kubeconfig", &file]);
    run_with(&words.collect::<Vec<_>>(), input).await
}

/// Like [`Bed::exits`], with any kubeconfig.
pub(crate) async fn exits_at(
    kubeconfig: &Path,
    code: i32,
    line: &str,
    input: &str,
) -> Result<String> {
    let ended = run_at(kubeconfig, line, input).await?;
    ensure!(ended.code == Some(code), "muster {line}: {ended:#?}");
    Ok(ended.stdout + &ended.stderr)
}

/// Turns the lines of a section `[grpc]` into dotted keys, so that a story can add more.
fn dotted(section: &str) -> String {
    let keys = section.lines().filter(|line| !line.starts_with('['));
    keys.flat_map(|line| ["grpc.", line, "\n"]).collect()
}

/// Gives the agent an account of its own, by which the audit log tells its writes from others.
async fn write_agent_kubeconfig(cluster: &Cluster, account: &str, file: &Path) -> Result<()> {
    let (rest, metadata) = (cluster.rest(), json!({"name": account}));
    let accounts = "/api/v1/namespaces/kube-system/serviceaccounts";
    let created = rest.post(accounts, &json!({"metadata": metadata})).await?;
    created.created()?;
    let binding = json!({"metadata": metadata,
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "kube-system", "name": account}]});
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    rest.post(bindings, &binding).await?.created()?;
    let mut config: Value = serde_json::from_slice(&std::fs::read(cluster.kubeconfig())?)?;
    config["users"][0]["user"]["token"] = cluster.token("kube-system", account).await?.into();
    Ok(std::fs::write(file, config.to_string())?)
}
