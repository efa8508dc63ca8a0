//! The recipes for a CI pipeline, and for Flux and Argo CD. A script next to this file follows each
//! page, and calls the commands of a section as a function that is named after the heading.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use muster_pki::Key;
use muster_pki::jwt::Signer;
use serde_json::json;

use crate::stories::rollouts::rollout::Fleet;
use crate::support::docs::{Shell, root, section, sections};
use crate::support::muster::{Muster, hub_kubeconfig};
use crate::support::parts::Part;
use crate::support::{Servers, Story, World, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    let mut stories = on_each_backend![flux_and_argo_cd_follow_a_set];
    let chain = once![a_pipeline_ships_the_applications_of_a_chain];
    stories.extend(
        chain
            .into_iter()
            .map(|it| it.within(Duration::from_secs(1200))),
    );
    stories
}

const CLUSTERS: &str = "\
    [[clusters]]\nname = 'edge-1'\nsimulated = true\nlabels = { env = 'prod', tier = 'canary' }\n\
    [[clusters]]\nname = 'edge-2'\nsimulated = true\nlabels = { env = 'prod' }";

/// Saves the files of `docs/NAME.md`, and runs `NAME.sh` after the lines of `setup`.
async fn follow(shell: &Shell, name: &str, setup: &[String]) -> Result<()> {
    let mut script = setup.to_vec();
    for section in sections(&format!("docs/{name}.md"))? {
        for text in section.texts("yaml") {
            if text.starts_with("# ") {
                shell.save(text)?;
            }
        }
        let commands = section.lines().join("\n");
        if !commands.is_empty() {
            let function = section.heading.to_lowercase().replace(' ', "_");
            script.push(format!("{function}() {{\n{commands}\n}}"));
        }
    }
    let here = root().join("tests/stories/recipes");
    for file in ["common", name] {
        script.push(format!("source '{}/{file}.sh'", here.display()));
    }
    shell.run(&script).await?;
    Ok(())
}

async fn flux_and_argo_cd_follow_a_set(world: World) -> Result<()> {
    let clients = world.part(Part::GoClients)?;
    let dir = world.dir(&unique_name("gitops"))?;
    let fleet = Fleet::on(&world, CLUSTERS).await?;
    let shell = Shell::new(&dir, &world.kubectl()?, &fleet.hub)?;
    let setup = [
        format!("GO_CLIENTS='{}'", clients.display()),
        format!("ln -s '{}' deploy", root().join("deploy").display()),
    ];
    follow(&shell, "gitops", &setup).await?;
    fleet.muster.kill().await
}

async fn a_pipeline_ships_the_applications_of_a_chain(servers: Arc<Servers>) -> Result<()> {
    const ISSUER: &str = "https://token.actions.githubusercontent.com";
    const STORES: usize = 100;
    const AUDIENCE: &str = "hub.example.org";
    let helm = servers.part(Part::Helm)?;
    let dir = servers.new_dir(&unique_name("pipeline"))?;
    let provider = Signer::new(&Key::generate()?)?;
    let keys = dir.join("keys.json");
    std::fs::write(&keys, provider.jwks().to_string())?;
    // curl reads GitHub's answers from files, whose names end like the page's request.
    std::fs::create_dir(dir.join("tokens"))?;
    for (name, subject) in [
        ("main", "repo:acme/shop:ref:refs/heads/main"),
        ("pull-request", "repo:acme/shop:pull_request"),
        ("other-repository", "repo:acme/other:pull_request"),
    ] {
        let claims = json!({"iss": ISSUER, "aud": AUDIENCE, "sub": subject, "repository_owner": "acme",
            "exp": Timestamp::now().as_second() + 3600});
        let answer = json!({"value": provider.sign(&claims)?});
        let file = dir.join(format!("tokens/{name}&audience={AUDIENCE}"));
        std::fs::write(file, answer.to_string())?;
    }

    let page = |heading| section("docs/ci.md", heading);
    let shown = page("The workflow")?.texts("text").concat();
    std::fs::write(dir.join("shown.txt"), shown)?;
    let trust = page("Let the hub trust the pipeline")?;
    let settings = trust.texts("toml").concat();
    let url = format!("url = \"{ISSUER}\"");
    ensure!(settings.contains(&url), "{settings}");
    let settings = settings.replace(&url, &format!("{url}\njwks = '{}'", keys.display()));

    let data = dir.join("data");
    let store = |number| {
        let size = if number % 20 == 0 { "large" } else { "small" };
        format!(
            "[[clusters]]\nname = 'store-{number:03}'\nsimulated = true\n\
             labels = {{ env = 'prod', size = '{size}' }}\n"
        )
    };
    let stores: String = (1..=STORES).map(store).collect();
    let settings = format!(
        "hub.listen = 'HUB'\nhub.data_dir = '{}'\nsimulator.pace = '50ms'\n{settings}\n{stores}",
        data.display()
    );
    let muster = Muster::start(&dir, "run", &settings).await?;
    let shell = Shell::new(&dir, &servers.kubectl()?, &hub_kubeconfig(&data))?;
    std::os::unix::fs::symlink(helm, dir.join("bin/helm"))?;
    follow(&shell, "ci", &[]).await?;
    muster.kill().await
}
