//! Hubs with any store, and a cluster behind a broker.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use kube::Client;
use serde_json::{Value, json};

use crate::support::live::LIMIT;
use crate::support::muster::{Muster, hub_kubeconfig, run_to_end};
use crate::support::postgres::Postgres;
use crate::support::{
    Cluster, EmbeddedApiServer, Mosquitto, MosquittoConf, Rest, Servers, config_without_retries,
    eventually, unique_name,
};

pub(super) const MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub(super) const WORKS: &str =
    "/apis/work.open-cluster-management.io/v1/namespaces/edge/manifestworks";
pub(super) const SETS: &str =
    "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";
const PLACEMENTS: &str =
    "/apis/cluster.open-cluster-management.io/v1beta1/namespaces/default/placements";

/// Returns the settings of an embedded hub with this data directory.
pub(super) fn embedded(data: &Path) -> String {
    format!(
        "hub.listen = 'HUB'\nhub.data_dir = '{}'\nhub.lease_duration = '12s'\n\
         hub.lease_renew_deadline = '8s'\nhub.lease_retry_period = '500ms'\n",
        data.display()
    )
}

/// Returns the settings of a hub on Kubernetes that resolves its own placements.
pub(super) fn on_kubernetes(cluster: &Cluster) -> String {
    format!(
        "hub.api = 'kubeconfig'\nhub.kubeconfig = '{}'\nhub.resolve_placements = true\n",
        cluster.kubeconfig().display()
    )
}

/// Returns the settings that put the store `key` in a database that is reached at `hosts`.
pub(super) fn in_database(key: &str, database: &Postgres, hosts: impl Display) -> String {
    format!(
        "{key} = 'postgres://muster@{hosts}/muster'\npostgres.password_file = '{}'\n",
        database.password_file().display()
    )
}

/// Returns the settings of an embedded hub on PostgreSQL.
pub(super) fn shared(data: &Path, database: &Postgres, hosts: impl Display) -> String {
    embedded(data) + &in_database("hub.store", database, hosts)
}

/// A hub in its own process.
pub(super) struct Hub {
    pub(super) process: Muster,
    dir: PathBuf,
}

impl Hub {
    /// Starts a hub with its log in `dir`, without waiting until it is ready.
    pub(super) async fn spawn(dir: PathBuf, settings: &str) -> Result<Self> {
        let process = Muster::start_unready(&dir, "hub", settings).await?;
        let hub = Self { process, dir };
        hub.logs("muster is up").await?;
        Ok(hub)
    }

    pub(super) async fn start(dir: PathBuf, settings: &str) -> Result<Self> {
        let hub = Self::spawn(dir, settings).await?;
        hub.is_ready().await?;
        Ok(hub)
    }

    /// Returns the administrator's client of this process's API server.
    pub(super) async fn client(&self) -> Result<Client> {
        let settings = muster::settings::Sources::default().with_file(self.dir.join("muster.toml"));
        let hub = muster::settings::Settings::load(&settings)?.hub;
        let file = hub_kubeconfig(&hub.data_dir.context("no data_dir")?);
        let mut config = config_without_retries(&file).await?;
        // The kubeconfig names whichever hub has started last.
        config.cluster_url = format!("https://{}", hub.listen).parse()?;
        Ok(Client::try_from(config)?)
    }

    pub(super) async fn rest(&self) -> Result<Rest> {
        self.client().await.map(Rest::new)
    }

    /// Runs a command with the hub's settings, and returns its output.
    pub(super) async fn muster(&self, args: &[&str]) -> Result<String> {
        muster(&self.dir.join("muster.toml"), args).await
    }

    pub(super) fn log(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.dir.join("muster.log"))?)
    }

    pub(super) async fn logs(&self, text: &str) -> Result<()> {
        eventually(LIMIT, &format!("the log to say {text:?}"), || async {
            let log = self.log()?;
            ensure!(log.contains(text), "{log}");
            Ok(())
        })
        .await
    }

    pub(super) async fn is_ready(&self) -> Result<()> {
        self.probe(200, "").await
    }

    pub(super) async fn is_not_ready(&self, reason: &str) -> Result<()> {
        self.probe(503, reason).await
    }

    async fn probe(&self, expected: u16, text: &str) -> Result<()> {
        eventually(
            LIMIT,
            &format!("/readyz to say {expected} {text}"),
            || async {
                let (code, body) = self.process.get("/readyz").await?;
                ensure!(
                    code == expected && body.contains(text),
                    "{body}\n{}",
                    self.log()?
                );
                Ok(())
            },
        )
        .await
    }
}

/// Runs a command with a settings file, and returns its output.
pub(super) async fn muster(settings: &Path, args: &[&str]) -> Result<String> {
    let ended = run_to_end(&[args, &["--config", &settings.to_string_lossy()]].concat()).await?;
    ensure!(ended.code == Some(0), "muster {args:?}: {ended:?}");
    Ok(ended.stdout)
}

