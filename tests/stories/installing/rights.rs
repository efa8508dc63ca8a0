//! The roles in `deploy/` are sufficient and minimal. muster runs under them on a real API server
//! with an audit log.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_api::constants::{ABANDONED, PAUSED_ANNOTATION};
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::replicaset::{revision_name, work_name};
use muster_work::apply::spec_hash;
use serde_json::{Value, json};

use super::deploy::{apply, overlay};
use crate::support::live::Live;
use crate::support::own_process::OwnProcess;
use crate::support::rights::{Request, Right};
use crate::support::works::condition;
use crate::support::{
    Cluster, RealApiServer, Servers, Story, eventually, on_free_ports, unique_name,
};

pub(crate) fn stories() -> Vec<Story> {
    once![
        the_rights_are_enough_and_each_is_needed,
        over_mqtt_the_hub_writes_statuses,
    ]
}

const LIMIT: Duration = Duration::from_secs(60);
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1";
const CLUSTERS_API: &str = "/apis/cluster.open-cluster-management.io";
const WORKS: &str = "/apis/work.open-cluster-management.io/v1/namespaces/edge-1/manifestworks";
const SETS: &str =
    "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";
const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";

/// Writes a kubeconfig with the account's own token. Impersonation would not work, because the
/// agent itself impersonates executors.
pub(crate) async fn as_account(cluster: &Cluster, dir: &Path, account: &str) -> Result<String> {
    let mut names = account.rsplit(':');
    let (name, namespace) = (names.next(), names.next());
    let (name, namespace) = name.zip(namespace).context("no service account")?;
    let mut config: Value = serde_json::from_slice(&std::fs::read(cluster.kubeconfig())?)?;
    config["users"][0]["user"] = json!({"token": cluster.token(namespace, name).await?});
    let file = dir.join(account.replace(':', "-"));
    std::fs::write(&file, config.to_string())?;
    Ok(file.display().to_string())
}

const HUB: &str = "system:serviceaccount:muster-hub:muster-hub";
const AGENT: &str = "system:serviceaccount:muster-agent:muster-agent";
const AGENT_AT_HUB: &str = "system:serviceaccount:edge-1:muster-agent";

fn set(value: &str) -> Value {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "web"}, "data": {"a": value}});
    json!({
        "apiVersion": "work.open-cluster-management.io/v1alpha1", "kind": "ManifestWorkReplicaSet",
        "metadata": {"namespace": "default", "name": "web"},
        "spec": {"placementRefs": [{"name": "all"}], "protectData": true, "manifestWorkTemplate": {
            "workload": {"manifests": [map]},
            "manifestConfigs": [{
                "resourceIdentifier": {"group": "", "resource": "configmaps", "name": "web",
                    "namespace": "default"},
                "feedbackScrapeType": "Watch",
                "feedbackRules": [{"type": "JSONPaths",
                    "jsonPaths": [{"name": "a", "path": ".data.a"}]}]}]}}})
}

/// A hub and an agent on one audited API server, each with its own account and lease.
struct Site {
    server: RealApiServer,
    hub: OwnProcess,
    agent: OwnProcess,
}

/// The Kustomize components and settings of a site.
struct Plan<'a> {
    hub: &'a [&'a str],
    agent: &'a [&'a str],
    /// TOML after what every site has.
    hub_settings: &'a str,
    agent_settings: &'a str,
    /// Whether the agent reads its works from the hub's API.
    over_api: bool,
}

/// The hub registers its clusters. One already exists and gets a label.
const CLUSTERS: &str = "[[clusters]]\nname = \"edge-1\"\nsimulated = true\n\
                        [[clusters]]\nname = \"edge-2\"\nsimulated = true\nlabels = { a = \"b\" }\n";

