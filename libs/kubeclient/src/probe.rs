//! One request that shows whether an API server is reachable, and what time it has.

use std::time::Duration;

use http::header::DATE;
use http::{Request, StatusCode, Uri};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use kube::Client;
use kube::client::Body;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The head of a response.
#[derive(Debug, Clone, Copy)]
pub struct Probe {
    /// Its status code.
    pub status: StatusCode,
    /// The server's clock, rounded down to seconds.
    pub time: Option<Timestamp>,
}

/// Sends a GET request for `path`.
///
/// # Errors
///
/// Fails if there is no response within ten seconds.
pub async fn probe(client: &Client, path: &'static str) -> kube::Result<Probe> {
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = Uri::from_static(path);
    let response = timeout(TIMEOUT, client.send(request)).await;
    let response = response.map_err(|elapsed| kube::Error::Service(elapsed.into()))??;
    let date = response.headers().get(DATE);
    Ok(Probe {
        status: response.status(),
        time: date.and_then(|date| DateTimeParser::new().parse_timestamp(date.as_bytes()).ok()),
    })
}

/// Returns whether an API server or its storage is down.
pub async fn is_down(client: Client) -> bool {
    let response = probe(&client, "/readyz").await;
    !response.is_ok_and(|it| !it.status.is_server_error())
}
