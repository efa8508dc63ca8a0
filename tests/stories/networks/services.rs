//! Webhooks, Git hosts, identity providers, and the limits of the machine.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use jiff::Timestamp;
use muster_pki::Key;
use muster_pki::jwt::Signer;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

use super::site::{Site, TRACE};
use crate::support::git::git;
use crate::support::live::LIMIT;
use crate::support::middleboxes::{Middlebox, PROXY_LOGIN, REMOTE};
use crate::support::muster::Muster;
use crate::support::{Rest, Servers, Story, client_of, eventually, within};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_busy_webhook_gets_its_login_through_the_proxy,
        a_token_with_a_new_key_works_at_once_and_a_refusal_is_explained,
        git_works_through_an_https_proxy,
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
    site.logs("hub", r#"issuer \"https://id/\" is unknown"#)
        .await
}

/// Answers a request as `git http-backend` does for the repositories in `root`.
async fn git_backend(root: &Path, request: Request) -> Result<Response> {
    let (head, body) = request.into_parts();
    let content_type = head.headers.get("content-type").map(HeaderValue::to_str);
    let mut backend = Command::new("git")
        .arg("http-backend")
        .env("GIT_PROJECT_ROOT", root)
        .envs([
            ("GIT_HTTP_EXPORT_ALL", "1"),
            ("REMOTE_USER", "muster"),
            ("REQUEST_METHOD", head.method.as_str()),
            ("PATH_INFO", head.uri.path()),
            ("QUERY_STRING", head.uri.query().unwrap_or_default()),
            (
                "CONTENT_TYPE",
                content_type.transpose()?.unwrap_or_default(),
            ),
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let (body, input) = (
        axum::body::to_bytes(body, 1 << 20).await?,
        backend.stdin.take(),
    );
    input.context("no input")?.write_all(&body).await?;
    let output = backend.wait_with_output().await?.stdout;
    let end = memchr::memmem::find(&output, b"\r\n\r\n").context("no head")?;
    let headers = str::from_utf8(&output[..end])?
        .lines()
        .filter_map(|it| it.split_once(": "));
    let response = headers.fold(Response::builder(), |it, (name, value)| {
        it.header(name, value)
    });
    Ok(response.body(output[end + 4..].to_vec().into())?)
}

async fn git_works_through_an_https_proxy(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, &[], "").await?;
    let (root, repository) = (
        site.dir.clone(),
        site.dir.join("fleet.git").display().to_string(),
    );
    git(&["init", "-q", "--bare", &repository])?;
    let host = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{REMOTE}:{}/fleet.git", host.local_addr()?.port());
    let answer = async move |request| {
        git_backend(&root, request)
            .await
            .map_err(|_| StatusCode::BAD_GATEWAY)
    };
    let host = axum::serve(host, axum::Router::new().fallback(answer));
    let _host = AbortOnDropHandle::new(tokio::spawn(host.into_future()));

    // tinyproxy has no TLS, so a relay ends it.
    let (proxy, made) = (
        Middlebox::proxy(&servers, &site.dir).await?,
        rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?,
    );
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let config = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::ring::default_provider().into(),
    )
    .with_safe_default_protocol_versions()?
    .with_no_client_auth()
    .with_single_cert(vec![made.cert.der().clone()], key)?;
    let (tls, relay) = (
        TlsAcceptor::from(Arc::new(config)),
        TcpListener::bind("127.0.0.1:0").await?,
    );
    let (address, port) = (relay.local_addr()?, proxy.port);
    let _relay = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Ok((socket, _)) = relay.accept().await {
            let outer = tls.accept(socket);
            tokio::spawn(async move {
                let mut inner = TcpStream::connect(("127.0.0.1", port)).await?;
                tokio::io::copy_bidirectional(&mut outer.await?, &mut inner).await
            });
        }
    }));

    let spoke = servers.own_embedded().await?;
    let settings = format!(
        "transport.driver = 'kube'\nagent.leader_election = false\nhub.kubeconfig = '{}'\n\
         clusters = [{{ name = 'edge', kubeconfig = '{}' }}]\nrules.data_dir = '{}/rules'\n\
         proxy.url = 'https://{PROXY_LOGIN}@{address}'\nproxy.ca_file = '{}'\n\
         [[sinks]]\nname = 'record'\nkind = 'git'\nurl = '{url}'\n",
        site.kubeconfig(
            &site.cluster()?,
            &json!({"token": site.token("agent").await?})
        )?,
        spoke.cluster().kubeconfig().display(),
        site.dir.display(),
        site.write("proxy-ca.pem", &made.cert.pem())?
    );
    let _agent = Muster::start(&site.dir.join("agent"), "agent", &settings).await?;
    let rule = json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule", "metadata": {"name": "maps"},
        "spec": {"destination": "record", "rules": [{"resources": ["configmaps"]}]}});
    let (rest, rules) = (
        spoke.cluster().rest(),
        "/apis/rules.muster.dev/v1alpha1/namespaces/default/watchrules",
    );
    eventually(LIMIT, "rules to be served", || async {
        rest.post(rules, &rule).await?.created()
    })
    .await?;
    site.put(0, "one").await?;
    eventually(LIMIT, "the work's object to be in Git", || async {
        git(&[
            "-C",
            &repository,
            "show",
            "main:clusters/edge/v1/configmaps/default/work-0.yaml",
        ])
    })
    .await?;
    for line in [
        format!("POST {url}/git-receive-pack"),
        format!("CONNECT {REMOTE}:"),
    ] {
        ensure!(!proxy.lines(&line)?.is_empty(), "{line}");
    }
    Ok(())
}

async fn the_limit_on_open_files_is_raised(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, &["prlimit", "--nofile=256:1000"], "").await?;
    site.hub.metric_is("process_max_fds", "", 1000.0).await
}
