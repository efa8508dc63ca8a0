//! The settings and units of `muster init`, under systemd.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};

use super::fixture::{LIMIT, expect, run};
use crate::support::muster::PROGRAM;
use crate::support::parts::Part;
use crate::support::systemd::{Network, Systemd};
use crate::support::{Servers, Story, eventually, on_free_ports, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_hub_and_an_agent_from_init_run_under_systemd,
        init_replaces_no_file
    ]
}

/// Returns the commands that `muster init` has printed.
fn steps(printed: &str) -> String {
    let steps: Vec<_> = printed
        .lines()
        .filter_map(|line| line.strip_prefix("    "))
        .collect();
    steps.join("\n")
}

async fn a_hub_and_an_agent_from_init_run_under_systemd(servers: Arc<Servers>) -> Result<()> {
    let (program, dir) = (
        servers.part(Part::Systemd)?,
        servers.new_dir(&unique_name("init"))?,
    );
    let (spoke, files) = (servers.own_embedded().await?, dir.join("files/edge"));
    std::fs::create_dir_all(&files)?;
    std::fs::copy(PROGRAM, files.join("muster"))?;
    std::fs::copy(
        spoke.cluster().kubeconfig(),
        files.join("KUBECONFIG_OF_THE_CLUSTER"),
    )?;
    let systemd = Systemd::start(&program, &dir, Network::Machine).await?;
    let types = async |lines: &str| systemd.run(&format!("cd /edge\n{lines}")).await;
    let [api, broker] = on_free_ports(|ports| async move { Ok(ports) }).await?;
    // The machine shares its network with other stories.
    let own_ports = |file: &str| {
        format!(
            "sed -i 's/0.0.0.0:6443/127.0.0.1:{api}/; s/0.0.0.0:8883/127.0.0.1:{broker}/; 1a telemetry.listen = \"127.0.0.1:0\"' {file}"
        )
    };

    types("install -D muster /usr/local/bin/muster").await?;
    let hub = steps(&types("printf 'hub\\nmachine\\nmqtt\\nlocalhost\\n' | muster init").await?);
    let (start, token) = hub.rsplit_once('\n').context("no steps")?;
    let (start, team) = start.rsplit_once('\n').context("no steps")?;
    types(&format!("{}\n{start}", own_ports("hub.toml"))).await?;
    eventually(LIMIT, team, || types(team)).await?;
    let token = format!("{token} --auto-accept");
    let join = eventually(LIMIT, "a token", || types(&token)).await?;
    ensure!(
        join.contains(&format!(
            "https://localhost:{api} --mqtt localhost:{broker}"
        )),
        "{join}"
    );

    let init = format!(
        "muster init agent --on machine --transport mqtt --name edge-1 --broker localhost:{broker}"
    );
    let agent = steps(&types(&init).await?).replace("muster join …", join.trim());
    types(&format!("{}\n{agent}", own_ports("agent.toml"))).await?;
    let available = "muster check hub --config /etc/muster/hub.toml | grep '1 of 1 report'";
    let logged = "journalctl -u muster-hub | grep 'client admitted.*edge-1'";
    for check in [available, logged] {
        if let Err(error) = eventually(LIMIT, check, || types(check)).await {
            return Err(error.context(types("journalctl -u 'muster-*'").await?));
        }
    }
    let verified =
        types("systemd-analyze verify muster-hub.service muster-agent.service 2>&1").await?;
    ensure!(verified.is_empty(), "{verified}");
    systemd.stop().await
}

async fn init_replaces_no_file(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("init"))?;
    std::fs::write(dir.join("muster-hub.service"), "mine")?;
    let init = format!(
        "init hub --on machine --transport kube --dir {}",
        dir.display()
    );
    expect(run(&init).await?, 1, "pass --host")?;
    expect(
        run(&format!("{init} --host hub")).await?,
        1,
        "muster-hub.service exists",
    )?;
    ensure!(!dir.join("hub.toml").exists());
    Ok(())
}
