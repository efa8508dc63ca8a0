//! Sets and manifests for the stories of this folder.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::stories::rollouts::rollout::{placement, set};
use crate::support::bed::{Bed, EDGE, Setup};
use crate::support::live::{LIMIT, Live};
use crate::support::works::work_condition;
use crate::support::{Servers, eventually};

/// A test bed with a placement, and a namespace in its cluster.
pub(super) struct Site {
    pub(super) bed: Bed,
    pub(super) namespace: String,
}

/// Returns the set `name` with a health check.
pub(super) fn set_of(name: &str, strategy: &str, manifests: &[Value]) -> Value {
    let mut set = set(&json!(manifests));
    set["metadata"]["name"] = name.into();
    set["spec"]["healthCheck"] = "WellKnown".into();
    set["spec"]["manifestWorkTemplate"]["manifestConfigs"] = json!([{
        "resourceIdentifier": {"group": "*", "resource": "*", "namespace": "*", "name": "*"},
        "updateStrategy": {"type": strategy, "serverSideApply": {"force": true}}}]);
    set
}

impl Site {
    pub(super) async fn start<'a>(servers: &Servers, setup: impl Into<Setup<'a>>) -> Result<Self> {
        let bed = Bed::start(servers, setup).await?;
        bed.kubectl("create -f -", &placement().to_string()).await?;
        let namespace = bed.cluster().namespace().await?;
        Ok(Self { bed, namespace })
    }

    pub(super) async fn apply(&self, object: &Value) -> Result<()> {
        let line = "apply --server-side --force-conflicts -f -";
        self.bed.kubectl(line, &object.to_string()).await.map(drop)
    }

    /// Applies a set and waits until it is rolled out.
    pub(super) async fn roll_out(&self, set: &Value) -> Result<()> {
        self.apply(set).await?;
        let name = set["metadata"]["name"].as_str().unwrap_or_default();
        let line = format!("rollout status {name} --timeout 120s");
        self.bed.exits(0, &line, "").await.map(drop)
    }

    /// Waits until a work has a condition with this text in its message.
    pub(super) async fn reports(&self, type_: &str, text: &str) -> Result<()> {
        let rest = self.bed.hub_rest().await?;
        let works =
            format!("/apis/work.open-cluster-management.io/v1/namespaces/{EDGE}/manifestworks");
        eventually(LIMIT, &format!("{type_} to say {text:?}"), || async {
            let works = rest.get(&works).await?.ok()?;
            let all = works["items"].as_array().into_iter().flatten();
            let mut found = all.flat_map(|work| work_condition(work, type_));
            let says = |it: &Value| it["message"].as_str().is_some_and(|it| it.contains(text));
            ensure!(found.any(says), "{works}");
            Ok(())
        })
        .await
    }

    /// Waits for an Event on the cluster.
    pub(super) async fn has_event(&self, reason: &str, text: &str) -> Result<()> {
        let events = self.bed.live(
            "/api/v1",
            &format!("events?fieldSelector=reason%3D{reason}"),
        );
        let says = |all: &Value| all["items"].to_string().contains(text);
        events.is(&format!("say {text:?}"), says).await.map(drop)
    }

    /// Restarts the agent, and returns what it writes until it has reconciled `works` times.
    pub(super) async fn writes_of_a_restart(&mut self, works: u8) -> Result<Vec<String>> {
        self.bed.stop_agent(EDGE).await?;
        let before = self.bed.writes()?.len();
        self.bed.start_agent(EDGE).await?;
        eventually(LIMIT, "the works to be reconciled", || async {
            let agent = self.bed.agent(EDGE)?;
            let passes = agent.metric("muster_agent_reconciles_total", "ok").await?;
            ensure!(passes >= works.into(), "{passes} passes");
            Ok(())
        })
        .await?;
        Ok(self.bed.writes()?.split_off(before))
    }

    /// Returns an object in the namespace. `api` is `api/v1` or `apis/GROUP/VERSION`.
    pub(super) fn live(&self, api: &str, resource: &str, name: &str) -> Live {
        let collection = format!("/{api}/namespaces/{}/{resource}", self.namespace);
        self.bed.live(&collection, name)
    }

    pub(super) fn manifest(&self, api_version: &str, kind: &str, name: &str) -> Value {
        json!({"apiVersion": api_version, "kind": kind,
            "metadata": {"namespace": self.namespace, "name": name}})
    }

    pub(super) fn config_map(&self, name: &str, value: &str) -> Value {
        let mut map = self.manifest("v1", "ConfigMap", name);
        map["data"] = json!({"a": value});
        map
    }

    /// Returns a Deployment without `replicas`, and with values that the server drops or rewrites.
    pub(super) fn deployment(&self, name: &str, image: &str) -> Value {
        let mut deployment = self.manifest("apps/v1", "Deployment", name);
        let container = json!({"name": "c", "image": image, "env": [{"name": "A", "value": ""}],
            "ports": [{"containerPort": 80}], "resources": {"limits": {"cpu": "0.1"}},
            "readinessProbe": {"initialDelaySeconds": 0, "tcpSocket": {"port": 80}}});
        deployment["spec"] = json!({"selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}},
                "spec": {"hostNetwork": false, "volumes": [], "containers": [container]}}});
        deployment
    }
}
