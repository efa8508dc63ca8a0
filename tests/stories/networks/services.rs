//! Webhooks, identity providers, and the limits of the machine.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use axum::http::{HeaderMap, StatusCode};
use jiff::Timestamp;
use muster_pki::Key;
use muster_pki::jwt::Signer;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::site::{Site, TRACE};
use crate::support::live::LIMIT;
use crate::support::middleboxes::{Middlebox, REMOTE};
use crate::support::{Rest, Servers, Story, client_of, within};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_busy_webhook_gets_its_login_through_the_proxy,
        a_token_with_a_new_key_works_at_once_and_a_refusal_is_explained,
        the_limit_on_open_files_is_raised,
    ]
}

async fn a_busy_webhook_gets_its_login_through_the_proxy(servers: Arc<Servers>) -> Result<()> {
    let (listener, (sender, mut received)) =
        (TcpListener::bind("127.0.0.1:0").await?, mpsc::channel(8));
    let proxy = Middlebox::proxy(&servers, &servers.new_dir("webhook")?).await?;
    let url = format!(
        "{REMOTE}:{}/yellow-canary-of-the-path",
        listener.local_addr()?.port()
    );
    let answer = async move |headers: HeaderMap| {
        let _ = sender.send(headers).await;
        (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "4")])
    };
    let server = axum::serve(listener, axum::Router::new().fallback(answer));
    let _receiver = AbortOnDropHandle::new(tokio::spawn(server.into_future()));
    let env = [TRACE, &format!("HTTP_PROXY={}", proxy.proxy_url())];
    let settings = format!("hub.notify_url = 'http://ann:yellow-canary@{url}'");
    let site = Site::start(&servers, &env, &settings).await?;
    let set = "{apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: default}}";
    let (file, hub) = (
        site.write("web.yaml", set)?,
        site.dir.join("hub/muster.toml"),
    );
    let apply = [
        "apply",
        "web",
        "-f",
        &file,
        "--all-clusters",
        "--config",
        &hub.to_string_lossy(),
    ];
    let applied = crate::support::muster::run_to_end(&apply).await?;
    ensure!(applied.code == Some(0), "{applied:?}");

    let mut times = Vec::new();
    for _ in 0..2 {
        let headers = within(LIMIT, "a notification", received.recv()).await?;
        let headers = headers.context("the server has ended")?;
        ensure!(headers["authorization"] == "Basic YW5uOnllbGxvdy1jYW5hcnk=");
        times.push(headers["webhook-timestamp"].to_str()?.parse::<i64>()?);
    }
    ensure!(
        times[1] - times[0] >= 4,
        "it did not wait as asked: {times:?}"
    );
    ensure!(proxy.lines(&format!("POST http://{url}"))?.len() >= 2);
    site.logs("hub", "it answered 429").await
}

async fn a_token_with_a_new_key_works_at_once_and_a_refusal_is_explained(
    servers: Arc<Servers>,
) -> Result<()> {
    let keys = servers.new_dir("provider")?.join("keys");
    let publish = || {
        let provider = Signer::new(&Key::generate()?)?;
        muster_privatefiles::replace(&keys, provider.jwks().to_string().as_bytes())?;
        anyhow::Ok(provider)
    };
    publish()?;
    let settings = format!(
        "[auth]\noidc_issuer = 'https://id'\noidc_audience = 'muster'\noidc_jwks = '{}'",
        keys.display()
    );
    let (site, provider) = (Site::start(&servers, &[], &settings).await?, publish()?);
    for (issuer, code) in [("https://id", 200), ("https://id/", 401)] {
        let expiry = Timestamp::now().as_second() + 3600;
        let token =
            provider.sign(&json!({"iss": issuer, "aud": "muster", "sub": "bob", "exp": expiry}))?;
        let file = site.kubeconfig(&site.cluster()?, &json!({"token": token}))?;
        let answer = Rest::new(client_of(file.as_ref()).await?)
            .get("/api")
            .await?;
        ensure!(answer.code == code, "{issuer}: {answer:?}");
    }
    site.logs("hub", r#"issuer is \"https://id/\", and not"#)
        .await
}

async fn the_limit_on_open_files_is_raised(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, &["prlimit", "--nofile=256:1000"], "").await?;
    site.hub.metric_is("process_max_fds", "", 1000.0).await
}
