//! Wildcard rules, custom types, and rules that the server rejects.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixtures::{RuleFixture, config_map, rule};
use super::repository::Repository;
use crate::support::live::LIMIT;
use crate::support::{Story, World, eventually, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    on_each_backend![
        a_restart_resends_nothing,
        types_of_a_cluster_are_kept_as_users_wrote_them,
        subresources_are_refused_by_the_server,
    ]
}

fn cluster_rule(name: &str, item: &Value) -> Value {
    json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "ClusterWatchRule",
        "metadata": {"name": name}, "spec": {"destination": "record", "rules": [item]}})
}

/// Waits until all that a ClusterWatchRule selects is watched.
async fn is_watched(ruled: &RuleFixture, rule: &str) -> Result<()> {
    eventually(LIMIT, &format!("{rule} to be watched"), || async {
        let row = ruled.kubectl(&["get", "cwr", rule, "--no-headers"]).await?;
        ensure!(row.contains("Watching"), "{row}");
        Ok(())
    })
    .await
}

/// Waits until an agent that has just started has listed all that rules select, and the sink has it.
async fn has_delivered_all(ruled: &RuleFixture) -> Result<()> {
    ruled
        .metrics_are(&[
            (
                "muster_watch_manager_update_duration_seconds_count",
                "",
                1.0,
            ),
            ("muster_rule_queue_depth", "sink=\"record\"", 0.0),
        ])
        .await
}

/// A restarted agent with wildcard rules makes no commit until something changes.
async fn a_restart_resends_nothing(world: World) -> Result<()> {
    let dir = world.dir(&unique_name("everything"))?;
    let record = Repository::new(&dir, "record")?;
    let kept = dir.join("kept").display().to_string();
    let more = format!(
        "{}[rules]\ndata_dir = {kept:?}\n[watch]\nmax_watches = 200\n",
        record.settings()
    );
    let mut ruled = RuleFixture::with(&world, &more).await?;
    ruled.apply(&config_map("before", "1")).await?;
    let (name, namespace) = (ruled.agent.name().to_owned(), ruled.agent.name().to_owned());
    let maps = format!("clusters/{name}/v1/configmaps/{namespace}");
    for scope in ["Namespaced", "Cluster"] {
        let item = json!({"resources": ["*"], "scope": scope});
        let rule = cluster_rule(&format!("all-{}", scope.to_lowercase()), &item);
        ruled.create_rule(&rule).await?;
    }
    for rule in ["all-namespaced", "all-cluster"] {
        is_watched(&ruled, rule).await?;
    }
    record
        .file_is(&format!("{maps}/before.yaml"), |_| true)
        .await?;
    let of_cluster = format!("clusters/{name}/v1/namespaces/{namespace}.yaml");
    record.file_is(&of_cluster, |_| true).await?;
    let waiting = [("muster_rule_queue_depth", "sink=\"record\"", 0.0)];
    ruled.metrics_are(&waiting).await?;
    let (tip, files) = (record.tip()?, record.files()?);
    ensure!(!files.contains("/secrets/"), "{files}");

    ruled.agent.kill().await?;
    ruled.agent.run().await?;
    has_delivered_all(&ruled).await?;
    ensure!(record.tip()? == tip, "{}", record.commits_since(&tip)?);
    // Any spurious event would arrive before this change.
    ruled.apply(&config_map("after", "1")).await?;
    record
        .commits_are(&tip, &format!("[CREATE] v1/configmaps/{namespace}/after"))
        .await?;
    let after = record.files()?;
    ensure!(files.lines().all(|file| after.contains(file)), "{after}");
    Ok(())
}

