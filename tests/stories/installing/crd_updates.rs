//! Hubs and agents update the CRDs of earlier releases, with the roles in `deploy/`, and no others.

use std::sync::Arc;

use anyhow::{Result, ensure};
use muster_api::crds::{self, REVISION, REVISION_ANNOTATION};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::deploy::{apply, overlay};
use super::rights::as_account;
use crate::support::docs::{Shell, root};
use crate::support::live::{LIMIT, Live};
use crate::support::own_process::OwnProcess;
use crate::support::{Cluster, Servers, Story, eventually, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    once![
        a_changed_crd_has_a_new_revision,
        the_crds_of_each_release_are_updated,
        foreign_newer_edited_and_forbidden_crds_stay,
    ]
}

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

async fn a_changed_crd_has_a_new_revision(_: Arc<Servers>) -> Result<()> {
    let yaml = crds::to_yaml_stream(&[crds::all(), crds::cluster_sets()].concat())?;
    let found = format!(
        "{REVISION} {}\n",
        hex::encode(digest(&SHA256, yaml.as_bytes()))
    );
    let file = "tests/stories/installing/crds/revision.txt";
    ensure!(
        std::fs::read_to_string(root().join(file))? == found,
        "the CRDs have changed: raise crds::REVISION, then write this to {file}: {found}"
    );
    Ok(())
}

/// Starts a hub or an agent with the account of its manifests.
async fn start(servers: &Servers, cluster: &Cluster, role: &str) -> Result<OwnProcess> {
    let dir = servers.new_dir(&unique_name(role))?;
    let account = format!("system:serviceaccount:muster-{role}:muster-{role}");
    let own = as_account(cluster, &dir, &account).await?;
    let settings = format!(
        "hub = {{ api = 'kubeconfig', kubeconfig = '{own}', resolve_placements = true }}
        transport.driver = 'kube'
        clusters = [{{ name = 'edge-1', kubeconfig = '{own}' }}]
        sinks = [{{ name = 'log', kind = 'log' }}]"
    );
    std::fs::write(dir.join("muster.toml"), settings)?;
    OwnProcess::of_role(role, &[format!("--config={}/muster.toml", dir.display())])
}

async fn install_roles(servers: &Servers, cluster: &Cluster) -> Result<Shell> {
    for (base, component) in [("hub", "resolve-placements"), ("agent", "watch-rules")] {
        apply(cluster, &overlay(servers, base, &[component], &json!({}))?).await?;
    }
    Shell::new(
        &servers.new_dir(&unique_name("crds"))?,
        &servers.kubectl()?,
        cluster.kubeconfig(),
    )
}

/// Returns a command that writes the CRDs of a release.
fn of_release(verb: &str, release: &str) -> String {
    let dir = root().join("tests/stories/installing/crds");
    format!(
        "tar -xJf '{}/releases.tar.xz'; kubectl {verb} -f {release}",
        dir.display()
    )
}

async fn the_crds_of_each_release_are_updated(servers: Arc<Servers>) -> Result<()> {
    let server = servers.own_api_server().await?;
    let cluster = server.cluster();
    let shell = install_roles(&servers, cluster).await?;
    let (revision, mut current) = (json!(REVISION.to_string()), None);
    for line in [
        "muster crds all | kubectl create -f -".to_owned(),
        format!("kubectl annotate crds --all --overwrite {REVISION_ANNOTATION}=0"),
        of_release("replace", "068607a"),
        of_release("replace", "aabc36f6"),
        of_release("replace", "b2d8d8b7"),
        of_release("replace", "4b085c67"),
        of_release("replace", "bd8d7bb3"),
    ] {
        shell.run(&[&line]).await?;
        let mut hub = start(&servers, cluster, "hub").await?;
        let mut agent = start(&servers, cluster, "agent").await?;
        let mut specs = Vec::new();
        for crd in [crds::all(), crds::cluster_sets()].concat() {
            let live = Live::new(cluster.rest(), CRDS, &crd.metadata.name.unwrap_or_default());
            let is_current =
                |it: &Value| it["metadata"]["annotations"][REVISION_ANNOTATION] == revision;
            let found = live.is("be updated", is_current).await;
            specs.push(
                found.map_err(|error| error.context(hub.log() + &agent.log()))?["spec"].take(),
            );
        }
        ensure!(
            *current.get_or_insert_with(|| specs.clone()) == specs,
            "{line}"
        );
        hub.kill().await?;
        agent.kill().await?;
    }
    server.stop().await
}

async fn foreign_newer_edited_and_forbidden_crds_stay(servers: Arc<Servers>) -> Result<()> {
    let server = servers.own_api_server().await?;
    let cluster = server.cluster();
    let shell = install_roles(&servers, cluster)
        .await?
        .with("OCM", "open-cluster-management.io");
    let set = |field: &str, value: &str| {
        let path = format!("/spec/versions/0/schema/openAPIV3Schema/{field}");
        format!(
            "--type json -p '{}'",
            json!([{"op": "add", "path": path, "value": value}])
        )
    };
    let foreign = set(
        "description",
        "ManifestWork represents a manifests workload",
    );
    let only_get = json!([
        {"op": "test", "path": "/rules/0/resourceNames/2", "value": "managedclusters.cluster.OCM"},
        {"op": "copy", "from": "/rules/0", "path": "/rules/2"},
        {"op": "remove", "path": "/rules/0/resourceNames/2"},
        {"op": "replace", "path": "/rules/2/verbs", "value": ["get"]}]);
    shell
        .run(&[
            of_release("create", "aabc36f6"),
            format!("kubectl patch crd manifestworks.work.OCM --field-manager operator {foreign}"),
            format!("kubectl annotate crd manifestworks.work.OCM {REVISION_ANNOTATION}=0"),
            format!(
                "kubectl annotate crd manifestworkreplicasets.work.OCM {REVISION_ANNOTATION}={}",
                REVISION + 1
            ),
            format!("kubectl annotate crd placements.cluster.OCM {REVISION_ANNOTATION}=keep"),
            format!(
                "kubectl patch crd placementdecisions.cluster.OCM {}",
                set("title", "mine")
            ),
            format!("kubectl patch clusterrole muster-hub-crds --type json -p '{only_get}'"),
        ])
        .await?;
    let state = [
        "kubectl get -f aabc36f6 -o jsonpath='{.items[*].metadata.generation} {.items[*].metadata.annotations}'",
    ];
    let before = shell.run(&state).await?;
    let hub = start(&servers, cluster, "hub").await?;
    hub.says("edited by hand").await?;
    hub.says("cannot update resource").await?;
    eventually(LIMIT, "the hub to be ready", || async {
        ensure!(hub.get("/readyz").await?.0 == 200, "{}", hub.log());
        Ok(())
    })
    .await?;
    ensure!(
        hub.log().matches("did not update CRD").count() == 2,
        "{}",
        hub.log()
    );
    ensure!(shell.run(&state).await? == before);
    server.stop().await
}
