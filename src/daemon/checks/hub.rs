//! The checks of a hub.

use std::time::Duration;

use kube::Client;
use muster_api::conditions::TRUE;
use muster_api::constants::WORK_GROUP_NAME as WORK;
use muster_apiserver::Identity;
use muster_membership::roster::{self, Entry};
use muster_registration::rbac::CLUSTER_GROUP as CLUSTER;
use muster_workclient::api_text::text;

use super::connections::check_connections;
use super::controllers::{check_resolver, check_signer};
use super::demand::Demand;
use super::report::{Report, some_of};
use super::safety::{check_issuers, check_safety};
use super::server::{Right, Server};
use super::teams::check_teams;
use crate::daemon::crds;
use muster_settings::kubeconfig_files::identity_dir;
use muster_settings::{Settings, Store};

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
    ("", "secrets", "get list watch create delete"),
    ("", "namespaces", "list watch"),
    ("", "events", "create patch"),
];

/// What is wrong with a cluster, how to tell, and the hint.
type Problem = (&'static str, fn(&Entry) -> bool, &'static str);

const WARNINGS: [Problem; 5] = [
    (
        "state unknown, because no heartbeat has arrived",
        |it| it.accepted && it.available.is_none(),
        "run muster check agent there; without heartbeats, the hub cannot tell an offline cluster from a slow one",
    ),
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
            it.behind
                || it
                    .agent_version
                    .as_ref()
                    .is_some_and(|version| version != env!("CARGO_PKG_VERSION"))
        },
        "muster clusters -o wide lists the versions",
    ),
];

/// Checks a hub's API, its clusters and its works. The broker's limits need its settings.
pub(crate) async fn check_hub(client: Client, settings: Option<&Settings>, report: &mut Report) {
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
    server.serves(&crds::of_hub(settings)).await;
    let mut rights = RIGHTS.to_vec();
    if settings.is_some_and(|settings| settings.works.store != Store::Hub) {
        rights.retain(|(_, path, _)| !matches!(*path, "manifestworks" | "manifestworks/status"));
    }
    server
        .allows(
            &rights,
            None,
            "apply deploy/kustomize/hub/rbac.yaml for this user",
        )
        .await;
    let hint = "this user needs to list ManagedClusters, Leases and CertificateSigningRequests";
    let mut clusters = 0;
    match tokio::time::timeout(ROSTER_TIMEOUT, Box::pin(roster::read(&client))).await {
        Ok(Ok(entries)) => {
            clusters = entries.len();
            check_clusters(&entries, report);
            if let Some(settings) = settings {
                check_connections(settings, clusters, report);
            }
        }
        Ok(Err(error)) => report.warn("clusters", text(&error), hint),
        Err(elapsed) => report.warn("clusters", elapsed, "check the server's log"),
    }
    let resolver = Box::pin(check_resolver(&client, settings, report));
    let result = tokio::time::timeout(ROSTER_TIMEOUT, resolver).await;
    report.finished("placements", result);
    let signer = Box::pin(check_signer(&client, report));
    let result = tokio::time::timeout(ROSTER_TIMEOUT, signer).await;
    report.finished("certificates", result);
    let teams = Box::pin(check_teams(&client, report));
    let result = tokio::time::timeout(ROSTER_TIMEOUT, teams).await;
    report.finished("teams", result);
    let safety = Box::pin(check_safety(&client, settings, report));
    let result = tokio::time::timeout(ROSTER_TIMEOUT, safety).await;
    report.finished("defaults", result);
    if let Some(settings) = settings {
        Box::pin(check_issuers(settings, report)).await;
    }
    if let Some(demand) = Demand::read(&client, None, "works", report).await {
        demand.check_watches("watches", report);
        let embedded = settings
            .map(|it| &it.broker)
            .filter(|it| it.listen.is_some());
        demand.check_broker(embedded, clusters, report);
    }
}

/// Checks the hub's data directory, if it has one.
pub(crate) fn check_data_dir(settings: &Settings, report: &mut Report) {
    let Some(dir) = &settings.hub.data_dir else {
        return;
    };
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
    if matches!(Identity::next_ca(&identity_dir(dir)), Ok(Some(_))) {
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
    let available = with(|it| it.available.as_ref().is_some_and(|it| it.status == TRUE)).len();
    if away.is_empty() && (available > 0 || entries.is_empty()) {
        report.ok(
            "clusters",
            format_args!(
                "{available} of {} report that they are available",
                entries.len()
            ),
        );
    } else if !away.is_empty() {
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
