//! Installs the CRDs in `deploy/crds/`.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::cluster::Cluster;
use super::live::LIMIT;
use super::waiting::eventually;

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// The files of `deploy/crds/`.
fn definitions() -> Result<Vec<Value>> {
    let dir = super::repository::root().join("deploy/crds");
    let mut definitions = Vec::new();
    for file in std::fs::read_dir(&dir)? {
        let path = file?.path();
        let text = std::fs::read_to_string(&path)?;
        definitions
            .push(serde_saphyr::from_str(&text).with_context(|| path.display().to_string())?);
    }
    ensure!(!definitions.is_empty(), "no file in {}", dir.display());
    Ok(definitions)
}

/// Installs our CRDs once for each cluster, and returns them as established.
pub(crate) async fn install_definitions(cluster: &Cluster) -> Result<Vec<Value>> {
    let installed = cluster.definitions.get_or_try_init(|| install(cluster));
    installed.await.cloned()
}

/// Creates those that are missing: a muster process may have been first.
async fn install(cluster: &Cluster) -> Result<Vec<Value>> {
    let mut installed = Vec::new();
    for definition in definitions()? {
        let name = definition["metadata"]["name"]
            .as_str()
            .context("a definition has no name")?;
        let answer = cluster.rest().post(CRDS, &definition).await?;
        ensure!(matches!(answer.code, 201 | 409), "{name}: {answer:?}");
        let established = eventually(LIMIT, &format!("{name} to be established"), || async {
            let definition = cluster.rest().get(&format!("{CRDS}/{name}")).await?.ok()?;
            let conditions = definition["status"]["conditions"].as_array().cloned();
            let established = conditions.unwrap_or_default().iter().any(|condition| {
                condition["type"] == "Established" && condition["status"] == "True"
            });
            ensure!(established, "{}", definition["status"]);
            Ok(definition)
        })
        .await?;
        installed.push(established);
    }
    Ok(installed)
}

/// Lists the objects of a CRD, which makes kube-apiserver initialize their storage. Call this before
/// deleting a CRD that was never used.
///
/// Otherwise the server's first attempt to finalize the CRD fails. If its retry then meets a stale
/// cache, it drops the CRD from its queue until a resync five minutes later.
pub(crate) async fn initialize_storage(cluster: &Cluster, definition: &Value) -> Result<()> {
    let name = definition["metadata"]["name"].as_str().unwrap_or_default();
    let (plural, group) = name.split_once('.').context("no group")?;
    let versions = definition["spec"]["versions"].as_array();
    let stored = versions
        .into_iter()
        .flatten()
        .find(|version| version["storage"] == true);
    let version = stored.and_then(|version| version["name"].as_str());
    let path = format!("/apis/{group}/{}/{plural}", version.context("no version")?);
    let list = || async { cluster.rest().get(&path).await?.ok().map(drop) };
    eventually(LIMIT, &format!("{path} to be served"), list).await
}
