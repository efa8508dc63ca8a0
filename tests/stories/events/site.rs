//! A hub and two agents with nothing but a broker between them, each a process of its own.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, DynamicObject, ListParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use muster_api::work::{AppliedManifestWork, ManifestWork};
use tempfile::TempDir;

use crate::support::grpc::{GrpcPki, allow_works};
use crate::support::hub_store::HubStore;
use crate::support::muster::{Muster, run_with};
use crate::support::proxy::Proxy;
use crate::support::{
    Backend, Mosquitto, MosquittoConf, OwnCluster, World, client_of, on_free_ports,
};

/// Clusters of a site: one of the backend, and a simulated one.
pub(super) const EDGE: &str = "edge-a";
pub(super) const SIMULATED: &str = "edge-b";
/// Users of the broker with their passwords.
const USERS: [(&str, &str); 3] = [
    ("hub", "yellow-canary-hub"),
    (EDGE, "yellow-canary-a"),
    (SIMULATED, "yellow-canary-b"),
];

/// The rules of muster's own broker, for mosquitto.
const ACL: &str = "
user hub
topic write sources/hub/clusters/+/sourceevents
topic write sources/hub/sourcebroadcast
topic read sources/hub/clusters/+/agentevents
topic read clusters/+/agentbroadcast

topic write /sources/hub/clusters/+/spec
topic write /sources/hub/clusters/statusresync
topic read /sources/hub/clusters/+/status
topic read /sources/clusters/+/specresync

pattern write sources/+/clusters/%u/agentevents
pattern write clusters/%u/agentbroadcast
pattern read sources/+/clusters/%u/sourceevents
pattern read sources/+/sourcebroadcast
pattern write /sources/+/clusters/%u/status
pattern write /sources/clusters/%u/specresync
pattern read /sources/+/clusters/%u/spec
pattern read /sources/+/clusters/statusresync
";

/// What carries the events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Mqtt,
    Grpc,
}

/// The broker of a site.
enum Broker {
    /// None. A proxy stands for the load balancer in front of the hub's gRPC port.
    Grpc {
        listen: SocketAddr,
        proxy: Proxy,
        pki: Box<GrpcPki>,
    },
    /// In a muster that does nothing else.
    Own {
        muster: Muster,
        dir: PathBuf,
        listen: String,
    },
    Mosquitto(Mosquitto),
}

impl Broker {
    async fn start(world: &World, transport: Transport, dir: &Path, mqtt: &str) -> Result<Self> {
        if transport == Transport::Grpc {
            let [port] = on_free_ports(|ports| async move { Ok(ports) }).await?;
            let listen = SocketAddr::from(([127, 0, 0, 1], port));
            let (proxy, pki) = (Proxy::to(listen).await?, Box::new(GrpcPki::new(dir)?));
            return Ok(Self::Grpc { listen, proxy, pki });
        }
        if world.backend() == Backend::Real {
            let conf = MosquittoConf {
                users: &USERS,
                acl: ACL,
            };
            return Ok(Self::Mosquitto(world.mosquitto(conf).await?));
        }
        let users = users_file(dir).await?;
        on_free_ports(|[port]| {
            let (users, dir) = (users.clone(), dir.join("broker"));
            async move {
                let listen = format!("127.0.0.1:{port}");
                let config = format!(
                    "[hub]\nlisten = \"HUB\"\ndata_dir = \"{}/data\"\n[broker]\nlisten = \"{listen}\"\nusers_file = \"{}\"\n[mqtt]\n{mqtt}\n",
                    dir.display(),
                    users.display()
                );
                std::fs::create_dir_all(&dir)?;
                std::fs::write(dir.join("broker.toml"), &config)?;
                let muster = Muster::start(&dir, "hub", &config).await?;
                Ok(Self::Own { muster, dir, listen })
            }
        })
        .await
    }

    fn address(&self) -> String {
        match self {
            Self::Grpc { proxy, .. } => proxy.address().to_owned(),
            Self::Own { listen, .. } => listen.clone(),
            Self::Mosquitto(mosquitto) => mosquitto.address(),
        }
    }

    async fn kill_and_start(self) -> Result<Self> {
        match self {
            Self::Grpc { ref proxy, .. } => {
                proxy.cut();
                Ok(self)
            }
            Self::Mosquitto(mosquitto) => Ok(Self::Mosquitto(mosquitto.kill_and_start().await?)),
            Self::Own {
                muster,
                dir,
                listen,
            } => {
                muster.kill().await?;
                let config = std::fs::read_to_string(dir.join("broker.toml"))?;
                let muster = Muster::start(&dir, "hub", &config).await?;
                Ok(Self::Own {
                    muster,
                    dir,
                    listen,
                })
            }
        }
    }
}

