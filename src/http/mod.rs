//! HTTP endpoints for metrics, probes and debugging.
//!
//! | Path | Response |
//! |---|---|
//! | `/metrics` | metrics in the Prometheus text format |
//! | `/healthz`, `/livez` | 200 as long as the process can respond |
//! | `/readyz` | 200, or 503 with one reason per line |
//! | `/` | the dashboard |
//! | `/debug/actors` | the actors and their state as JSON |
//!
//! Over HTTP, the last two are only served to this machine, and the host must be an IP address or an
//! allowed name. Over HTTPS they need a [`Login`], and with [`Probes::https_requires_login`] all do.
//!
//! This module does not depend on actors. Its data comes from the closures in [`Probes`].

#[cfg(feature = "dashboard")]
pub(crate) mod dashboard;
mod hosts;
mod login;
mod metrics;
mod ports;
mod probes;
pub mod sessions;
pub mod tls;
mod user;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use muster_net::http::{Connections, Route, Target};
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub use login::Login;
pub use metrics::METRICS;
pub use ports::Ports;
pub use probes::{Dashboard, Probes, SnapshotFn};
pub use sessions::Sessions;
pub(crate) use user::User;

/// Timeout of `/debug/actors`. The page is used to find stuck actors, so it must not hang on one.
const ACTORS_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the endpoints until `shutdown`.
///
/// Returns the bound address, which matters if `listen` has port 0, and a task that ends once open
/// requests have completed.
///
/// # Errors
///
/// Fails if the address cannot be bound. The error names it.
pub async fn serve(
    listen: SocketAddr,
    probes: Probes,
    shutdown: CancellationToken,
) -> io::Result<(SocketAddr, JoinHandle<io::Result<()>>)> {
    let connections = Connections::new(probes.limits.clone());
    let routes = routes_by_peer(&with_connection_metrics(probes, "telemetry", &connections));
    start(
        listen,
        connections,
        || Target::Local(None),
        routes,
        shutdown,
    )
    .await
}

/// Returns the routes of the HTTP port for a client's address.
fn routes_by_peer(probes: &Probes) -> impl Fn(IpAddr) -> Router + Clone + use<> {
    let allowed = probes.allowed_hosts.clone();
    let guard = from_fn_with_state(allowed, hosts::guard);
    let [local, remote] = [true, probes.open_dashboard].map(|is_open| {
        let pages = if is_open {
            let Dashboard { open, of_users } = probes.dashboard.clone();
            debug(probes).merge(open).merge(of_users)
        } else {
            Router::new().fallback(login::only_local)
        };
        public(probes).merge(pages).layer(guard.clone())
    });
    move |peer: IpAddr| {
        if peer.to_canonical().is_loopback() {
            local.clone()
        } else {
            remote.clone()
        }
    }
}

/// Registers a port, and returns probes whose metrics include the connections of all ports.
fn with_connection_metrics(
    probes: Probes,
    port: &'static str,
    connections: &Connections,
) -> Probes {
    let (metrics, ports) = (probes.metrics, probes.ports.clone());
    ports.register(port, connections);
    let metrics = move || {
        ports.record();
        metrics()
    };
    Probes {
        metrics: Arc::new(metrics),
        ..probes
    }
}

async fn start(
    listen: SocketAddr,
    connections: Connections,
    target: impl Fn() -> Target + Send + Sync + 'static,
    routes: impl Fn(IpAddr) -> Router + Clone + Send + Sync + 'static,
    shutdown: CancellationToken,
) -> io::Result<(SocketAddr, JoinHandle<io::Result<()>>)> {
    let listener = bind(listen).await?;
    let bound = listener.local_addr()?;
    let until = shutdown.clone();
    let serving = connections.serve_routed(listener, shutdown, move |peer: SocketAddr, _| {
        (
            Route {
                target: target(),
                until: until.clone(),
            },
            routes(peer.ip()),
        )
    });
    let served = tokio::spawn(async move {
        serving.await;
        Ok(())
    });
    Ok((bound, served))
}

