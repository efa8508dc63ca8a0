//! When a set is rolled out, when it has failed, and what follows from that.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::support::bed::{Bed, EDGE, Setup};
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::{config_map, deployment, documents, object, service};
use crate::support::{Driver, Servers, Story, eventually};

const SETS: &str =
    "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";
pub(super) const WAIT: &str = "--wait --timeout 2m";

pub(super) fn stories() -> Vec<Story> {
    once![
        the_hubs_time_holds_a_set_and_its_dependents_only_where_pods_were_replaced,
        the_hubs_time_holds_a_resource_whose_status_names_no_generation,
        a_set_that_breaks_a_shared_resource_fails_at_once,
        a_controller_that_cannot_create_pods_gives_the_cause,
        a_field_that_the_schema_lacks_fails_a_release_before_its_deadline,
        a_soak_does_not_end_while_its_agent_is_dead,
        a_refused_object_fails_the_release_and_holds_its_dependents,
        a_sick_cluster_does_not_go_below_its_stable_release,
        a_contested_object_reaches_the_set_and_the_status_of_the_fleet,
    ]
}

/// Sets that share a namespace on the cluster.
pub(super) struct Site {
    pub(super) bed: Bed,
    pub(super) namespace: String,
}

impl Site {
    pub(super) async fn new(servers: &Servers, hub_settings: &str) -> Result<Self> {
        let setup = Setup {
            hub_settings,
            ..Driver::Kube.into()
        };
        let bed = Bed::start(servers, setup).await?;
        let namespace = bed.cluster().namespace().await?;
        Ok(Self { bed, namespace })
    }

    /// `line` starts with the name of the set.
    pub(super) async fn apply(&self, code: i32, line: &str, objects: &[Value]) -> Result<()> {
        let namespace = &self.namespace;
        let line = format!("apply {line} -f - --all-clusters --target-namespace {namespace}");
        let input = documents(objects);
        self.bed.exits(code, &line, &input).await.map(drop)
    }

    pub(super) async fn says(&self, set: &str, text: &str) -> Result<Value> {
        let set = Live::new(self.bed.hub_rest().await?, SETS, set);
        let says = |it: &Value| it["status"]["message"].to_string().contains(text);
        set.is(text, says).await
    }

    /// Waits until a command has this exit code, and this text in its output.
    async fn prints(&self, code: i32, line: &str, text: &str) -> Result<()> {
        eventually(LIMIT, text, || async {
            let ended = self.bed.run(line, "").await?;
            let has_text = ended.stdout.contains(text) || ended.stderr.contains(text);
            ensure!(ended.code == Some(code) && has_text, "{ended:?}");
            Ok(())
        })
        .await
    }

    pub(super) fn collection(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.namespace)
    }

    pub(super) fn workload(&self, resource: &str, name: &str) -> Live {
        let all = format!("/apis/apps/v1/namespaces/{}/{resource}", self.namespace);
        self.bed.live(&all, name)
    }

    fn config_map(&self, name: &str) -> Live {
        self.bed.live(&self.collection("configmaps"), name)
    }
}

async fn the_hubs_time_holds_a_set_and_its_dependents_only_where_pods_were_replaced(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::new(&servers, "hub.min_success_time = '1h'").await?;
    let release = |image, text| [deployment("web", image), config_map("base", text)];
    site.apply(0, "base", &release("web:1", "1")).await?;
    let set = site.says("base", "1 cluster must stay healthy").await?;
    ensure!(set["status"]["phase"] == "Progressing", "{set}");
    let app = [config_map("app", "1")];
    site.apply(0, "app --depends-on base", &app).await?;
    site.says("app", "waiting for set base to be").await?;

    site.apply(0, "base", &release("web:1", "2")).await?;
    let status = "rollout status base --timeout 5s";
    site.config_map("base")
        .has_data(json!({"text": "2"}))
        .await?;
    site.bed.exits(3, status, "").await?;
    site.says("base", "1 cluster must stay healthy").await?;

    let line = format!("base --min-success-time 1s {WAIT}");
    site.apply(0, &line, &release("web:2", "2")).await?;
    site.config_map("app").appears().await?;

    // Back to the hub's time, which only the second of these two changes needs.
    let path = "/spec/placementRefs/0/rolloutStrategy/all/minSuccessTime";
    let unset = json!([{"op": "replace", "path": path, "value": "0"}]);
    let (hub, set) = (site.bed.hub_rest().await?, format!("{SETS}/base"));
    hub.json_patch(&set, &unset).await?.ok()?;
    let line = format!("base {WAIT}");
    site.apply(0, &line, &release("web:2", "3")).await?;
    site.apply(0, "base", &release("web:3", "3")).await?;
    site.says("base", "1 cluster must stay healthy").await?;
    site.bed.exits(3, status, "").await?;
    let line = format!("base --min-success-time 0s {WAIT}");
    site.apply(0, &line, &release("web:4", "3")).await
}