/// Writes the users file of the embedded broker.
async fn users_file(dir: &Path) -> Result<PathBuf> {
    let mut text = String::new();
    for (name, password) in USERS {
        let hashed = run_with(&["hash-password"], password).await?;
        ensure!(hashed.code == Some(0), "{hashed:?}");
        let hash = hashed.stdout;
        let kind = if name == "hub" { "source" } else { "agent" };
        writeln!(text, "user {name} {} {kind} {name}", hash.trim())?;
    }
    let file = dir.join("users");
    std::fs::write(&file, text)?;
    Ok(file)
}

/// A hub, a broker and two agents.
pub(super) struct Site {
    broker: Option<Broker>,
    hub: Option<Muster>,
    agents: BTreeMap<&'static str, Muster>,
    hub_config: String,
    store: HubStore,
    spoke: OwnCluster,
    dir: TempDir,
    /// Added to the section of each process.
    mqtt: String,
    /// The arguments of `env` for hubs and agents that start from now on.
    pub(super) env: Vec<OsString>,
}

impl Site {
    /// Starts a site with extra settings in every `mqtt` section.
    pub(super) async fn start(world: &World, transport: Transport, mqtt: &str) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let broker = Broker::start(world, transport, dir.path(), mqtt).await?;
        let spoke = world.own_cluster().await?;
        let store = HubStore::on(world, dir.path()).await?;
        let mut site = Self {
            hub_config: String::new(),
            broker: Some(broker),
            hub: None,
            agents: BTreeMap::new(),
            store,
            spoke,
            dir,
            mqtt: mqtt.to_owned(),
            env: Vec::new(),
        };
        // Remote clusters are registered by the operator.
        site.hub_config = format!(
            "[hub]\n{}\n{}",
            site.store.settings,
            site.transport("hub", USERS[0].1)?
        );
        site.start_hub().await?;
        site.register().await?;
        site.start_agent(EDGE).await?;
        site.start_agent(SIMULATED).await?;
        Ok(site)
    }

    /// The sections that join a process to the broker.
    fn transport(&self, user: &str, password: &str) -> Result<String> {
        if let Some(Broker::Grpc { listen, proxy, pki }) = &self.broker {
            let grpc = match user {
                "hub" => format!("[grpc]\nlisten = '{listen}'\n{}", pki.server()),
                cluster => pki.agent(proxy.address(), cluster)?,
            };
            let mqtt = &self.mqtt;
            return Ok(format!(
                "[transport]\ndriver = 'grpc'\n[mqtt]\naway_after = '500ms'\n{mqtt}\n{grpc}"
            ));
        }
        let file = self.dir.path().join(format!("password-{user}"));
        std::fs::write(&file, format!("{password}\n"))?;
        let broker = self.broker.as_ref().context("there is a broker")?;
        let source = if user == "hub" {
            "source = 'hub'\n"
        } else {
            ""
        };
        Ok(format!(
            "[transport]\ndriver = \"mqtt\"\n[mqtt]\n{source}broker = \"{}\"\nusername = \"{user}\"\n\
             password_file = \"{}\"\naway_after = \"500ms\"\n{}\n",
            broker.address(),
            file.display(),
            self.mqtt,
        ))
    }

    pub(super) async fn start_hub(&mut self) -> Result<()> {
        let dir = self.dir.path().join("hub");
        self.hub = Some(Muster::start_in(&self.env, &dir, "hub", &self.hub_config).await?);
        Ok(())
    }

    pub(super) async fn kill_hub(&mut self) -> Result<()> {
        match self.hub.take() {
            Some(hub) => hub.kill().await,
            None => Ok(()),
        }
    }

    /// The settings of the agent of a cluster that comes as this user. Only eviction removes a work
    /// that was deleted between its agent's death and its first status.
    pub(super) fn agent_config(&self, cluster: &str, user: &str) -> Result<String> {
        let password = USERS.iter().find(|(name, _)| *name == user);
        let (_, password) = password.context("it is a user")?;
        let access = if cluster == EDGE {
            let file = self.spoke.cluster().kubeconfig().display();
            format!("kubeconfig = \"{file}\"")
        } else {
            "simulated = true".to_owned()
        };
        Ok(format!(
            "{}[agent]\nleader_election = false\neviction_grace = \"20s\"\n[simulator]\npace = \"20ms\"\n[feedback]\n\
             poll_interval = \"3s\"\n[[clusters]]\nname = \"{cluster}\"\n{access}\n",
            self.transport(user, password)?
        ))
    }

    pub(super) async fn start_agent(&mut self, cluster: &'static str) -> Result<()> {
        let config = self.agent_config(cluster, cluster)?;
        let dir = self.dir.path().join(cluster);
        let agent = Muster::start_in(&self.env, &dir, "agent", &config).await?;
        self.agents.insert(cluster, agent);
        Ok(())
    }

    pub(super) async fn kill_agent(&mut self, cluster: &str) -> Result<()> {
        match self.agents.remove(cluster) {
            Some(agent) => agent.kill().await,
            None => Ok(()),
        }
    }

    pub(super) async fn kill_and_start_broker(&mut self) -> Result<()> {
        let broker = self.broker.take().context("there is a broker")?;
        self.broker = Some(broker.kill_and_start().await?);
        Ok(())
    }

    /// Restarts the kube-apiserver of the hub or of the spoke. Returns `false` if there is none.
    pub(super) async fn kill_and_start_api(&mut self, of_hub: bool) -> Result<bool> {
        let api = if of_hub {
            self.store.server.as_mut()
        } else {
            Some(&mut self.spoke)
        };
        let Some(OwnCluster::Real(server)) = api else {
            return Ok(false);
        };
        server.kill_and_start().await?;
        Ok(true)
    }

    /// Gives the agent of [`EDGE`] a certificate for the hour after `from`. Returns `false` if it
    /// uses none.
    pub(super) fn issue_certificate(&self, from: Timestamp) -> Result<bool> {
        let Some(Broker::Grpc { pki, .. }) = &self.broker else {
            return Ok(false);
        };
        pki.issue(EDGE, from)?;
        Ok(true)
    }

    /// Keeps the settings and logs of the processes, and returns where they are.
    pub(super) fn keep_files(&mut self) -> &Path {
        self.dir.disable_cleanup(true);
        self.dir.path()
    }

    /// Returns the hub and the agent of [`EDGE`].
    pub(super) fn processes(&self) -> Result<[&Muster; 2]> {
        let both = self.hub.as_ref().zip(self.agents.get(EDGE));
        Ok(both.context("hub and agent run")?.into())
    }

    /// Access to the hub for kubectl.
    pub(super) fn hub_file(&self) -> &Path {
        &self.store.kubeconfig
    }

    pub(super) async fn config_map_uid(&self, name: &str) -> Result<Option<String>> {
        let client = self.spoke.cluster().client();
        let maps: Api<ConfigMap> = Api::namespaced(client, "default");
        Ok(maps.get(name).await?.uid())
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// A client of the hub's API.
    pub(super) async fn client(&self) -> Result<Client> {
        client_of(&self.store.kubeconfig).await
    }

    /// Works of a cluster on the hub.
    pub(super) async fn works(&self, cluster: &str) -> Result<Api<ManifestWork>> {
        Ok(Api::namespaced(self.client().await?, cluster))
    }

    /// The config maps that works have brought to the cluster of the backend: their text by name.
    pub(super) async fn config_maps(&self) -> Result<BTreeMap<String, String>> {
        let client = self.spoke.cluster().client();
        let maps: Api<ConfigMap> = Api::namespaced(client, "default");
        let maps = maps.list(&ListParams::default()).await?.into_iter();
        let ours = maps.filter(|map| map.name_any().starts_with("work-"));
        let text = |map: ConfigMap| {
            let text = map.data.as_ref().and_then(|data| data.get("text").cloned());
            (map.name_any(), text.unwrap_or_default())
        };
        Ok(ours.map(text).collect())
    }

    /// Deletes the ConfigMaps whose owner is gone, as the garbage collector of a cluster would. An
    /// agent relies on that for objects that it was killed before recording.
    pub(super) async fn collect_garbage(&self) -> Result<()> {
        let client = self.spoke.cluster().client();
        let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "default");
        let records: Api<AppliedManifestWork> = Api::all(client);
        let all = ListParams::default();
        let listed = maps.list(&all).await?;
        let owners: Vec<_> = records
            .list(&all)
            .await?
            .iter()
            .filter_map(ResourceExt::uid)
            .collect();
        for map in listed {
            if map
                .owner_references()
                .iter()
                .any(|it| !owners.contains(&it.uid))
            {
                let unchanged = DeleteParams::default().preconditions(Preconditions {
                    resource_version: map.resource_version(),
                    uid: map.uid(),
                });
                // The agent may be adopting or deleting it.
                let _ = maps.delete(&map.name_any(), &unchanged).await;
            }
        }
        Ok(())
    }

    /// Clusters and their namespaces.
    async fn register(&self) -> Result<()> {
        let client = self.client().await?;
        for cluster in [EDGE, SIMULATED] {
            muster_hub::register_cluster(&client, cluster, &BTreeMap::new()).await?;
            if let Some(Broker::Grpc { .. }) = self.broker {
                allow_works(&client, cluster).await?;
            }
        }
        Ok(())
    }

    /// Any object of the hub.
    pub(super) async fn set(&self) -> Result<Api<DynamicObject>> {
        let resource = kube::api::ApiResource {
            group: "work.open-cluster-management.io".to_owned(),
            version: "v1alpha1".to_owned(),
            api_version: "work.open-cluster-management.io/v1alpha1".to_owned(),
            kind: "ManifestWorkReplicaSet".to_owned(),
            plural: "manifestworkreplicasets".to_owned(),
        };
        Ok(Api::namespaced_with(
            self.client().await?,
            "default",
            &resource,
        ))
    }
}
