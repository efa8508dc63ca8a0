//! Applications as their makers publish them, from the folder that `MUSTER_APPLICATIONS` names.
//!
//! Its files are `NAME-VERSION.yaml`, or the same with `.xz`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, stream};
use muster_yaml::documents;
use serde_json::Value;
use tokio::process::Command;

use super::fixture::{delivered, existing, has, idle_writes};
use crate::support::bed::{Bed, Setup};
use crate::support::live::LIMIT;
use crate::support::manifests::object;
use crate::support::{Servers, Story, eventually, kubectl_at, pods};

const VARIABLE: &str = "MUSTER_APPLICATIONS";
const IDLE: Duration = Duration::from_secs(60);
/// The agent writes the counts of the repeated Events of an install within this time.
const EVENT_FLUSH: Duration = Duration::from_secs(11);
const IMAGE: &str = "/spec/template/spec/containers/0/image";
const STEPS: [&str; 6] = [
    "install",
    "idle writes",
    "upgrade",
    "broken",
    "delete",
    "takeover",
];

pub(super) fn stories() -> Vec<Story> {
    let stories = once![each_installs_rests_upgrades_rolls_back_and_goes].into_iter();
    let stories = stories.filter(|_| std::env::var_os(VARIABLE).is_some());
    let limit = Duration::from_secs(3600);
    stories.map(|story| story.within(limit)).collect()
}

/// Returns the files of each application, oldest first.
fn applications() -> Result<BTreeMap<String, Vec<PathBuf>>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(std::env::var(VARIABLE)?)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let stem = name.trim_end_matches(".xz").strip_suffix(".yaml");
        if let Some((name, version)) = stem.and_then(|it| it.rsplit_once('-')) {
            let version: Vec<_> = version
                .split('.')
                .map(|it| it.parse::<u32>().ok())
                .collect();
            files.push((version, name.to_owned(), path.clone()));
        }
    }
    files.sort();
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (_, name, path) in files {
        all.entry(name).or_default().push(path);
    }
    Ok(all)
}

