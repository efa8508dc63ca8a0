//! Whatever stands between hub and agent, a change arrives, and a lost status returns.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::json;

use super::site::{Site, WORKS};
use crate::support::live::LIMIT;
use crate::support::middleboxes::Middlebox;
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    once![
        changes_pass_a_plain_nginx,
        changes_pass_an_nginx_that_buffers,
        a_wiped_status_returns_over_grpc
    ]
}

/// Sends changes through an nginx with these directives. Returns the watches of works that have ended.
async fn pass_changes(servers: &Servers, directives: &str) -> Result<Vec<String>> {
    let site = Site::start(servers, &[], "").await?;
    let pass = format!(
        "{directives} location / {{ proxy_pass https://127.0.0.1:{}; }}",
        site.ports[0]
    );
    let nginx = Middlebox::nginx(servers, &site.dir, &pass).await?;
    let server = format!("https://127.0.0.1:{}", nginx.port);
    let cluster = json!({"server": server, "certificate-authority": "nginx-ca.pem"});
    let file = site.kubeconfig(&cluster, &json!({"token": site.token("agent").await?}))?;
    let settings =
        format!("transport.driver = 'kube'\nhub.api = 'kubeconfig'\nhub.kubeconfig = '{file}'");
    let _agent = site.agent(&[], &settings).await?;
    for text in ["one", "two", "three"] {
        site.put(0, text).await?;
        site.applied(1, LIMIT).await?;
    }
    nginx.lines("manifestworks?&watch=true")
}

async fn changes_pass_a_plain_nginx(servers: Arc<Servers>) -> Result<()> {
    // The end of a watch would also flush what nginx has buffered.
    let ended = pass_changes(&servers, "").await?;
    ensure!(ended.is_empty(), "{ended:?}");
    Ok(())
}

/// By default, nginx does that before kube-apiserver, which does not send this header.
async fn changes_pass_an_nginx_that_buffers(servers: Arc<Servers>) -> Result<()> {
    let ended = pass_changes(&servers, "proxy_ignore_headers X-Accel-Buffering;").await?;
    let is_brief = |it: &String| it.contains("timeoutSeconds=4&");
    ensure!(ended.iter().any(is_brief), "{ended:?}");
    Ok(())
}

async fn a_wiped_status_returns_over_grpc(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, &[], "GRPC").await?;
    site.write("token", &site.token("agent").await?)?;
    let settings = site.over_grpc(&format!("127.0.0.1:{}", site.ports[1]), "grpc-ca.pem");
    let _agent = site.agent(&[], &settings).await?;
    site.put(0, "one").await?;
    // The first one may meet the resync of a new connection.
    for _ in 0..2 {
        site.applied(1, LIMIT).await?;
        let (path, wipe) = (format!("{WORKS}/work-0/status"), json!({"status": null}));
        site.rest.merge_patch(&path, &wipe).await?.ok()?;
    }
    site.applied(1, LIMIT).await
}