/// Makes a cluster as someone else would have.
async fn register(cluster: &Cluster, name: &str) -> Result<()> {
    let crd = "deploy/crds/managedclusters.cluster.open-cluster-management.io.yaml";
    let crd = Path::new(env!("CARGO_MANIFEST_DIR")).join(crd);
    let crd = crd.display().to_string();
    cluster.kubectl(&["apply", "-f", &crd]).await?.ok()?;
    let managed = json!({"apiVersion": "cluster.open-cluster-management.io/v1",
        "kind": "ManagedCluster", "metadata": {"name": name}, "spec": {"hubAcceptsClient": true}});
    let path = format!("{CLUSTERS_API}/v1/managedclusters");
    eventually(LIMIT, "clusters to be served", || async {
        cluster.rest().post(&path, &managed).await?.created()
    })
    .await?;
    Ok(())
}

impl Site {
    async fn new(servers: &Servers, plan: Plan<'_>) -> Result<Self> {
        let server = servers.audited_api_server().await?;
        let cluster = server.cluster();
        register(cluster, "edge-2").await?;
        apply(cluster, &overlay(servers, "hub", plan.hub, &json!({}))?).await?;
        apply(cluster, &overlay(servers, "agent", plan.agent, &json!({}))?).await?;
        // No controller fills aggregated roles here.
        let maps = json!({"rules": [
            {"apiGroups": [""], "resources": ["configmaps"],
                "verbs": ["get", "list", "watch", "create", "update", "patch", "delete"]},
            {"apiGroups": ["batch"], "resources": ["jobs"], "verbs": ["*"]},
            {"apiGroups": ["apps"], "resources": ["daemonsets", "deployments"], "verbs": ["*"]},
            {"apiGroups": [""], "resources": ["persistentvolumeclaims"],
                "verbs": ["get", "watch", "create", "update", "patch", "delete"]},
            {"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles"],
                "verbs": ["get", "create", "update", "patch", "delete"]}]});
        let role = format!("{ROLES}/clusterroles/muster-agent-works");
        cluster.rest().merge_patch(&role, &maps).await?.ok()?;

        let dir = servers.new_dir(&unique_name("accounts"))?;
        let write = |name: &str, text: String| -> Result<String> {
            let file = dir.join(name);
            std::fs::write(&file, text)?;
            Ok(file.display().to_string())
        };
        let toml = format!(
            "[hub]\napi = \"kubeconfig\"\nkubeconfig = \"{}\"\nlease_namespace = \"muster-hub\"\n\
             resolve_placements = true\nabandon_after = \"1s\"\n{CLUSTERS}{}",
            as_account(cluster, &dir, HUB).await?,
            plan.hub_settings
        );
        let hub = format!("--config={}", write("hub.toml", toml)?);
        let hub = OwnProcess::of_role("hub", &[hub])?;
        hub.says("acquired the lease").await?;

