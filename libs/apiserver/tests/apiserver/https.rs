//! Tests of the HTTPS listener.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, PostParams, WatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use muster_apiserver::{ApiServer, ConnectionLimits, ServeOptions, Serving};
use rustls::pki_types::pem::PemObject;
use std::pin::pin;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{config_map, next, refused, server};

fn options(dir: Option<&std::path::Path>) -> ServeOptions {
    ServeOptions {
        listen: SocketAddr::from(([127, 0, 0, 1], 0)),
        dir: dir.map(std::path::Path::to_owned),
        tokens: BTreeMap::new(),
        limits: muster_apiserver::ConnectionLimits::default(),
        ..ServeOptions::default()
    }
}

async fn connect(kubeconfig: Kubeconfig) -> Client {
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
        .await
        .unwrap();
    Client::try_from(config).unwrap()
}

async fn serve(server: &ApiServer) -> Serving {
    server.serve(options(None)).await.unwrap()
}

#[tokio::test]
async fn objects_and_watches_pass_through_https() {
    let server = server().await;
    let serving = serve(&server).await;
    let maps: Api<ConfigMap> = Api::namespaced(connect(serving.kubeconfig()).await, "default");
    let mut events = pin!(maps.watch(&WatchParams::default(), "0").await.unwrap());
    maps.create(&PostParams::default(), &config_map("a", "1"))
        .await
        .unwrap();
    next(&mut events).await.unwrap();
    let in_process: Api<ConfigMap> = Api::namespaced(server.client(), "default");
    assert_eq!(
        in_process.get("a").await.unwrap(),
        maps.get("a").await.unwrap()
    );
}

#[tokio::test]
async fn requests_without_the_token_are_refused() {
    let server = server().await;
    let serving = serve(&server).await;
    for token in [None, Some("wrong")] {
        let mut kubeconfig = serving.kubeconfig();
        let user = kubeconfig.auth_infos[0].auth_info.as_mut().unwrap();
        user.token = token.map(|t| t.to_owned().into());
        let client = connect(kubeconfig).await;
        let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "default");
        let status = refused(maps.list(&ListParams::default()).await);
        assert_eq!((status.code, status.reason.as_str()), (401, "Unauthorized"));
        assert_eq!(refused(client.apiserver_version().await).code, 401);
    }
}

#[tokio::test]
async fn identity_survives_a_restart_in_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let server = server().await;
    let first = server.serve(options(Some(dir.path()))).await.unwrap();
    let mut kubeconfig = first.kubeconfig();
    first.stop().await;
    let second = server.serve(options(Some(dir.path()))).await.unwrap();
    kubeconfig.clusters[0].cluster.as_mut().unwrap().server =
        Some(format!("https://{}", second.addr()));
    connect(kubeconfig).await.apiserver_version().await.unwrap();
}

#[tokio::test]
async fn stopping_closes_the_socket_and_keeps_the_server() {
    let server = server().await;
    let serving = serve(&server).await;
    let addr = serving.addr();
    let client = connect(serving.kubeconfig()).await;
    client.apiserver_version().await.unwrap();
    serving.stop().await;
    assert!(tokio::net::TcpStream::connect(addr).await.is_err());
    server.client().apiserver_version().await.unwrap();
}

#[tokio::test]
async fn a_taken_address_is_named() {
    let server = server().await;
    let serving = serve(&server).await;
    let taken = ServeOptions {
        listen: serving.addr(),
        dir: None,
        tokens: BTreeMap::new(),
        limits: muster_apiserver::ConnectionLimits::default(),
        ..ServeOptions::default()
    };
    let error = server.serve(taken).await.unwrap_err().to_string();
    assert!(error.contains(&serving.addr().to_string()), "{error}");
}

/// Starts a server with a low connection limit and short timeouts.
async fn narrow(limits: ConnectionLimits) -> (ApiServer, Serving) {
    let server = server().await;
    let options = ServeOptions {
        limits,
        ..options(None)
    };
    let serving = server.serve(options).await.unwrap();
    (server, serving)
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let all = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let done = tokio::time::timeout(crate::support::SOON, all).await;
    assert!(done.is_ok(), "{what}");
}