/// Serves the endpoints over HTTPS. Without a login, it omits those that need one. While `relay`
/// has an address, new connections go there.
///
/// # Errors
///
/// Fails like [`serve`].
pub async fn serve_tls(
    listen: SocketAddr,
    probes: Probes,
    tls: ServerConfig,
    relay: tokio::sync::watch::Receiver<Option<SocketAddr>>,
    shutdown: CancellationToken,
) -> io::Result<(SocketAddr, JoinHandle<io::Result<()>>)> {
    let connections = Connections::new(probes.limits.clone());
    let probes = with_connection_metrics(probes, "https", &connections);
    let (mut routes, guarded) = if probes.https_requires_login {
        (Router::new(), debug(&probes).merge(public(&probes)))
    } else {
        (public(&probes), debug(&probes))
    };
    if let Some(login) = probes.login.clone() {
        let Dashboard { open, mut of_users } = probes.dashboard.clone();
        if of_users.has_routes() {
            of_users = of_users.route_layer(from_fn_with_state(login.clone(), login::users));
        }
        let guarded = guarded.route_layer(from_fn_with_state(login, login::by_path));
        routes = routes.merge(guarded).merge(open).merge(of_users);
    }
    let local = Target::Local(Some(Arc::new(tls)));
    start(
        listen,
        connections,
        move || relay.borrow().map_or_else(|| local.clone(), Target::Relay),
        move |_| routes.clone(),
        shutdown,
    )
    .await
}

async fn bind(listen: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(listen).await.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("failed to listen on {listen}: {error}"),
        )
    })
}

/// Returns the routes that reveal the names and error messages of all teams.
fn debug(probes: &Probes) -> Router {
    Router::new()
        .route("/debug/actors", get(actors))
        .with_state(probes.clone())
}

/// Returns the routes for Prometheus and the kubelet.
fn public(probes: &Probes) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .with_state(probes.clone())
}

async fn metrics(State(probes): State<Probes>) -> Response {
    // The version is part of Prometheus' content negotiation.
    let format = [(
        header::CONTENT_TYPE,
        "text/plain; version=0.0.4; charset=utf-8",
    )];
    (format, (probes.metrics)()).into_response()
}

async fn ready(State(probes): State<Probes>) -> Response {
    let reasons = (probes.readiness)();
    if reasons.is_empty() {
        return "ok\n".into_response();
    }
    let lines = reasons.join("\n") + "\n";
    (StatusCode::SERVICE_UNAVAILABLE, lines).into_response()
}

async fn actors(State(probes): State<Probes>) -> Response {
    let snapshots = (probes.actors)();
    let Ok(state) = tokio::time::timeout(ACTORS_TIMEOUT, snapshots).await else {
        let message = format!("no answer from the actors within {ACTORS_TIMEOUT:?}\n");
        return (StatusCode::GATEWAY_TIMEOUT, message).into_response();
    };
    Json(state).into_response()
}

