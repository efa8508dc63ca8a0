//! The commands that show a fleet: `get`, `check`, completions and the kubectl plugin.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tokio::process::Command;

use super::fixture::{AVAILABLE, Hub, LIMIT, expect, run, words};
use crate::stories::rollouts::rollout::{config_map, set};
use crate::support::muster::PROGRAM;
use crate::support::typed::typed;
use crate::support::works::manifests;
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        works_are_listed_and_names_are_completed,
        check_compares_limits_with_what_works_ask_for
    ]
}

async fn works_are_listed_and_names_are_completed(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    hub.run("get works", 0, "no works found").await?;
    let _agents = (hub.member("edge-1").await?, hub.member("core").await?);
    for (cluster, work) in [("edge-1", "web"), ("core", "web"), ("core", "db")] {
        hub.deliver(cluster, work).await?;
    }
    for (flags, expected) in [
        ("", "core/db core/web edge-1/web"),
        ("web", "core/web edge-1/web"),
        ("--cluster core -o wide", "core/db core/web"),
        ("-l a=b", ""),
    ] {
        let table = hub.run(&format!("get works {flags}"), 0, "").await?;
        let rows = table.lines().skip(1).map(words);
        let applied = rows
            .filter(|row| row[3] == "true")
            .map(|row| row[..2].join("/"));
        ensure!(
            applied.collect::<Vec<_>>().join(" ") == expected,
            "{flags}: {table}"
        );
    }
    let list: Value = serde_json::from_str(&hub.run("get works db -o json", 0, "").await?)?;
    let work = &list["items"][0];
    ensure!(
        work["kind"] == "ManifestWork" && work["spec"]["workload"].is_object(),
        "{list}"
    );
    hub.run("get works db --cluster edge-1", 1, "work db not found")
        .await?;
    hub.run("get works --cluster none", 1, "cluster none not found")
        .await?;
    hub.run("clusters -o wide", 0, env!("CARGO_PKG_VERSION"))
        .await?;

    for name in ["muster", "kubectl-muster", "kubectl_complete-muster"] {
        std::os::unix::fs::symlink(PROGRAM, hub.dir.join(name))?;
    }
    let sets =
        "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";
    hub.rest
        .post(sets, &set(&json!([config_map("web")])))
        .await?
        .created()?;
    let (flags, kubectl) = (hub.flags(), servers.kubectl()?.display().to_string());
    let tab = |line: &str| {
        format!(
            "source <(muster completions bash); COMP_WORDS=(muster {line}); COMP_TYPE=9
            COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            _clap_complete_muster muster \"${{COMP_WORDS[-1]}}\" 2>/dev/null; echo \"<${{COMPREPLY[*]}}>\""
        )
    };
    for (script, expected) in [
        (tab("expl"), "<explain>"),
        (tab(&format!("rollout status {flags} w")), "<web>"),
        (tab(&format!("rollout status {flags} -n other w")), "<>"),
        (tab(&format!("detach {flags} e")), "<edge-1>"),
        (
            tab(&format!("explain work {flags} --cluster core d")),
            "<db>",
        ),
        (
            tab(&format!("explain work {flags} --cluster edge-1 d")),
            "<>",
        ),
        (tab("detach --kubeconfig /none e"), "<>"),
        (format!("{kubectl} muster get works {flags}"), "edge-1"),
        (
            format!("{kubectl} muster accept --help"),
            "Usage: kubectl muster accept",
        ),
        (
            format!("{kubectl} __complete muster accept {flags} c"),
            "core\n:4",
        ),
    ] {
        let script = format!("PATH={}:$PATH\n{script}", hub.dir.display());
        let said = typed(Command::new("bash").args(["-c", &script]), &script).await?;
        ensure!(said.contains(expected), "{script}: {said}");
    }
    Ok(())
}

async fn check_compares_limits_with_what_works_ask_for(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(
        &servers,
        "broker.listen = \"BROKER\"\nbroker.max_sessions = 1",
    )
    .await?;
    let token = hub.token("--auto-accept").await?;
    let _agent = hub.join(
        &format!("{token} --set watch.max_watches=1"),
        "edge-1",
        "edge-1",
    )?;
    hub.shows("edge-1", AVAILABLE, "True").await?;
    hub.run("check hub", 0, "watches: no work reports that it lacks one")
        .await?;
    hub.run("check hub", 0, "broker.max_sessions is 1, for 2 clients")
        .await?;

    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"namespace": "default", "name": "web"}});
    let mut spec = manifests([config_map("web"), account]);
    spec["manifestConfigs"] = json!(["configmaps", "serviceaccounts"].map(|resource| json!({
        "resourceIdentifier": {"group": "", "resource": resource, "namespace": "default", "name": "web"},
        "feedbackScrapeType": "Watch",
        "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [{"name": "uid", "path": ".metadata.uid"}]}]})));
    hub.deliver_spec("edge-1", "web", spec).await?;
    let polled = "manifests that ask for a watch are polled: 1 in edge-1";
    eventually(LIMIT, "the lack of a watch", || {
        hub.run("check hub", 0, polled)
    })
    .await?;
    expect(
        run(&format!("check agent {}", hub.agent_flags("edge-1"))).await?,
        0,
        polled,
    )?;
    let (code, page) = hub.process.get("/dashboard/checks").await?;
    ensure!(
        code == 200 && page.contains(polled) && page.contains("MiB free"),
        "{page}"
    );
    Ok(())
}
