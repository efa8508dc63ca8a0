//! A server that answers as a test tells it, to play OCM's server and faulty ones.

use std::convert::Infallible;
use std::time::Duration;

use futures::stream;
use muster_cloudevents::bus::{Bus, BusEvent, Connection, Delivery, Session};
use muster_grpc::client::{Grpc, GrpcOptions};
use muster_grpc::codec::Codec;
use muster_grpc::proto::{CloudEvent, PUBLISH, PublishRequest, SubscriptionRequest, header};
use muster_net::http::{ConnectionLimits, Connections};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use tower::service_fn;

use crate::site::BUNDLES;
use crate::soon;

/// A request, and where its answer goes.
type Call<Q, A> = (Q, oneshot::Sender<Result<Response<A>, Status>>);
pub(crate) type Stream = mpsc::UnboundedSender<Result<CloudEvent, Status>>;

pub(crate) struct Scripted {
    pub(crate) options: GrpcOptions,
    subscriptions: mpsc::UnboundedReceiver<Call<SubscriptionRequest, BoxStream<CloudEvent>>>,
    publishes: mpsc::UnboundedReceiver<Call<PublishRequest, ()>>,
    _stop: DropGuard,
}

async fn ask<Q, A>(
    test: mpsc::UnboundedSender<Call<Q, A>>,
    request: Request<Q>,
) -> Result<Response<A>, Status> {
    let (reply, answer) = oneshot::channel();
    let _ = test.send((request.into_inner(), reply));
    answer
        .await
        .unwrap_or_else(|_| Err(Status::internal("not answered")))
}

impl Scripted {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options = GrpcOptions {
            initial_backoff: Duration::from_millis(10),
            ..GrpcOptions::new(listener.local_addr().unwrap().to_string())
        };
        let (subscribe, subscriptions) = mpsc::unbounded_channel();
        let (publish, publishes) = mpsc::unbounded_channel();
        let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let (subscribe, publish) = (subscribe.clone(), publish.clone());
            async move {
                Ok::<_, Infallible>(if request.uri().path() == PUBLISH {
                    let method = service_fn(move |request| ask(publish.clone(), request));
                    tonic::server::Grpc::new(Codec::default())
                        .unary(method, request)
                        .await
                } else {
                    let method = service_fn(move |request| ask(subscribe.clone(), request));
                    tonic::server::Grpc::new(Codec::default())
                        .server_streaming(method, request)
                        .await
                })
            }
        });
        let (stop, connections) = (
            CancellationToken::new(),
            Connections::new(ConnectionLimits::default()),
        );
        tokio::spawn(connections.serve(listener, None, stop.clone(), move |_, _| service.clone()));
        Self {
            options,
            subscriptions,
            publishes,
            _stop: stop.drop_guard(),
        }
    }

    /// Starts the driver of `cluster1`.
    pub(crate) fn open(&self) -> Connection {
        open(self.options.clone(), "cluster1")
    }

    /// Answers the next subscription, with or without an ID.
    pub(crate) async fn accept(&mut self, has_id: bool) -> (SubscriptionRequest, Stream) {
        let (request, reply) = soon(self.subscriptions.recv()).await.unwrap();
        let (sender, mut events) = mpsc::unbounded_channel();
        let events: BoxStream<_> =
            Box::pin(stream::poll_fn(move |context| events.poll_recv(context)));
        let mut response = Response::new(events);
        if has_id {
            response
                .metadata_mut()
                .insert(header::SUBSCRIPTION_ID, 1.into());
        }
        assert!(reply.send(Ok(response)).is_ok());
        (request, sender)
    }

    pub(crate) async fn reject(&mut self, status: Status) {
        let (_, reply) = soon(self.subscriptions.recv()).await.unwrap();
        assert!(reply.send(Err(status)).is_ok());
    }

    /// Accepts a driver's subscription, and takes the events that follow from that.
    pub(crate) async fn subscribed(&mut self, connection: &mut Connection) -> Stream {
        let (_, stream) = self.accept(true).await;
        subscribed(connection).await;
        stream
    }

    /// Answers the next publish, and returns its event.
    pub(crate) async fn answer(&mut self, result: Result<(), Status>) -> CloudEvent {
        let (request, reply) = soon(self.publishes.recv()).await.unwrap();
        reply.send(result.map(Response::new)).unwrap();
        request.event.unwrap()
    }
}

pub(crate) fn open(options: GrpcOptions, cluster: &str) -> Connection {
    let bus = Grpc::new(options, cluster, &BUNDLES.parse().unwrap());
    bus.unwrap().open(Session::default())
}

async fn next(connection: &mut Connection) -> BusEvent {
    soon(connection.events.recv()).await.unwrap()
}

pub(crate) async fn subscribed(connection: &mut Connection) {
    let event = next(connection).await;
    assert!(matches!(event, BusEvent::Subscribed), "{event:?}");
    let presence = delivery(connection).await;
    assert!(presence.message.kind().unwrap().contains("presences"));
}

pub(crate) async fn delivery(connection: &mut Connection) -> Delivery {
    match next(connection).await {
        BusEvent::Message(delivery) => *delivery,
        other => panic!("no message but {other:?}"),
    }
}

/// Skips messages until the connection is lost for this reason. Returns the delay.
pub(crate) async fn lost(connection: &mut Connection, text: &str) -> Duration {
    loop {
        match next(connection).await {
            BusEvent::Lost { reason, retry_in } if reason.contains(text) => return retry_in,
            BusEvent::Message(_) => {}
            other => panic!("not lost with {text:?} but {other:?}"),
        }
    }
}
