//! From the installation to the uninstall, while clients call the applications.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::images::{self, FAILING, FIRST, SECOND};
use super::site::{CHART, CHART_PAGE, ON_HUB, OwnStore, Site};
use crate::stories::containers::app::{self, GOOD};
use crate::stories::containers::client::Client;
use crate::stories::installing::packages::{self, VERSION, page};
use crate::support::docs::{root, section};
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::documents;
use crate::support::{Servers, Story, eventually};

/// The release that `MUSTER_EARLIER` is built from.
const EARLIER: &str = "bd8d7bb3";
const STORY_LIMIT: Duration = Duration::from_secs(1800);

pub(super) fn stories() -> Vec<Story> {
    let stories = once![a_fleet_is_installed_shared_upgraded_and_removed];
    stories
        .into_iter()
        .map(|it| it.within(STORY_LIMIT))
        .collect()
}

pub(super) fn slow_stories() -> Vec<Story> {
    let stories = once![the_artifacts_upgrade_a_fleet_of_the_last_release];
    stories
        .into_iter()
        .map(|it| it.within(STORY_LIMIT))
        .collect()
}

/// What a user has of a release.
struct Release {
    chart: String,
    tag: &'static str,
    /// A line that puts its program on the `PATH`.
    program: String,
}

impl Release {
    fn under_test(tag: &'static str) -> Self {
        Self {
            chart: CHART.to_owned(),
            tag,
            program: String::new(),
        }
    }
}

async fn a_fleet_is_installed_shared_upgraded_and_removed(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers).await?;
    let (first, second) = (Release::under_test(FIRST), Release::under_test(SECOND));
    install(&site, &first).await?;
    let said = join(&site, &first).await?;
    ensure!(said.contains("works may contain"), "{said}");
    let checks = section("docs/troubleshooting.md", "Checking an installation")?
        .lines()
        .join("\n");
    let in_pod = checks.lines().find(|it| it.starts_with("kubectl"));
    let said = site.run(&[in_pod.context("no command")?]).await?;
    ensure!(said.contains("edge-1: hub rights"), "{said}");
    let client = share(&site, &first).await?;
    upgrade_agent(&site, &second).await?;
    survive_a_bad_agent(&site, &second).await?;
    upgrade_hub(&site, &second).await?;
    uninstall(site, &second, &[client]).await
}

async fn the_artifacts_upgrade_a_fleet_of_the_last_release(servers: Arc<Servers>) -> Result<()> {
    let program = std::env::var_os("MUSTER_EARLIER").context("MUSTER_EARLIER is not set")?;
    let (program, dist) = (PathBuf::from(program), packages::dist(&servers).await?);
    let site = Site::start(&servers).await?;
    site.node
        .load(&images::of(&servers, &program, &[EARLIER]).await?)
        .await?;
    let import = page("Without a registry")?;
    ensure!(
        import == "ctr --namespace k8s.io images import muster-v*.oci.tar",
        "{import}"
    );
    let archive = format!("muster-v{VERSION}-linux-{}.oci.tar", std::env::consts::ARCH);
    site.node.load(&dist.join(archive)).await?;
    site.run(&[
        format!(
            "mkdir earlier packaged; ln -s '{}' earlier/muster",
            program.display()
        ),
        format!(
            "git -C '{}' archive {EARLIER} {CHART} | tar -x -C earlier",
            root().display()
        ),
        format!(
            "tar -xzf '{}'/muster-v*.tar.gz -C packaged muster",
            dist.display()
        ),
    ])
    .await?;
    let earlier = Release {
        chart: format!("earlier/{CHART}"),
        tag: EARLIER,
        program: "PATH=$PWD/earlier:$PATH".to_owned(),
    };
    let packaged = Release {
        chart: format!("'{}/muster-{VERSION}.tgz'", dist.display()),
        tag: VERSION,
        program: "PATH=$PWD/packaged:$PATH".to_owned(),
    };

    install(&site, &earlier).await?;
    join(&site, &earlier).await?;
    let first_client = site.ship(&format!("{ON_HUB}; {}", earlier.program)).await?;
    upgrade_hub(&site, &packaged).await?;
    upgrade_agent(&site, &packaged).await?;
    // The page on upgrading asks for the new roles.
    join(&site, &packaged).await?;
    let team_client = share(&site, &packaged).await?;
    survive_a_bad_agent(&site, &packaged).await?;
    uninstall(site, &packaged, &[first_client, team_client]).await
}

