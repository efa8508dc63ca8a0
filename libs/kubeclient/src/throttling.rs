//! Waits out a server that answers "429 Too Many Requests".

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use tokio::time::{Instant, sleep};

/// The first wait if the server names none. It doubles.
const FIRST_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(4);

/// Returns a client that repeats a request after each 429, no sooner than `Retry-After` says. It
/// returns that response once the next try would begin later than `limit` after the first.
pub fn patient(client: Client, limit: Duration) -> Client {
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request| Box::pin(send(client.clone(), request, limit)));
    Client::new(service, namespace)
}

async fn send(
    client: Client,
    request: Request<Body>,
    limit: Duration,
) -> kube::Result<Response<Body>> {
    let (began, mut backoff) = (Instant::now(), FIRST_DELAY);
    let (head, body) = request.into_parts();
    let body = body.collect_bytes().await?;
    loop {
        let request = Request::from_parts(head.clone(), Body::from(body.clone()));
        let response = client.send(request).await?;
        let asked = response.headers().get(RETRY_AFTER);
        let asked = asked.and_then(|it| it.to_str().ok()?.trim().parse().ok());
        let delay = asked.map_or(backoff, Duration::from_secs).max(FIRST_DELAY);
        if response.status() != StatusCode::TOO_MANY_REQUESTS
            || delay >= limit.saturating_sub(began.elapsed())
        {
            return Ok(response);
        }
        drop(response);
        sleep(delay).await;
        backoff = MAX_DELAY.min(backoff * 2);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Returns the status and the virtual time of a request that is refused twice.
    async fn outcome(code: u16, retry_after: &'static str) -> (u16, u128) {
        let tries = Arc::new(AtomicUsize::new(0));
        let server = tower::service_fn(move |request: Request<Body>| {
            let code = if tries.fetch_add(1, Ordering::SeqCst) < 2 {
                code
            } else {
                200
            };
            async move {
                assert_eq!(request.into_body().collect_bytes().await.unwrap(), "sent");
                let response = Response::builder()
                    .status(code)
                    .header(RETRY_AFTER, retry_after);
                response.body(Body::empty())
            }
        });
        let client = patient(Client::new(server, "default"), Duration::from_secs(10));
        let request = Request::post("/")
            .body(Body::from(b"sent".to_vec()))
            .unwrap();
        let began = Instant::now();
        let status = client.send(request).await.unwrap().status();
        (status.as_u16(), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn too_many_requests_are_waited_out_within_the_limit() {
        for (code, retry_after, expected) in [
            (429, "3", (200, 6000)),
            (429, "soon", (200, 750)),
            (429, "0", (200, 500)),
            (429, "6", (429, 6000)),
            (429, "18446744073709551615", (429, 0)),
            (503, "1", (503, 0)),
        ] {
            assert_eq!(
                outcome(code, retry_after).await,
                expected,
                "{code} {retry_after}"
            );
        }
    }
}
