//! Each artifact is installed outside the checkout as its page says, and runs a rollout.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use muster_testing::free_ports;
use serde_json::json;
use tokio::process::Command;

use super::packages::{self, VERSION, page};
use crate::support::docs::{Shell, root, section};
use crate::support::live::Live;
use crate::support::parts::Part;
use crate::support::postgres::Postgres;
use crate::support::systemd::{Network, Systemd};
use crate::support::typed::typed;
use crate::support::{Servers, Story, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    let stories = once![
        cargo_installs_the_program_from_git,
        the_archive_runs_a_rollout,
        the_page_leads_from_the_debian_package_to_a_fleet,
        the_page_works_with_grpc,
        the_page_works_with_mqtt,
        the_chart_runs_a_hub_on_kubernetes_over_grpc,
        the_chart_runs_an_embedded_hub,
        the_chart_runs_hubs_on_postgres_over_grpc,
        the_tutorial_for_a_hub_without_ocm_can_be_followed,
    ];
    // The first compiles everything, and slows the others down.
    let limit = Duration::from_secs(7200);
    stories
        .into_iter()
        .map(|story| story.within(limit))
        .collect()
}

const GREETING: &str = "kubectl -n hello get configmap greeting -o jsonpath={.data.text}";

async fn bash(servers: &Servers, script: &str) -> Result<String> {
    let mut command = Command::new("bash");
    command
        .args(["-euo", "pipefail", "-c", script])
        .current_dir(servers.new_dir(&unique_name("installed"))?);
    typed(&mut command, script).await
}

async fn cargo_installs_the_program_from_git(servers: Arc<Servers>) -> Result<()> {
    let line = page("From source")?.replace("URL", &format!("'file://{}'", root().display()));
    let script = format!(
        "{line} --profile quick --root . --target-dir target\nrm -r target\nbin/muster demo --once"
    );
    let printed = bash(&servers, &script).await?;
    ensure!(printed.contains("Ready"), "{printed}");
    Ok(())
}

async fn the_archive_runs_a_rollout(servers: Arc<Servers>) -> Result<()> {
    let dist = packages::dist(&servers).await?.display();
    let lines = page("From the archive")?.replace("/usr/local", "local");
    let script = format!(
        "mkdir -p local/bin; ln -s '{dist}'/* .\n{lines}
        tar -xzOf muster-v*.tar.gz LICENSE | grep 'Apache License'
        grep install local/share/man/man1/muster-join.1
        source local/share/bash-completion/completions/muster; complete -p muster
        local/bin/muster demo --once"
    );
    let printed = bash(&servers, &script).await?;
    ensure!(printed.contains("Ready"), "{printed}");
    Ok(())
}

async fn the_page_leads_from_the_debian_package_to_a_fleet(servers: Arc<Servers>) -> Result<()> {
    Box::pin(follow_the_page(&servers, "kube")).await
}

async fn the_page_works_with_grpc(servers: Arc<Servers>) -> Result<()> {
    Box::pin(follow_the_page(&servers, "grpc")).await
}

async fn the_page_works_with_mqtt(servers: Arc<Servers>) -> Result<()> {
    Box::pin(follow_the_page(&servers, "mqtt")).await
}

async fn follow_the_page(servers: &Servers, transport: &str) -> Result<()> {
    let (dist, plane) = (
        packages::dist(servers).await?,
        servers.own_control_plane().await?,
    );
    let node = packages::node(servers, plane.cluster()).await?;
    let files = format!(
        "mkdir -p files/usr/local/bin; cp bin/kubectl files/usr/local/bin; cp -r '{}' files/dist
        kubectl config view --raw --flatten >files/dist/kubeconfig",
        dist.display()
    );
    packages::shell(servers, &node).await?.run(&[files]).await?;
    let machine =
        Systemd::start(&servers.part(Part::Systemd)?, &node.dir, Network::Machine).await?;
    // The machine shares its network with other stories.
    let [api, events, probes] = free_ports();
    let own_ports = format!(
        "sed -i 's/0.0.0.0:6443/127.0.0.1:{api}/; s/0.0.0.0:8.../127.0.0.1:{events}/; \
         1a telemetry.listen = \"127.0.0.1:{probes}\"' hub.toml\ninstall -D"
    );
    let types = async |lines: &str| {
        let lines = lines
            .replace(":9090", &format!(":{probes}"))
            .replace("install -D", &own_ports)
            .replace("hub.example.org", "127.0.0.1")
            .replace("REGISTRY", "registry.example.org")
            .replace("--transport kube", &format!("--transport {transport}"))
            .replace("VERSION", VERSION);
        // Variables last from one call to the next, as in a terminal.
        let script = format!(
            "cd /dist; export KUBECONFIG=/dist/kubeconfig; touch env; . ./env\n{lines}\nexport -p >env"
        );
        machine.run(&script).await
    };
    for heading in ["Install the program", "Start the hub", "Add a cluster"] {
        types(&page(heading)?).await?;
    }
    let agent = node.run("muster-agent").await?;
    types(&page("Ship something")?).await?;
    ensure!(types(GREETING).await? == "hello");
    let upgrade = section("docs/upgrading.md", "The agents")?
        .lines()
        .join("\n");
    types(&upgrade.replace("IMAGE", "REGISTRY/muster:next")).await?;
    types("kubectl -n muster-agent get deployment muster-agent -o wide | grep muster:next").await?;
    agent.stop().await?;
    let said = types(&section("docs/uninstall.md", "An agent")?.lines().join("\n")).await?;
    ensure!(said.contains("delete namespaces muster-agent"), "{said}");
    ensure!(types(GREETING).await? == "hello");

    let process = "systemctl is-active muster-hub; systemctl show -p MainPID muster-hub";
    let before = types(process).await?;
    types(&page("Install the program")?).await?;
    ensure!(types(process).await? != before, "an upgrade kept {before}");
    types("dpkg --purge muster; test -s /var/lib/muster-hub/hub.redb").await?;
    ensure!(types(process).await.is_err(), "the hub still runs");
    machine.stop().await
}

