//! Whatever happens to a sink, it ends up with what the cluster has.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use super::fixtures::{RuleFixture, config_map, rule};
use super::repository::Repository;
use super::restarts::flags;
use crate::support::knobs::number;
use crate::support::live::LIMIT;
use crate::support::own_process::OwnProcess;
use crate::support::{Story, World, eventually, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    on_embedded![
        a_repository_ends_up_with_the_cluster_after_any_faults,
        a_log_follows_its_path_and_a_namespace_to_its_end,
    ]
}

const OBJECTS: u32 = 8;
const STEPS: u32 = 16;
const APP: &str = "metadata: {name: app}";

fn to_git(name: &str) -> Value {
    let mut rule = rule(name, &["configmaps"]);
    rule["spec"]["destination"] = json!("git");
    rule
}

/// Each round changes objects, rules, the branch and the agent's state while the agent is up or down.
async fn a_repository_ends_up_with_the_cluster_after_any_faults(world: World) -> Result<()> {
    let dir = world.dir(&unique_name("converging"))?;
    let (repository, state) = (Repository::new(&dir, "git")?, dir.join("state"));
    let settings = format!(
        "{}[rules]\ndata_dir = '{}'\n",
        repository.settings(),
        state.display()
    );
    let mut ruled = RuleFixture::with(&world, &settings).await?;
    let folder = format!("clusters/{0}/v1/configmaps/{0}/", ruled.agent.name());
    ruled.create_rule(&to_git("maps")).await?;
    let mut cluster = BTreeMap::from([("first".to_owned(), "0".to_owned())]);
    ruled.apply(&config_map("first", "0")).await?;
    agrees(&repository, &folder, &cluster).await?;
    let foreign = [
        "README.md".to_owned(),
        "clusters/other/v1/configmaps/a/b.yaml".to_owned(),
        format!("{folder}notes.txt"),
        format!("{folder}kustomization.yaml"),
    ];
    for file in &foreign {
        repository.push(file, Some("theirs"))?;
    }
    let first = format!("{folder}first.yaml");
    let own = repository.file_is(&first, |_| true).await?;
    repository.push(&first, Some(&format!("{own}\n---\nkind: Extra\n")))?;
    let moved = folder.replace("v1/configmaps", "apps/v1beta2/deployments") + "web.yaml";
    repository.push(&moved, Some("metadata: {name: web}"))?;
    let mut workloads = to_git("workloads");
    workloads["spec"]["rules"] = json!([{"apiGroups": ["apps"], "resources": ["deployments"]}]);
    ruled.create_rule(&workloads).await?;
    lacks(&repository, &moved).await?;
    let root = format!("clusters/{}/", ruled.agent.name());
    let unselected = push_unselected(&ruled, &repository, &root).await?;
    for seed in 0..number("MUSTER_SINK_ROUNDS", 4) {
        let mut rng = StdRng::seed_from_u64(seed);
        let killed_at = rng.random_range(0..STEPS);
        for step in 0..STEPS {
            if step == killed_at {
                ruled.agent.kill().await?;
            }
            let (name, value) = (
                format!("map-{}", rng.random_range(0..OBJECTS)),
                format!("{seed}-{step}"),
            );
            let edited = config_map(&name, "edited").to_string();
            let push = async |text| {
                let file = format!("{folder}{name}.yaml");
                eventually(LIMIT, "the push", || async { repository.push(&file, text) }).await
            };
            match rng.random_range(0..10) {
                0..4 => {
                    ruled.apply(&config_map(&name, &value)).await?;
                    cluster.insert(name, value);
                }
                4..6 => {
                    ruled
                        .kubectl(&["delete", "cm", &name, "--ignore-not-found"])
                        .await?;
                    cluster.remove(&name);
                }
                6 => push(None).await?,
                7 => push(Some(&edited)).await?,
                8 => ruled.apply(&to_git("more")).await?,
                _ => drop(
                    ruled
                        .kubectl(&["delete", "wr", "more", "--ignore-not-found"])
                        .await?,
                ),
            }
        }
        let lost = lose_namespaces(&ruled, &repository, &root, seed).await?;
        if seed % 2 == 1 {
            std::fs::remove_dir_all(&state)?;
        }
        if seed % 4 == 2 {
            // Another leader takes over, with a state of its own. The next round finds the old state.
            let file = dir.join("successor.toml");
            std::fs::write(&file, repository.settings())?;
            let mut successor = OwnProcess::agent(&[], &flags(&ruled, &file), |it| it)?;
            successor.says("acquired the lease").await?;
            agrees(&repository, &folder, &cluster).await?;
            successor.terminate().await?;
            successor.ended().await?;
        }
        ruled.agent.run().await?;
        agrees(&repository, &folder, &cluster).await?;
        for file in &lost {
            lacks(&repository, file).await?;
        }
    }
    for file in &unselected {
        repository.file_is(file, |it| it == APP).await?;
    }
    for file in &foreign {
        repository.file_is(file, |it| it == "theirs").await?;
    }
    repository.file_is(&first, |it| it == own).await?;
    Ok(())
}