        let own = as_account(cluster, &dir, AGENT).await?;
        let mut flags = vec![
            "--spoke-cluster-name=edge-1".to_owned(),
            format!("--spoke-kubeconfig={own}"),
            "--namespace=muster-agent".to_owned(),
            format!(
                "--config={}",
                write("agent.toml", plan.agent_settings.to_owned())?
            ),
        ];
        if plan.over_api {
            // Once the hub has registered the cluster.
            eventually(LIMIT, "the namespace of the cluster", || async {
                cluster.rest().get("/api/v1/namespaces/edge-1").await?.ok()
            })
            .await?;
            let access = json!({"namespace": "edge-1"});
            apply(
                cluster,
                &overlay(servers, "hub-agent-access", &[], &access)?,
            )
            .await?;
            let at_hub = as_account(cluster, &dir, AGENT_AT_HUB).await?;
            flags.push(format!("--hub-kubeconfig={at_hub}"));
        }
        let agent = OwnProcess::agent(&[], &flags, |command| command)?;
        agent.says("acquired the lease").await?;
        Ok(Self { server, hub, agent })
    }

    /// Creates an object, once its type is served.
    async fn create(&self, path: &str, object: &Value) -> Result<()> {
        eventually(LIMIT, &format!("{path} to be served"), || async {
            let rest = self.server.cluster().rest();
            rest.post(path, object).await?.created()?;
            Ok(())
        })
        .await
    }

    fn logs(&self) -> String {
        format!("{}\n{}", self.hub.log(), self.agent.log())
    }

    /// Makes a placement of all clusters without the label `a`, which edge-2 has: it has no agent.
    async fn place(&self, name: &str) -> Result<()> {
        let path = format!("{CLUSTERS_API}/v1beta1/namespaces/default/placements");
        let placement = json!({"apiVersion": "cluster.open-cluster-management.io/v1beta1",
            "kind": "Placement", "metadata": {"namespace": "default", "name": name},
            "spec": {"predicates": [{"requiredClusterSelector": {"labelSelector": {
                "matchExpressions": [{"key": "a", "operator": "DoesNotExist"}]}}}]}});
        self.create(&path, &placement).await
    }

    async fn reports(&self, value: &str) -> Result<()> {
        eventually(LIMIT, "the value to be reported", || async {
            let status = self.status().await?;
            let ready = condition(&status["conditions"], "Ready").context("no Ready")?;
            let reported = status["feedback"].to_string();
            ensure!(
                ready["status"] == "True" && reported.contains(&format!("\"{value}\"")),
                "{status}\n{}",
                self.logs()
            );
            Ok(())
        })
        .await
    }

    async fn status(&self) -> Result<Value> {
        let rest = self.server.cluster().rest();
        let mut live = rest.get(&format!("{SETS}/web")).await?.ok()?;
        Ok(live["status"].take())
    }

    async fn change(&self, value: &str) -> Result<()> {
        let rest = self.server.cluster().rest();
        let spec = json!({"spec": set(value)["spec"]});
        rest.merge_patch(&format!("{SETS}/web"), &spec)
            .await?
            .ok()?;
        Ok(())
    }

    async fn are_gone(&self, paths: &[&str]) -> Result<()> {
        let rest = self.server.cluster().rest();
        eventually(LIMIT, "all to be gone", || async {
            for path in paths {
                let code = rest.get(path).await?.code;
                ensure!(code == 404, "{path}: {code}\n{}", self.logs());
            }
            Ok(())
        })
        .await
    }

    /// A set that reaches its cluster, is changed and changed back, and ends.
    async fn roll_out(&self) -> Result<()> {
        let rest = self.server.cluster().rest();
        self.place("all").await?;
        self.create(SETS, &set("1")).await?;
        for value in ["1", "2", "1"] {
            self.change(value).await?;
            self.reports(value).await?;
        }
        let decision =
            format!("{CLUSTERS_API}/v1beta1/namespaces/default/placementdecisions/all-decision-1");
        rest.get(&decision).await?.ok()?;
        rest.delete(&format!("{SETS}/web")).await?.ok()?;
        let map = "/api/v1/namespaces/default/configmaps/web";
        self.are_gone(&[&format!("{SETS}/web"), map]).await?;
        let placement = format!("{CLUSTERS_API}/v1beta1/namespaces/default/placements/all");
        rest.delete(&placement).await?.ok()?;
        self.are_gone(&[&decision]).await
    }

    /// A set whose Secret gets a value by reference, and loses the reference.
    async fn refer(&self) -> Result<()> {
        let rest = self.server.cluster().rest();
        let secrets = "/api/v1/namespaces/default/secrets";
        let secret = json!({"apiVersion": "v1", "kind": "Secret",
            "metadata": {"namespace": "default", "name": "db"}, "stringData": {"a": "b"}});
        self.create(secrets, &secret).await?;
        let mut set = set("1");
        set["metadata"]["name"] = "db".into();
        set["spec"] = json!({"placementRefs": [{"name": "none"}],
            "secretRefs": [{"name": "db", "target": {"name": "db"}}],
            "manifestWorkTemplate": {"workload": {"manifests": [secret]}}});
        self.create(SETS, &set).await?;
        let all = Live::new(rest.clone(), "/api/v1/namespaces/default", "secrets");
        let count = |count| move |it: &Value| it["items"].as_array().map(Vec::len) == Some(count);
        all.is("have a snapshot and a revision", count(3)).await?;
        rest.delete(&format!("{SETS}/db")).await?.ok()?;
        all.is("be the source alone", count(1)).await.map(drop)
    }

    /// A work that is being deleted in a cluster whose agent is away, until the cluster is given up.
    async fn give_up(&self) -> Result<()> {
        let rest = self.server.cluster().rest();
        let managed = format!("{CLUSTERS_API}/v1/managedclusters/edge-2");
        let away = json!({"status": {"conditions": [{
            "type": "ManagedClusterConditionAvailable", "status": "Unknown", "reason": "Test",
            "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
        rest.merge_patch(&format!("{managed}/status"), &away)
            .await?
            .ok()?;
        let works = WORKS.replace("edge-1", "edge-2");
        let finalizer = "cluster.open-cluster-management.io/manifest-work-cleanup";
        let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": "left", "finalizers": [finalizer]},
            "spec": {"workload": {"manifests": []}}});
        self.create(&works, &work).await?;
        let left = format!("{works}/left");
        rest.delete(&left).await?.ok()?;
        eventually(LIMIT, "the work to say that it waits", || async {
            let live = rest.get(&left).await?.ok()?;
            let deleting =
                condition(&live["status"]["conditions"], "Deleting").context("nothing")?;
            ensure!(
                deleting["reason"] == "AgentAway",
                "{deleting}\n{}",
                self.logs()
            );
            Ok(())
        })
        .await?;
        let annotate = json!({"metadata": {"annotations": {ABANDONED: "true"}}});
        rest.merge_patch(&managed, &annotate).await?.ok()?;
        self.are_gone(&[&left]).await
    }

    /// Covers a set whose work and revision already exist, and a write conflict for the agent.
    async fn meet_others(&self) -> Result<()> {
        let rest = self.server.cluster().rest();
        self.place("all").await?;
        let mut paused = set("1");
        paused["metadata"]["annotations"] = json!({PAUSED_ANNOTATION: "true"});
        self.create(SETS, &paused).await?;
        let web = format!("{SETS}/web");
        let live: ManifestWorkReplicaSet = serde_json::from_value(rest.get(&web).await?.ok()?)?;
        let uid = live.metadata.uid.context("no uid")?;
        let template = spec_hash(&live.spec.manifest_work_template)?;
        let revision = revision_name("web", &uid, &template);
        let others = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision",
            "metadata": {"name": revision}, "data": {}, "revision": 1});
        rest.post(REVISIONS, &others).await?.created()?;
        let work = work_name("default", "web", "all");
        let others = json!({"apiVersion": "work.open-cluster-management.io/v1",
            "kind": "ManifestWork", "metadata": {"name": work},
            "spec": {"workload": {"manifests": []}}});
        rest.post(WORKS, &others).await?.created()?;
        let go_on = json!({"metadata": {"annotations": {PAUSED_ANNOTATION: null}}});
        rest.merge_patch(&web, &go_on).await?.ok()?;
        let (work, revision) = (format!("{WORKS}/{work}"), format!("{REVISIONS}/{revision}"));
        eventually(LIMIT, "the blocker to be reported", || async {
            let status = self.status().await?.to_string();
            for object in [
                "ManifestWork edge-1/web-",
                "ControllerRevision default/web-",
            ] {
                ensure!(status.contains(object), "{status}\n{}", self.logs());
            }
            Ok(())
        })
        .await?;
        for path in [&work, &revision] {
            rest.delete(path).await?.ok()?;
        }
        self.reports("1").await?;

        let annotate = async |value: usize| -> Result<()> {
            let note = json!({"metadata": {"annotations": {"note": value.to_string()}}});
            rest.merge_patch(&work, &note).await?.ok()?;
            Ok(())
        };
        let conflict = async {
            for round in 0.. {
                self.change(&format!("round {round}")).await?;
                for note in 0..20 {
                    annotate(note).await?;
                }
                let asked = self.server.asked()?;
                if asked.iter().any(|event| {
                    event["user"]["username"] == AGENT_AT_HUB
                        && event["responseStatus"]["code"] == 409
                }) {
                    break;
                }
            }
            Ok(())
        };
        tokio::time::timeout(LIMIT, conflict)
            .await
            .context("no write of the agent came too late")?
    }

    /// Checks that each permission was used by a request that would be denied without it.
    async fn needs(&self, account: &str, roles: &[&str]) -> Result<()> {
        let rest = self.server.cluster().rest();
        for role in roles {
            let path = format!("{ROLES}/{role}");
            let live = rest.get(&path).await?.ok()?;
            let rights = Right::of_role(&live);
            ensure!(!rights.is_empty(), "{role} gives nothing");
            for right in rights.iter().filter(|right| {
                !right.is_of_admission()
                    && !right.is_for_policies()
                    && !right.is_for_upgrades()
                    && !right.is_for_leftovers()
            }) {
                let request = eventually(LIMIT, "a right to be used", || async {
                    let requests = Request::of_account(&self.server.asked()?, account);
                    let needed = right.needed_by(&requests).cloned();
                    needed.with_context(|| format!("{account} does not need {right:?}"))
                })
                .await?;
                let others = rights.iter().filter(|other| *other != right);
                let others: Vec<Value> = others.map(Right::rule).collect();
                rest.merge_patch(&path, &json!({"rules": others}))
                    .await?
                    .ok()?;
                eventually(LIMIT, "the request to be refused", || async {
                    let allowed = request.is_allowed(&rest, account).await?;
                    ensure!(!allowed, "{account} has {right:?} in another role, too");
                    Ok(())
                })
                .await?;
            }
            rest.merge_patch(&path, &json!({"rules": live["rules"]}))
                .await?
                .ok()?;
        }
        Ok(())
    }

    /// Checks the permission that admission needs for a decision's owner reference.
    async fn needs_finalizers(&self, role: &str) -> Result<()> {
        let rest = self.server.cluster().rest();
        let path = format!("{ROLES}/{role}");
        let live = rest.get(&path).await?.ok()?;
        let (of_admission, others): (Vec<_>, Vec<_>) = Right::of_role(&live)
            .into_iter()
            .partition(Right::is_of_admission);
        ensure!(of_admission.len() == 1, "{of_admission:?}");
        let others: Vec<Value> = others.iter().map(Right::rule).collect();
        rest.merge_patch(&path, &json!({"rules": others}))
            .await?
            .ok()?;
        self.place("owner").await?;
        eventually(LIMIT, "the decision to be refused", || async {
            let asked = self.server.asked()?;
            let mut of_hub = asked.iter().filter(|event| {
                event["user"]["username"] == HUB
                    && event["objectRef"]["resource"] == "placementdecisions"
            });
            ensure!(of_hub.any(|event| event["responseStatus"]["code"] == 403));
            Ok(())
        })
        .await?;
        rest.merge_patch(&path, &json!({"rules": live["rules"]}))
            .await?
            .ok()?;
        let decision = format!(
            "{CLUSTERS_API}/v1beta1/namespaces/default/placementdecisions/owner-decision-1"
        );
        eventually(LIMIT, "the decision", || async {
            rest.get(&decision).await?.ok()
        })
        .await?;
        Ok(())
    }
}

