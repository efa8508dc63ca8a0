//! Clusters that reach only the hub's gRPC port.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use muster_cloudevents::bus::tls::{Pem, Tls};
use muster_cloudevents::extension::CLUSTER_NAME;
use muster_cloudevents::{Event, Message, Stamp};
use muster_grpc::client::{Channel, Dialer, GrpcOptions, Token};
use muster_grpc::proto::{PublishRequest, SubscriptionRequest};
use muster_pki::{Certificate, Key};
use serde_json::{Value, json};

use super::fixture::{AVAILABLE, CLUSTERS, Hub, LIMIT, expect, run, words, works};
use crate::support::grpc::GrpcPki;
use crate::support::own_process::OwnProcess;
use crate::support::{Rest, Servers, Story, eventually, unique_name, within};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_cluster_joins_and_works_over_one_port,
        ocms_agent_joins_with_a_token_and_cannot_accept_itself,
        the_port_reloads_its_certificates,
        agents_in_the_hubs_process_need_no_connection,
    ]
}

const GRPC: &str = "transport.driver = 'grpc'\ngrpc.listen = 'BROKER'\n";
const CLUSTER_TYPE: &str = "cluster.open-cluster-management.io.v1.managedclusters";
const REQUEST_TYPE: &str = "certificates.k8s.io.v1.certificatesigningrequests";

async fn address(hub: &Hub) -> Result<String> {
    let port = hub.process.says("serving gRPC address=127.0.0.1:").await?;
    Ok(format!("127.0.0.1:{port}"))
}

async fn admin(hub: &Hub) -> Result<Config> {
    let kubeconfig = Kubeconfig::read_from(&hub.kubeconfig)?;
    Ok(Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?)
}

async fn connect(hub: &Hub, ca: Pem, token: &str) -> Result<Channel> {
    let options = GrpcOptions {
        tls: Some(Tls {
            ca: Some(ca),
            ..Tls::default()
        }),
        token: Some(Token::Inline(token.to_owned())),
        ..GrpcOptions::new(address(hub).await?)
    };
    Ok(Dialer::new(options)?.dial().await?)
}

async fn a_cluster_joins_and_works_over_one_port(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, GRPC).await?;
    let (url, token) = (
        format!("https://{}", address(&hub).await?),
        hub.token("").await?,
    );
    ensure!(token.starts_with(&format!("{url} --grpc ")), "{token}");
    let agent = hub.member("edge-1").await?;
    hub.deliver("edge-1", "first").await?;
    let checked = run(&format!("check agent {}", hub.agent_flags("edge-1"))).await?;
    expect(checked, 0, "hub rights: all are granted")?;
    let (_, metrics) = hub.process.get("/metrics").await?;
    for line in [
        "muster_grpc_subscriptions 1",
        r#"muster_grpc_calls_total{method="Publish",code="OK"}"#,
    ] {
        ensure!(metrics.contains(line), "{metrics}");
    }

    // Not even the administrator reaches the rest of the API there.
    let mut config = admin(&hub).await?;
    config.cluster_url = url.parse()?;
    let port = Rest::new(Client::try_from(config)?);
    port.get(CLUSTERS).await?.ok()?;
    for path in [
        "/api/v1/secrets",
        &works("edge-1"),
        &format!("{CLUSTERS}/../../../../api/v1/secrets"),
    ] {
        ensure!(port.get(path).await?.code == 404, "{path}");
    }

    let hub = hub.restart().await?;
    hub.deliver("edge-1", "second").await?;
    hub.shows("edge-1", AVAILABLE, "True").await?;
    hub.run("detach edge-1 --yes", 0, "").await?;
    agent
        .says("the client certificate is revoked")
        .await
        .map(drop)
}

async fn ocms_agent_joins_with_a_token_and_cannot_accept_itself(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(&servers, "grpc.listen = 'BROKER'").await?;
    let token = words(&hub.token("--auto-accept").await?)
        .pop()
        .context("no token")?;
    let ca = admin(&hub).await?.root_cert.unwrap_or_default().concat();
    let ca = pem::encode(&pem::Pem::new("CERTIFICATE", ca));
    let channel = connect(&hub, Pem::Data(ca.into_bytes()), &token).await?;
    let create = async |data_type: &str, object: Value| {
        let event = Event::new(
            Stamp::now(),
            "edge-1",
            &format!("{data_type}.spec.create_request").parse()?,
        );
        let message = Message::from(
            event
                .with(CLUSTER_NAME, "edge-1")
                .with_json(object.to_string()),
        );
        anyhow::Ok(
            channel
                .publish(PublishRequest {
                    event: Some(message.into()),
                })
                .await,
        )
    };
    let cluster =
        |accepted| json!({"metadata": {"name": "edge-1"}, "spec": {"hubAcceptsClient": accepted}});
    let refused = create(CLUSTER_TYPE, cluster(true)).await?;
    ensure!(
        refused
            .as_ref()
            .is_err_and(|it| it.message().contains(r#""code":403"#)),
        "{refused:?}"
    );
    create(CLUSTER_TYPE, cluster(false)).await??;

    let subscription = SubscriptionRequest {
        source: String::new(),
        cluster_name: "edge-1".to_owned(),
        data_type: REQUEST_TYPE.to_owned(),
    };
    let (mut events, key) = (
        channel.subscribe(subscription).await?.into_inner(),
        Key::generate()?,
    );
    let mut request = muster_registration::request::new("edge-1-abcde", "edge-1", "agent", &key)?;
    "open-cluster-management.io/grpc".clone_into(&mut request.spec.signer_name);
    create(REQUEST_TYPE, json!(request)).await??;
    loop {
        let event = within(LIMIT, "the certificate", events.message())
            .await??
            .context("the stream has ended")?;
        let request: Option<CertificateSigningRequest> =
            serde_json::from_slice(&event.binary_data).ok();
        if let Some(certificate) = request.and_then(|it| it.status?.certificate) {
            ensure!(Certificate::parse(&certificate.0)?.is_for(&key));
            return Ok(());
        }
    }
}

async fn the_port_reloads_its_certificates(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("joining"))?;
    let settings = format!(
        "[grpc]\nlisten = 'BROKER'\n{}",
        GrpcPki::new(&dir)?.server()
    );
    let hub = Hub::start_in(dir, &settings).await?;
    let trusting = async || connect(&hub, Pem::File(hub.dir.join("grpc-ca.pem")), "any").await;
    trusting().await?;
    std::fs::write(hub.dir.join("grpc-server.pem"), "nonsense")?;
    hub.process
        .says("failed to reload the certificates")
        .await?;
    trusting().await?;
    GrpcPki::new(&hub.dir)?;
    eventually(LIMIT, "the new certificate", trusting)
        .await
        .map(drop)
}

async fn agents_in_the_hubs_process_need_no_connection(servers: Arc<Servers>) -> Result<()> {
    let settings = format!("{GRPC}clusters = [{{name = 'local', simulated = true}}]");
    let mut hub = Hub::start(&servers, &settings).await?;
    hub.process.kill().await?;
    let process = OwnProcess::of_role("run", &words(&hub.flags()))?;
    let hub = Hub::of(process, hub.kubeconfig, hub.dir).await?;
    hub.deliver("local", "first").await?;
    let _remote = hub.member("remote").await?;
    hub.deliver("remote", "second").await
}
