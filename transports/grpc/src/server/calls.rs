//! Answers the requests of one connection.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use http::StatusCode;
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Incoming;
use muster_cloudevents::{Event, Message, Stamp};
use muster_net::http::Visitor;
use muster_net::packing::Packer;
use tokio::time::{Instant, timeout};
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Code, Request, Response, Status};
use tonic_health::ServingStatus;
use tower::{Service, service_fn};
use tracing::debug;

use super::agents::{Agents, Limits};
use super::caller::{Caller, ClientCertificate};
use super::metrics;
use super::objects::Objects;
use super::options::ServerOptions;
use super::quota::{Quota, Share};
use super::reviews::{Reviews, User};
use super::role::{Role, Term};
use super::route::{self, Route};
use super::sources::{Sources, rest};
use super::subscription::{Responses, Subscription, check_store};
use crate::codec::Codec;
use crate::packing::{self, hub::Specs, hub::unpack_status};
use crate::proto::{
    DEFAULT_MAX_BYTES, PUBLISH, PublishRequest, SERVICE, SUBSCRIBE, SubscriptionRequest, header,
};

const HEALTH: &str = "/grpc.health.v1.Health/Check";
/// The limit for a call to arrive and be answered, or for a subscription to begin.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The size limit of requests that contain only names.
const MAX_SMALL_REQUEST_BYTES: usize = 1024;

/// The bytes that one user may have in flight, in messages of the maximum size.
const MAX_UPLOADS: usize = 8;

/// What all connections share.
pub(super) struct Services {
    options: ServerOptions,
    reviews: Arc<Reviews>,
    uploads: Arc<Quota>,
    objects: Objects,
    sources: Sources,
    packer: Arc<Packer>,
}

impl Services {
    pub(super) fn new(hub: kube::Client, options: ServerOptions) -> Self {
        Self {
            reviews: Arc::new(Reviews::new(
                hub.clone(),
                options.review_ttl,
                options.is_allowed.clone(),
            )),
            uploads: Quota::new(
                options.max_bytes.saturating_mul(MAX_UPLOADS),
                "bytes in flight",
            ),
            objects: Objects::new(hub.clone()),
            sources: Sources::new(hub),
            packer: Arc::default(),
            options,
        }
    }
}

/// One connection.
pub(super) struct Peer {
    services: Arc<Services>,
    address: SocketAddr,
    visitor: Visitor,
    term: Term,
    /// Parsed at the first request.
    certificate: OnceLock<Option<Arc<ClientCertificate>>>,
}

impl Peer {
    pub(super) fn new(
        services: Arc<Services>,
        address: SocketAddr,
        visitor: Visitor,
        term: Term,
    ) -> Self {
        Self {
            services,
            address,
            visitor,
            term,
            certificate: OnceLock::new(),
        }
    }

    pub(super) async fn answer(
        self: Arc<Self>,
        request: http::Request<Incoming>,
    ) -> Result<http::Response<Body>, Infallible> {
        // Boxed, because the future lives as long as a subscription does.
        Ok(match request.uri().path() {
            PUBLISH => Box::pin(self.call("Publish", request)).await,
            SUBSCRIBE => Box::pin(self.call("Subscribe", request)).await,
            HEALTH => Box::pin(self.health(request)).await,
            path if path.starts_with(rest::PATH) => Box::pin(self.bundles(request)).await,
            _ if is_grpc(&request) => Status::unimplemented("unknown method").into_http(),
            _ => self.other(request).await,
        })
    }

    async fn other(&self, request: http::Request<Incoming>) -> http::Response<Body> {
        if let Some(fallback) = &self.services.options.fallback {
            return fallback(self.address, self.visitor.clone(), request).await;
        }
        let mut response = http::Response::default();
        *response.status_mut() = StatusCode::NOT_FOUND;
        response
    }