impl Site {
    /// A work that is applied in the name of an account, and gives a right that the account has.
    async fn execute(&self) -> Result<()> {
        let rest = self.server.cluster().rest();
        let roles = format!("{ROLES}/namespaces/default/roles");
        let subject = json!({"kind": "ServiceAccount", "namespace": "default", "name": "executor"});
        for (path, object) in [
            (
                roles.clone(),
                json!({"metadata": {"name": "executor"}, "rules": [
                    {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["*"]},
                    {"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles"],
                        "verbs": ["get", "create", "update", "patch", "delete"]}]}),
            ),
            (
                format!("{ROLES}/namespaces/default/rolebindings"),
                json!({"metadata": {"name": "executor"}, "subjects": [subject], "roleRef": {
                    "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "executor"}}),
            ),
        ] {
            rest.post(&path, &object).await?.created()?;
        }
        let given = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role",
            "metadata": {"namespace": "default", "name": "given"},
            "rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"]}]});
        let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": "executed"},
            "spec": {"workload": {"manifests": [given]}, "executor": {"subject": {
                "type": "ServiceAccount",
                "serviceAccount": {"namespace": "default", "name": "executor"}}}}});
        rest.post(WORKS, &work).await?.created()?;
        self.is_applied("executed").await?;
        rest.delete(&format!("{WORKS}/executed")).await?.ok()?;
        eventually(LIMIT, "the work to be gone", || async {
            let code = rest.get(&format!("{WORKS}/executed")).await?.code;
            ensure!(code == 404, "{code}\n{}", self.logs());
            Ok(())
        })
        .await
    }

    /// A claim that is healthy because no pod mounts it.
    async fn check_health(&self) -> Result<()> {
        let class = json!({"metadata": {"name": "late"}, "provisioner": "example.org/disk",
            "volumeBindingMode": "WaitForFirstConsumer"});
        self.create("/apis/storage.k8s.io/v1/storageclasses", &class)
            .await?;
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"namespace": "default", "name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "late",
                "resources": {"requests": {"storage": "1Gi"}}}});
        let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": "claim"}, "spec": {"workload": {"manifests": [claim]},
                "manifestConfigs": [muster_contract::entries::health_request()]}});
        self.create(WORKS, &work).await?;
        let path = format!("{WORKS}/claim");
        eventually(LIMIT, "the claim to be healthy", || async {
            let live = self.server.cluster().rest().get(&path).await?.ok()?;
            let waits =
                condition(&live["status"]["conditions"], "Progressing").context("nothing")?;
            ensure!(waits["status"] == "False", "{waits}\n{}", self.logs());
            Ok(())
        })
        .await
    }

    /// A pod that does not get ready, and whose warning says why. Its node is down.
    async fn check_warnings(&self) -> Result<()> {
        let (rest, name) = (self.server.cluster().rest(), "unready");
        let labels = json!({"app": name});
        let spec = json!({"nodeName": "down", "containers": [{"name": "a", "image": "a"}]});
        let node = json!({"metadata": {"name": "down"}, "status": {"conditions": [
            {"type": "Ready", "status": "Unknown", "lastTransitionTime": "2020-01-01T00:00:00Z"}]}});
        self.create("/api/v1/nodes", &node).await?;
        let pod = json!({"metadata": {"name": name, "labels": labels}, "spec": spec});
        let pod = rest
            .post("/api/v1/namespaces/default/pods", &pod)
            .await?
            .created()?;
        let event = json!({"metadata": {"name": name}, "type": "Warning", "reason": "FailedMount",
            "involvedObject": {"kind": "Pod", "namespace": "default", "name": name, "uid": pod["metadata"]["uid"]}});
        self.create("/api/v1/namespaces/default/events", &event)
            .await?;
        let job = json!({"apiVersion": "batch/v1", "kind": "Job",
            "metadata": {"namespace": "default", "name": name},
            "spec": {"manualSelector": true, "selector": {"matchLabels": labels}, "template": {
                "metadata": {"labels": labels},
                "spec": {"restartPolicy": "Never", "containers": spec["containers"]}}}});
        let workload = |kind| {
            json!({"apiVersion": "apps/v1", "kind": kind, "metadata": job["metadata"],
                "spec": {"selector": {"matchLabels": labels},
                    "template": {"metadata": {"labels": labels}, "spec": spec}}})
        };
        let manifests = [job.clone(), workload("Deployment"), workload("DaemonSet")];
        let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": name}, "spec": {"workload": {"manifests": manifests},
                "manifestConfigs": [muster_contract::entries::health_request()]}});
        self.create(WORKS, &work).await?;
        eventually(LIMIT, "the work to name the warning", || async {
            let status = rest.get(&format!("{WORKS}/{name}")).await?.ok()?["status"].to_string();
            ensure!(status.contains("FailedMount"), "{status}\n{}", self.logs());
            Ok(())
        })
        .await
    }

    async fn says_that_it_may_not_list_pods(&self) -> Result<()> {
        let (rest, role) = (
            self.server.cluster().rest(),
            format!("{ROLES}/clusterroles/muster-agent"),
        );
        let mut rules = rest.get(&role).await?.ok()?["rules"].take();
        let all = rules.as_array_mut().context("no rules")?;
        all.retain(|rule| rule["resources"] != json!(["pods"]));
        rest.merge_patch(&role, &json!({"rules": rules}))
            .await?
            .ok()?;
        let path = format!("{WORKS}/claim");
        eventually(LIMIT, "the work to name the right", || async {
            let again = json!({"metadata": {"labels": {"pass": unique_name("again")}}});
            let status = rest.merge_patch(&path, &again).await?.ok()?["status"].to_string();
            ensure!(status.contains("the agent may not list pods"), "{status}");
            Ok(())
        })
        .await
    }

    async fn is_applied(&self, work: &str) -> Result<()> {
        let path = format!("{WORKS}/{work}");
        eventually(LIMIT, "the work to be applied", || async {
            let live = self.server.cluster().rest().get(&path).await?.ok()?;
            let applied = condition(&live["status"]["conditions"], "Applied").context("nothing")?;
            ensure!(applied["status"] == "True", "{applied}\n{}", self.logs());
            Ok(())
        })
        .await
    }

    /// Rules of both kinds.
    async fn watch(&self) -> Result<()> {
        let rules = json!({"destination": "file", "rules": [{"resources": ["configmaps"]}]});
        let group = "/apis/rules.muster.dev/v1alpha1";
        for (kind, path) in [
            (
                "WatchRule",
                format!("{group}/namespaces/default/watchrules"),
            ),
            ("ClusterWatchRule", format!("{group}/clusterwatchrules")),
        ] {
            let mut rule = json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": kind,
                "metadata": {"name": "maps"}, "spec": rules});
            if kind == "ClusterWatchRule" {
                rule["spec"]["rules"][0]["scope"] = "Namespaced".into();
            }
            self.create(&path, &rule).await?;
        }
        // Repeated Events of a rule are patched.
        let rest = self.server.cluster().rest();
        let maps = format!("{group}/namespaces/default/watchrules/maps");
        // The deletion of a rule makes the agent read its namespace.
        let brief = json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule",
            "metadata": {"name": "brief"}, "spec": rules});
        let all = format!("{group}/namespaces/default/watchrules");
        self.create(&all, &brief).await?;
        for (destination, status) in [("nowhere", "False"), ("file", "True")].repeat(2) {
            let change = json!({"spec": {"destination": destination}});
            rest.merge_patch(&maps, &change).await?.ok()?;
            eventually(LIMIT, "the rule to say so", || async {
                let live = rest.get(&maps).await?.ok()?;
                let ready = condition(&live["status"]["conditions"], "Ready").context("nothing")?;
                let generation = &live["metadata"]["generation"];
                ensure!(
                    ready["status"] == status
                        && live["status"]["observedGeneration"] == *generation,
                    "{ready}\n{}",
                    self.logs()
                );
                Ok(())
            })
            .await?;
        }
        rest.delete(&format!("{all}/brief")).await?.ok().map(drop)
    }

    /// Nobody was refused anything.
    fn nothing_is_refused(&self) -> Result<()> {
        let asked = self.server.asked()?;
        let refused = asked
            .iter()
            .filter(|one| one["responseStatus"]["code"] == 403)
            .map(|one| {
                let by = &one["user"]["username"];
                format!("{by} {} {}", one["verb"], one["requestURI"])
            });
        let refused: Vec<String> = refused.collect();
        ensure!(refused.is_empty(), "{refused:#?}");
        Ok(())
    }
}