#[tokio::test]
async fn idle_connections_do_not_lock_out_clients() {
    let limits = ConnectionLimits {
        total: 20,
        ..ConnectionLimits::default()
    };
    let (_server, serving) = narrow(limits).await;
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(TcpStream::connect(serving.addr()).await.unwrap());
    }
    let maps: Api<ConfigMap> = Api::namespaced(connect(serving.kubeconfig()).await, "default");
    let mut events = pin!(maps.watch(&WatchParams::default(), "0").await.unwrap());
    for _ in 0..100 {
        silent.push(TcpStream::connect(serving.addr()).await.unwrap());
    }
    maps.create(&PostParams::default(), &config_map("a", "1"))
        .await
        .unwrap();
    // The connection with the watch was not evicted.
    next(&mut events).await.unwrap();
    let counts = serving.connections().counts();
    assert!(counts.open <= 20, "{counts:?}");
    assert!(counts.displaced >= 180, "{counts:?}");
    serving.stop().await;
}

/// Idle connections, partial handshakes and partial headers are each closed and counted.
#[tokio::test]
async fn handshakes_and_headers_time_out() {
    let limits = ConnectionLimits {
        handshake: Duration::from_millis(200),
        first_request: Duration::from_millis(200),
        ..ConnectionLimits::default()
    };
    let (_server, serving) = narrow(limits).await;
    let closed = |mut socket: TcpStream| async move {
        let mut rest = Vec::new();
        let end = tokio::time::timeout(crate::support::SOON, socket.read_to_end(&mut rest)).await;
        assert!(end.is_ok(), "the connection stays open");
    };
    closed(TcpStream::connect(serving.addr()).await.unwrap()).await;
    let mut half = TcpStream::connect(serving.addr()).await.unwrap();
    half.write_all(&[0x16, 0x03, 0x01]).await.unwrap();
    closed(half).await;
    let client = rustls_client(&serving);
    let socket = TcpStream::connect(serving.addr()).await.unwrap();
    let name = "localhost".try_into().unwrap();
    let mut stream = client.connect(name, socket).await.unwrap();
    stream
        .write_all(b"GET /version HTTP/1.1\r\nHost: lo")
        .await
        .unwrap();
    let mut rest = Vec::new();
    let end = tokio::time::timeout(crate::support::SOON, stream.read_to_end(&mut rest)).await;
    assert!(end.is_ok(), "half a head keeps a connection open");
    until("all are counted", || {
        serving.connections().counts().timed_out == 3
    })
    .await;
    until("all are closed", || {
        serving.connections().counts().open == 0
    })
    .await;
    serving.stop().await;
}

#[tokio::test]
async fn wrong_tokens_are_counted() {
    let server = server().await;
    let serving = serve(&server).await;
    let mut kubeconfig = serving.kubeconfig();
    let user = kubeconfig.auth_infos[0].auth_info.as_mut().unwrap();
    user.token = Some("wrong".to_owned().into());
    let maps: Api<ConfigMap> = Api::namespaced(connect(kubeconfig).await, "default");
    for _ in 0..3 {
        assert_eq!(refused(maps.get("a").await).code, 401);
    }
    assert_eq!(serving.connections().counts().unauthorized, 3);
}

