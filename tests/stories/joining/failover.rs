//! An agent with several hubs, and one whose credentials stop working.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};

use super::fixture::{AVAILABLE, Hub, LIMIT, words};
use crate::support::own_process::OwnProcess;
use crate::support::{Rest, Servers, Story, client_of, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        an_agent_leaves_a_hub_that_denies_it_or_is_gone,
        an_agent_joins_again_after_its_certificate_has_expired
    ]
}

/// Writes a bootstrap kubeconfig, and returns its path.
async fn bootstrap(hub: &Hub) -> Result<String> {
    let file = hub.dir.join("bootstrap");
    std::fs::write(
        &file,
        hub.run("token create --auto-accept --print-kubeconfig", 0, "")
            .await?,
    )?;
    Ok(file.display().to_string())
}

/// Writes the settings of an agent, and returns its flags.
async fn agent_of(hub: &Hub, more: &str) -> Result<Vec<String>> {
    let (dir, bootstrap) = (hub.dir.display(), bootstrap(hub).await?);
    let settings = format!(
        "transport.driver = \"kube\"\nclusters = [{{ name = \"a\", simulated = true }}]\n\
         agent.terminate_on_files = [\"{bootstrap}\"]\n\
         [registration]\ndir = \"{dir}/agent\"\nbootstrap_kubeconfig = \"{bootstrap}\"\n{more}"
    );
    std::fs::write(hub.dir.join("agent.toml"), settings)?;
    Ok(words(&format!("--config {dir}/agent.toml")))
}

async fn an_agent_leaves_a_hub_that_denies_it_or_is_gone(servers: Arc<Servers>) -> Result<()> {
    let start = || Box::pin(Hub::start(&servers, ""));
    let (first, mut second, third) = (start().await?, start().await?, start().await?);
    let others = [bootstrap(&second).await?, bootstrap(&third).await?];
    let flags = agent_of(
        &first,
        &format!("fallback_kubeconfigs = {others:?}\nhub_timeout = \"10s\""),
    )
    .await?;
    let serve = async |hub: &Hub| {
        let agent = OwnProcess::of_role("agent", &flags)?;
        hub.shows("a", AVAILABLE, "True")
            .await
            .with_context(|| agent.log())?;
        hub.deliver("a", "web").await.map(|()| agent)
    };
    let mut agent = serve(&first).await?;
    first.set_accepted("a", false).await?;
    ensure!(agent.ended().await?.code() == Some(1));
    agent.says("switched to another hub").await?;

    let mut agent = serve(&second).await?;
    second.process.kill().await?;
    agent.ended().await?;
    serve(&third).await.map(drop)
}

async fn an_agent_joins_again_after_its_certificate_has_expired(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(&servers, "auth.certificate_lifetime = \"20s\"").await?;
    let flags = agent_of(&hub, "").await?;
    let mut agent = OwnProcess::of_role("agent", &flags)?;
    hub.shows("a", AVAILABLE, "True").await?;
    // A new bootstrap kubeconfig stops the agent.
    bootstrap(&hub).await?;
    ensure!(agent.ended().await?.success());

    let old = Rest::new(client_of(&hub.dir.join("agent/a/kubeconfig")).await?);
    eventually(LIMIT, "the certificate to expire", || async {
        ensure!(!old.get("/api").await.is_ok_and(|answer| answer.code == 200));
        Ok(())
    })
    .await?;
    let agent = OwnProcess::of_role("agent", &flags)?;
    agent.says("waiting for the hub to accept").await?;
    let request = agent.says("--request ").await?;
    hub.run(
        &format!(
            "accept a --request {}",
            request.split('"').next().unwrap_or_default()
        ),
        0,
        "approved",
    )
    .await?;
    hub.deliver("a", "web").await
}
