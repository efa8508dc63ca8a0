use std::collections::BTreeSet;

use http::header::{HeaderValue, USER_AGENT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::client as kube_client;
use super::*;
use crate::pool::BUFFER_BYTES;
use crate::read_config;

async fn listen() -> (TcpListener, Config) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/prefix", listener.local_addr().unwrap());
    let mut config = Config::new(url.parse().unwrap());
    config.root_cert = Some(Vec::new());
    (listener, config)
}

/// Answers one request. The task returns the request's head.
fn respond(listener: TcpListener, head: &str, body_bytes: usize) -> JoinHandle<String> {
    let body = "x".repeat(body_bytes);
    let response = format!("HTTP/1.1 {head}\r\nContent-Length: {body_bytes}\r\n\r\n{body}");
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap().into());
        }
        // The client may reject the response.
        let _ = stream.write_all(response.as_bytes()).await;
        request
    })
}

async fn get(client: kube::Result<Client>) -> kube::Result<http::Response<Body>> {
    let request = http::Request::get("/api").body(Body::empty()).unwrap();
    client?.send(request).await
}

#[tokio::test]
async fn requests_are_those_of_the_default_client() {
    let mut requests = Vec::new();
    for connect in [kube_client, Client::try_from] {
        let (listener, mut config) = listen().await;
        let address = listener.local_addr().unwrap().to_string();
        let user = serde_json::json!({"token": "t0ken", "as": "jo", "as-groups": ["ops"]});
        config.auth_info = serde_json::from_value(user).unwrap();
        config.headers = vec![(USER_AGENT, HeaderValue::from_static("test"))];
        let request = respond(listener, "200 OK", 0);
        get(connect(config)).await.unwrap();
        let request = request.await.unwrap().replace(&address, "");
        requests.push(request.lines().map(str::to_owned).collect::<BTreeSet<_>>());
    }
    assert_eq!(requests[0], requests[1]);
    assert!(
        requests[0].contains("authorization: Bearer t0ken"),
        "{requests:?}"
    );
}

#[tokio::test]
async fn a_large_response_does_not_grow_the_buffer() {
    const BYTES: usize = 4 << 20;
    let mut largest = Vec::new();
    for connect in [kube_client, Client::try_from] {
        let (listener, config) = listen().await;
        respond(listener, "200 OK", BYTES);
        let mut body = get(connect(config)).await.unwrap().into_body();
        let mut chunks = Vec::new();
        while let Some(frame) = body.frame().await {
            chunks.push(frame.unwrap().into_data().unwrap().len());
        }
        assert_eq!(chunks.iter().sum::<usize>(), BYTES);
        largest.extend(chunks.into_iter().max());
    }
    // A buffer grows by doubling, so it can overshoot.
    assert!(largest[0] <= 2 * BUFFER_BYTES, "{largest:?}");
    assert!(largest[1] > largest[0], "{largest:?}");
}

#[tokio::test]
async fn oversized_response_headers_fail_the_request() {
    for (bytes, fits) in [(BUFFER_BYTES - 100, true), (4 * BUFFER_BYTES, false)] {
        let (listener, config) = listen().await;
        let head = format!("200 OK\r\nWarning: {}", "x".repeat(bytes));
        respond(listener, &head, 0);
        assert_eq!(get(kube_client(config)).await.is_ok(), fits, "{bytes}");
    }
}

#[tokio::test]
async fn an_unavailable_api_is_not_retried_unless_that_is_asked() {
    let (listener, mut config) = listen().await;
    config.default_retry = false;
    respond(listener, "503 Service Unavailable", 0);
    assert_eq!(get(kube_client(config)).await.unwrap().status(), 503);
}

#[tokio::test]
async fn a_silent_server_times_out() {
    let (_listener, mut config) = listen().await;
    config.read_timeout = Some(Duration::from_millis(1));
    let error = get(kube_client(config)).await.unwrap_err();
    assert!(format!("{error:?}").contains("TimedOut"), "{error:?}");
}

#[tokio::test]
async fn a_plain_request_goes_to_the_proxy_with_its_login() {
    let (listener, _) = listen().await;
    let mut config = Config::new("http://hub.test".parse().unwrap());
    let proxy = format!("http://a:b@{}", listener.local_addr().unwrap());
    config.proxy_url = Some(proxy.parse().unwrap());
    let request = respond(listener, "200 OK", 0);
    get(kube_client(config)).await.unwrap();
    let request = request.await.unwrap();
    assert!(request.starts_with("GET http://hub.test/api "), "{request}");
    assert!(request.contains("authorization: Basic YTpi"), "{request}");
}

#[tokio::test]
async fn a_response_that_never_comes_or_stalls_is_an_error() {
    for sent in ["", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npart"] {
        let (listener, config) = listen().await;
        let response = tokio::spawn(get(kube_client(config)));
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream.write_all(sent.as_bytes()).await.unwrap();
        let error = if sent.is_empty() {
            tokio::time::pause();
            response.await.unwrap().unwrap_err()
        } else {
            let body = response.await.unwrap().unwrap().into_body();
            tokio::time::pause();
            body.collect_bytes().await.unwrap_err()
        };
        assert!(error.to_string().ends_with("nothing for 70s"), "{error}");
        tokio::time::resume();
    }
}

