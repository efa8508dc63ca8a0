//! `muster check hub`.

use std::path::Path;
use std::time::Duration;

use muster_api::conditions::TRUE;
use muster_api::constants::WORK_GROUP_NAME as WORK;
use muster_apiserver::Identity;
use muster_registration::rbac::CLUSTER_GROUP as CLUSTER;

use super::api_checks::{Right, Server};
use super::report::{Report, some_of};
use crate::cli::access::HubArgs;
use crate::cli::fleet::roster::{self, Entry};
use crate::runtime;

/// Less free space in the data directory gets a warning.
const MIN_FREE_MIB: u64 = 512;
const ROSTER_TIMEOUT: Duration = Duration::from_secs(60);

/// What the hub's controllers need, as in `deploy/kustomize/hub/rbac.yaml`.
const RIGHTS: &[Right] = &[
    (WORK, "manifestworkreplicasets", "list watch patch"),
    (WORK, "manifestworkreplicasets/status", "patch"),
    (WORK, "manifestworks", "get list watch create patch delete"),
    (WORK, "manifestworks/status", "patch"),
    (CLUSTER, "placements", "list watch"),
    (CLUSTER, "placementdecisions", "list watch"),
    (CLUSTER, "managedclusters", "list watch"),
    (
        "apps",
        "controllerrevisions",
        "get list create patch delete",
    ),
    ("", "events", "create patch"),
];

/// What is wrong with a cluster, how to tell, and the hint.
type Problem = (&'static str, fn(&Entry) -> bool, &'static str);

const WARNINGS: [Problem; 4] = [
    (
        "waiting to be accepted",
        |it| !it.pending_requests.is_empty(),
        "run muster accept, or delete the request",
    ),
    (
        "clock out of sync",
        |it| it.clock_out_of_sync,
        "synchronize the agent's clock, for example with NTP",
    ),
    (
        "being deleted",
        |it| it.deleting,
        "its works go when the agent has cleaned up, or after hub.abandon_after",
    ),
    (
        "another version of muster",
        |it| {
            it.agent_version
                .as_ref()
                .is_some_and(|version| version != env!("CARGO_PKG_VERSION"))
        },
        "muster clusters -o wide lists the versions",
    ),
];

pub(super) async fn check(args: &HubArgs, report: &mut Report) {
    if let Ok(Some(settings)) = args.settings()
        && let Some(dir) = &settings.hub.data_dir
    {
        check_data_dir(dir, report);
    }
    let client = match args.client().await {
        Ok(client) => client,
        Err(error) => {
            return report.fail(
                "hub API",
                error,
                "pass the hub's settings with --config, or a kubeconfig",
            );
        }
    };
    let mut server = Server {
        name: "hub".to_owned(),
        client: client.clone(),
        report,
    };
    if !server
        .reachable("use a current kubeconfig; muster kubeconfig prints that of an embedded hub")
        .await
    {
        return;
    }
    server.serves(&muster_api::crds::hub()).await;
    server
        .allows(
            RIGHTS,
            None,
            "apply deploy/kustomize/hub/rbac.yaml for this user",
        )
        .await;
    let hint = "this user needs to list ManagedClusters, Leases and CertificateSigningRequests";
    match tokio::time::timeout(ROSTER_TIMEOUT, roster::read(&client)).await {
        Ok(Ok(entries)) => check_clusters(&entries, report),
        Ok(Err(error)) => report.warn("clusters", error, hint),
        Err(elapsed) => report.warn("clusters", elapsed, "check the server's log"),
    }
}

fn check_data_dir(dir: &Path, report: &mut Report) {
    match rustix::fs::statvfs(dir).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >> 20) {
        Ok(free) if free >= MIN_FREE_MIB => report.ok("disk", format_args!("{free} MiB free")),
        Ok(free) => report.warn(
            "disk",
            format_args!("{free} MiB free"),
            "make room; on a full disk, the hub rejects writes",
        ),
        Err(error) => report.fail(
            "disk",
            format_args!("{}: {error}", dir.display()),
            "start the hub once, or fix hub.data_dir",
        ),
    }
    if matches!(Identity::next_ca(&runtime::identity_dir(dir)), Ok(Some(_))) {
        report.warn(
            "CA",
            "a rotation has begun",
            "run muster ca finish once all agents have switched",
        );
    }
}

fn check_clusters(entries: &[Entry], report: &mut Report) {
    let with = |has: fn(&Entry) -> bool| -> Vec<String> {
        entries
            .iter()
            .filter(|it| has(it))
            .map(|it| it.name.clone())
            .collect()
    };
    let away = with(|it| it.accepted && it.available.as_ref().is_some_and(|it| it.status != TRUE));
    if away.is_empty() {
        let available = with(|it| it.available.as_ref().is_some_and(|it| it.status == TRUE)).len();
        report.ok(
            "clusters",
            format_args!(
                "{available} of {} report that they are available",
                entries.len()
            ),
        );
    } else {
        let hint = "run muster check agent there, or muster detach if the cluster is gone";
        report.fail(
            "clusters",
            format_args!("not available: {}", some_of(&away)),
            hint,
        );
    }
    for (problem, has, hint) in WARNINGS {
        let names = with(has);
        if !names.is_empty() {
            report.warn(
                "clusters",
                format_args!("{problem}: {}", some_of(&names)),
                hint,
            );
        }
    }
}
