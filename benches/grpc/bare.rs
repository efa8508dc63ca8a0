//! The baseline: tonic streams that carry events, without routing, reviews or queue limits.

use std::convert::Infallible;
use std::sync::Arc;

use anyhow::{Context, Result};
use futures::{StreamExt, stream};
use muster_cloudevents::Message;
use muster_grpc::client::{Dialer, GrpcOptions};
use muster_grpc::codec::Codec;
use muster_grpc::proto::{CloudEvent, SubscriptionRequest};
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tower::service_fn;

use super::port::connections;

/// Events are boxed, because a channel has room for 32 from the start.
type Stream = mpsc::UnboundedSender<Box<CloudEvent>>;

/// A server with one stream to each of its clients.
pub(super) struct Bare {
    streams: Vec<Stream>,
    /// Gets a permit for each event that has arrived.
    arrived: Arc<Semaphore>,
    _stop: DropGuard,
}

/// Serves subscriptions until the guard is dropped, and passes on the sender of each.
pub(super) fn serve(
    listener: TcpListener,
    tls: Option<Arc<ServerConfig>>,
) -> (mpsc::UnboundedReceiver<Stream>, DropGuard) {
    let (opened, new_streams) = mpsc::unbounded_channel();
    let subscribe = service_fn(move |_: Request<SubscriptionRequest>| {
        let (sender, mut events) = mpsc::unbounded_channel::<Box<CloudEvent>>();
        let _ = opened.send(sender);
        let events = stream::poll_fn(move |context| events.poll_recv(context));
        std::future::ready(Ok::<_, Status>(Response::new(
            events.map(|it| Ok::<_, Status>(*it)),
        )))
    });
    let service = service_fn(move |request| {
        let subscribe = subscribe.clone();
        async move {
            let mut grpc = Grpc::new(Codec::default());
            Ok::<_, Infallible>(grpc.server_streaming(subscribe, request).await)
        }
    });
    let stop = CancellationToken::new();
    tokio::spawn(connections().serve(listener, tls, stop.clone(), move |_, _| service.clone()));
    (new_streams, stop.drop_guard())
}

impl Bare {
    /// Clients pass each event to `read`.
    pub(super) async fn start(clients: usize, read: fn(CloudEvent)) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut dialer = Dialer::new(GrpcOptions::new(listener.local_addr()?.to_string()))?;
        let (mut new_streams, stop) = serve(listener, None);
        let (mut streams, arrived) = (Vec::new(), Arc::new(Semaphore::new(0)));
        for _ in 0..clients {
            let channel = dialer.dial().await?;
            let mut events = channel
                .subscribe(SubscriptionRequest::default())
                .await?
                .into_inner();
            streams.push(new_streams.recv().await.context("the server has stopped")?);
            let arrived = Arc::clone(&arrived);
            tokio::spawn(async move {
                while let Ok(Some(event)) = events.message().await {
                    read(event);
                    arrived.add_permits(1);
                }
                drop(channel);
            });
        }
        Ok(Self {
            streams,
            arrived,
            _stop: stop,
        })
    }

    /// Sends events to the clients in turn, and returns the seconds until all have arrived.
    pub(super) async fn send(&self, make: impl Fn() -> Message, count: usize) -> Result<f64> {
        let begin = Instant::now();
        for stream in self.streams.iter().cycle().take(count) {
            stream.send(Box::new(make().into()))?;
        }
        self.arrived.acquire_many(count.try_into()?).await?.forget();
        Ok(begin.elapsed().as_secs_f64())
    }
}