async fn install(site: &Site, release: &Release) -> Result<()> {
    let line = OwnStore::read()?.install_hub.replace(CHART, &release.chart);
    site.run(&[format!("{line} --set image.tag={}", release.tag)])
        .await?;
    site.provide_for_hub("api").await
}

/// Returns what the command says.
async fn join(site: &Site, release: &Release) -> Result<String> {
    let lines = page("Add a cluster")?;
    let join = lines.lines().find(|it| it.starts_with("$join"));
    let join = join.context("no command")?.replace("VERSION", release.tag);
    let said = site
        .run(&[
            release.program.clone(),
            format!("join=$({})", OwnStore::read()?.token),
            format!("{join} --label tier=canary --with executors 2>&1"),
        ])
        .await?;
    site.is_running("agent").await?;
    Ok(said)
}

/// Creates a team, whose member ships an application and cannot ship a privileged pod.
async fn share(site: &Site, release: &Release) -> Result<Client> {
    let lines = section("docs/teams.md", "Create a team")?
        .lines()
        .join("\n");
    // The page advises this first.
    let open = "muster team create default --cluster-set global --no-executor";
    site.run(&[ON_HUB, &release.program, open, &lines]).await?;
    let client = Client::start(site.node.cluster(), "shop").await?;

    let mut pod = app::good().swap_remove(0)["spec"]["template"].take();
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod["metadata"] = serde_json::json!({"name": "escape"});
    pod["spec"]["hostPID"] = true.into();
    std::fs::write(site.dir.join("escape.yaml"), documents(&[pod]))?;
    let said = site
        .run(&[
            "export KUBECONFIG=ann.kubeconfig",
            &release.program,
            "muster diff web -f web.yaml",
            "muster apply escape -f escape.yaml --all-clusters",
        ])
        .await?;
    eventually(LIMIT, "the refusal", || async {
        let explain = "muster explain mwrs escape --kubeconfig ann.kubeconfig";
        let cause = site.shell.run(&[explain]).await?;
        ensure!(cause.contains("violates PodSecurity"), "{said}{cause}");
        Ok(())
    })
    .await?;
    let delete = "muster delete escape --wait --kubeconfig ann.kubeconfig";
    site.run(&[delete]).await?;
    Ok(client)
}

fn upgrade_command(tag: &str) -> Result<String> {
    let lines = section("docs/upgrading.md", "The agents")?.lines();
    let line = lines.first().context("no command")?;
    let line = line.replace("IMAGE", &format!("localhost/muster:{tag}"));
    // The failing image has to fail within it.
    let probation = if tag == FAILING { "60s" } else { "5s" };
    Ok(format!("{line} --probation {probation}"))
}

/// Waits until the agent has one pod, checks its image, and returns it.
async fn only_agent(site: &Site, tag: &str) -> Result<Value> {
    let rest = site.node.cluster().rest();
    let pod = eventually(LIMIT, "one pod of the agent", || async {
        let mut pods = rest
            .get("/api/v1/namespaces/muster-agent/pods")
            .await?
            .ok()?;
        let pods = pods["items"].as_array_mut().context("no list")?;
        ensure!(pods.len() == 1, "{} pods", pods.len());
        Ok(pods.remove(0))
    })
    .await?;
    let image = &pod["spec"]["containers"][0]["image"];
    ensure!(*image == format!("localhost/muster:{tag}"), "{image}");
    Ok(pod)
}