/// The hub borrows the certificate of its API server, and the agent logs in with its pod's token.
async fn the_chart_runs_a_hub_on_kubernetes_over_grpc(servers: Arc<Servers>) -> Result<()> {
    let plane = servers.own_control_plane().await?;
    let node = packages::node(&servers, plane.cluster()).await?;
    let shell = packages::shell(&servers, &node).await?;
    let lines = section("deploy/charts/muster/README.md", "Chart muster")?.lines();
    let register = section("deploy/README.md", "Register a cluster")?;
    shell.save(register.texts("yaml").first().context("no cluster")?)?;
    shell.run(&register.lines()).await?;
    let ([port], account) = (
        free_ports(),
        "/var/run/secrets/kubernetes.io/serviceaccount",
    );
    shell.save(&format!(
        "# agent.toml\ntransport.driver = 'grpc'\n[grpc]\nurl = '127.0.0.1:{port}'\n\
         ca_file = '{account}/ca.crt'\ntoken_file = '{account}/token'"
    ))?;
    let (hub, agent) = (&lines[0], &lines[1]);
    let script = format!(
        "{hub} --set hub.grpc.enabled=true,hub.grpc.tlsSecret=tls,hub.settings.grpc.listen=127.0.0.1:{port}
        tls=$(dirname \"$KUBECONFIG\")/certs/apiserver
        kubectl -n muster-hub create secret tls tls --cert \"$tls.crt\" --key \"$tls.key\"
        {agent} --set agent.works.apps=true,agent.hubKubeconfigSecret= --set-file agent.config=agent.toml
        kubectl -n edge-1 create rolebinding agent --clusterrole cluster-admin --serviceaccount muster-agent:muster-agent"
    );
    shell.run(&[script]).await?;
    let (hub, agent) = (
        node.run("muster-hub").await?,
        node.run("muster-agent").await?,
    );
    shell.run(&[page("Ship something")?]).await?;
    ensure!(shell.run(&[GREETING]).await? == "hello");
    agent.stop().await?;
    hub.stop().await
}

async fn the_chart_runs_an_embedded_hub(servers: Arc<Servers>) -> Result<()> {
    Box::pin(follow_the_chart(&servers, None)).await
}

async fn the_chart_runs_hubs_on_postgres_over_grpc(servers: Arc<Servers>) -> Result<()> {
    let database = servers.postgres().await?;
    Box::pin(follow_the_chart(&servers, Some(&database))).await
}

/// With a database there are two hubs, gRPC and arbitrary users.
async fn follow_the_chart(servers: &Servers, database: Option<&Postgres>) -> Result<()> {
    let plane = servers.own_control_plane().await?;
    let node = packages::node(servers, plane.cluster()).await?;
    let shell = packages::shell(servers, &node)
        .await?
        .with("hub.example.org", "127.0.0.1");
    let lines = section("deploy/charts/muster/README.md", "A hub with its own store")?.lines();
    let [install_hub, token, install_agent] = &lines[..] else {
        bail!("other commands than this story knows: {lines:?}")
    };
    let secret = "kubectl -n muster-hub create secret generic";
    shell.run(&[
        "kubectl create namespace muster-hub; kubectl create namespace muster-agent",
        "kubectl label namespace muster-hub muster-agent pod-security.kubernetes.io/enforce=restricted",
        &format!("{secret} keys --from-literal=keys=$(head -c 32 /dev/urandom | base64)"),
    ]).await?;
    let [api, grpc, https] = free_ports();
    let mut hub_values = vec![format!(
        "encryption.secret=keys,hub.ingress.host=muster.example.org,\
         hub.settings.hub.listen=127.0.0.1:{api},hub.settings.telemetry.https_listen=127.0.0.1:{https}"
    )];
    let mut agent_values = String::new();
    if let Some(database) = database {
        let (address, password) = (database.address(), database.password_file());
        shell
            .run(&[format!(
                "{secret} db --from-literal=url=postgres://muster@{address}/muster --from-file={}",
                password.display()
            )])
            .await?;
        hub_values.push(format!(
            "hub.store=postgres,hub.postgres.secret=db,hub.persistence.accessMode=ReadWriteMany,\
             openshift=true,hub.grpc.enabled=true,hub.settings.grpc.listen=127.0.0.1:{grpc}"
        ));
        agent_values = format!("--set openshift=true,agent.grpc.url=127.0.0.1:{grpc}");
    }
    shell
        .run(&[format!("{install_hub} --set {}", hub_values.join(","))])
        .await?;
    let hub = node.run("muster-hub").await?;
    let token = token.replace(
        "kubectl -n muster-hub exec deployment/muster-hub --",
        &hub.exec(),
    );
    let join = shell.run(&[token]).await?;
    let after = |word| {
        join.split_whitespace()
            .skip_while(|it| *it != word)
            .nth(1)
            .context(word)
    };
    let install_agent = install_agent
        .replace("URL", after("join")?)
        .replace("TOKEN", after("--token")?)
        .replace("CA_DATA", after("--ca-data")?);
    shell
        .run(&[
            format!("{install_agent} {agent_values}"),
            format!("{} /muster kubeconfig >hub.kubeconfig", hub.exec()),
        ])
        .await?;
    let agent = node.run("muster-agent").await?;
    roll_out_in_a_window(&shell, "first").await?;
    let curl = format!("curl -sk -o /dev/null -w '%{{http_code}} ' https://127.0.0.1:{https}/");
    let login = format!("{curl} -u admin:$(cat muster-hub/hub/pki/token)");
    let codes = shell.run(&[curl, login]).await?;
    ensure!(codes == "401 200 ", "{codes}");

    // New pods find the volume and the certificate, and need no token.
    shell
        .run(&[format!(
            "muster token delete {} --kubeconfig hub.kubeconfig",
            after("--token")?
        )])
        .await?;
    agent.stop().await?;
    hub.stop().await?;
    let mut pods = vec![
        node.run("muster-hub").await?,
        node.run("muster-agent").await?,
    ];
    if database.is_some() {
        shell
            .run(&["kubectl -n muster-hub set env deployment/muster-hub \
            MUSTER__{HUB__,GRPC__,TELEMETRY__HTTPS_}LISTEN=127.0.0.1:0"])
            .await?;
        pods.push(node.run("muster-hub").await?);
    }
    roll_out_in_a_window(&shell, "second").await?;
    for pod in pods {
        pod.stop().await?;
    }
    shell.run(&["for role in agent hub; do helm uninstall muster -n muster-$role --cascade foreground --wait; done"]).await?;
    ensure!(shell.run(&[GREETING]).await? == "second");
    let claims = "/api/v1/namespaces/muster-hub/persistentvolumeclaims";
    let claim = Live::new(plane.cluster().rest(), claims, "muster-hub")
        .get()
        .await?;
    ensure!(claim["metadata"]["deletionTimestamp"].is_null(), "{claim}");
    Ok(())
}

/// Gives the set a window that is always open. The image has no files for its zone.
async fn roll_out_in_a_window(shell: &Shell, text: &str) -> Result<()> {
    let window = json!({"start": "00:00", "end": "00:00", "timeZone": "Europe/Berlin"});
    let gates = json!({"spec": {"gates": [{"type": "Window", "before": "*", "window": window}]}});
    shell
        .run(&[
            "export KUBECONFIG=hub.kubeconfig",
            &page("Ship something")?.replace("text=hello", &format!("text={text}")),
            &format!("kubectl patch mwrs hello --type merge -p '{gates}'"),
            "muster rollout status hello --timeout 2m",
        ])
        .await?;
    ensure!(shell.run(&[GREETING]).await? == text);
    Ok(())
}

async fn the_tutorial_for_a_hub_without_ocm_can_be_followed(servers: Arc<Servers>) -> Result<()> {
    let plane = servers.own_control_plane().await?;
    let node = packages::node(&servers, plane.cluster()).await?;
    let shell = packages::shell(&servers, &node)
        .await?
        .with("https://hub.example.org:6443", &plane.cluster().server()?.0);
    let copy = format!("mkdir muster; cp -r '{}/deploy' muster", root().display());
    shell.run(&["kubectl delete crds --all", &copy]).await?;
    let mut pods = Vec::new();
    for (heading, deployment) in [
        ("The hub", Some("muster-hub")),
        ("Register a cluster", None),
        ("Access for an agent", None),
        ("The agent", Some("muster-agent")),
        ("A first rollout", None),
    ] {
        let section = section("deploy/README.md", heading)?;
        for text in section
            .texts("yaml")
            .into_iter()
            .filter(|text| text.starts_with('#'))
        {
            shell.save(text)?;
        }
        shell.run(&section.lines()).await?;
        if let Some(name) = deployment {
            pods.push(node.run(name).await?);
        }
    }
    ensure!(shell.run(&[GREETING]).await? == "hello");
    for pod in pods {
        pod.stop().await?;
    }
    Ok(())
}