fn rustls_client(serving: &Serving) -> tokio_rustls::TlsConnector {
    let mut roots = rustls::RootCertStore::empty();
    let cluster = &serving.kubeconfig().clusters[0];
    let data = cluster.cluster.as_ref().unwrap();
    let pem = data.certificate_authority_data.as_ref().unwrap();
    let pem = base64::Engine::decode(&base64::engine::general_purpose::STANDARD, pem).unwrap();
    for certificate in rustls::pki_types::CertificateDer::pem_slice_iter(&pem) {
        roots.add(certificate.unwrap()).unwrap();
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    Arc::new(config).into()
}

/// Sends the head of a request, in which `TOKEN` stands for the token.
async fn raw(serving: &Serving, head: &str) -> impl AsyncReadExt + Unpin + use<> {
    let socket = TcpStream::connect(serving.addr()).await.unwrap();
    let mut stream = rustls_client(serving)
        .connect("localhost".try_into().unwrap(), socket)
        .await
        .unwrap();
    stream
        .write_all(head.replace("TOKEN", serving.token()).as_bytes())
        .await
        .unwrap();
    stream
}

#[tokio::test]
async fn request_heads_are_read_as_in_kube_apiserver() {
    let serving = serve(&server().await).await;
    for (headers, code) in [
        ("Host: a\r\nAuthorization: bearer TOKEN\r\n\r\n", "200"),
        ("Host: a\nAuthorization: Bearer TOKEN\n\n", "200"),
        ("Authorization: Bearer TOKEN\r\n\r\n", "400"),
    ] {
        let mut line = [0; 12];
        raw(&serving, &format!("GET /api HTTP/1.1\r\n{headers}"))
            .await
            .read_exact(&mut line)
            .await
            .unwrap();
        assert!(line.ends_with(code.as_bytes()), "{headers}");
    }
}

#[tokio::test]
async fn a_client_that_stops_reading_is_disconnected_and_its_memory_freed() {
    let (server, serving) = narrow(ConnectionLimits {
        idle: Duration::from_millis(200),
        first_request: Duration::from_secs(2),
        ..ConnectionLimits::default()
    })
    .await;
    for number in 0..16 {
        let map = config_map(&format!("m{number}"), &"x".repeat(1_000_000));
        Api::default_namespaced(server.client())
            .create(&PostParams::default(), &map)
            .await
            .unwrap();
    }
    let mut unread = raw(
        &serving,
        "GET /api/v1/configmaps?watch=1 HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer TOKEN\r\n\r\n",
    )
    .await;
    unread.read_u8().await.unwrap();
    assert!(server.memory().requests > 0);
    until("its memory is freed", || server.memory().requests == 0).await;
}

#[tokio::test]
async fn a_token_review_knows_the_listeners_tokens() {
    use k8s_openapi::api::authentication::v1::TokenReview;
    let server = server().await;
    let serving = serve(&server).await;
    let review =
        serde_json::from_value(serde_json::json!({"spec": {"token": serving.token()}})).unwrap();
    let review: TokenReview = Api::all(server.client())
        .create(&PostParams::default(), &review)
        .await
        .unwrap();
    assert_eq!(
        review.status.unwrap().user.unwrap().username.unwrap(),
        "system:admin"
    );
}

#[tokio::test]
async fn an_identity_that_was_left_unfinished_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["unfinished", "ca.key"] {
        std::fs::write(dir.path().join(name), "").unwrap();
    }
    let server = server().await;
    let token = async || {
        server
            .serve(options(Some(dir.path())))
            .await
            .unwrap()
            .token()
            .to_owned()
    };
    assert_eq!(token().await, token().await);
}

#[tokio::test]
async fn a_protobuf_list_may_exceed_the_request_budget() {
    use muster_apiserver::Memory;
    let server = ApiServer::builder()
        .memory_limits(Memory {
            requests: 500_000,
            ..Memory::DEFAULT_LIMITS
        })
        .build()
        .await
        .unwrap();
    for number in 0..20 {
        let map = config_map(&format!("m{number}"), &"x".repeat(100_000));
        Api::default_namespaced(server.client())
            .create(&PostParams::default(), &map)
            .await
            .unwrap();
    }
    let list = async |client: Client| {
        let request = http::Request::get("/api/v1/configmaps")
            .header("accept", "application/vnd.kubernetes.protobuf");
        let response = client
            .send(request.body(Vec::new().into()).unwrap())
            .await
            .unwrap();
        response.into_body().collect_bytes().await.unwrap()
    };
    let limited = list(connect(serve(&server).await.kubeconfig()).await).await;
    assert!(limited.len() > 2_000_000 && limited == list(server.client()).await);
}
