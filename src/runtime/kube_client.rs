//! The client for an API server at which a process keeps many watches. See ADR 0036.

use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::Builder;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use kube::client::{Body, ConfigExt};
use kube::{Client, Config};
use tower::{BoxError, ServiceBuilder};
use tracing::trace;

/// The limit on a connection's read buffer, and thus on the headers of a response. A list or a
/// burst of events can grow the buffer to hyper's default of 408 KiB, and an idle watch keeps it.
const BUFFER_BYTES: usize = 32 << 10;

/// Returns a client with small buffers that never retries, whatever the [`Config`] says. Actors
/// retry with their own backoff.
///
/// # Errors
///
/// Fails if the credentials, the CA or the proxy are unusable.
pub fn kube_client(mut config: Config) -> kube::Result<Client> {
    // The connector below would bypass a proxy.
    if config.proxy_url.is_some() {
        config.default_retry = false;
        return Client::try_from(config);
    }
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let mut connector = TimeoutConnector::new(config.rustls_https_connector_with_connector(tcp)?);
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    connector.set_reset_reader_on_write(config.reset_reader_on_write);
    let pool = Builder::new(TokioExecutor::new())
        .http1_max_buf_size(BUFFER_BYTES)
        .build(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_request(logged)
        .map_err(BoxError::from)
        .service(pool);
    Ok(Client::new(service, config.default_namespace))
}

fn logged(request: http::Request<Body>) -> http::Request<Body> {
    trace!(method = %request.method(), url = %request.uri(), "sending request");
    request
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::header::{HeaderValue, USER_AGENT};
    use http_body_util::BodyExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;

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
            requests.push(request.await.unwrap().replace(&address, ""));
        }
        assert_eq!(requests[0], requests[1]);
        assert!(requests[0].contains("Bearer t0ken"), "{requests:?}");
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
    async fn an_unavailable_api_is_not_retried() {
        let (listener, mut config) = listen().await;
        config.default_retry = true;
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
    async fn a_proxy_is_not_bypassed() {
        let (listener, mut config) = listen().await;
        config.proxy_url = Some("http://127.0.0.1:1".parse().unwrap());
        respond(listener, "200 OK", 0);
        assert!(get(kube_client(config)).await.is_err());
    }
}