    /// Runs before the body is read, so that anonymous clients take no memory.
    async fn authenticate(&self, headers: &http::HeaderMap) -> Result<(Caller, Arc<User>), Status> {
        if self.term.role != Role::Leader {
            return Err(Status::unavailable(
                "this hub is on standby and knows no leader",
            ));
        }
        let Services {
            options, reviews, ..
        } = &*self.services;
        let read =
            || ClientCertificate::read(self.visitor.certificate()?, options.is_revoked.clone());
        let certificate = self.certificate.get_or_init(read).clone();
        let caller = Caller::new(Arc::clone(reviews), headers, certificate);
        let user = caller.user().await.inspect_err(|status| {
            if status.code() == Code::Unauthenticated {
                self.visitor.count_unauthorized();
            }
        })?;
        if !self.visitor.log_in(user.name()) {
            return Err(Status::resource_exhausted(
                "the user has too many connections",
            ));
        }
        Ok((caller, user))
    }

    async fn call(
        self: Arc<Self>,
        method: &'static str,
        request: http::Request<Incoming>,
    ) -> http::Response<Body> {
        let is_publish = request.uri().path() == PUBLISH;
        let call = async {
            let (caller, user) = self.authenticate(request.headers()).await?;
            let (peer, caller, user) = (&*self, &caller, &*user);
            if !is_publish {
                let subscribe = service_fn(|request| peer.subscribe(caller, user, request));
                let mut grpc =
                    Grpc::new(Codec::default()).max_decoding_message_size(MAX_SMALL_REQUEST_BYTES);
                return Ok(grpc.server_streaming(subscribe, request).await);
            }
            let (parts, body) = request.into_parts();
            // The bytes count until the call is answered.
            let share = Arc::new(self.services.uploads.share(user.key));
            let body = counted(body, Arc::clone(&share));
            let publish = service_fn(|request| peer.publish(caller, user, &share, request));
            let mut grpc = Grpc::new(Codec::default())
                .max_decoding_message_size(self.services.options.max_bytes);
            Ok(grpc
                .unary(publish, http::Request::from_parts(parts, body))
                .await)
        };
        let response = timeout(CALL_TIMEOUT, call).await;
        let response = response
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("the call took too long")))
            .unwrap_or_else(Status::into_http);
        // A failure has its status in the headers. A subscription is counted when it ends.
        if let Some(status) = Status::from_header_map(response.headers()) {
            let (peer, code, error) = (self.address, status.code(), status.message());
            debug!(%peer, method, ?code, error, "gRPC call failed");
            metrics::finished(method, code);
        } else if is_publish {
            metrics::finished(method, Code::Ok);
        }
        response
    }

    async fn publish(
        &self,
        caller: &Caller,
        user: &User,
        share: &Share,
        request: Request<PublishRequest>,
    ) -> Result<Response<()>, Status> {
        let Services {
            options,
            objects,
            sources,
            ..
        } = &*self.services;
        let mut request = request.into_inner();
        if let Some(event) = &mut request.event {
            let received = event.binary_data.len();
            unpack_status(event, options.max_bytes)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            share.add(event.binary_data.len().saturating_sub(received))?;
        }
        let event = decode(request)?;
        let event_type = event.event_type();
        let event_type =
            event_type.map_err(|_| Status::invalid_argument("failed to parse cloud event type"))?;
        let (route, right) = route::event(options.agents.as_ref(), &event_type, &event)?;
        caller.authorize(user, &right).await?;
        match route {
            Route::Agents(agents, cluster) => agents.receive(cluster, &event_type, event).await,
            Route::Objects(kind, cluster) => {
                Box::pin(objects.publish(kind, &cluster, user, &event_type, &event)).await
            }
            Route::Sources(id) => Box::pin(sources.publish(&id, &event_type, &event)).await,
        }
        .map(Response::new)
    }

    async fn subscribe(
        &self,
        caller: &Caller,
        user: &User,
        request: Request<SubscriptionRequest>,
    ) -> Result<Response<Responses>, Status> {
        let Services {
            options,
            objects,
            sources,
            ..
        } = &*self.services;
        let (route, right) = route::subscription(options.agents.as_ref(), request.get_ref())?;
        caller.authorize(user, &right).await?;
        check_store(options.is_cut_off.as_ref()).await?;
        let announced = request.metadata().get(header::MAX_BYTES);
        let announced = announced.and_then(|value| value.to_str().ok()?.parse().ok());
        let max_bytes = announced.unwrap_or(DEFAULT_MAX_BYTES);
        let packs = packing::is_announced(request.metadata());
        let events = match route {
            Route::Agents(agents, cluster) => {
                let limits = Limits {
                    max_bytes,
                    // Both came with one release.
                    takes_large_objects: packs,
                };
                agents.subscribe(&cluster, user, limits).await?.boxed()
            }
            Route::Objects(kind, cluster) => objects.subscribe(kind, cluster, user)?,
            Route::Sources(id) => sources.subscribe(&id, user)?,
        };
        let subscription = Subscription {
            events,
            caller: caller.clone(),
            right,
            heartbeat: options.heartbeat,
            max_bytes,
            specs: packs.then(|| Specs::new(Arc::clone(&self.services.packer))),
            closing: self.term.ended.clone(),
            is_cut_off: options.is_cut_off.clone(),
            checked: Instant::now(),
        };
        let mut response = Response::new(subscription.into_stream());
        let headers = response.metadata_mut();
        if let Ok(id) = Stamp::now().id.parse() {
            headers.insert(header::SUBSCRIPTION_ID, id);
        }
        if packs {
            packing::announce(headers);
        }
        headers.insert(header::MAX_BYTES, options.max_bytes.into());
        if let Some(millis) = options
            .heartbeat
            .and_then(|it| u32::try_from(it.as_millis()).ok())
        {
            headers.insert(header::HEARTBEAT_MILLIS, millis.into());
        }
        Ok(response)
    }

    /// Answers the standard health check, which needs no credentials.
    async fn health(&self, request: http::Request<Incoming>) -> http::Response<Body> {
        let agents = self.services.options.agents.as_ref();
        let status = if self.term.role == Role::Leader && agents.is_none_or(Agents::has_source) {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        };
        let (reporter, server) = tonic_health::server::health_reporter();
        reporter.set_service_status("", status).await;
        reporter.set_service_status(SERVICE, status).await;
        let mut server = server.max_decoding_message_size(MAX_SMALL_REQUEST_BYTES);
        match timeout(CALL_TIMEOUT, server.call(request)).await {
            Ok(Ok(response)) => response,
            Err(_) => Status::deadline_exceeded("the call took too long").into_http(),
        }
    }

    async fn bundles(&self, request: http::Request<Incoming>) -> http::Response<Body> {
        let (parts, _) = request.into_parts();
        let read = async {
            let (caller, user) = self.authenticate(&parts.headers).await?;
            rest::read(&self.services.sources, &caller, &user, &parts).await
        };
        let result = timeout(CALL_TIMEOUT, read).await;
        rest::response(
            result.unwrap_or_else(|_| Err(Status::unavailable("the request took too long"))),
        )
    }
}

/// Returns a body that fails once its user is over the limit.
fn counted(body: Incoming, share: Arc<Share>) -> Body {
    Body::new(StreamBody::new(BodyStream::new(body).map(move |frame| {
        let frame = frame.map_err(|error| Status::from_error(error.into()))?;
        share.add(frame.data_ref().map_or(0, bytes::Bytes::len))?;
        Ok::<_, Status>(frame)
    })))
}

fn is_grpc<B>(request: &http::Request<B>) -> bool {
    let content_type = request.headers().get(http::header::CONTENT_TYPE);
    content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
}

fn decode(request: PublishRequest) -> Result<Event, Status> {
    let invalid = |why: &dyn std::fmt::Display| {
        Status::invalid_argument(format!("failed to convert protobuf to cloudevent: {why}"))
    };
    let event = request
        .event
        .ok_or_else(|| invalid(&"the request has no event"))?;
    let message = Message::try_from(event).map_err(|error| invalid(&error))?;
    Event::try_from(message).map_err(|error| invalid(&error))
}
