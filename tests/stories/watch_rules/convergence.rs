//! Whatever happens to a sink, it ends up with what the rules select.

use std::collections::{BTreeMap, BTreeSet};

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
const APP: &str = "{apiVersion: v1, metadata: {name: app}}";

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
    let root = format!("clusters/{}/", ruled.agent.name());
    let folder = format!("{root}v1/configmaps/{}/", ruled.agent.name());
    ruled.create_rule(&to_git("maps")).await?;
    let mut cluster = BTreeMap::from([("first".to_owned(), "0".to_owned())]);
    ruled.apply(&config_map("first", "0")).await?;
    agrees(&repository, &folder, &cluster).await?;
    let foreign = [
        "README.md".to_owned(),
        "clusters/other/v1/configmaps/a/app.yaml".to_owned(),
        format!("{root}inner/v1/configmaps/lost-0/app.yaml"),
        format!("{folder}notes.txt"),
        format!("{folder}kustomization.yaml"),
    ];
    for file in &foreign {
        repository.push(file, Some(APP))?;
    }
    let first = format!("{folder}first.yaml");
    let own = repository.file_is(&first, |_| true).await?;
    repository.push(&first, Some(&format!("{own}\n---\nkind: Extra\n")))?;
    let moved = folder.replace("v1/configmaps", "apps/v1beta2/deployments") + "web.yaml";
    repository.push(
        &moved,
        Some("{apiVersion: apps/v1beta2, metadata: {name: web}}"),
    )?;
    let mut workloads = to_git("workloads");
    workloads["spec"]["rules"] = json!([{"apiGroups": ["apps"], "resources": ["deployments"]}]);
    ruled.create_rule(&workloads).await?;
    lacks(&repository, &moved).await?;
    narrow_and_delete_a_rule(&ruled, &repository, &root).await?;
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
        push_unselected(&ruled, &repository, &root, seed).await?;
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
        has_only(&repository, &folder, &cluster, &foreign).await?;
    }
    for file in &foreign {
        repository.file_is(file, |it| it == APP).await?;
    }
    repository.file_is(&first, |it| it == own).await?;
    Ok(())
}

/// A rule loses one file with a narrower selector, and the other when it is deleted.
async fn narrow_and_delete_a_rule(
    ruled: &RuleFixture,
    repository: &Repository,
    root: &str,
) -> Result<()> {
    let own = ruled.agent.name();
    let file = |name: &str| format!("{root}v1/namespaces/{name}.yaml");
    let mut spaces = json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "ClusterWatchRule",
        "metadata": {"name": "spaces"},
        "spec": {"destination": "git",
            "rules": [{"resources": ["namespaces"], "scope": "Cluster"}]}});
    ruled
        .kubectl(&["label", "namespace", own, "kept=yes"])
        .await?;
    ruled.apply(&spaces).await?;
    for name in ["default", own] {
        repository.file_is(&file(name), |_| true).await?;
    }
    spaces["spec"]["rules"][0]["labelSelector"] = json!({"matchLabels": {"kept": "yes"}});
    ruled.apply(&spaces).await?;
    lacks(repository, &file("default")).await?;
    repository.file_is(&file(own), |_| true).await?;
    let delete = ["delete", "cwr", "spaces"];
    ruled.agent.spoke().kubectl(&delete).await?.ok()?;
    lacks(repository, &file(own)).await
}

/// Pushes what rules leave that went while the agent was down: the files of a deleted namespace, of an
/// object that exists, and of one without a namespace.
async fn push_unselected(
    ruled: &RuleFixture,
    repository: &Repository,
    root: &str,
    seed: u64,
) -> Result<()> {
    let other = format!("other-{seed}");
    ruled.kubectl(&["create", "namespace", &other]).await?;
    let create = ["-n", &other, "create", "configmap", "app"];
    ruled.agent.spoke().kubectl(&create).await?.ok()?;
    for folder in [
        format!("configmaps/lost-{seed}"),
        format!("configmaps/{other}"),
        "namespaces".to_owned(),
    ] {
        repository.push(&format!("{root}v1/{folder}/app.yaml"), Some(APP))?;
    }
    Ok(())
}

/// Waits until the branch has no files but those of the cluster's objects and the foreign ones.
async fn has_only(
    repository: &Repository,
    folder: &str,
    cluster: &BTreeMap<String, String>,
    foreign: &[String],
) -> Result<()> {
    let own = cluster.keys().map(|name| format!("{folder}{name}.yaml"));
    let expected: BTreeSet<String> = own.chain(foreign.iter().cloned()).collect();
    eventually(LIMIT, "all other files to go", || async {
        let files: BTreeSet<String> = repository.files()?.lines().map(str::to_owned).collect();
        ensure!(files == expected, "{files:?}, not {expected:?}");
        Ok(())
    })
    .await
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
