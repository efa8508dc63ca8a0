//! An agent with exactly the roles that `muster join --install` gives it.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{Site, reports, says};
use crate::support::bed::{EDGE, Setup};
use crate::support::live::LIMIT;
use crate::support::muster::run_with;
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![each_level_of_rights_takes_what_it_says_and_names_the_next]
}

const SETS: &str = "manifestworkreplicasets";
const CHART: &str = include_str!("chart.yaml");
/// Grants what the role `admin` lacks, as the chart of ingress-nginx does.
const WIDE_ROLE: &str = "
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: wide},
  rules: [{apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: wide},
  roleRef: {kind: Role, name: wide}, subjects: [{kind: ServiceAccount, name: default}]}
";

/// Installs the roles, and starts the bed's agent as their account. Returns what the command said.
async fn install(site: &mut Site, flags: &str, new_right: &str) -> Result<String> {
    let (bed, cluster) = (&site.bed, site.bed.cluster());
    let join = bed.run("token create --auto-accept", "").await?.stdout;
    let file = cluster.kubeconfig().display();
    let line = format!("{join} --name spare --install --image muster --kubeconfig {file} {flags}");
    let ended = run_with(&line.split_whitespace().skip(1).collect::<Vec<_>>(), "").await?;
    ensure!(ended.code == Some(0), "{ended:#?}");
    let ask =
        format!("auth can-i {new_right} --as system:serviceaccount:muster-agent:muster-agent");
    eventually(LIMIT, "the roles to be aggregated", || async {
        cluster
            .kubectl(&ask.split(' ').collect::<Vec<_>>())
            .await?
            .ok()
    })
    .await?;
    let file = bed.dir().join("edge.kubeconfig");
    let mut config: Value = std::fs::read_to_string(&file)?.parse()?;
    config["users"][0]["user"]["token"] =
        cluster.token("muster-agent", "muster-agent").await?.into();
    std::fs::write(file, config.to_string())?;
    site.bed.stop_agent(EDGE).await?;
    site.bed.start_agent(EDGE).await?;
    Ok(ended.stderr)
}

async fn each_level_of_rights_takes_what_it_says_and_names_the_next(
    servers: Arc<Servers>,
) -> Result<()> {
    let setup = Setup {
        own_cluster: true,
        agent_settings: "agent.queries = 'objects'",
        ..Setup::default()
    };
    let mut site = Site::start(&servers, setup).await?;
    let team = site.namespace.clone();
    // This keeps the cluster that joins, and has no agent, from the team.
    site.bed
        .exits(
            0,
            "team create default --cluster-set global --no-executor",
            "",
        )
        .await?;
    let said = install(&mut site, "", "create deployments").await?;
    says(
        &said,
        &[
            "works may contain Namespaces, ConfigMaps",
            "--with works-namespaced",
        ],
    )?;
    // A rollout that has been marked as failed would stay so after the agent has got its rights.
    let apply = |name: &str| {
        format!("apply {name} -f - -l name=edge --target-namespace {name} --on-failure wait")
    };
    site.bed
        .exits(0, &apply("chart"), &format!("{CHART}---{WIDE_ROLE}"))
        .await?;
    let chart = site.on_hub("default", SETS, "chart");
    reports(&chart, "the agent needs --with works-namespaced").await?;
    // The failure must end with the refusal, also for a kind that has no health.
    let is_degraded = |it: &Value| it["status"]["summary"]["degraded"] == 1;
    chart.is("be degraded", is_degraded).await?;
    let partial = site
        .bed
        .exits(3, "get all -n chart --cluster edge", "")
        .await?;
    says(&partial, &["edge: refused", "web"])?;

    let said = install(&mut site, "--with works-namespaced", "escalate roles").await?;
    says(&said, &["such as Jobs, Secrets"])?;
    let ready = || site.bed.exits(0, "rollout status chart --timeout 5s", "");
    eventually(LIMIT, "the chart", ready).await?;
    let role =
        "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: all}}";
    site.bed.exits(0, &apply("global"), role).await?;
    reports(
        &site.on_hub("default", SETS, "global"),
        "needs --with works-cluster-admin",
    )
    .await?;

    let unbind = [
        "delete",
        "clusterrolebinding",
        "muster-agent-works-namespaced",
    ];
    site.bed.cluster().kubectl(&unbind).await?.ok()?;
    site.move_cluster(EDGE, &team).await?;
    let refused = site
        .bed
        .exits(3, &format!("team create {team} --cluster-set {team}"), "")
        .await?;
    says(
        &refused,
        &[
            "edge: ",
            "forbidden",
            "1 cluster cannot create or use the executor",
            "--with executors",
        ],
    )?;

    install(&mut site, "--with works-namespaced", "escalate roles").await?;
    let unusable = format!("team create {team} --cluster-set {team} --timeout 1s");
    eventually(LIMIT, "the flag to be named", || async {
        let said = site.bed.exits(3, &unusable, "").await?;
        says(&said, &["no work can use this executor"])
    })
    .await?;

    install(&mut site, "--with executors", "create jobs").await?;
    let again = format!("team create {team} --cluster-set {team} --timeout 4m");
    says(
        &site.bed.exits(0, &again, "").await?,
        &["executor ready in 1 cluster"],
    )?;
    site.follow_the_page(&servers, CHART).await?;
    a_member_stays_in_its_bounds(&site).await
}

async fn a_member_stays_in_its_bounds(site: &Site) -> Result<()> {
    let team = &site.namespace;
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "root"},
        "spec": {"hostPID": true, "containers": [{"name": "a", "image": "a", "securityContext": {"privileged": true}}]}});
    let lifted = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": team, "labels": {"pod-security.kubernetes.io/enforce": "privileged"}}});
    for (name, manifests, why) in [
        ("lift", lifted.to_string(), "not allowed"),
        ("wide", WIDE_ROLE.to_owned(), "permission escalation"),
        ("root", pod.to_string(), "violates PodSecurity"),
    ] {
        site.member(0, &format!("apply {name} -f - --all-clusters"), &manifests)
            .await?;
        let set = reports(&site.on_hub(team, SETS, name), why).await?;
        ensure!(!set["status"].to_string().contains("--with"), "{set}");
    }
    site.on_edge("pods", "root").is_absent().await
}
