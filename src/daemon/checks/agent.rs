//! The checks of agents: their spokes, their hub and their broker.

use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use muster_api::constants::WORK_GROUP_NAME as WORK;
use muster_membership::{Enrollment, Ineligible, check_eligibility};
use muster_net::client::Connector;
use muster_registration::rbac::CLUSTER_GROUP as CLUSTER;
use muster_registration::validity::renew_in;
use muster_workclient::WorkClient;
use tokio::time::timeout;

use super::demand::Demand;
use super::machine::check_route;
use super::other_agents;
use super::report::Report;
use super::server::{Right, Server};
use crate::daemon::agents::work_drivers::kube_driver;
use crate::daemon::agents::{enrollment, spoke_config};
use muster_settings::{Cluster, Driver, Settings};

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
/// What health checks read beyond the objects of works.
const HEALTH_RIGHTS: &[Right] = &[
    ("", "pods", "list"),
    ("apps", "replicasets", "list"),
    ("", "nodes", "get"),
    ("", "events", "list"),
    ("storage.k8s.io", "storageclasses", "get"),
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

/// Checks the agents of all configured clusters. `has_hub` tells whether their process also runs the
/// hub, in which case they need no access to it.
pub(crate) async fn check_agents(settings: &Settings, has_hub: bool, report: &mut Report) {
    for cluster in &settings.clusters {
        Box::pin(check_spoke(cluster, report)).await;
        if !has_hub {
            Box::pin(check_hub(settings, cluster, report)).await;
        }
    }
    check_bus(settings, report).await;
}

/// Checks that the broker or the gRPC server accepts connections.
pub(super) async fn check_bus(settings: &Settings, report: &mut Report) {
    let (name, hint, address) = match settings.transport.driver {
        Driver::Mqtt => (
            "broker",
            "check mqtt.broker and the firewall",
            settings.mqtt.address().map(|it| it.to_string()),
        ),
        Driver::Grpc => (
            "gRPC server",
            "check grpc.url and the firewall",
            settings.grpc.url.clone(),
        ),
        Driver::Loopback | Driver::Kube => return,
    };
    let Some(address) = address else { return };
    let server = address.trim_start_matches("dns:///").rsplit_once(':');
    let server = server.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let Some((host, port)) = server else {
        return report.fail(name, format_args!("{address} is not HOST:PORT"), hint);
    };
    let connector = Connector::default();
    check_route(name, connector.route(host, port, false), report);
    let connected = timeout(CONNECT_TIMEOUT, connector.connect(host, port)).await;
    match connected.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        // A login would take the session away from the running agent.
        Ok(_) => report.ok(
            name,
            format_args!("{address} accepts connections; the login was not tried"),
        ),
        Err(error) => report.fail(name, format_args!("{address}: {error}"), hint),
    }
}

async fn check_spoke(cluster: &Cluster, report: &mut Report) {
    let name = format!("{}: spoke", cluster.name);
    let hint = "check the cluster's entry in the settings, and its kubeconfig";
    let config = spoke_config(&cluster.access);
    if let Ok(Some(config)) = &config {
        check_route(&name, muster_kubeclient::route(config), report);
    }
    let client =
        match config.and_then(|config| Ok(config.map(muster_kubeclient::client).transpose()?)) {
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
        let hint = "apply deploy/kustomize/agent/rbac.yaml for this user";
        server.allows(SPOKE_RIGHTS, None, hint).await;
        let missing = server
            .missing(HEALTH_RIGHTS, None)
            .await
            .unwrap_or_default();
        if !missing.is_empty() {
            let missing = missing.join(" or ");
            server.report.warn(
                format!("{} health checks", server.name),
                format_args!("may not {missing}, so they cannot say why an object is not ready"),
                hint,
            );
        }
        let others = other_agents::check(&server.client, &cluster.name, server.report);
        let result = timeout(CONNECT_TIMEOUT, Box::pin(others)).await;
        report.finished(format_args!("{}: other agents", cluster.name), result);
    }
}

async fn check_hub(settings: &Settings, cluster: &Cluster, report: &mut Report) {
    let enrollment = enrollment(settings, cluster);
    // `muster agent` takes the loopback driver for the kube driver.
    let reads_works = !settings.transport.driver.uses_events();
    let needs = [
        (reads_works, WORK_RIGHTS),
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
    let (file, context) = match &enrollment {
        Some(enrollment) => (Some(enrollment.store.kubeconfig()), None),
        None => (
            settings.hub.kubeconfig.clone(),
            settings.hub.context.as_deref(),
        ),
    };
    if let Ok(config) = muster_kubeclient::read_config(file.as_deref(), context) {
        check_route(&name, muster_kubeclient::route(&config), report);
    }
    let (client, hint) = if let Some(enrollment) = &enrollment {
        (check_certificate(enrollment, report), JOIN_HINT)
    } else {
        let (works, hint) = (
            WorkClient::builder(kube_driver(settings)).build().await,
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
        if settings.has_optional_heartbeat() {
            Box::pin(check_heartbeat(
                &server.client,
                &cluster.name,
                server.report,
            ))
            .await;
        }
        let name = format!("{}: works", cluster.name);
        if reads_works
            && let Some(demand) =
                Demand::read(&server.client, Some(&cluster.name), &name, report).await
        {
            demand.check_watches(&format!("{}: watches", cluster.name), report);
        }
    }
}

async fn check_heartbeat(hub: &Client, cluster: &str, report: &mut Report) {
    let name = format!("{cluster}: heartbeat");
    let hint = "the hub will not notice if this agent dies; run muster join, or grant the rights";
    match timeout(CONNECT_TIMEOUT, check_eligibility(hub, cluster)).await {
        Ok(Ok(())) => report.ok(name, "the agent can renew its lease"),
        Ok(Err(reason @ Ineligible::ForeignLease)) => report.ok(name, reason),
        Ok(Err(reason)) => report.warn(name, reason, hint),
        Err(elapsed) => report.warn(name, elapsed, hint),
    }
}

fn check_certificate(enrollment: &Enrollment, report: &mut Report) -> Option<Client> {
    let (name, now) = (
        format!("{}: certificate", enrollment.store.cluster()),
        Timestamp::now(),
    );
    let connected = enrollment
        .connect()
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