fn database_definition(group: &str) -> Value {
    let name = format!("databases.{group}");
    let mut definition = object("apiextensions.k8s.io/v1", "CustomResourceDefinition", &name);
    definition["spec"] = json!({"group": group, "scope": "Cluster",
        "names": {"kind": "Database", "plural": "databases"},
        "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": {"type": "object",
                "x-kubernetes-preserve-unknown-fields": true}}}]});
    definition
}

async fn the_hubs_time_holds_a_resource_whose_status_names_no_generation(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut site = Site::new(&servers, "hub.min_success_time = '1h'").await?;
    let group = format!("{}.example.com", site.namespace);
    let definition = database_definition(&group);
    let release = |version: u8| {
        let mut database = object(&format!("{group}/v1"), "Database", "db");
        database["spec"] = json!({"version": version});
        [definition.clone(), database]
    };
    let database = site.bed.live(&format!("/apis/{group}/v1/databases"), "db");
    let (rest, path) = (
        site.bed.cluster().rest(),
        format!("{}/status", database.path()),
    );
    let operator_writes = async |phase: &str| {
        let status = json!({"status": {"phase": phase}});
        rest.merge_patch(&path, &status).await?.ok()
    };
    site.apply(0, "db", &release(1)).await?;
    database.appears().await?;
    operator_writes("Running").await?;
    site.bed
        .exits(0, "rollout status db --timeout 2m", "")
        .await?;

    site.apply(0, "db", &release(2)).await?;
    site.says("db", "1 cluster must stay healthy").await?;
    operator_writes("Failed").await?;
    let is_back = |it: &Value| it["spec"]["version"] == 1;
    database.is("to be back", is_back).await?;
    site.says("db", "rolling back").await?;
    operator_writes("Running").await?;
    site.says("db", "rolled back to revision 1").await?;

    // A new agent does not know that the failure came first.
    site.bed.stop_agent(EDGE).await?;
    operator_writes("Failed").await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    site.apply(0, "db", &release(3)).await?;
    site.bed.start_agent(EDGE).await?;
    site.says("db", "from before this template").await?;
    let repaired = database.get().await?;
    ensure!(repaired["spec"]["version"] == 3, "{repaired}");
    Ok(())
}

async fn a_set_that_breaks_a_shared_resource_fails_at_once(servers: Arc<Servers>) -> Result<()> {
    let site = Site::new(&servers, "hub.min_success_time = '1h'").await?;
    let group = format!("{}.example.com", site.namespace);
    let release = |field: &str, value: u8| {
        let mut database = object(&format!("{group}/v1"), "Database", "db");
        database["spec"] = json!({field: value});
        [database_definition(&group), database]
    };
    let database = site.bed.live(&format!("/apis/{group}/v1/databases"), "db");
    let (rest, path) = (site.bed.cluster().rest(), database.path());
    let operator_writes = async |phase: &str| {
        let status = json!({"status": {"phase": phase}});
        rest.merge_patch(&format!("{path}/status"), &status)
            .await?
            .ok()
    };
    let flags = "--progress-deadline 1h --on-failure stop";
    site.apply(0, &format!("size {flags}"), &release("size", 1))
        .await?;
    database.appears().await?;
    operator_writes("Running").await?;
    for (set, value) in [("size", 2), ("version", 1)] {
        site.apply(0, &format!("{set} {flags}"), &release(set, value))
            .await?;
        site.says(set, "1 cluster must stay healthy").await?;
    }
    operator_writes("Failed").await?;
    // Neither may take the failure for an old one, whichever sees it first.
    for set in ["size", "version"] {
        let status = format!("rollout status {set} --timeout 2m");
        let ended = site.bed.run(&status, "").await?;
        let said = format!("{ended:?}");
        ensure!(
            said.contains("Failed") && !said.contains("before"),
            "{said}"
        );
    }
    Ok(())
}

async fn a_controller_that_cannot_create_pods_gives_the_cause(servers: Arc<Servers>) -> Result<()> {
    let site = Site::new(&servers, "").await?;
    let mut database = deployment("db", "db:1");
    database["kind"] = json!("StatefulSet");
    database["spec"]["template"]["spec"]["priorityClassName"] = json!("missing");
    site.apply(0, "db", &[database]).await?;
    site.says("db", "no PriorityClass with name missing")
        .await
        .map(drop)
}