/// A CRD is stored without a namespace, its objects keep what users wrote, and a status change
/// makes no commit.
async fn types_of_a_cluster_are_kept_as_users_wrote_them(world: World) -> Result<()> {
    let record = Repository::new(&world.dir(&unique_name("types"))?, "record")?;
    let ruled = RuleFixture::with(&world, &record.settings()).await?;
    let name = ruled.agent.name().to_owned();
    let group = format!("{name}.example.com");
    let crds = json!({"apiGroups": ["apiextensions.k8s.io"],
        "resources": ["customresourcedefinitions"], "scope": "Cluster"});
    ruled.create_rule(&cluster_rule("crds", &crds)).await?;
    let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("orders.{group}")},
        "spec": {"group": group, "scope": "Namespaced",
            "names": {"plural": "orders", "singular": "order", "kind": "Order"},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": {"type": "object",
                    "x-kubernetes-preserve-unknown-fields": true}}}]}});
    ruled.apply(&crd).await?;
    let definition = format!(
        "clusters/{name}/apiextensions.k8s.io/v1/customresourcedefinitions/orders.{group}.yaml"
    );
    let text = record
        .file_is(&definition, |text| text.contains("plural: orders"))
        .await?;
    ensure!(!text.contains("status:\n"), "{text}");

    let mut orders = rule("orders", &["orders"]);
    orders["spec"]["destination"] = json!("record");
    orders["spec"]["rules"][0]["apiGroups"] = json!([group]);
    ruled.apply(&orders).await?;
    ruled
        .row_is("orders", "orders record True Watching 1 0")
        .await?;
    let order = |size: u8| {
        json!({"apiVersion": format!("{group}/v1"), "kind": "Order", "metadata": {"name": "o1",
            "labels": {"team": "blue"}, "annotations": {"note": "by hand",
                "kubectl.kubernetes.io/last-applied-configuration": "{}"}},
            "spec": {"size": size}})
    };
    let tip = record.tip()?;
    ruled.apply(&order(1)).await?;
    let subject =
        |operation: &str, order: &str| format!("[{operation}] {group}/v1/orders/{name}/{order}");
    let tip = record.commits_are(&tip, &subject("CREATE", "o1")).await?;
    let file = format!("clusters/{name}/{group}/v1/orders/{name}/o1.yaml");
    let text = record
        .file_is(&file, |text| text.contains("size: 1"))
        .await?;
    for (part, is_there) in [
        ("team: blue", true),
        ("note: by hand", true),
        ("last-applied", false),
        ("managedFields", false),
    ] {
        ensure!(text.contains(part) == is_there, "{part} in {text}");
    }

    let path = format!("/apis/{group}/v1/namespaces/{name}/orders/o1/status");
    let status = json!({"status": {"phase": "Shipped"}});
    let rest = ruled.agent.spoke().rest();
    let shipped = rest.merge_patch(&path, &status).await?.ok()?;
    ensure!(shipped["status"]["phase"] == "Shipped", "{shipped}");
    // A status that made a commit would have made it before this.
    ruled.apply(&order(2)).await?;
    let tip = record.commits_are(&tip, &subject("UPDATE", "o1")).await?;
    let text = record
        .file_is(&file, |text| text.contains("size: 2"))
        .await?;
    ensure!(!text.contains("Shipped"), "{text}");
    ruled
        .kubectl(&["delete", &format!("orders.{group}"), "o1"])
        .await?;
    record.commits_are(&tip, &subject("DELETE", "o1")).await?;
    let files = record.files()?;
    ensure!(
        !files.contains("o1.yaml") && files.contains(&definition),
        "{files}"
    );
    Ok(())
}

/// The server rejects subresources, and names the field and the reason.
async fn subresources_are_refused_by_the_server(world: World) -> Result<()> {
    let ruled = RuleFixture::new(&world).await?;
    ruled.create_rule(&rule("good", &["configmaps"])).await?;
    let (rest, namespace) = (ruled.agent.spoke().rest(), ruled.agent.name());
    let item = json!({"resources": ["pods/log"], "scope": "Namespaced"});
    for (collection, kind, name, object) in [
        (
            format!("namespaces/{namespace}/watchrules"),
            "WatchRule",
            "logs",
            rule("logs", &["pods/log"]),
        ),
        (
            "clusterwatchrules".to_owned(),
            "ClusterWatchRule",
            "all-logs",
            cluster_rule("all-logs", &item),
        ),
    ] {
        let path = format!("/apis/rules.muster.dev/v1alpha1/{collection}");
        let message = format!(
            "{kind}.rules.muster.dev \"{name}\" is invalid: spec.rules[0].resources[0]: \
             Invalid value: \"pods/log\": a watch shows no subresources; name the resource alone"
        );
        rest.post(&path, &object)
            .await?
            .refused(422, "Invalid", &message)?;
    }
    Ok(())
}