async fn each_installs_rests_upgrades_rolls_back_and_goes(servers: Arc<Servers>) -> Result<()> {
    let all = applications()?;
    ensure!(!all.is_empty(), "{VARIABLE} has no applications");
    let runs = stream::iter(all).map(|(name, files)| {
        let servers = Arc::clone(&servers);
        async move {
            let mut cells = Vec::new();
            let result = Box::pin(live(&servers, &name, &files, &mut cells)).await;
            (name, cells, result)
        }
    });
    let rows: Vec<_> = runs.buffered(2).collect().await;
    println!(
        "\n| application | {} |\n|---|{}",
        STEPS.join(" | "),
        "---|".repeat(STEPS.len())
    );
    let mut failures = Vec::new();
    for (name, mut cells, result) in rows {
        if let Err(error) = result {
            failures.push(format!("{name}: {error:#}"));
            cells.push("FAILED".to_owned());
        }
        cells.resize(STEPS.len(), "not run".to_owned());
        println!("| {name} | {} |", cells.join(" | "));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

async fn read(file: &Path) -> Result<String> {
    // With --force, xz passes a file that is not compressed through.
    let output = Command::new("xz").arg("-dcf").arg(file).output().await?;
    ensure!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout)?;
    if !text.contains("\nkind: APIService") {
        return Ok(text);
    }
    // Its server would have to run in a container.
    edit(&text, "APIService", |it| {
        it["metadata"]["annotations"]["muster.dev/health"] = "ignore".into();
    })
}

/// Changes the first object of a kind.
fn edit(text: &str, kind: &str, change: impl FnOnce(&mut Value)) -> Result<String> {
    let mut all = documents::read("input", text.as_bytes())?;
    let first = all.iter_mut().find(|it| it.kind() == kind);
    change(&mut first.with_context(|| format!("no {kind}"))?.object);
    let yaml = |it: &documents::Document| muster_yaml::from_json(&it.object.to_string());
    Ok(all
        .iter()
        .map(yaml)
        .collect::<Result<Vec<_>, _>>()?
        .join("---\n"))
}

fn with_image(text: &str, image: &str) -> Result<String> {
    edit(text, "Deployment", |it| {
        if let Some(field) = it.pointer_mut(IMAGE) {
            *field = image.into();
        }
    })
}

/// Adds a cell for each step that passes.
async fn live(
    servers: &Servers,
    name: &str,
    files: &[PathBuf],
    cells: &mut Vec<String>,
) -> Result<()> {
    let setup = Setup {
        own_cluster: true,
        agent_settings: "feedback.poll_interval = '20s'",
        ..Setup::default()
    };
    let bed = Bed::start(servers, setup).await?;
    let apply = format!("apply {name} -f - --wait --timeout 8m");
    let size = |printed: &str| {
        let first = printed.lines().next().and_then(|it| it.split_once(": "));
        first.unwrap_or_default().1.to_owned()
    };
    let first = read(files.first().context("no file")?).await?;
    let line = format!("{apply} --all-clusters --target-namespace {name}");
    cells.push(format!(
        "Ready, {}",
        size(&bed.exits(0, &line, &first).await?)
    ));
    let mut all = delivered(&bed).await?;

    let late = idle_writes(&bed, EVENT_FLUSH).await?;
    ensure!(late.iter().all(|it| it.contains("/events/")), "{late:#?}");
    let writes = idle_writes(&bed, IDLE).await?;
    ensure!(writes.is_empty(), "{writes:#?}");
    cells.push(format!("0 in {IDLE:?}"));

    let next = match files {
        [_, .., last] => read(last).await?,
        _ => with_image(&first, "next:2")?,
    };
    cells.push(format!(
        "Ready, {}",
        size(&bed.exits(0, &apply, &next).await?)
    ));

    let printed = bed
        .exits(3, &apply, &with_image(&next, "missing:3")?)
        .await?;
    has(&printed, &["ImagePullBackOff", "rolled back"])?;
    let deployments = bed.live("/apis/apps/v1", "deployments").get().await?;
    let is_broken = |it: &Value| it.pointer(IMAGE).is_some_and(|it| it == "missing:3");
    let items = deployments["items"].as_array().context("no items")?;
    ensure!(!items.iter().any(is_broken), "the broken image has stayed");
    cells.push("rolled back".to_owned());

    all.extend(delivered(&bed).await?);
    bed.exits(0, &format!("delete {name} --timeout 8m"), "")
        .await?;
    let left = existing(&bed, &all).await?;
    ensure!(left.is_empty(), "{left:#?}");
    cells.push("nothing left".to_owned());

    install_with_kubectl(servers, &bed, name, &first).await?;
    let rest = bed.cluster().rest();
    let before = pods::settled(&rest, None).await?;
    ensure!(!before.is_empty(), "kubectl has started no pod");
    bed.exits(0, &format!("{line} --take-over"), &first).await?;
    let after = pods::settled(&rest, None).await?;
    let changed: Vec<_> = before.symmetric_difference(&after).collect();
    ensure!(changed.is_empty(), "the takeover has changed {changed:#?}");
    cells.push(format!("0 of {} pods restarted", before.len()));
    Ok(())
}

/// Applies on the server, because some CRDs are too large for kubectl's annotation.
async fn install_with_kubectl(servers: &Servers, bed: &Bed, name: &str, text: &str) -> Result<()> {
    // Unlike `--namespace`, a context lets objects name another namespace.
    let mut config: Value = serde_json::from_slice(&std::fs::read(bed.cluster().kubeconfig())?)?;
    config["contexts"][0]["context"]["namespace"] = name.into();
    let file = bed.dir().join("takeover.kubeconfig");
    std::fs::write(&file, config.to_string())?;
    let namespace = object("v1", "Namespace", name);
    let input = format!("# Its namespace\n{namespace}\n---\n{text}");
    let kubectl = servers.kubectl()?;
    // The first run fails for the objects whose CRD or Namespace comes with it.
    eventually(3 * LIMIT, "kubectl to apply it", || async {
        let words = ["apply", "--server-side", "-f", "-"];
        let ended = kubectl_at(&kubectl, &file, &words, &input).await?;
        ensure!(ended.code == Some(0), "{}", ended.stderr);
        Ok(())
    })
    .await
}
