//! The times of the commands, the dashboard's data, a scrape and kubectl, on a quiet hub.

use anyhow::{Context, Result};
use tokio::time::timeout;

use super::applications::Platform;
use super::run::Run;
use crate::connected::site::LIMIT;
use crate::support::figure::Report;
use crate::tests_support::parts::{Part, Parts};

/// The exit code of `muster status` and `muster check` if they find a failure.
const FOUND_FAILURE: i32 = 3;
/// The exit code of `muster diff` if it finds a change.
const FOUND_CHANGE: i32 = 1;

const COMMANDS: [(&str, i32); 12] = [
    ("status", FOUND_FAILURE),
    ("explain mwrs podinfo-0", 0),
    ("explain mwrs argo-cd", 0),
    ("explain mwrs kube-prometheus", 0),
    ("clusters", 0),
    ("get works --cluster c1", 0),
    ("get works", 0),
    ("rollout status argo-cd --watch=false", 0),
    ("rollout history argo-cd", 0),
    ("rollout pause argo-cd", 0),
    ("rollout resume argo-cd", 0),
    ("check hub --config hub-0.toml", FOUND_FAILURE),
];
const PATHS: [&str; 6] = [
    "/metrics",
    "/dashboard/overview",
    "/dashboard/clusters",
    "/dashboard/explain?set=default/argo-cd",
    "/dashboard/revisions?set=default/argo-cd",
    "/dashboard/checks",
];
const KUBECTL: [&str; 4] = [
    "get mwrs",
    "get managedclusters",
    "get manifestworks -n c1",
    "get manifestworks -A",
];

async fn time(report: &mut Report, run: &Run, what: &str, work: impl Future<Output = Result<()>>) {
    let cost = run.cost(Box::pin(work)).await.context(what.to_owned());
    run.note(cost.map(|cost| report.add(run.timed(what, &cost))));
}

pub(super) async fn time_all(report: &mut Report, run: &Run, platform: &Platform) -> Result<()> {
    for (line, code) in COMMANDS {
        time(
            report,
            run,
            &format!("muster {line}"),
            run.muster(line, code),
        )
        .await;
    }
    for path in PATHS {
        let get = async {
            let page = run.with_progress(path, timeout(LIMIT, run.hub().get(path)));
            page.await?.map(drop)
        };
        time(report, run, &format!("GET {path}"), Box::pin(get)).await;
    }
    match Parts::find()?.path(Part::Kubectl) {
        Ok(kubectl) => {
            // The first call also fills its cache of discovery.
            run.command(kubectl, "get namespace default", 0).await?;
            for line in KUBECTL {
                let get = Box::pin(run.command(kubectl, line, 0));
                time(report, run, &format!("kubectl {line}"), get).await;
            }
        }
        Err(error) => eprintln!("skipped kubectl: {error}"),
    }
    Box::pin(time_changes(report, run, platform)).await
}

/// Times the commands that change a set, and leaves all sets installed.
async fn time_changes(report: &mut Report, run: &Run, platform: &Platform) -> Result<()> {
    // Stand-ins answer no dry run, so the command estimates.
    let diff = format!("diff {} --timeout 0s", run.arguments(&platform.argo_cd, 3)?);
    time(
        report,
        run,
        "muster diff argo-cd",
        run.muster(&diff, FOUND_CHANGE),
    )
    .await;
    let small = &platform.small[1];
    let name = &small.name;
    time(
        report,
        run,
        &format!("muster apply {name}"),
        run.apply(small, 3),
    )
    .await;
    run.until_rolled_out(name).await?;
    let (undo, delete) = (format!("rollout undo {name}"), format!("delete {name}"));
    time(report, run, &format!("muster {undo}"), run.muster(&undo, 0)).await;
    run.until_rolled_out(name).await?;
    time(
        report,
        run,
        &format!("muster {delete}"),
        run.muster(&delete, 0),
    )
    .await;
    run.release(small, 0).await
}