/// Nothing is denied, and removing any permission would cause a denial.
async fn the_rights_are_enough_and_each_is_needed(servers: Arc<Servers>) -> Result<()> {
    let events = servers.new_dir(&unique_name("events"))?.join("events.log");
    let sink = format!(
        "[[sinks]]\nname = \"file\"\nkind = \"log\"\npath = \"{}\"\n",
        events.display()
    );
    let plan = Plan {
        hub: &["resolve-placements"],
        agent: &["watch-rules", "executors"],
        hub_settings: "[transport]\ndriver = \"kube\"\n",
        agent_settings: &sink,
        over_api: true,
    };
    let site = Site::new(&servers, plan).await?;
    site.watch().await?;
    site.roll_out().await?;
    site.meet_others().await?;
    site.refer().await?;
    site.execute().await?;
    site.check_health().await?;
    site.check_warnings().await?;
    site.give_up().await?;
    site.nothing_is_refused()?;
    for (account, roles) in [
        (
            HUB,
            &[
                "clusterroles/muster-hub",
                "clusterroles/muster-hub-crds",
                "clusterroles/muster-hub-placements",
                "namespaces/muster-hub/roles/muster-hub",
            ][..],
        ),
        (
            AGENT,
            &[
                "clusterroles/muster-agent-crds",
                "clusterroles/muster-agent-watch-rules",
                "clusterroles/muster-agent-executors",
                "namespaces/muster-agent/roles/muster-agent",
            ],
        ),
        (AGENT_AT_HUB, &["namespaces/edge-1/roles/muster-agent"]),
    ] {
        site.needs(account, roles).await?;
    }
    // That optional role may read every namespace, and the basic one only kube-system.
    let optional = format!("{ROLES}/clusterroles/muster-agent-watch-rules");
    site.server.cluster().rest().delete(&optional).await?.ok()?;
    site.needs(AGENT, &["clusterroles/muster-agent"]).await?;
    site.needs_finalizers("clusterroles/muster-hub-placements")
        .await?;
    site.says_that_it_may_not_list_pods().await?;
    site.server.stop().await
}

