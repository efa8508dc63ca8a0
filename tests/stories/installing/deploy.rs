//! Tests the manifests in `deploy/` on a real API server.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::support::parts::Part;
use crate::support::{Cluster, Servers, Story, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    once![
        the_kustomization_of_an_embedded_hub_has_neither_its_claim_nor_its_namespace,
        every_kustomization_is_accepted,
        duplicated_files_are_identical,
    ]
}

/// Returns the path of a folder in `deploy/kustomize` relative to `from`. Kustomize rejects
/// absolute paths.
fn named_from(from: &Path, folder: &str) -> String {
    let up = "../".repeat(from.components().count() - 1);
    let root = env!("CARGO_MANIFEST_DIR").trim_start_matches('/');
    format!("{up}{root}/deploy/kustomize/{folder}")
}

/// A kustomization of a base with components, as users write one.
pub(crate) fn overlay(
    servers: &Servers,
    base: &str,
    components: &[&str],
    more: &Value,
) -> Result<PathBuf> {
    let dir = servers.new_dir(&unique_name(base))?.canonicalize()?;
    let components: Vec<_> = components
        .iter()
        .map(|name| named_from(&dir, &format!("components/{name}")))
        .collect();
    let mut own = json!({"apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization",
        "resources": [named_from(&dir, base)], "components": components});
    for (key, value) in more.as_object().into_iter().flatten() {
        own[key] = value.clone();
    }
    std::fs::write(dir.join("kustomization.yaml"), own.to_string())?;
    Ok(dir)
}

pub(crate) async fn apply(cluster: &Cluster, overlay: &Path) -> Result<String> {
    let overlay = overlay.display().to_string();
    let args = ["apply", "--server-side", "-k", &overlay];
    cluster.kubectl(&args).await?.ok()
}

/// Puts the types of the Prometheus operator on a cluster.
pub(crate) async fn install_operator_crds(servers: &Servers, cluster: &Cluster) -> Result<()> {
    let files = servers.part(Part::OperatorCrds)?.display().to_string();
    let args = ["apply", "--server-side", "-f", &files];
    cluster.kubectl(&args).await?.ok()?;
    for types in ["prometheusrules", "servicemonitors"] {
        let name = format!("crd/{types}.monitoring.coreos.com");
        let args = ["wait", "--for=condition=Established", &name];
        cluster.kubectl(&args).await?.ok()?;
    }
    Ok(())
}

/// Deleting a namespace deletes its claims, too.
async fn the_kustomization_of_an_embedded_hub_has_neither_its_claim_nor_its_namespace(
    servers: Arc<Servers>,
) -> Result<()> {
    let server = servers.own_api_server().await?;
    let cluster = server.cluster();
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/kustomize");
    for file in ["hub/namespace.yaml", "components/hub-embedded/volume.yaml"] {
        let file = format!("{files}/{file}");
        cluster.kubectl(&["apply", "-f", &file]).await?.ok()?;
    }
    let overlay = overlay(&servers, "hub", &["hub-embedded"], &json!({}))?;
    apply(cluster, &overlay).await?;
    let delete = ["delete", "--wait=false", "-k", &overlay.to_string_lossy()];
    let deleted = cluster.kubectl(&delete).await?.ok()?;
    let has = |kind| deleted.lines().any(|it| it.starts_with(kind));
    ensure!(
        has("deployment") && !has("namespace") && !has("persistentvolumeclaim"),
        "{deleted}"
    );
    Ok(())
}

/// With each component that goes with it.
async fn every_kustomization_is_accepted(servers: Arc<Servers>) -> Result<()> {
    let server = servers.own_api_server().await?;
    let cluster = server.cluster();
    install_operator_crds(&servers, cluster).await?;
    for (base, components) in [
        ("hub", &[][..]),
        (
            "hub",
            &[
                "resolve-placements",
                "hub-mqtt",
                "registration",
                "crds-by-hand",
                "monitoring",
            ],
        ),
        ("agent", &[]),
        (
            "agent",
            &[
                "watch-rules",
                "executors",
                "join",
                "works-cluster-admin",
                "works-namespaced",
                "crds-by-hand",
                "monitoring",
            ],
        ),
    ] {
        let overlay = overlay(&servers, base, components, &json!({}))?;
        let taken = apply(cluster, &overlay).await?;
        ensure!(
            taken.contains(&format!("deployment.apps/muster-{base}")),
            "{taken}"
        );
    }
    // Create the namespaces that they use.
    for namespace in ["muster-hub", "muster-agent"] {
        for object in [
            "servicemonitor/muster",
            "prometheusrule/muster",
            "configmap/muster-dashboard",
        ] {
            let args = ["get", object, "-n", namespace];
            cluster.kubectl(&args).await?.ok()?;
        }
    }
    server.stop().await
}

async fn duplicated_files_are_identical(_: Arc<Servers>) -> Result<()> {
    let sync = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/sync");
    let checked = tokio::process::Command::new(sync)
        .arg("--check")
        .output()
        .await?;
    ensure!(checked.status.success(), "{checked:?}");
    Ok(())
}
