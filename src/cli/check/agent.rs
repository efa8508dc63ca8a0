//! `muster check agent`.

use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use muster_api::constants::WORK_GROUP_NAME as WORK;
use muster_membership::Enrollment;
use muster_registration::rbac::CLUSTER_GROUP as CLUSTER;
use muster_registration::validity::renew_in;
use muster_workclient::WorkClient;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::api_checks::{Right, Server};
use super::report::Report;
use crate::runtime::{self, Roles};
use crate::settings::{Cluster, Driver, Settings, Sources};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const JOIN_HINT: &str = "run muster join with a new token";

/// What an agent needs on its spoke beyond the objects of its works.
const SPOKE_RIGHTS: &[Right] = &[
    (
        WORK,
        "appliedmanifestworks",
        "get list watch create patch delete",
    ),
    (WORK, "appliedmanifestworks/status", "patch"),
];
const WORK_RIGHTS: &[Right] = &[
    (WORK, "manifestworks", "list watch patch"),
    (WORK, "manifestworks/status", "patch"),
];
const HEARTBEAT_RIGHTS: &[Right] = &[
    (CLUSTER, "managedclusters", "get"),
    (CLUSTER, "managedclusters/status", "patch"),
    ("coordination.k8s.io", "leases", "get update"),
];
const RENEWAL_RIGHTS: &[Right] = &[(
    "certificates.k8s.io",
    "certificatesigningrequests",
    "create get",
)];

pub(super) async fn check(sources: &Sources, report: &mut Report) {
    let hint = "docs/settings.md describes every key";
    let settings = match Settings::load(sources) {
        Ok(settings) if settings.clusters.is_empty() => {
            return report.fail(
                "settings",
                "no cluster is configured",
                "pass the agent's settings with --config",
            );
        }
        Ok(settings) => settings,
        Err(error) => return report.fail("settings", error, hint),
    };
    match runtime::preflight(sources, &settings, Roles::Agents).await {
        Ok(()) => report.ok("settings", "valid"),
        Err(error) => report.fail("settings", error, hint),
    }
    for cluster in &settings.clusters {
        check_spoke(cluster, report).await;
        check_hub(&settings, cluster, report).await;
    }
    if let Some(broker) = settings
        .mqtt
        .broker
        .as_ref()
        .filter(|_| settings.transport.driver == Driver::Mqtt)
    {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(broker)).await;
        match connected.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            // A login would take the session away from the running agent.
            Ok(_) => report.ok(
                "broker",
                format_args!("{broker} accepts connections; the login was not tried"),
            ),
            Err(error) => report.fail(
                "broker",
                format_args!("{broker}: {error}"),
                "check mqtt.broker and the firewall",
            ),
        }
    }
}

async fn check_spoke(cluster: &Cluster, report: &mut Report) {
    let name = format!("{}: spoke", cluster.name);
    let hint = "check the cluster's entry in the settings, and its kubeconfig";
    let config = runtime::spoke_config(&cluster.access).await;
    let client = match config.and_then(|config| Ok(config.map(Client::try_from).transpose()?)) {
        Ok(Some(client)) => client,
        Ok(None) => return report.ok(name, "simulated"),
        Err(error) => return report.fail(name, error, hint),
    };
    let mut server = Server {
        name,
        client,
        report,
    };
    if server.reachable(hint).await {
        server.serves(&muster_api::crds::spoke()).await;
        server
            .allows(
                SPOKE_RIGHTS,
                None,
                "apply deploy/kustomize/agent/rbac.yaml for this user",
            )
            .await;
    }
}

async fn check_hub(settings: &Settings, cluster: &Cluster, report: &mut Report) {
    let enrollment = runtime::enrollment(settings, cluster);
    let needs = [
        (settings.transport.driver == Driver::Kube, WORK_RIGHTS),
        (settings.registration.has_heartbeat(), HEARTBEAT_RIGHTS),
        (enrollment.is_some(), RENEWAL_RIGHTS),
    ];
    let rights: Vec<Right> = needs
        .into_iter()
        .filter(|(needed, _)| *needed)
        .flat_map(|(_, rights)| rights)
        .copied()
        .collect();
    if rights.is_empty() {
        return;
    }
    let name = format!("{}: hub", cluster.name);
    let (client, hint) = if let Some(enrollment) = &enrollment {
        (check_certificate(enrollment, report).await, JOIN_HINT)
    } else {
        let (works, hint) = (
            WorkClient::builder(runtime::kube_driver(settings))
                .build()
                .await,
            "check hub.kubeconfig",
        );
        (
            works
                .map(|works| works.client())
                .map_err(|error| report.fail(&name, error, hint))
                .ok(),
            hint,
        )
    };
    let Some(client) = client else { return };
    let mut server = Server {
        name,
        client,
        report,
    };
    if server.reachable(hint).await {
        server
            .allows(
                &rights,
                Some(&cluster.name),
                "run muster accept on the hub, or grant these rights there",
            )
            .await;
    }
}

async fn check_certificate(enrollment: &Enrollment, report: &mut Report) -> Option<Client> {
    let (name, now) = (
        format!("{}: certificate", enrollment.store.cluster()),
        Timestamp::now(),
    );
    let connected = enrollment
        .connect()
        .await
        .map_err(|error| report.fail(&name, error, JOIN_HINT));
    let Some(connection) = connected.ok()? else {
        report.fail(name, "there is none for this cluster and hub", JOIN_HINT);
        return None;
    };
    let end = connection.certificate.not_after;
    if end < now {
        report.fail(name, format_args!("expired at {end}"), JOIN_HINT);
    } else if renew_in(&connection.certificate, 0.0, now).is_zero() {
        report.warn(
            name,
            format_args!("due for renewal, expires at {end}"),
            "start the agent, or check its log",
        );
    } else {
        report.ok(name, format_args!("valid until {end}"));
    }
    Some(connection.client)
}