async fn a_field_that_the_schema_lacks_fails_a_release_before_its_deadline(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::new(&servers, "").await?;
    let mut mistyped = service("web");
    mistyped["spec"]["pods"] = json!({});
    site.apply(0, "web --progress-deadline 1h", &[mistyped])
        .await?;
    site.says("web", "web: Refused: ").await.map(drop)
}

async fn a_soak_does_not_end_while_its_agent_is_dead(servers: Arc<Servers>) -> Result<()> {
    let mut site = Site::new(&servers, "").await?;
    let web = [deployment("web", "web:1")];
    site.apply(0, "web --min-success-time 20s", &web).await?;
    site.says("web", "must stay healthy").await?;
    site.bed.stop_agent(EDGE).await?;
    let status = "rollout status web --timeout";
    site.bed.exits(3, &format!("{status} 25s"), "").await?;
    site.says("web", "must stay healthy").await?;
    site.bed.start_agent(EDGE).await?;
    site.bed
        .exits(0, &format!("{status} 2m"), "")
        .await
        .map(drop)
}

async fn a_refused_object_fails_the_release_and_holds_its_dependents(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::new(&servers, "").await?;
    let (base, app) = (
        format!("base --progress-deadline 1h {WAIT}"),
        "app --depends-on base",
    );
    site.apply(0, &base, &[service("web")]).await?;
    let line = format!("{app} {WAIT}");
    site.apply(0, &line, &[config_map("app", "1")]).await?;

    let mut refused = service("web");
    refused["spec"]["ports"][0]["port"] = 70_000.into();
    site.apply(3, &base, &[refused]).await?;
    let cause = format!("Service {}/web: Refused: ", site.namespace);
    let set = (site.says("base", &format!("rolled back to revision 1: {cause}"))).await?;
    let message = set["status"]["message"].to_string();
    ensure!(message.contains("on cluster edge; 1 cluster"), "{message}");

    site.apply(0, app, &[config_map("app", "2")]).await?;
    site.says("app", "waiting for set base to be").await?;
    site.prints(0, "explain mwrs app -o json", "WaitsForDependency")
        .await?;
    ensure!(site.config_map("app").get().await?["data"]["text"] == "1");

    site.apply(0, &base, &[service("api")]).await?;
    site.config_map("app")
        .has_data(json!({"text": "2"}))
        .await?;
    site.prints(0, "rollout history base", &cause).await?;
    site.prints(0, "rollout undo base", "to revision 1").await
}

async fn a_sick_cluster_does_not_go_below_its_stable_release(servers: Arc<Servers>) -> Result<()> {
    let (site, line) = (Site::new(&servers, "").await?, format!("web {WAIT}"));
    site.apply(0, &line, &[deployment("web", "web:1")]).await?;
    site.apply(0, &line, &[deployment("web", "web:2")]).await?;
    let collection = site.collection("pods");
    let pods = site.bed.cluster().rest().get(&collection).await?.ok()?;
    let mut pods = pods["items"].as_array().into_iter().flatten();
    let pod = pods.find(|it| it["spec"]["containers"][0]["image"] == "web:2");
    let name = pod.and_then(|it| it["metadata"]["name"].as_str());
    let status = json!({"conditions": [{"type": "Ready", "status": "False"}],
        "containerStatuses": [{"name": "main", "image": "web:2", "imageID": "", "ready": false,
            "restartCount": 2, "state": {"running": null, "waiting": {"reason": "CrashLoopBackOff"}}}]});
    let pod = site.bed.live(&collection, name.unwrap_or_default());
    pod.set_status(status).await?;
    let set = site.says("web", "CrashLoopBackOff").await?;
    ensure!(!set["status"].to_string().contains("RolledBack"), "{set}");

    site.apply(3, &line, &[deployment("web", "crash:3")])
        .await?;
    let still_down = "the rollback to revision 2 is incomplete in 1 cluster: Deployment";
    site.says("web", still_down).await.map(drop)
}

async fn a_contested_object_reaches_the_set_and_the_status_of_the_fleet(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::new(&servers, "").await?;
    let line = format!("web {WAIT}");
    site.apply(0, &line, &[config_map("web", "ours")]).await?;
    let map = site.config_map("web");
    for _ in 0..5 {
        map.merge(json!({"data": {"text": "theirs"}})).await?;
        map.has_data(json!({"text": "ours"})).await?;
    }
    let text = "/web: contested by another writer";
    let set = site.says("web", text).await?;
    ensure!(set["status"]["phase"] == "Failed", "{set}");
    site.prints(3, "status", text).await?;
    site.apply(0, &line, &[config_map("web", "theirs")]).await
}
