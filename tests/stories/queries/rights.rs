//! Who may ask which cluster, and what the audit log keeps of it.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{has, run_pod, start};
use crate::stories::teams::fixture::{Site, on_each_hub};
use crate::support::bed::{EDGE, HubKind, Setup};
use crate::support::live::LIMIT;
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    on_each_hub![a_user_sees_only_what_was_granted]
}

/// Waits until a user's command has this result. RBAC takes a moment.
async fn gets(site: &Site, user: &str, line: &str, code: i32, parts: &[&str]) -> Result<String> {
    eventually(LIMIT, &format!("{user} to get {parts:?}"), || async {
        let shown = site.runs(user, code, line, "").await?;
        has(&shown, parts).map(|()| shown)
    })
    .await
}

async fn a_user_sees_only_what_was_granted(servers: Arc<Servers>, hub: HubKind) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let audit = dir.path().join("audit.log");
    let hub_settings = match hub {
        HubKind::Embedded => &format!("auth.audit_log = '{}'", audit.display()),
        _ => "",
    };
    let setup = Setup {
        hub,
        hub_settings: &format!("hub.require_bindings = true\n{hub_settings}"),
        ..Setup::default()
    };
    let mut site = start(&servers, setup).await?;
    site.bed.register("far").await?;
    site.bed.start_agent("far").await?;
    run_pod(&site, "web", "web:1").await?;
    a_right_is_for_one_cluster_and_leaves_out_logs(&site).await?;
    a_team_has_the_view_of_its_executor(&site).await?;
    if hub == HubKind::Embedded {
        let is_query = |it: &Value| {
            it["impersonatedUser"]["username"] == "eve"
                && it["requestObject"]["spec"]["question"]["resource"] == "pods"
                && it["requestObject"]["spec"].to_string().contains(EDGE)
        };
        eventually(LIMIT, "the query in the audit log", || async {
            let log = std::fs::read_to_string(&audit)?;
            ensure!(log.lines().flat_map(str::parse).any(|it| is_query(&it)));
            ensure!(!log.contains("this run, line"), "it has an answer");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn a_right_is_for_one_cluster_and_leaves_out_logs(site: &Site) -> Result<()> {
    let pods = format!("get pods -n {} --cluster edge,far", site.namespace);
    gets(site, "eve", &pods, 1, &["fleetqueries"]).await?;
    let rbac = "rbac.authorization.k8s.io";
    let role = json!({"apiVersion": format!("{rbac}/v1"), "kind": "ClusterRole", "metadata": {"name": "eve"},
        "rules": [
            {"apiGroups": ["muster.dev"], "resources": ["fleetqueries"], "verbs": ["create", "get", "patch", "delete"]},
            {"apiGroups": ["cluster.open-cluster-management.io"], "resources": ["managedclusters/objects"],
                "resourceNames": [EDGE], "verbs": ["get"]}]});
    site.bed.kubectl("create -f -", &role.to_string()).await?;
    let bind = "create clusterrolebinding eve --clusterrole=eve --user=eve";
    site.bed.kubectl(bind, "").await?;
    gets(site, "eve", &pods, 3, &["web-", "far: refused"]).await?;
    let logs = format!("logs deploy/web -n {} --cluster edge", site.namespace);
    let refused = gets(site, "eve", &logs, 3, &["edge: refused"]).await?;
    ensure!(!refused.contains("this run"), "{refused}");

    let eve = site.rest.acting("Impersonate-User", "eve");
    for user in [
        json!({"username": "admin"}),
        json!({"username": "eve", "groups": ["system:masters"]}),
    ] {
        let forged = json!({"apiVersion": "muster.dev/v1alpha1", "kind": "FleetQuery",
            "metadata": {"name": "forged"}, "spec": {"user": user}});
        let path = "/apis/muster.dev/v1alpha1/namespaces/default/fleetqueries";
        let answer = eve.post(path, &forged).await?;
        let why = answer.body.to_string();
        ensure!(answer.code >= 400 && why.contains("spec.user"), "{why}");
    }
    Ok(())
}

async fn a_team_has_the_view_of_its_executor(site: &Site) -> Result<()> {
    let team = &site.namespace;
    site.move_cluster(EDGE, "red").await?;
    let create = format!("team create {team} --cluster-set red --user ann");
    site.bed.exits(0, &create, "").await?;
    let line = format!("get pods -n {team} --clusters all");
    let own = gets(site, "ann", &line, 0, &["web-"]).await?;
    ensure!(!own.contains("far"), "{own}");
    for (line, code, text) in [
        ("logs deploy/web --cluster edge", 0, "this run, line 3"),
        ("get pods --cluster far", 3, "not open to namespace"),
        ("get pods -A --cluster edge", 3, "cannot list pods"),
        ("get nodes --cluster edge", 3, "muster-executor"),
    ] {
        gets(site, "ann", &format!("{line} -n {team}"), code, &[text]).await?;
    }
    Ok(())
}
