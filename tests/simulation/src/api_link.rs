//! Kubernetes clients whose requests cross a [`Link`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::{Result, bail};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use http::{Method, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use kube::Client;
use kube::client::Body;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::link::{Link, Outage, Socket};
use crate::servers::Endpoint;

/// What an agent watches for its own sake. The watch cap does not apply to these.
const OWN_RESOURCES: [&str; 4] = [
    "/appliedmanifestworks",
    "watchrules",
    "/customresourcedefinitions",
    "/apiservices",
];

/// What a server sees of one client.
#[derive(Default)]
pub(crate) struct Usage {
    pub(crate) writes: AtomicU64,
    /// The writes that the server has answered, by whether it found their object invalid.
    pub(crate) answered_writes: [AtomicU64; 2],
    /// Each open watch holds a clone.
    watches: Arc<()>,
    pub(crate) most_watches: AtomicU64,
}

impl Usage {
    pub(crate) fn open_watches(&self) -> usize {
        Arc::strong_count(&self.watches) - 1
    }

    /// Counts a request. A watch is open until the result is dropped.
    fn count(&self, request: &Request<Body>) -> Option<Arc<()>> {
        let uri = request.uri();
        self.writes
            .fetch_add(u64::from(request.method() != Method::GET), Relaxed);
        let is_watch = uri.query().is_some_and(|it| it.contains("watch=true"));
        if !is_watch || OWN_RESOURCES.iter().any(|it| uri.path().ends_with(it)) {
            return None;
        }
        let open = Arc::strong_count(&self.watches) as u64;
        self.most_watches.fetch_max(open, Relaxed);
        Some(self.watches.clone())
    }
}

type Chunks = BoxStream<'static, Result<Bytes>>;

/// Returns a client on the current runtime for `server`, which is on that of the servers.
pub(crate) fn client(link: &Link, server: &Endpoint, usage: &Arc<Usage>) -> Client {
    let (link, server, usage) = (link.clone(), server.clone(), usage.clone());
    let service = tower::service_fn(move |request: Request<Body>| {
        let (socket, server, watch) = (link.connect(), server.clone(), usage.count(&request));
        let writer = (request.method() != Method::GET).then(|| usage.clone());
        async move {
            let socket = socket?;
            let servers = socket.link.servers.clone();
            let response = servers.spawn(exchange(socket, server, request));
            let response = AbortOnDropHandle::new(response).await??;
            if let Some(usage) = writer {
                let is_invalid = matches!(response.status().as_u16(), 400 | 422);
                usage.answered_writes[usize::from(is_invalid)].fetch_add(1, Relaxed);
            }
            anyhow::Ok(response.map(|chunks| {
                StreamBody::new(chunks.map(move |chunk| {
                    // The watch counts as open for as long as its body exists.
                    let _ = &watch;
                    chunk.map(http_body::Frame::data)
                }))
            }))
        }
    });
    Client::new(service, "default")
}

async fn exchange(
    socket: Socket,
    server: Endpoint,
    request: Request<Body>,
) -> Result<Response<Chunks>> {
    let line = format!("{} {}", request.method(), request.uri());
    socket.carry().await?;
    let is_full = socket.link.has(Outage::DiskFull) && request.method() != Method::GET;
    let response = if is_full || socket.link.misbehaves() {
        refusal()?
    } else {
        server.connect()?.send(request).await?
    };
    tracing::trace!("{line}: {}", response.status());
    socket.carry().await?;
    if socket.link.misbehaves() {
        bail!("connection reset");
    }
    Ok(response.map(|body| {
        let (chunks, mut received) = mpsc::channel(16);
        tokio::spawn(async move {
            tokio::select! {
                () = chunks.closed() => {}
                result = forward(&socket, body, &chunks) => if let Err(error) = result {
                    let _ = chunks.send(Err(error)).await;
                },
            }
        });
        stream::poll_fn(move |context| received.poll_recv(context)).boxed()
    }))
}

async fn forward(
    socket: &Socket,
    mut body: Body,
    chunks: &mpsc::Sender<Result<Bytes>>,
) -> Result<()> {
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            () = socket.closed() => bail!("connection reset"),
        };
        let Some(frame) = frame else { return Ok(()) };
        socket.carry().await?;
        if let Ok(chunk) = frame?.into_data() {
            chunks.send(Ok(chunk)).await?;
        }
    }
}

fn refusal() -> Result<Response<Body>> {
    let (code, reason) = [
        (429, "TooManyRequests"),
        (500, "InternalError"),
        (503, "ServiceUnavailable"),
    ][rand::random_range(0..3)];
    let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure",
        "code": code, "reason": reason, "message": "the server is overloaded"});
    let body = Body::from(status.to_string().into_bytes());
    Ok(Response::builder().status(code).body(body)?)
}