#[cfg(test)]
mod tests {
    use muster_apiserver::ConnectionLimits;
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    pub(super) fn probes(reasons: &'static [&'static str]) -> Probes {
        Probes {
            ports: Ports::default(),
            metrics: Arc::new(|| "muster_up 1\n".to_owned()),
            readiness: Arc::new(|| reasons.iter().map(|reason| (*reason).to_owned()).collect()),
            actors: Arc::new(|| Box::pin(async { json!([{"actor": "WorkSource", "mailbox": 0}]) })),
            dashboard: Dashboard::default(),
            open_dashboard: false,
            login: None,
            https_requires_login: false,
            allowed_hosts: Arc::new(["muster".to_owned()]),
            limits: ConnectionLimits::default(),
        }
    }

    pub(super) fn any_port() -> SocketAddr {
        ([127, 0, 0, 1], 0).into()
    }

    /// Sends a GET and returns the status line and the rest of the raw response.
    async fn get(address: SocketAddr, path: &str) -> (String, String) {
        get_as(address, path, "muster").await
    }

    async fn get_as(address: SocketAddr, path: &str, host: &str) -> (String, String) {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let (status, rest) = response.split_once("\r\n").unwrap();
        (status.to_owned(), rest.to_owned())
    }

    #[tokio::test]
    async fn other_machines_get_only_metrics_and_probes_unless_the_dashboard_is_open() {
        use tower::ServiceExt;

        for (peer, open_dashboard, expected) in [
            ("192.0.2.1", false, [200, 403]),
            ("192.0.2.1", true, [200, 200]),
            ("::ffff:127.0.0.1", false, [200, 200]),
        ] {
            let routes = routes_by_peer(&Probes {
                open_dashboard,
                ..probes(&[])
            });
            for (path, code) in ["/metrics", "/debug/actors"].into_iter().zip(expected) {
                let request = http::Request::get(path)
                    .body(axum::body::Body::empty())
                    .unwrap();
                let response = routes(peer.parse().unwrap())
                    .oneshot(request)
                    .await
                    .unwrap();
                assert_eq!(response.status(), code, "{peer} {path}");
            }
        }
    }

    #[tokio::test]
    async fn endpoints_respond_until_shutdown() {
        let shutdown = CancellationToken::new();
        let (address, server) = serve(any_port(), probes(&[]), shutdown.clone())
            .await
            .unwrap();

        let (status, rest) = get(address, "/metrics").await;
        assert_eq!(status, "HTTP/1.1 200 OK");
        assert!(
            rest.contains("content-type: text/plain; version=0.0.4"),
            "{rest}"
        );
        assert!(rest.ends_with("\r\n\r\nmuster_up 1\n"), "{rest}");

        let (status, rest) = get_as(address, "/metrics", "evil.example").await;
        assert_eq!(status, "HTTP/1.1 421 Misdirected Request");
        assert!(rest.ends_with("telemetry.allowed_hosts\n"), "{rest}");

        assert_eq!(get(address, "/healthz").await.0, "HTTP/1.1 200 OK");
        assert_eq!(get(address, "/readyz").await.0, "HTTP/1.1 200 OK");
        assert_eq!(get(address, "/elsewhere").await.0, "HTTP/1.1 404 Not Found");

        let (status, rest) = get(address, "/debug/actors").await;
        assert_eq!(status, "HTTP/1.1 200 OK");
        assert!(
            rest.ends_with(r#"[{"actor":"WorkSource","mailbox":0}]"#),
            "{rest}"
        );

        shutdown.cancel();
        server.await.unwrap().unwrap();
        assert!(TcpStream::connect(address).await.is_err());
    }

    #[tokio::test]
    async fn process_that_is_not_ready_says_why() {
        let probes = probes(&[
            "spoke cluster1: watch of deployments is dead",
            "bus: no connection",
        ]);
        let (address, _server) = serve(any_port(), probes, CancellationToken::new())
            .await
            .unwrap();
        let (status, rest) = get(address, "/readyz").await;
        assert_eq!(status, "HTTP/1.1 503 Service Unavailable");
        assert!(
            rest.ends_with("spoke cluster1: watch of deployments is dead\nbus: no connection\n"),
            "{rest}"
        );
        assert_eq!(get(address, "/healthz").await.0, "HTTP/1.1 200 OK");
    }

    /// Idle connections in excess of the limit must not lock out probes.
    #[tokio::test]
    async fn probes_respond_while_idle_connections_fill_all_slots() {
        let limits = ConnectionLimits {
            total: 8,
            ..ConnectionLimits::default()
        };
        let probes = Probes {
            limits,
            ..probes(&[])
        };
        let (address, _server) = serve(any_port(), probes, CancellationToken::new())
            .await
            .unwrap();
        let mut silent = Vec::new();
        for _ in 0..40 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        assert_eq!(get(address, "/healthz").await.0, "HTTP/1.1 200 OK");
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_actors_cause_a_gateway_timeout() {
        let probes = Probes {
            actors: Arc::new(|| Box::pin(std::future::pending())),
            ..probes(&[])
        };
        let response = actors(State(probes)).await;
        assert_eq!(response.status(), StatusCode::GATEWAY_TIMEOUT);
    }

    #[tokio::test]
    async fn address_in_use_is_named() {
        let taken = TcpListener::bind(any_port()).await.unwrap();
        let address = taken.local_addr().unwrap();
        let error = serve(address, probes(&[]), CancellationToken::new())
            .await
            .unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        assert!(error.to_string().contains(&address.to_string()), "{error}");
    }

    #[tokio::test]
    async fn a_scrape_of_one_port_reports_the_connections_of_all() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let _recording = ::metrics::set_default_local_recorder(&recorder);
        let probes = probes(&[]);
        let connections = Connections::new(probes.limits.clone());
        let scraped = with_connection_metrics(probes.clone(), "telemetry", &connections);
        with_connection_metrics(probes, "https", &connections);
        (scraped.metrics)();
        let page = recorder.handle().render();
        assert!(
            page.contains(r#"muster_http_connections{port="https"} 0"#),
            "{page}"
        );
    }
}