/// The same over MQTT, where the hub writes status and presence for the agents.
async fn over_mqtt_the_hub_writes_statuses(servers: Arc<Servers>) -> Result<()> {
    let port = on_free_ports(|[port]| async move { Ok(port) }).await?;
    let hub = format!(
        "[transport]\ndriver = \"mqtt\"\n[broker]\nlisten = \"127.0.0.1:{port}\"\nallow_anonymous = true\n\
         [mqtt]\naway_after = \"500ms\"\n"
    );
    let agent = format!("[transport]\ndriver = \"mqtt\"\n[mqtt]\nbroker = \"127.0.0.1:{port}\"\n");
    let plan = Plan {
        hub: &["resolve-placements", "hub-mqtt"],
        agent: &[],
        hub_settings: &hub,
        agent_settings: &agent,
        over_api: false,
    };
    let mut site = Site::new(&servers, plan).await?;
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "web"}});
    let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": "web"}, "spec": {"workload": {"manifests": [map]}}});
    site.create(WORKS, &work).await?;
    site.is_applied("web").await?;
    site.agent.kill().await?;
    eventually(
        LIMIT,
        "the cluster to say that its agent is away",
        || async {
            let path = format!("{CLUSTERS_API}/v1/managedclusters/edge-1");
            let live = site.server.cluster().rest().get(&path).await?.ok()?;
            let conditions = &live["status"]["conditions"];
            let available = condition(conditions, "ManagedClusterConditionAvailable");
            let available = available.context("nothing")?;
            ensure!(available["reason"] == "AgentAway", "{available}");
            Ok(())
        },
    )
    .await?;
    site.nothing_is_refused()?;
    site.needs(HUB, &["clusterroles/muster-hub-mqtt"]).await?;
    site.server.stop().await
}
