//! Works travel through a proxy and a balancer.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use muster_testing::free_ports;
use tokio::process::Command;

use super::site::{Site, TRACE};
use crate::support::live::LIMIT;
use crate::support::middleboxes::{Middlebox, REMOTE};
use crate::support::muster::{PROGRAM, run_to_end};
use crate::support::{Servers, Story, eventually, runs_all};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_balancer_that_ends_connections_causes_no_resend,
        mqtt_needs_only_a_proxy_and_an_https_port,
        a_cluster_joins_through_a_proxy_and_keeps_using_it,
    ]
}

/// Delivers works over gRPC, and returns the number of the agent's calls.
async fn calls(servers: &Servers, works: usize, balancer: Option<&str>) -> Result<f64> {
    let site = Site::start(servers, &[], "GRPC").await?;
    site.write("token", &site.token("agent").await?)?;
    let (mut nginx, mut port, mut ca) = (None, site.ports[1], "grpc-ca.pem");
    if let Some(directives) = balancer {
        port = nginx.insert(site.balancer(servers, directives).await?).port;
        ca = "nginx-ca.pem";
    }
    let settings = site.over_grpc(&format!("127.0.0.1:{port}"), ca);
    let _agent = site.agent(&[], &settings).await?;
    for number in 0..works {
        site.put(number, "one").await?;
    }
    site.applied(works, 5 * LIMIT).await?;
    if let Some(nginx) = nginx {
        let lines = nginx.lines("Publish")?;
        let connections: BTreeSet<_> = lines.iter().map(|it| it.split(' ').next()).collect();
        ensure!(connections.len() > 1, "nginx has ended no connection");
    }
    let log = std::fs::read_to_string(site.dir.join("agent/muster.log"))?;
    ensure!(log.matches("subscribed over gRPC").count() == 1, "{log}");
    site.hub.metric("muster_grpc_calls_total", "Publish").await
}

/// nginx ends a connection after 1,000 calls. The short form lowers that.
async fn a_balancer_that_ends_connections_causes_no_resend(servers: Arc<Servers>) -> Result<()> {
    let (works, directives) = if runs_all() {
        (1_500, "")
    } else {
        (100, "keepalive_requests 30;")
    };
    let direct = calls(&servers, works, None).await?;
    let balanced = calls(&servers, works, Some(directives)).await?;
    println!("{works} works: {direct} calls directly, {balanced} through nginx");
    ensure!(balanced <= 1.1 * direct, "{balanced} against {direct}");
    Ok(())
}

async fn mqtt_needs_only_a_proxy_and_an_https_port(servers: Arc<Servers>) -> Result<()> {
    let ([port], dir) = (free_ports(), servers.new_dir("websockets")?);
    let listener = format!("listener {port} 127.0.0.1\nprotocol websockets\nsocket_domain ipv4\n");
    let broker = servers.mosquitto_with(&dir, &listener).await?;
    let source = format!(
        "transport.driver = 'mqtt'\nmqtt.broker = 'mqtt://{}'",
        broker.address()
    );
    let site = Site::start(&servers, &[], &source).await?;
    let directives = format!(
        "if ($ssl_alpn_protocol != http/1.1) {{ return 400; }}
         location = /mqtt {{ proxy_pass http://127.0.0.1:{port}; proxy_http_version 1.1;
           proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade; }}"
    );
    let gateway = Middlebox::nginx(&servers, &dir, &directives).await?;
    let proxy = Middlebox::proxy(&servers, &dir).await?;
    let settings = format!(
        "transport.driver = 'mqtt'\nproxy.url = '{}'\n[mqtt]\nbroker = 'wss://{REMOTE}:{}'\n\
         alpn = ['http/1.1']\nca_file = '{}/nginx-ca.pem'\nusername = 'edge'\npassword_file = '{}'",
        proxy.proxy_url(),
        gateway.port,
        dir.display(),
        site.write("password", "yellow-canary-of-the-broker\n")?
    );
    let _agent = site.agent(&[TRACE], &settings).await?;
    // It takes several frames.
    site.put(0, &"x".repeat(100_000)).await?;
    site.applied(1, LIMIT).await?;
    ensure!(
        proxy
            .lines(&format!("CONNECT {REMOTE}:{}", gateway.port))?
            .len()
            == 1
    );
    Ok(())
}

async fn a_cluster_joins_through_a_proxy_and_keeps_using_it(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, &[], "").await?;
    let proxy = Middlebox::proxy(&servers, &site.dir).await?;
    let (hub, dir) = (site.dir.join("hub/muster.toml"), site.dir.join("far"));
    let server = format!("https://{REMOTE}:{}", site.ports[0]);
    let create = format!(
        "token create --auto-accept --server {server} --config {}",
        hub.display()
    );
    let printed = run_to_end(&create.split(' ').collect::<Vec<_>>()).await?;
    let words = printed.stdout.split_once("muster join ");
    let words = words
        .with_context(|| printed.stderr.clone())?
        .1
        .split_whitespace();
    let joined = Command::new(PROGRAM)
        .arg("join")
        .args(words.filter(|it| *it != "\\"))
        .args(["--name", "far", "--simulated", "--no-run", "--dir"])
        .arg(&dir)
        .env("HTTPS_PROXY", proxy.proxy_url())
        .env("NO_PROXY", ".corp")
        .output()
        .await?;
    ensure!(joined.status.success(), "{joined:?}");

    let (before, file) = (proxy.lines("CONNECT ")?.len(), dir.join("agent.toml"));
    let route = format!(
        "far: hub route: through the proxy http://127.0.0.1:{}\n",
        proxy.port
    );
    eventually(LIMIT, "the check to pass", || async {
        let check = run_to_end(&["check", "agent", "--config", &file.to_string_lossy()]).await?;
        ensure!(
            check.code == Some(0) && check.stdout.contains(&route),
            "{check:?}"
        );
        Ok(())
    })
    .await?;
    ensure!(before > 0 && proxy.lines("CONNECT ")?.len() > before);
    Ok(())
}
