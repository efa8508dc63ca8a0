//! Bad releases in real containers: the verdict, the revision that runs afterwards, and the cause.

mod app;
mod cases;
mod client;
pub(crate) mod manual;
mod sequences;

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::json;

use self::cases::{Case, LOG_LINE, Logs};
use self::client::Client;
use crate::stories::tools::dashboard::fixture::{click, is, submit};
use crate::support::bed::{Bed, Setup};
use crate::support::manifests::documents;
use crate::support::{Servers, Story, pods};

/// A user who may read sets and works, and query everything but logs.
const READER: &str = "reader";

/// The commands that show the cause after the rollback, with their exit codes.
const LATER: [(&str, i32); 3] = [
    ("rollout status web", 3),
    ("explain mwrs web", 0),
    ("rollout history web", 0),
];

pub(crate) fn stories() -> Vec<Story> {
    let story = |case: Case| {
        let name = format!("containers::a_release_is_rolled_back::{}", case.name);
        Story::once(&name, |servers| a_release_is_rolled_back(servers, case))
    };
    let cases = cases::all().into_iter().flat_map(story);
    sequences::stories().into_iter().chain(cases).collect()
}

async fn a_release_is_rolled_back(servers: Arc<Servers>, case: Case) -> Result<()> {
    let setup = Setup {
        containers: true,
        agent_settings: match case.logs {
            Logs::Withheld => "agent.queries = 'objects'",
            Logs::Shown | Logs::Empty => "agent.queries = 'all'",
        },
        ..Setup::default()
    };
    let bed = Bed::start(&servers, setup).await?;
    add_reader(&bed).await?;
    let (namespace, rest) = (bed.cluster().namespace().await?, bed.cluster().rest());
    let apply = format!(
        "apply web -f - --all-clusters --target-namespace {namespace} --no-create-namespace \
         --on-failure rollback --wait --timeout 5m"
    );
    bed.exits(0, &apply, &documents(&app::good())).await?;
    let before = pods::settled(&rest, Some(&namespace)).await?;
    let client = Client::start(bed.cluster(), &namespace).await?;

    let apply = format!("{apply} {}", case.flags);
    let printed = bed.exits(3, &apply, &documents(&app::bad(&case))).await?;
    ensure!(printed.contains("rolled back"), "{printed}");
    shows_cause(&printed, &case, case.logs)?;

    let deployments = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
    let running = bed.live(&deployments, "web").get().await?;
    ensure!(app::is_good(&running), "{running}");
    let after = pods::settled(&rest, Some(&namespace)).await?;
    let answers = client.answers_until(app::GOOD).await?;
    if !case.gets_ready {
        ensure!(after == before, "{before:?} became {after:?}");
        ensure!(answers.lines().all(|it| it == app::GOOD), "{answers}");
    }

    // The pod that failed is gone by now.
    for (line, code) in LATER {
        shows_cause(&bed.exits(code, line, "").await?, &case, case.logs)?;
        if case.logs == Logs::Shown {
            let printed = bed.exits_as(READER, code, line, "").await?;
            shows_cause(&printed, &case, Logs::Withheld)?;
        }
    }

    if case.name == "crash_at_once" {
        the_page_shows_the_log_and_the_events(&servers, &bed).await?;
    }

    // Its containers would keep the node busy for the rest of the run.
    let namespace = bed.live("/api/v1/namespaces", &namespace);
    drop(bed);
    namespace.delete().await
}

async fn the_page_shows_the_log_and_the_events(servers: &Servers, bed: &Bed) -> Result<()> {
    let bind = "create clusterrolebinding oncall --clusterrole=cluster-admin --serviceaccount=default:oncall";
    for line in ["create serviceaccount oncall", bind] {
        bed.kubectl(line, "").await?;
    }
    let token = bed.kubectl("create token oncall", "").await?;
    let browser = servers.browser().await?;
    browser.open(&bed.hub()?.url("/#/sets/default/web")).await?;
    click(&browser, "#login").await?;
    submit(&browser, "dialog form", &[("token", token.trim())]).await?;
    is(&browser, ".set .cause", &["Release 2 failed", "code 3"]).await?;
    is(&browser, ".set .kept .log", &[LOG_LINE]).await?;
    click(&browser, ".explain [data-view=pods] ~ [data-view=events]").await?;
    is(&browser, ".explain .look", &["ScalingReplicaSet"]).await?;
    browser.close().await
}

/// Checks that one line has the whole cause, and that the log is there only if it may be.
fn shows_cause(printed: &str, case: &Case, logs: Logs) -> Result<()> {
    let is_cause = |line: &str| case.cause.iter().all(|part| line.contains(part));
    ensure!(
        printed.lines().any(is_cause),
        "no line has all of {:?} in:\n{printed}",
        case.cause
    );
    ensure!(
        printed.contains(LOG_LINE) == (logs == Logs::Shown),
        "expected the log to be {logs:?} in:\n{printed}"
    );
    Ok(())
}

async fn add_reader(bed: &Bed) -> Result<()> {
    let (rbac, read) = ("rbac.authorization.k8s.io/v1", ["get", "list", "watch"]);
    let metadata = json!({"name": READER});
    let role = json!({"apiVersion": rbac, "kind": "ClusterRole", "metadata": metadata, "rules": [
        {"apiGroups": ["work.open-cluster-management.io", "apps"], "resources": ["*"],
            "verbs": read},
        {"apiGroups": ["cluster.open-cluster-management.io"], "verbs": read, "resources": [
            "managedclusters", "managedclusters/objects", "placements", "placementdecisions"]},
        {"apiGroups": ["muster.dev"], "resources": ["fleetqueries"],
            "verbs": ["create", "get", "patch", "delete"]}]});
    let binding = json!({"apiVersion": rbac, "kind": "ClusterRoleBinding", "metadata": metadata,
        "roleRef": {"kind": "ClusterRole", "name": READER},
        "subjects": [{"kind": "User", "name": READER}]});
    let hub = bed.hub_rest().await?;
    for (resource, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        let path = format!("/apis/{rbac}/{resource}");
        hub.post(&path, &object).await?.created()?;
    }
    Ok(())
}
