//! A real kube-apiserver as the hub, and another one as the spoke.

use std::sync::Arc;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use muster_pki::{Authority, SigningRequest};
use serde_json::json;

use super::fixture::{AVAILABLE, CLUSTERS, Hub, REQUESTS, answers, words, works};
use crate::support::own_process::OwnProcess;
use crate::support::{Servers, Story, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![a_cluster_joins_a_real_hub_and_leaves_its_objects_running]
}

async fn a_cluster_joins_a_real_hub_and_leaves_its_objects_running(
    servers: Arc<Servers>,
) -> Result<()> {
    let (dir, authority) = (
        servers.new_dir(&unique_name("joining"))?,
        Authority::generate()?,
    );
    std::fs::write(dir.join("clients.crt"), authority.pem())?;
    let flags = [
        format!("--client-ca-file={}/clients.crt", dir.display()),
        "--enable-bootstrap-token-auth".to_owned(),
    ];
    let api = servers.own_api_server().await?.restart_with(&flags).await?;
    let spoke = servers.own_api_server().await?;
    let kubeconfig = api.cluster().kubeconfig().to_owned();
    let settings = format!(
        "hub.api = \"kubeconfig\"\nhub.kubeconfig = \"{}\"\nregistration.controller = true",
        kubeconfig.display()
    );
    let hub = Hub::with_settings(kubeconfig, dir, &settings).await?;
    answers(&hub.rest, CLUSTERS, 200).await?;

    let flags = hub.join_flags(&hub.token("").await?, "edge-1", "edge-1");
    let agent = OwnProcess::of_role(
        "join",
        &words(&format!(
            "{flags} --kubeconfig {}",
            spoke.cluster().kubeconfig().display()
        )),
    )?;
    let accept = agent.says("waiting for the hub to run: muster ").await?;
    hub.run(&accept, 0, "approved").await?;
    // What kube-controller-manager would do.
    let path = format!(
        "{REQUESTS}/{}",
        accept.rsplit(' ').next().context("no request")?
    );
    let request = hub.rest.get(&path).await?.ok()?;
    let request = SigningRequest::parse(
        &STANDARD.decode(request["spec"]["request"].as_str().context("no PEM")?)?,
    )?;
    let (now, hour) = (Timestamp::now(), SignedDuration::from_hours(1));
    let status = json!({"status": {"certificate": STANDARD.encode(authority.issue(&request, now - hour..now + hour)?)}});
    hub.rest
        .merge_patch(&format!("{path}/status"), &status)
        .await?
        .ok()?;

    hub.shows("edge-1", AVAILABLE, "True")
        .await
        .with_context(|| agent.log())?;
    hub.has_taints("edge-1", &[]).await?;
    hub.deliver("edge-1", "kept").await?;
    let own = hub.as_agent("edge-1").await?;
    answers(&own, &works("default"), 403).await?;
    hub.run("detach edge-1 --orphan", 0, "detached").await?;
    answers(&own, &works("edge-1"), 403).await?;
    spoke
        .cluster()
        .rest()
        .get("/api/v1/namespaces/default/configmaps/kept")
        .await?
        .ok()?;
    spoke.stop().await?;
    api.stop().await
}
