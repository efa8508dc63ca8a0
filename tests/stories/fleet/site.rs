//! The processes of a fleet: a hub, and the agents of its simulated clusters.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::cluster::SimulatedCluster;
use super::history::History;
use super::inputs::REGION;
use super::shape::{ClusterId, LAST, NEWCOMER};
use super::step::{Plan, Step};
use super::version::{NAME, Version};
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::{config_map, object};
use crate::support::muster::{Muster, hub_kubeconfig};
use crate::support::{
    Backend, RealApiServer, Rest, Servers, client_of, eventually, on_free_ports, unique_name,
};

const CLUSTERS: &str = "/apis/cluster.open-cluster-management.io/v1/managedclusters";
const SETS: &str =
    "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";
const WORKS: &str = "/apis/work.open-cluster-management.io/v1/manifestworks";
const RBAC: &str = "rbac.authorization.k8s.io/v1";

pub(super) struct Site {
    pub(super) dir: PathBuf,
    /// The administrator's kubeconfig for the hub.
    pub(super) hub_file: PathBuf,
    program: PathBuf,
    rest: Rest,
    hub: Option<Muster>,
    /// The settings of the hub.
    settings: String,
    /// The agent of each cluster that goes offline at some point, while it is online.
    own_agents: BTreeMap<ClusterId, Option<Muster>>,
    /// One process has the agents of all other clusters.
    shared_agent: Option<Muster>,
    clusters: Vec<SimulatedCluster>,
    api_server: Option<RealApiServer>,
}

impl Site {
    pub(super) async fn start(
        servers: &Servers,
        backend: Backend,
        program: &Path,
        plan: &Plan,
        history: &History,
    ) -> Result<Self> {
        let dir = servers.new_dir(&unique_name("fleet"))?;
        let data = dir.join("data");
        let api_server = match backend {
            Backend::Embedded => None,
            Backend::Real => Some(servers.own_api_server().await?),
        };
        let kubeconfig = api_server.as_ref().map(|it| it.cluster().kubeconfig());
        let hub_file = kubeconfig.map_or_else(|| hub_kubeconfig(&data), Path::to_owned);
        // A hub keeps its port when it restarts.
        let (hub, settings) = on_free_ports(|[port]| {
            let settings = kubeconfig.map_or_else(|| embedded(port, &data), on_kubernetes);
            let dir = dir.join(unique_name("hub"));
            async move {
                let hub = Muster::start_build(Some(program), &dir, "hub", &settings).await?;
                Ok((hub, settings))
            }
        })
        .await?;
        let has_newcomer = plan.steps.contains(&Step::Join(NEWCOMER));
        let ids = 1..=if has_newcomer { NEWCOMER } else { LAST };
        let start = |id| SimulatedCluster::start(servers, id, history.clone());
        let mut site = Self {
            rest: Rest::new(client_of(&hub_file).await?),
            clusters: try_join_all(ids.clone().map(start)).await?,
            program: program.to_owned(),
            hub: Some(hub),
            own_agents: BTreeMap::new(),
            shared_agent: None,
            dir,
            hub_file,
            settings,
            api_server,
        };
        let (own, shared): (Vec<_>, Vec<_>) =
            ids.partition(|id| plan.steps.contains(&Step::Disconnect(*id)));
        for &id in own.iter().chain(&shared) {
            site.register(id, id <= plan.shape.labelled, own.contains(&id))
                .await?;
        }
        site.shared_agent = Some(site.start_agent(&shared).await?);
        for id in own {
            site.connect(id).await?;
        }
        Ok(site)
    }