/// The cluster `edge`, its agent, and their broker.
pub(super) struct Edge {
    pub(super) broker: Mosquitto,
    pub(super) dir: PathBuf,
    /// The settings that connect a process to the broker.
    pub(super) transport: String,
    spoke: EmbeddedApiServer,
    _agent: Muster,
}

impl Edge {
    pub(super) async fn start(servers: &Servers, settings: &str) -> Result<Self> {
        let dir = servers.new_dir(&unique_name("stores"))?;
        let broker = servers.mosquitto(MosquittoConf::default()).await?;
        let spoke = servers.own_embedded().await?;
        let transport = format!(
            "transport.driver = 'mqtt'\nmqtt.broker = '{}'\n{settings}\n",
            broker.address()
        );
        let agent = format!(
            "{transport}clusters = [{{name = 'edge', kubeconfig = '{}'}}]\n",
            spoke.cluster().kubeconfig().display()
        );
        let agent = Muster::start(&dir.join("agent"), "agent", &agent).await?;
        Ok(Self {
            broker,
            dir,
            transport,
            spoke,
            _agent: agent,
        })
    }

    pub(super) fn rest(&self) -> Rest {
        self.spoke.cluster().rest()
    }

    /// Waits until the cluster's ConfigMap `web` has this text, and returns its UID.
    pub(super) async fn has(&self, text: &str) -> Result<Value> {
        let map = until(&self.rest(), &format!("{MAPS}/web"), |map| {
            map["data"]["text"] == text
        });
        Ok(map.await?["metadata"]["uid"].take())
    }
}

/// Waits until an object passes a test, and returns it.
pub(super) fn until<F: Fn(&Value) -> bool + Send + Sync>(
    rest: &Rest,
    path: &str,
    test: F,
) -> impl Future<Output = Result<Value>> + Send + use<F> {
    let (rest, path) = (rest.clone(), path.to_owned());
    async move {
        eventually(LIMIT, &path, || async {
            let object = rest.get(&path).await?.body;
            ensure!(test(&object), "{object}");
            Ok(object)
        })
        .await
    }
}

pub(super) fn map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
}

pub(super) fn revision(object: &Value) -> Result<u64> {
    let text = object["metadata"]["resourceVersion"].as_str();
    Ok(text.with_context(|| object.to_string())?.parse()?)
}

/// Returns the spec of a work that delivers a text and reports it back.
pub(super) fn template(text: &str) -> Value {
    json!({
        "workload": {"manifests": [{"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"namespace": "default", "name": "web"}, "data": {"text": text}}]},
        "manifestConfigs": [{
            "resourceIdentifier": {"resource": "configmaps", "namespace": "default", "name": "web"},
            "feedbackScrapeType": "Watch",
            "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [{"name": "text", "path": ".data.text"}]}],
        }],
    })
}

pub(super) fn work(spec: &Value) -> Value {
    json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": "web"}, "spec": spec})
}

pub(super) fn set(text: &str) -> Value {
    json!({"apiVersion": "work.open-cluster-management.io/v1alpha1", "kind": "ManifestWorkReplicaSet",
        "metadata": {"name": "web"},
        "spec": {"placementRefs": [{"name": "all"}], "manifestWorkTemplate": template(text)}})
}

pub(super) async fn create_placement(hub: &Rest) -> Result<()> {
    let placement = json!({"apiVersion": "cluster.open-cluster-management.io/v1beta1",
        "kind": "Placement", "metadata": {"name": "all"}, "spec": {}});
    hub.post(PLACEMENTS, &placement).await?.created().map(drop)
}

/// Registers `edge`, and rolls the set `web` out to it.
pub(super) async fn roll_out(hub: Client, text: &str) -> Result<()> {
    muster_hub::register_cluster(&hub, "edge", &std::collections::BTreeMap::new()).await?;
    let hub = Rest::new(hub);
    create_placement(&hub).await?;
    hub.post(SETS, &set(text)).await?.created()?;
    reports(&hub, text).await
}

/// Changes the set's text, and waits until the cluster has reported it.
pub(super) async fn change(hub: &Rest, text: &str) -> Result<()> {
    let patch = json!({"spec": {"manifestWorkTemplate": template(text)}});
    hub.merge_patch(&format!("{SETS}/web"), &patch)
        .await?
        .ok()?;
    reports(hub, text).await
}

/// Waits until the set is ready with this text in its feedback.
pub(super) async fn reports(hub: &Rest, text: &str) -> Result<()> {
    let is_ready = |set: &Value| {
        let status = &set["status"];
        status["phase"] == "Ready"
            && status["observedGeneration"] == set["metadata"]["generation"]
            && status["feedback"].to_string().contains(text)
    };
    until(hub, &format!("{SETS}/web"), is_ready).await.map(drop)
}