/// Checks that a new spec reaches the cluster.
async fn delivers(site: &Site, release: &Release, text: &str) -> Result<()> {
    let lines = page("Ship something")?.replace("text=hello", &format!("text={text}"));
    let lines = lines
        .replace("apply hello", "apply greeting")
        .replace("namespace hello", "namespace greeting");
    site.run(&[ON_HUB, &release.program, &lines]).await?;
    let maps = "/api/v1/namespaces/greeting/configmaps";
    let map = Live::new(site.node.cluster().rest(), maps, "greeting")
        .get()
        .await?;
    ensure!(map["data"]["text"] == text, "{map}");
    Ok(())
}

async fn upgrade_agent(site: &Site, release: &Release) -> Result<()> {
    site.run(&[ON_HUB, &release.program, &upgrade_command(release.tag)?])
        .await?;
    only_agent(site, release.tag).await?;
    delivers(site, release, "new-agent").await
}

async fn survive_a_bad_agent(site: &Site, release: &Release) -> Result<()> {
    let before = only_agent(site, release.tag).await?;
    let upgrade = format!("{} 2>&1 && exit 1 || [ $? = 3 ]", upgrade_command(FAILING)?);
    let said = site.run(&[ON_HUB, &release.program, &upgrade]).await?;
    ensure!(
        said.contains("rolled back") && said.contains("container muster exited with code"),
        "{said}"
    );
    let after = only_agent(site, release.tag).await?;
    ensure!(
        after["metadata"]["uid"] == before["metadata"]["uid"],
        "the old pod was replaced"
    );
    delivers(site, release, "old-agent").await
}

async fn upgrade_hub(site: &Site, release: &Release) -> Result<()> {
    let line = section(CHART_PAGE, "Upgrading")?.lines().join("\n");
    let line = line
        .replace(CHART, &release.chart)
        .replace("VERSION", release.tag);
    site.run(&[line]).await?;
    site.is_running("hub").await?;
    let pod = "kubectl -n muster-hub get pods -o jsonpath='{.items[*].spec.containers[0].image} \
               {.items[*].status.containerStatuses[0].restartCount}'";
    let pod = site.run(&[pod]).await?;
    ensure!(
        pod == format!("localhost/muster:{} 0", release.tag),
        "{pod}"
    );
    // kube-proxy learns of the new pod a moment after it is ready.
    let reach = [ON_HUB, "kubectl --request-timeout 2s get mwrs"];
    eventually(LIMIT, "the hub's Service", || site.shell.run(&reach)).await?;
    delivers(site, release, "new-hub").await
}

async fn uninstall(site: Site, release: &Release, clients: &[Client]) -> Result<()> {
    let [agent, hub] = ["An agent", "The hub"].map(|it| section("docs/uninstall.md", it));
    site.run(&[release.program.clone(), agent?.lines().join("\n")])
        .await?;
    site.run(&[
        ON_HUB,
        &release.program,
        "muster detach edge-1 --revoke --timeout 2m",
    ])
    .await?;
    site.run(&[release.program.clone(), hub?.lines().join("\n")])
        .await?;
    site.run(&["helm uninstall muster -n muster-hub"]).await?;
    eventually(LIMIT, "muster to be gone", || async {
        let list = "kubectl get pods,crds,clusterroles,clusterrolebindings -A -o name";
        let all = site.shell.run(&[list]).await?;
        let is_ours = |it: &&str| it.contains("muster") || it.contains("open-cluster-management");
        let left: Vec<_> = all.lines().filter(is_ours).collect();
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    })
    .await?;
    for client in clients {
        let answers = client.answers_until(GOOD).await?;
        ensure!(answers.lines().all(|it| it == GOOD), "{answers}");
    }
    site.node.stop().await
}