    /// With a short lease, the hub misses an agent within seconds.
    async fn register(&self, id: ClusterId, is_canary: bool, has_short_lease: bool) -> Result<()> {
        let name = format!("c{id}");
        let file = self.dir.join(format!("{name}.kubeconfig"));
        std::fs::copy(self.cluster(id).server.cluster().kubeconfig(), file)?;
        let namespace = object("v1", "Namespace", &name);
        let created = self.rest.post("/api/v1/namespaces", &namespace).await?;
        created.created()?;
        let api = "cluster.open-cluster-management.io/v1";
        let mut cluster = object(api, "ManagedCluster", &name);
        let lease = if has_short_lease { 1 } else { 60 };
        cluster["spec"] = json!({"hubAcceptsClient": true, "leaseDurationSeconds": lease});
        cluster["metadata"]["labels"][REGION] = json!("r0");
        if id <= LAST {
            cluster["metadata"]["labels"]["env"] = json!("prod");
        }
        if is_canary {
            cluster["metadata"]["labels"]["tier"] = json!("canary");
        }
        self.rest.post(CLUSTERS, &cluster).await?.created()?;
        Ok(())
    }

    async fn start_agent(&self, ids: &[ClusterId]) -> Result<Muster> {
        let dir = self.dir.display();
        let entry = |id| format!("{{ name = 'c{id}', kubeconfig = '{dir}/c{id}.kubeconfig' }}");
        let settings = format!(
            "transport.driver = 'kube'\nhub.kubeconfig = '{}'\nagent.leader_election = false\n\
             feedback.poll_interval = '2s'\nclusters = [{}]",
            self.hub_file.display(),
            ids.iter().map(entry).collect::<Vec<_>>().join(", ")
        );
        let dir = self.dir.join(unique_name("agent"));
        Muster::start_build(Some(&self.program), &dir, "agent", &settings).await
    }

    pub(super) fn cluster(&self, id: ClusterId) -> &SimulatedCluster {
        &self.clusters[id - 1]
    }

    pub(super) fn hub(&self) -> Result<&Muster> {
        self.hub.as_ref().context("no hub runs")
    }

    /// Returns the set, or null if there is none.
    pub(super) async fn set(&self) -> Result<Value> {
        let answer = self.rest.get(&format!("{SETS}/{NAME}")).await?;
        if answer.code == 404 {
            return Ok(Value::Null);
        }
        answer.ok()
    }

    /// Returns the version in the set's work of each cluster, by the name of the cluster.
    pub(super) async fn versions(&self) -> Result<BTreeMap<String, Version>> {
        let listed = self.rest.get(WORKS).await?.ok()?;
        let entry = |work: &Value| {
            let cluster = work["metadata"]["namespace"].as_str()?;
            Some((cluster.to_owned(), Version::in_work(work)?))
        };
        let items = listed["items"].as_array().into_iter().flatten();
        Ok(items.filter_map(entry).collect())
    }

    /// Waits until the hub counts an agent as online, or as offline.
    pub(super) async fn await_agent(&self, id: ClusterId, is_online: bool) -> Result<()> {
        let cluster = Live::new(self.rest.clone(), CLUSTERS, &format!("c{id}"));
        let has_state = |cluster: &Value| {
            let mut all = cluster["status"]["conditions"]
                .as_array()
                .into_iter()
                .flatten();
            let available = all.find(|it| it["type"] == "ManagedClusterConditionAvailable");
            available.is_some_and(|it| (it["status"] == "True") == is_online)
        };
        let state = if is_online { "be online" } else { "be offline" };
        cluster.is(state, has_state).await.map(drop)
    }

