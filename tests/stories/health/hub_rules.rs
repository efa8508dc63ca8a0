//! A kind that muster cannot judge, and the rule that a hub's settings give it.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::json;

use crate::support::bed::{Bed, Setup};
use crate::support::live::LIMIT;
use crate::support::{Driver, Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    on_each_driver![a_kind_is_not_judged_until_the_hub_has_a_rule]
}

/// Waits until a command prints a text.
async fn says(bed: &Bed, line: &str, text: &str) -> Result<String> {
    eventually(LIMIT, text, || async {
        let ended = bed.run(line, "").await?;
        let printed = ended.stdout + &ended.stderr;
        ensure!(printed.contains(text), "muster {line}: {printed}");
        Ok(printed)
    })
    .await
}

async fn a_kind_is_not_judged_until_the_hub_has_a_rule(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let setup = Setup {
        hub_settings: "hub.health_check = 'WellKnown'",
        agent_settings: "agent.queries = 'objects'",
        ..driver.into()
    };
    let mut bed = Bed::start(&servers, setup).await?;
    let namespace = bed.cluster().namespace().await?;
    let group = unique_name("rules") + ".example.org";
    let name = format!("widgets.{group}");
    let definition = json!({"metadata": {"name": name}, "spec": {"group": group,
        "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema":
                {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}});
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    bed.live(definitions, &name).create(&definition).await?;
    let hook = json!({"apiVersion": "batch/v1", "kind": "Job",
        "spec": {"template": {"spec": {"restartPolicy": "Never",
            "containers": [{"name": "main", "image": "migrate:1"}]}}},
        "metadata": {"name": "hook", "annotations": {"helm.sh/hook": "pre-install,pre-upgrade"}}});
    let widget =
        json!({"apiVersion": format!("{group}/v1"), "kind": "Widget", "metadata": {"name": "a"}});
    let apply = format!("apply web -f - --all-clusters --target-namespace {namespace}");
    let input = format!("{hook}\n---\n{widget}");
    bed.exits(0, &apply, &input).await?;
    let widget = bed.live(
        &format!("/apis/{group}/v1/namespaces/{namespace}/widgets"),
        "a",
    );
    widget.appears().await?;
    widget.set_status(json!({"stage": "Scrapped"})).await?;
    let printed = bed.exits(0, &format!("{apply} --wait"), &input).await?;
    let named = format!("not judged: Widget {namespace}/a: ");
    ensure!(printed.matches(&named).count() == 1, "{printed}");
    says(&bed, "explain mwrs web", "muster cannot read its status").await?;
    let hook = bed.live(
        &format!("/apis/batch/v1/namespaces/{namespace}/jobs"),
        "hook",
    );
    let first_run = hook.get().await?["metadata"]["uid"].take();

    bed.stop_hub().await?;
    bed.hub_settings = format!(
        "{}[[health_rules]]\nkind = 'Widget.{group}'\nhealthy = 'object.status.stage == \"Shipped\"'\n\
         failed = 'object.status.stage == \"Scrapped\"'\nmessage = '\"it is \" + object.status.stage'\n",
        bed.hub_settings
    );
    bed.start_hub().await?;
    let status = "rollout status web --timeout 1s";
    says(&bed, status, "/a: it is Scrapped").await?;
    let get = format!("get {name} --unhealthy -n {namespace} --cluster edge");
    says(&bed, &get, "failed: it is Scrapped").await?;
    widget
        .set_status(json!({"stage": null, "other": 1}))
        .await?;
    says(&bed, status, "RuleNotEvaluated").await?;
    widget.set_status(json!({"stage": "Shipped"})).await?;
    let printed = says(&bed, status, "rolled out").await?;
    ensure!(
        !printed.contains("not judged") && !printed.contains("ignores"),
        "{printed}"
    );
    ensure!(
        hook.get().await?["metadata"]["uid"] == first_run,
        "the hook has run again"
    );
    let history = bed.run("rollout history web", "").await?.stdout;
    ensure!(history.lines().count() == 2, "{history}");
    Ok(())
}
