//! Serves metrics, probes and the dashboard.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use muster_runtime::supervision::{STALL_LIMIT, watch_threads};
use muster_watchdog::Watchdog;
use tokio::task::JoinHandle;
use tracing::info;

use super::context::Context;
use super::limits::connection_limits;
use super::probe_thread::ProbeThread;
use super::{Roles, StartError, lease, overview};
use crate::http::{self, Login, Probes, Sessions};
use crate::provider::Provider;
use crate::telemetry::Telemetry;
use muster_settings::Settings;

/// The default probe address in a pod, with the port that OCM's deployment uses.
const HTTPS_IN_POD: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 8443);
/// How long `/debug/actors` waits for one actor.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);

/// The telemetry ports and the threads behind them.
#[derive(Debug)]
pub(super) struct TelemetryServer {
    address: SocketAddr,
    ports: Vec<JoinHandle<std::io::Result<()>>>,
    _thread: ProbeThread,
    _watchdog: Watchdog,
}

impl TelemetryServer {
    pub(super) async fn start(
        settings: &Settings,
        roles: Roles,
        telemetry: Telemetry,
        context: &Context,
    ) -> Result<Self, StartError> {
        let probes = probes(settings, roles, telemetry.clone(), context);
        let (thread, watchdog) = ProbeThread::start()
            .and_then(|thread| Ok((thread, watch_threads()?)))
            .map_err(StartError::Telemetry)?;
        let listen = settings.telemetry.listen;
        let served = http::serve(listen, probes.clone(), context.shutdown.clone());
        let (address, port) = thread.run(served).await.map_err(StartError::Telemetry)?;
        info!(%address, "serving dashboard, metrics and probes");
        let mut ports = vec![port];
        let pod_default = (roles == Roles::Agents && lease::in_pod()).then_some(HTTPS_IN_POD);
        if let Some(listen) = settings.telemetry.https_listen.or(pod_default) {
            let (min_version, suites) = (
                settings.telemetry.tls_min_version,
                &settings.telemetry.tls_cipher_suites,
            );
            let dir = settings.hub.data_dir.as_ref().filter(|_| roles.hub());
            let file = dir.map(|it| it.join("https.pem"));
            let tls = http::tls::identity(file.as_deref(), &settings.telemetry.allowed_hosts)
                .and_then(|it| context.certificate.set(&it))
                .and_then(|()| {
                    http::tls::config(Arc::clone(&context.certificate), min_version, suites)
                })
                .map_err(|error| match &file {
                    Some(file) => std::io::Error::other(format!("{}: {error}", file.display())),
                    None => error,
                })
                .map_err(StartError::Https)?;
            let served = http::serve_tls(
                listen,
                probes,
                tls,
                context.dashboard_relay.subscribe(),
                context.shutdown.clone(),
            );
            let (address, port) = thread.run(served).await.map_err(StartError::Https)?;
            info!(%address, "serving metrics and probes over HTTPS");
            ports.push(port);
        }
        context
            .tasks
            .spawn(telemetry.upkeep(context.shutdown.clone()));
        Ok(Self {
            address,
            ports,
            _thread: thread,
            _watchdog: watchdog,
        })
    }

    /// Returns the address of the plain HTTP port.
    pub(super) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for open requests after shutdown, at most `limit` per port, so that a slow client
    /// cannot keep the process alive.
    pub(super) async fn drain(self, limit: Duration) {
        for port in self.ports {
            let _ = tokio::time::timeout(limit, port).await;
        }
    }
}

fn probes(settings: &Settings, roles: Roles, telemetry: Telemetry, context: &Context) -> Probes {
    let (health, registry) = (context.health.clone(), context.registry.clone());
    let readiness = context.clone();
    let login = Login {
        hub: context.hub.clone(),
        sessions: Sessions::at(Provider::of_people(settings.all_issuers())),
    };
    Probes {
        ports: context.ports.clone(),
        allowed_hosts: settings.telemetry.allowed_hosts.clone().into(),
        limits: connection_limits(settings.telemetry.max_connections),
        metrics: Arc::new(move || {
            health.measure(STALL_LIMIT);
            telemetry.render_metrics()
        }),
        readiness: Arc::new(move || readiness.not_ready()),
        actors: Arc::new(move || {
            let registry = registry.clone();
            Box::pin(async move {
                let report = registry.report(SNAPSHOT_TIMEOUT).await;
                serde_json::to_value(report).unwrap_or_default()
            })
        }),
        open_dashboard: settings.telemetry.open_dashboard,
        login: roles.hub().then(|| login.clone()),
        https_requires_login: settings.telemetry.https_requires_login,
        dashboard: overview::routes(settings, roles, context, login),
    }
}
