//! The two calls of the service, on one connection.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::AUTHORIZATION;
use http::uri::PathAndQuery;
use http::{HeaderValue, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::{Request, Response, Status, Streaming};

use crate::codec::Codec;
use crate::proto::{CloudEvent, PUBLISH, PublishRequest, SUBSCRIBE, SubscriptionRequest, header};

/// An open connection. It does not reconnect, and closes with its last clone.
#[derive(Debug, Clone)]
pub struct Channel {
    pub(super) sender: SendRequest<Body>,
    pub(super) origin: Uri,
    pub(super) authorization: Option<HeaderValue>,
    pub(super) max_bytes: usize,
    pub(super) _connection: Arc<AbortOnDropHandle<hyper::Result<()>>>,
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
        request: SubscriptionRequest,
    ) -> Result<Response<Streaming<CloudEvent>>, Status> {
        let (mut request, path) = (Request::new(request), PathAndQuery::from_static(SUBSCRIBE));
        request
            .metadata_mut()
            .insert(header::MAX_BYTES, self.max_bytes.into());
        self.grpc()
            .server_streaming(request, path, Codec::default())
            .await
    }
}

impl tower::Service<http::Request<Body>> for Channel {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    /// HTTP/2 queues requests by itself.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if let Some(token) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, token.clone());
        }
        self.sender.send_request(request).boxed()
    }
}
