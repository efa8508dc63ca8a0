//! An embedded hub, and the works of its cluster `edge`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testing::free_ports;
use serde_json::{Value, json};

use crate::support::grpc::GrpcPki;
use crate::support::middleboxes::{Middlebox, REMOTE};
use crate::support::muster::{Muster, hub_kubeconfig};
use crate::support::works::work_condition;
use crate::support::{Rest, Servers, client_of, eventually, unique_name};

pub(super) const WORKS: &str =
    "/apis/work.open-cluster-management.io/v1/namespaces/edge/manifestworks";
const ACCOUNTS: &str = "/api/v1/namespaces/edge/serviceaccounts";
/// The leak test searches everything that muster can log.
pub(super) const TRACE: &str = "MUSTER__TELEMETRY__LOG_LEVEL=trace";

pub(super) struct Site {
    pub(super) dir: PathBuf,
    pub(super) hub: Muster,
    pub(super) rest: Rest,
    /// The port of the hub's API, and that of its gRPC server.
    pub(super) ports: [u16; 2],
}

impl Site {
    /// Starts a hub with this environment. `GRPC` in its `settings` makes it a gRPC server.
    pub(super) async fn start(servers: &Servers, env: &[&str], settings: &str) -> Result<Self> {
        let (dir, ports) = (servers.new_dir(&unique_name("network"))?, free_ports());
        let ([api, grpc], data) = (ports, dir.join("data"));
        let keys = GrpcPki::new(&dir)?.server();
        let grpc =
            format!("transport.driver = 'grpc'\n[grpc]\nlisten = '127.0.0.1:{grpc}'\n{keys}");
        let settings = format!(
            "hub.listen = '127.0.0.1:{api}'\nhub.names = ['{REMOTE}']\nhub.data_dir = '{}'\n{}",
            data.display(),
            settings.replace("GRPC", &grpc)
        );
        let env: Vec<_> = env.iter().map(OsString::from).collect();
        let hub = Muster::start_in(&env, &dir.join("hub"), "hub", &settings).await?;
        let client = client_of(&hub_kubeconfig(&data)).await?;
        muster_hub::register_cluster(&client, "edge", &BTreeMap::new()).await?;
        let (rest, metadata) = (Rest::new(client), json!({"name": "accounts"}));
        let binding = json!({"metadata": metadata,
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "Group", "name": "system:serviceaccounts:edge"}]});
        let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
        rest.post(bindings, &binding).await?.created()?;
        Ok(Self {
            dir,
            hub,
            rest,
            ports,
        })
    }

    /// Writes a file, and returns its path.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.dir.join(name);
        muster_privatefiles::replace(&path, text.as_bytes())?;
        Ok(path.display().to_string())
    }

    /// Returns the entry of a kubeconfig for the hub, under the address that is not exempt from proxies.
    pub(super) fn cluster(&self) -> Result<Value> {
        let text = std::fs::read_to_string(hub_kubeconfig(&self.dir.join("data")))?;
        let mut cluster = serde_saphyr::from_str::<Value>(&text)?["clusters"][0]["cluster"].take();
        cluster["server"] = format!("https://{REMOTE}:{}", self.ports[0]).into();
        Ok(cluster)
    }

    /// Writes a kubeconfig, and returns its path.
    pub(super) fn kubeconfig(&self, cluster: &Value, user: &Value) -> Result<String> {
        let all = json!({"apiVersion": "v1", "kind": "Config", "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "clusters": [{"name": "a", "cluster": cluster}], "users": [{"name": "a", "user": user}]});
        self.write(&unique_name("kubeconfig"), &all.to_string())
    }

    /// Creates an account with all rights, and returns its token.
    pub(super) async fn token(&self, account: &str) -> Result<String> {
        let object = json!({"metadata": {"name": account}});
        self.rest.post(ACCOUNTS, &object).await?.created()?;
        let request =
            json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
        let path = format!("{ACCOUNTS}/{account}/token");
        let issued = self.rest.post(&path, &request).await?.created()?;
        let token = issued["status"]["token"].as_str();
        Ok(token.context("no token")?.to_owned())
    }

    pub(super) async fn revoke(&self, account: &str) -> Result<()> {
        let path = format!("{ACCOUNTS}/{account}");
        self.rest.delete(&path).await?.ok().map(drop)
    }

    /// Starts a balancer for the gRPC server.
    pub(super) async fn balancer(&self, servers: &Servers, more: &str) -> Result<Middlebox> {
        let pass = format!(
            "{more} location / {{ grpc_pass grpcs://127.0.0.1:{}; }}",
            self.ports[1]
        );
        Middlebox::nginx(servers, &self.dir, &pass).await
    }

    /// Returns the settings of an agent that reaches a gRPC server with the file `token`.
    pub(super) fn over_grpc(&self, address: &str, ca: &str) -> String {
        format!(
            "transport.driver = 'grpc'\ngrpc.url = '{address}'\ngrpc.ca_file = '{0}/{ca}'\n\
             grpc.token_file = '{0}/token'\n",
            self.dir.display()
        )
    }

    /// Starts the agent of a simulated cluster.
    pub(super) async fn agent(&self, env: &[&str], settings: &str) -> Result<Muster> {
        let settings = format!(
            "agent.leader_election = false\nclusters = [{{ name = 'edge', simulated = true }}]\n{settings}"
        );
        let env: Vec<_> = env.iter().map(OsString::from).collect();
        Muster::start_in(&env, &self.dir.join("agent"), "agent", &settings).await
    }

    /// Creates or changes a work with a ConfigMap.
    pub(super) async fn put(&self, number: usize, text: &str) -> Result<()> {
        let metadata = json!({"name": format!("work-{number}")});
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"text": text},
            "metadata": {"namespace": "default", "name": metadata["name"]}});
        let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": metadata, "spec": {"workload": {"manifests": [map]}}});
        let answer = self.rest.post(WORKS, &work).await?;
        if answer.code != 409 {
            return answer.created().map(drop);
        }
        let path = format!("{WORKS}/work-{number}");
        self.rest.merge_patch(&path, &work).await?.ok().map(drop)
    }

    /// Waits until this many works are applied as they are now.
    pub(super) async fn applied(&self, count: usize, limit: Duration) -> Result<()> {
        eventually(limit, "the works to be applied", || async {
            let list = self.rest.get(WORKS).await?.ok()?;
            let works = list["items"].as_array().context("no items")?;
            ensure!(works.len() == count, "{} works", works.len());
            works.iter().try_for_each(|work| {
                let applied = work_condition(work, "Applied")?;
                let is_current = applied["observedGeneration"] == work["metadata"]["generation"];
                ensure!(is_current && applied["status"] == "True", "{applied}");
                Ok(())
            })
        })
        .await
    }

    /// Waits until the log in a folder has this text.
    pub(super) async fn logs(&self, folder: &str, text: &str) -> Result<()> {
        let limit = crate::support::live::LIMIT;
        eventually(limit, &format!("{folder} to log {text:?}"), || async {
            let log = std::fs::read_to_string(self.dir.join(folder).join("muster.log"))?;
            ensure!(log.contains(text), "{:?}", log.lines().last());
            Ok(())
        })
        .await
    }
}
