//! The two calls of the service, on one connection.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::AUTHORIZATION;
use http::uri::PathAndQuery;
use http::{HeaderValue, Uri};
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::{IntoRequest, Request, Response, Status, Streaming};

use crate::codec::Codec;
use crate::proto::{CloudEvent, PUBLISH, PublishRequest, SUBSCRIBE, SubscriptionRequest, header};

/// The error of a transport.
pub type TransportError = Box<dyn std::error::Error + Send + Sync>;
type Sending = BoxFuture<'static, Result<http::Response<Body>, TransportError>>;

/// Sends HTTP/2 requests to the server. Cheap to clone.
#[derive(Clone)]
pub struct Transport(Arc<dyn Fn(http::Request<Body>) -> Sending + Send + Sync>);

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

impl Transport {
    /// Uses a function that sends one request.
    pub fn new<F>(send: impl Fn(http::Request<Body>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<http::Response<Body>, TransportError>> + Send + 'static,
    {
        Self(Arc::new(move |request| send(request).boxed()))
    }
}

/// An open connection. Unless it is shared, it does not reconnect, and closes with its last clone.
#[derive(Debug, Clone)]
pub struct Channel {
    pub(super) transport: Transport,
    pub(super) origin: Uri,
    pub(super) authorization: Option<HeaderValue>,
    pub(super) max_bytes: usize,
}

impl Channel {
    fn grpc(&self) -> Grpc<Self> {
        Grpc::with_origin(self.clone(), self.origin.clone())
            .max_decoding_message_size(self.max_bytes)
    }

    /// Sends an event and waits for the server to take it.
    pub async fn publish(&self, request: PublishRequest) -> Result<(), Status> {
        let (request, path) = (Request::new(request), PathAndQuery::from_static(PUBLISH));
        let response = self.grpc().unary(request, path, Codec::default()).await;
        response.map(Response::into_inner)
    }

    /// Subscribes, and returns when the response headers have arrived.
    pub async fn subscribe(
        &self,
        request: impl IntoRequest<SubscriptionRequest>,
    ) -> Result<Response<Streaming<CloudEvent>>, Status> {
        let (mut request, path) = (request.into_request(), PathAndQuery::from_static(SUBSCRIBE));
        request
            .metadata_mut()
            .insert(header::MAX_BYTES, self.max_bytes.into());
        self.grpc()
            .server_streaming(request, path, Codec::default())
            .await
    }
}

impl tower::Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = TransportError;
    type Future = Sending;

    /// HTTP/2 queues requests by itself.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), TransportError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if let Some(token) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, token.clone());
        }
        self.transport.0(request)
    }
}