/// A kubeconfig in a folder, for a server that accepts the tokens that start with `good`.
struct Site {
    dir: tempfile::TempDir,
    url: String,
}

impl Site {
    async fn start() -> Self {
        let (listener, config) = listen().await;
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = String::new();
                while !request.ends_with("\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap().into());
                }
                let mut lines = request.lines();
                let token = lines.find_map(|it| it.strip_prefix("authorization: Bearer "));
                let token = token.unwrap_or_default();
                let code = if token.starts_with("good") { 200 } else { 401 };
                let response = format!("HTTP/1.1 {code} X\r\nConnection: close\r\n\r\n{token}");
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        Self {
            dir: tempfile::tempdir().unwrap(),
            url: config.cluster_url.to_string(),
        }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).unwrap();
    }

    fn config(&self, user: &serde_json::Value) -> Config {
        let all = serde_json::json!({"current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "clusters": [{"name": "a", "cluster": {"server": self.url}}],
            "users": [{"name": "a", "user": user}]});
        self.write("config", &all.to_string());
        let mut config = read_config(Some(&self.dir.path().join("config")), None).unwrap();
        config.default_retry = false;
        config
    }

    /// Returns a client whose plugin runs the file `plugin`.
    fn with_plugin(&self) -> Client {
        let script = self.dir.path().join("plugin");
        let user = serde_json::json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1",
            "command": "sh", "args": [script, "s3cret"], "interactiveMode": "Never",
            "env": [{"name": "KEY", "value": "s3cret"}]}});
        kube_client(self.config(&user)).unwrap()
    }

    fn issue(&self, token: &str, expiry: Option<jiff::Timestamp>) {
        let status = serde_json::json!({"status": {"token": token, "expirationTimestamp": expiry}});
        self.write("plugin", &format!("echo '{status}'"));
    }
}

/// Lets some seconds pass. Returns the token of the next request, or its error.
async fn token_after(seconds: u64, client: &Client) -> String {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
    match get(Ok(client.clone())).await {
        Ok(response) => {
            let body = response.into_body().collect_bytes().await.unwrap();
            String::from_utf8_lossy(&body).into_owned()
        }
        Err(error) => format!("{error} {error:?}"),
    }
}

#[tokio::test]
async fn files_are_read_again_and_sooner_after_a_401() {
    let site = Site::start().await;
    site.write("token", "\u{feff}old\r\n");
    let client = kube_client(site.config(&serde_json::json!({"tokenFile": "token"}))).unwrap();
    assert_eq!(token_after(0, &client).await, "old");
    site.write("token", "good-1\n");
    assert_eq!(token_after(2, &client).await, "good-1");
    std::fs::remove_file(site.dir.path().join("token")).unwrap();
    assert_eq!(token_after(10, &client).await, "good-1");
    site.config(&serde_json::json!({"token": "good-2"}));
    assert_eq!(token_after(10, &client).await, "good-2");
}

#[tokio::test]
async fn a_plugin_runs_again_after_a_401_and_at_expiry_only() {
    let site = Site::start().await;
    let client = site.with_plugin();
    site.issue("bad", None);
    assert_eq!(token_after(0, &client).await, "bad");
    site.issue("good-1", Some(jiff::Timestamp::now()));
    assert_eq!(token_after(2, &client).await, "good-1");
    site.issue("good-2", None);
    assert_eq!(token_after(1, &client).await, "good-2");
    site.issue("good-3", None);
    assert_eq!(token_after(3600, &client).await, "good-2");
}

#[tokio::test]
async fn a_failing_plugin_is_named_without_its_secrets_and_tried_again() {
    let site = Site::start().await;
    let client = site.with_plugin();
    for (script, expected) in [
        ("echo $KEY; echo $1 >&2; exit 3", "failed (exit status: 3)"),
        ("echo \"{$KEY\"", "printed no ExecCredential"),
        ("yes $KEY", "printed 1 MiB or more"),
    ] {
        site.write("plugin", script);
        let error = token_after(2, &client).await;
        assert!(error.contains(&format!("plugin sh {expected}")), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
    }
    site.issue("good", None);
    assert_eq!(token_after(2, &client).await, "good");
}

#[tokio::test]
async fn an_unchecked_client_works_once_its_file_is_there() {
    let site = Site::start().await;
    let config = site.config(&serde_json::json!({"tokenFile": "token"}));
    let error = kube_client(config.clone()).err().unwrap().to_string();
    assert!(error.contains("tokenFile"), "{error}");
    let client = unchecked_client(config);
    assert!(token_after(0, &client).await.contains("tokenFile"));
    site.write("token", "good");
    assert_eq!(token_after(2, &client).await, "good");
}

#[tokio::test]
async fn an_expired_id_token_says_what_to_do() {
    let site = Site::start().await;
    // Its claims are {"exp":1}.
    let user = |token| serde_json::json!({"auth-provider": {"name": "oidc", "config": {"id-token": token}}});
    let client = kube_client(site.config(&user("a.eyJleHAiOjF9.b"))).unwrap();
    assert!(token_after(0, &client).await.contains("run kubectl once"));
    site.config(&user("good"));
    assert_eq!(token_after(2, &client).await, "good");
}