/// Returns the files that two WatchRules leave, which went with their namespaces while the agent was
/// down. One of those namespaces exists again.
async fn lose_namespaces(
    ruled: &RuleFixture,
    repository: &Repository,
    root: &str,
    seed: u64,
) -> Result<[String; 2]> {
    let namespaces = [format!("lost-{seed}"), format!("again-{seed}")];
    let create = ["create", "namespace", &namespaces[1]];
    ruled.kubectl(&create).await?;
    let files = namespaces.map(|it| format!("{root}v1/configmaps/{it}/app.yaml"));
    for file in &files {
        repository.push(file, Some(APP))?;
    }
    Ok(files)
}

/// One file is of an object that exists, and the other of a cluster whose folder is inside `root`.
async fn push_unselected(
    ruled: &RuleFixture,
    repository: &Repository,
    root: &str,
) -> Result<[String; 2]> {
    let create = ["-n", "default", "create", "configmap", "app"];
    ruled.agent.spoke().kubectl(&create).await?.ok()?;
    let folders = ["v1/configmaps/default", "inner/v1/configmaps/lost-0"];
    let files = folders.map(|it| format!("{root}{it}/app.yaml"));
    for file in &files {
        let push = || async { repository.push(file, Some(APP)) };
        eventually(LIMIT, "the push", push).await?;
    }
    Ok(files)
}

async fn lacks(repository: &Repository, file: &str) -> Result<()> {
    eventually(LIMIT, &format!("{file} to go"), || async {
        ensure!(!repository.files()?.contains(file), "it is there");
        Ok(())
    })
    .await
}

async fn agrees(
    repository: &Repository,
    folder: &str,
    cluster: &BTreeMap<String, String>,
) -> Result<()> {
    eventually(
        LIMIT,
        "the repository to have the cluster's objects",
        || async {
            let mut stored = BTreeMap::new();
            for file in repository.files()?.lines() {
                if let Some(name) = file
                    .strip_prefix(folder)
                    .and_then(|it| it.strip_suffix(".yaml"))
                    .filter(|it| *it != "kustomization")
                {
                    let object: Value = serde_saphyr::from_str(
                        &repository.git(&["show", &format!("main:{file}")])?,
                    )?;
                    stored.insert(
                        name.to_owned(),
                        object["data"]["a"].as_str().unwrap_or_default().to_owned(),
                    );
                }
            }
            ensure!(stored == *cluster, "{stored:?}, not {cluster:?}");
            Ok(())
        },
    )
    .await
}

async fn a_log_follows_its_path_and_a_namespace_to_its_end(world: World) -> Result<()> {
    let ruled = RuleFixture::new(&world).await?;
    ruled.create_rule(&rule("maps", &["configmaps"])).await?;
    ruled.apply(&config_map("slow", "1")).await?;
    ruled.reports_that("slow", &["CREATE slow 1"]).await?;
    std::fs::rename(&ruled.file, ruled.file.with_extension("moved"))?;
    ruled.apply(&config_map("slow", "2")).await?;
    ruled.reports_that("slow", &["UPDATE slow 2"]).await?;

    // This server has no namespace controller. The story takes its part, and deletes the rule first.
    let (name, spoke) = (ruled.agent.name(), ruled.agent.spoke());
    let delete = ["delete", "namespace", name, "--wait=false"];
    spoke.kubectl(&delete).await?.ok()?;
    ruled.kubectl(&["delete", "wr", "maps"]).await?;
    // That is longer than the agent takes to drop the watch of a deleted rule.
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    ruled.kubectl(&["delete", "cm", "slow"]).await?;
    ruled
        .reports_that("slow", &["UPDATE slow 2", "DELETE slow -"])
        .await?;

    let path = format!("/api/v1/namespaces/{name}");
    let mut namespace = spoke.rest().get(&path).await?.ok()?;
    namespace["spec"]["finalizers"] = json!([]);
    let finalize = format!("{path}/finalize");
    spoke.rest().put(&finalize, &namespace).await?.ok()?;
    ruled.metrics_are(&[("muster_watches_open", "", 0.0)]).await
}