    /// Waits until an agent has received a freeze, as the manual advises before a hotfix.
    pub(super) async fn await_freeze(&self, id: ClusterId) -> Result<()> {
        eventually(LIMIT, "the condition Drifted", || async {
            let works = self.rest.get(&works(id)).await?.ok()?.to_string();
            ensure!(works.contains(r#""type":"Drifted""#), "{works}");
            Ok(())
        })
        .await
    }

    pub(super) async fn disconnect(&mut self, id: ClusterId) -> Result<()> {
        let agent = self.own_agents.insert(id, None).flatten();
        agent.context("the agent is offline")?.kill().await
    }

    /// Starts an agent again, and waits until it has its works.
    pub(super) async fn reconnect(&mut self, id: ClusterId) -> Result<()> {
        self.connect(id).await?;
        self.probe(id).await
    }

    async fn connect(&mut self, id: ClusterId) -> Result<()> {
        let agent = self.start_agent(&[id]).await?;
        self.own_agents.insert(id, Some(agent));
        self.await_agent(id, true).await
    }

    /// Kills the hub, starts it again, and waits until the agents follow it.
    pub(super) async fn restart_hub(&mut self) -> Result<()> {
        self.hub.take().context("no hub runs")?.kill().await?;
        let dir = self.dir.join(unique_name("hub"));
        let hub = Muster::start_build(Some(&self.program), &dir, "hub", &self.settings).await?;
        self.hub = Some(hub);
        self.rest = Rest::new(client_of(&self.hub_file).await?);
        let is_online = |id: &ClusterId| self.own_agents.get(id).is_none_or(Option::is_some);
        let online = (1..=self.clusters.len()).filter(is_online);
        try_join_all(online.map(|id| self.probe(id))).await?;
        Ok(())
    }

    /// Restarts the hub with every right but those in the API group of revisions. It runs, but does
    /// not get ready.
    pub(super) async fn restart_hub_without_revisions(&mut self) -> Result<()> {
        let server = self.api_server.as_ref();
        let cluster = server.context("the hub is not on Kubernetes")?.cluster();
        let listed = self.rest.get("/apis").await?.ok()?;
        let listed = listed["groups"].as_array().into_iter().flatten();
        let names = listed.filter_map(|it| it["name"].as_str());
        let groups: Vec<_> = names.filter(|it| *it != "apps").chain([""]).collect();
        let mut role = object(RBAC, "ClusterRole", "hub");
        role["rules"] = json!([{"apiGroups": groups, "resources": ["*"], "verbs": ["*"]}]);
        let mut binding = object(RBAC, "ClusterRoleBinding", "hub");
        binding["roleRef"] = json!({"kind": "ClusterRole", "name": "hub"});
        binding["subjects"] = json!([{"kind": "User", "name": "hub"}]);
        for (resource, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
            let path = format!("/apis/{RBAC}/{resource}");
            self.rest.post(&path, &object).await?.created()?;
        }
        let settings = on_kubernetes(&cluster.kubeconfig_as("hub", &self.dir)?);
        self.hub.take().context("no hub runs")?.kill().await?;
        let dir = self.dir.join(unique_name("hub"));
        self.hub = Some(Muster::start_build_unready(&self.program, &dir, "hub", &settings).await?);
        Ok(())
    }

    /// Delivers a work of its own to a cluster. An agent that is still backing off would get a work
    /// of the set late, for example after its cluster was paused.
    async fn probe(&self, id: ClusterId) -> Result<()> {
        let name = unique_name("probe");
        let mut map = config_map(&name, "");
        map["metadata"]["namespace"] = json!("default");
        let mut work = object("work.open-cluster-management.io/v1", "ManifestWork", &name);
        work["spec"] = json!({"workload": {"manifests": [map]}});
        self.rest.post(&works(id), &work).await?.created()?;
        let rest = self.cluster(id).server.cluster().rest();
        let map = Live::new(rest, "/api/v1/namespaces/default/configmaps", &name);
        map.appears().await.map(drop)
    }

    /// Ends the processes and servers.
    pub(super) async fn stop(self) -> Result<()> {
        let agents = self.own_agents.into_values().flatten();
        for process in agents.chain(self.shared_agent).chain(self.hub) {
            process.kill().await?;
        }
        for cluster in self.clusters {
            cluster.stop().await;
        }
        match self.api_server {
            Some(server) => server.stop().await,
            None => Ok(()),
        }
    }
}

fn works(id: ClusterId) -> String {
    format!("/apis/work.open-cluster-management.io/v1/namespaces/c{id}/manifestworks")
}

fn embedded(port: u16, data: &Path) -> String {
    format!(
        "hub.listen = '127.0.0.1:{port}'\nhub.data_dir = '{}'",
        data.display()
    )
}

fn on_kubernetes(kubeconfig: &Path) -> String {
    format!(
        "hub.api = 'kubeconfig'\nhub.kubeconfig = '{}'\nhub.resolve_placements = true\n\
         registration.controller = true",
        kubeconfig.display()
    )
}
