//! Charts under the real Helm, and under `helm template | muster apply`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::Instant;

use super::chart::{BEFORE_CREATION, Chart, FAILED, Hook, Kind, Release, SUCCEEDED};
use super::difference::Difference;
use super::generated::Life;
use super::pair::Pair;
use super::step::Step;
use crate::support::docs::root;
use crate::support::knobs::number;
use crate::support::{Driver, Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    let limit = Duration::from_secs(number("MUSTER_CHARTS_SECONDS", 0) + 1800);
    let generated = once![generated_charts_do_what_they_do_under_helm].into_iter();
    let fixed = once![
        a_chart_with_data_is_upgraded_rolled_back_and_uninstalled,
        a_running_release_is_taken_over_and_survives_a_failed_hook,
        the_fix_of_a_failed_install_is_an_upgrade,
        a_failed_delete_hook_stops_the_deletion,
        the_manual_lists_each_difference,
    ];
    generated.map(|it| it.within(limit)).chain(fixed).collect()
}

fn job(name: &str, events: &str) -> Hook {
    Hook::new(Kind::Job, name, events)
}

fn chart(hooks: Vec<Hook>) -> Chart {
    Chart {
        hooks,
        has_storage: false,
    }
}

/// A difference that no story meets could stay in the manual after it has ended.
async fn play(
    servers: &Servers,
    chart: &Chart,
    steps: &[Step],
    differences: &[Difference],
) -> Result<()> {
    let met = Box::pin(Pair::play(servers, Driver::Kube, chart, steps)).await?;
    ensure!(
        differences.iter().all(|it| met.contains(it)),
        "it has met only {met:?}"
    );
    Ok(())
}

async fn a_chart_with_data_is_upgraded_rolled_back_and_uninstalled(
    servers: Arc<Servers>,
) -> Result<()> {
    let hooks = vec![
        Hook::new(Kind::ConfigMap, "values", "pre-install,pre-upgrade").weight(-1),
        Hook::new(Kind::Claim, "scratch", "pre-install").policies(&[SUCCEEDED]),
        job("migrate", "post-install,pre-upgrade").policies(&[FAILED]),
        job("notify", "pre-upgrade,post-upgrade").weight(1),
        job("seed", "post-install").versions(1..=2),
        job("revert", "post-rollback").weight(1),
        job("drain", "pre-delete").policies(&[SUCCEEDED]),
        job("sweep", "post-delete"),
        job("smoke", "test"),
    ];
    let chart = Chart {
        hooks,
        has_storage: true,
    };
    let steps = [
        Step::Apply(Release::good(1)),
        Step::Test,
        Step::Again,
        Step::Apply(Release::good(2)),
        Step::Undo,
        Step::Apply(Release::good(3)),
        Step::Apply(Release::with_failing_workload(4)),
        Step::Restart,
        Step::Abort,
        Step::Uninstall,
    ];
    play(&servers, &chart, &steps, &Difference::ALL).await
}

async fn a_running_release_is_taken_over_and_survives_a_failed_hook(
    servers: Arc<Servers>,
) -> Result<()> {
    let chart = chart(vec![
        Hook::new(Kind::Secret, "login", "pre-install"),
        Hook::new(Kind::ConfigMap, "values", "pre-install,pre-upgrade"),
        job("seed", "post-install"),
        job("backup", "pre-upgrade").policies(&[BEFORE_CREATION, SUCCEEDED]),
        job("migrate", "pre-install,pre-upgrade")
            .weight(1)
            .policies(&[BEFORE_CREATION, FAILED]),
        job("revert", "pre-rollback").weight(1),
    ]);
    let steps = [
        Step::InstallWithHelm(Release::good(1)),
        Step::Again,
        Step::Again,
        Step::ApplyAndRollBack(Release::with_failing_hook(2, "migrate")),
        Step::Uninstall,
    ];
    play(&servers, &chart, &steps, &[Difference::RestoredHooks]).await
}

async fn the_fix_of_a_failed_install_is_an_upgrade(servers: Arc<Servers>) -> Result<()> {
    let chart = chart(vec![
        Hook::new(Kind::Secret, "login", "pre-install"),
        job("seed", "post-install"),
        job("migrate", "pre-upgrade"),
    ]);
    let steps = [
        Step::Apply(Release::with_failing_hook(1, "seed")),
        Step::Apply(Release::good(2)),
    ];
    play(&servers, &chart, &steps, &[]).await
}

async fn a_failed_delete_hook_stops_the_deletion(servers: Arc<Servers>) -> Result<()> {
    let chart = chart(vec![
        Hook::new(Kind::Secret, "login", "pre-install"),
        job("drain", "pre-delete"),
        job("sweep", "post-delete"),
    ]);
    let steps = [
        Step::Apply(Release::with_failing_hook(1, "drain")),
        Step::Again,
        Step::FailToUninstall,
        Step::UninstallWithoutHooks,
    ];
    play(&servers, &chart, &steps, &[Difference::HooksGo]).await
}

/// Runs the seed `MUSTER_CHARTS_SEED`, and the next ones for `MUSTER_CHARTS_SECONDS`.
async fn generated_charts_do_what_they_do_under_helm(servers: Arc<Servers>) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(number("MUSTER_CHARTS_SECONDS", 0));
    let mut failures = Vec::new();
    for seed in number("MUSTER_CHARTS_SEED", 0).. {
        let Life { chart, steps } = Life::new(seed);
        let driver = if seed.is_multiple_of(2) {
            Driver::Grpc
        } else {
            Driver::Kube
        };
        match Box::pin(Pair::play(&servers, driver, &chart, &steps)).await {
            Ok(met) => println!("charts: seed {seed} differs from Helm only in {met:?}"),
            Err(error) => failures.push(error.context(format!("MUSTER_CHARTS_SEED={seed}"))),
        }
        if Instant::now() > end {
            break;
        }
    }
    // One error keeps its type, by which a missing part skips the story.
    let Some(last) = failures.pop() else {
        return Ok(());
    };
    for failure in failures {
        println!("{failure:#}");
    }
    Err(last)
}

async fn the_manual_lists_each_difference(_: Arc<Servers>) -> Result<()> {
    let page = tokio::fs::read_to_string(root().join("docs/helm.md")).await?;
    let (_, rest) = page
        .split_once("\n## Differences from Helm\n")
        .context("docs/helm.md lacks the heading")?;
    let lines = rest
        .lines()
        .skip_while(|it| !it.starts_with("|---"))
        .skip(1);
    let cells = lines.map_while(|it| it.strip_prefix("| ")?.split(" | ").next());
    let rows: BTreeSet<_> = cells.collect();
    let allowed = BTreeSet::from(Difference::ALL.map(Difference::row));
    let missing: Vec<_> = allowed.difference(&rows).collect();
    ensure!(missing.is_empty(), "docs/helm.md has no rows {missing:?}");
    Ok(())
}
