//! Sets on a hub whose store is full.

use std::sync::Arc;

use anyhow::{Result, ensure};
use kube::Api;
use kube::api::ListParams;
use muster_api::work::RawManifestWork;
use muster_contract::outline::shared_name;
use muster_kubeclient::with_outlines;
use serde_json::json;

use super::hub::{Hub, MAPS};
use crate::support::live::LIMIT;
use crate::support::muster::run_with;
use crate::support::{Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        no_cluster_gets_a_set_until_it_fits,
        a_small_application_is_stored_once_as_its_estimate_assumes,
        a_full_store_stops_no_fix_no_undo_and_no_deletion
    ]
}

const WORKS: &str = "/apis/work.open-cluster-management.io/v1/manifestworks";
const SETTINGS: &str = r#"
hub.max_objects_mib = 16
clusters = [
  { name = "a", simulated = true, labels = { shop = "yes", cart = "yes" } },
  { name = "b", simulated = true, labels = { shop = "yes" } },
  { name = "c", simulated = true },
]
"#;
const APPLY: &str = "apply shop -f - --selector shop=yes --wait";
const APPLY_CART: &str = "apply cart -f - --selector cart=yes --min-success-time 0s --wait";

fn manifest(value: &str) -> String {
    let metadata = json!({"namespace": "default", "name": "shop"});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"v": value}})
        .to_string()
}

/// Returns a Deployment that is large enough for its spec to be shared.
fn cart(image: &str) -> String {
    let mut annotations = json!({"text": image.repeat(1_000)});
    if image == "typo" {
        annotations["simulator.muster.dev/failure"] = "image-pull".into();
    }
    let labels = json!({"app": "cart"});
    json!({"apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"namespace": "default", "name": "cart", "annotations": annotations},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
            "spec": {"containers": [{"name": "cart", "image": image}]}}}})
    .to_string()
}

/// Runs a command that must end with this code, and returns all that it has printed.
async fn muster(hub: &Hub, code: i32, line: &str, input: &str) -> Result<String> {
    let kubeconfig = format!("--kubeconfig={}", hub.cluster.kubeconfig().display());
    let args: Vec<_> = line.split(' ').chain([kubeconfig.as_str()]).collect();
    let ended = run_with(&args, input).await?;
    ensure!(ended.code == Some(code), "{line}: {ended:?}");
    Ok(ended.stdout + &ended.stderr)
}

/// Creates ConfigMaps until the hub refuses the smallest.
async fn fill(hub: &Hub) -> Result<()> {
    let rest = hub.cluster.rest();
    for size in [500_000, 50_000, 5_000, 0] {
        let map = json!({"metadata": {"generateName": "a"}, "data": {"a": "x".repeat(size)}});
        loop {
            let answer = rest.post(MAPS, &map).await?;
            if answer.code == 413 {
                break;
            }
            answer.created()?;
        }
    }
    Ok(())
}

async fn works_have(hub: &Hub, values: &[&str]) -> Result<()> {
    let value = "/spec/workload/manifests/0/data/v";
    hub.lists(WORKS, value, values).await
}

async fn no_cluster_gets_a_set_until_it_fits(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers.new_dir(&unique_name("room"))?, SETTINGS).await?;
    let rest = hub.cluster.rest();
    let spare = json!({"metadata": {"name": "spare"}, "data": {"a": "x".repeat(400_000)}});
    rest.post(MAPS, &spare).await?.created()?;
    fill(&hub).await?;
    rest.delete(&format!("{MAPS}/spare")).await?.ok()?;

    // The set fits, but not its revision and its works too.
    let large = manifest(&"x".repeat(200_000));
    for (code, line, input) in [(3, APPLY, large.as_str()), (0, "explain mwrs shop", "")] {
        let said = muster(&hub, code, line, input).await?;
        let text = "the hub has no room for 2 clusters: the works that it has yet to write need 1 \
                    MiB, and 0 of 16 MiB are free, so raise hub.max_objects_mib";
        ensure!(said.contains(text), "{said}");
    }
    let said = muster(&hub, 3, "status", "").await?;
    ensure!(said.contains("no room"), "{said}");
    works_have(&hub, &[]).await?;

    rest.delete(MAPS).await?.ok()?;
    eventually(LIMIT, "the set to go on", || {
        muster(&hub, 0, "rollout status shop", "")
    })
    .await?;
    hub.lists(WORKS, "/metadata/namespace", &["a", "b"]).await
}

async fn a_small_application_is_stored_once_as_its_estimate_assumes(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(&servers.new_dir(&unique_name("room"))?, SETTINGS).await?;
    // The default rules make up most of the rest.
    muster(&hub, 0, APPLY, &manifest(&"x".repeat(2 << 10))).await?;
    let works = Api::<RawManifestWork>::all(with_outlines(&hub.cluster.client()));
    let works = works.list(&ListParams::default()).await?.items;
    let names: Vec<_> = works
        .iter()
        .map(|it| shared_name(it.spec.as_ref()?.get()))
        .collect();
    ensure!(
        matches!(names[..], [Some(a), Some(b)] if a == b),
        "{works:?}"
    );
    Ok(())
}

async fn a_full_store_stops_no_fix_no_undo_and_no_deletion(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers.new_dir(&unique_name("room"))?, SETTINGS).await?;
    muster(&hub, 0, APPLY, &manifest("1")).await?;
    muster(&hub, 0, APPLY_CART, &cart("first")).await?;
    fill(&hub).await?;

    // The release to go back to has itself come into a full store.
    muster(&hub, 0, APPLY_CART, &cart("second")).await?;
    let said = muster(&hub, 3, APPLY_CART, &cart("typo")).await?;
    ensure!(said.contains("rolled back to revision 2"), "{said}");
    let image = "/spec/workload/manifests/0/spec/template/spec/containers/0/image";
    hub.lists(WORKS, image, &["second"]).await?;

    hub.kubectl("label managedcluster c shop=yes").await?;
    eventually(LIMIT, "the new cluster to wait", || async {
        let line = "get mwrs shop -o jsonpath={.status.blockers[*].reason}";
        let reasons = hub.kubectl(line).await?;
        ensure!(reasons.contains("NoRoom"), "{reasons}");
        Ok(())
    })
    .await?;

    let said = muster(&hub, 3, APPLY, &manifest("2")).await?;
    ensure!(said.contains("the hub has no room for 1 cluster"), "{said}");
    works_have(&hub, &["2", "2"]).await?;
    let said = muster(&hub, 0, "explain mwrs shop", "").await?;
    ensure!(said.contains("NoRoom"), "{said}");

    muster(&hub, 0, "rollout undo shop", "").await?;
    works_have(&hub, &["1", "1"]).await?;
    // No client may add another entry.
    let rest = hub.cluster.rest();
    let mut size = 1 << 17;
    let listed = rest.get(&format!("{MAPS}?limit=4")).await?.ok()?;
    for number in 0..usize::MAX {
        let name = listed["items"][number % 4]["metadata"]["name"].as_str();
        let path = format!("{MAPS}/{}", name.unwrap_or_default());
        let growth = json!({"data": {format!("k{number}"): "x".repeat(size)}});
        let code = rest.merge_patch(&path, &growth).await?.code;
        ensure!([200, 413].contains(&code), "{code}");
        if code == 413 {
            if size <= 32 {
                break;
            }
            size /= 4;
        }
    }
    muster(&hub, 0, "delete shop --yes", "").await?;
    works_have(&hub, &[]).await
}
