//! Serves and counts the HTTP connections of one port.

use std::any::Any;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, Version};
use http_body::Body;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tower::Service;
use tracing::{debug, warn};

use super::activity::{Activity, RequestGuard};
use super::eviction::{Holder, LongestIdle};
use super::limits::ConnectionLimits;
use super::route::{Route, Target, relay};
use crate::accept::{AcceptError, AcceptLoop};
use crate::handshake::{Handshake, HandshakeError, Stream, peer_certificate};
use crate::limiter::{Limiter, Slot};

/// Pause after a failed accept (out of file descriptors), so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long requests may take to finish on shutdown. Watches never end by themselves.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// HTTP/2 pings keep a vanished peer from holding its watches open.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// Bounds the unprocessed input of a connection, and thereby the size of request headers.
const BUFFER_BYTES: u32 = 256 << 10;

/// Connection statistics of one port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    /// Open now.
    pub open: usize,
    /// Accepted.
    pub accepted: u64,
    /// Refused: all slots, or all of its user, are taken by connections with an authenticated request.
    pub refused: u64,
    /// Closed while idle or anonymous, to make room for another.
    pub displaced: u64,
    /// Closed because the handshake, the first request or the next one took too long.
    pub timed_out: u64,
    /// Requests without a valid token.
    pub unauthorized: u64,
}

#[derive(Debug, Default)]
struct Counters {
    accepted: AtomicU64,
    refused: AtomicU64,
    timed_out: AtomicU64,
    unauthorized: AtomicU64,
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// A service's handle to its connection. Dropping the last clone frees the slot.
#[derive(Clone, Debug)]
pub struct Visitor {
    slot: Arc<Slot<LongestIdle>>,
    counters: Arc<Counters>,
    client: Arc<Client>,
}

/// What is known about the client of a connection.
#[derive(Debug, Default)]
struct Client {
    certificate: OnceLock<Box<[u8]>>,
    /// It is written once and then only cloned, so a [`Visitor`] stays unwind safe.
    parsed: AssertUnwindSafe<OnceLock<Box<dyn Any + Send + Sync>>>,
    has_holder: AtomicBool,
    dismissed: Notify,
}

impl Visitor {
    /// Returns the client's verified certificate as DER, if it presented one.
    pub fn certificate(&self) -> Option<&[u8]> {
        self.client.certificate.get().map(AsRef::as_ref)
    }

    /// Returns what `parse` makes of the certificate. It runs once for a connection, as long as all
    /// calls ask for one type.
    pub fn parsed_certificate<T>(&self, parse: impl Fn(&[u8]) -> Option<T>) -> Option<T>
    where
        T: Clone + Send + Sync + 'static,
    {
        let der = self.certificate()?;
        let parsed = self.client.parsed.get_or_init(|| Box::new(parse(der)));
        let parsed = parsed.downcast_ref::<Option<T>>();
        parsed.map_or_else(|| parse(der), Clone::clone)
    }

    /// Marks the connection as authenticated, and counts it for its first user instead of its
    /// address. At the user's limit, it replaces an idle connection of that user. Returns false if
    /// there is none, and the request must be refused.
    pub fn log_in(&self, user: &str) -> bool {
        if self.client.has_holder.load(Ordering::Relaxed) {
            return true;
        }
        let holder = Holder::new(user, self.slot.with_policy(|_, id| id.peer()));
        let assign = || self.slot.with_policy(|all, id| all.assign(id, &holder));
        let make_room = || self.slot.limiter().evict_picked(|all| all.pick_of(&holder));
        if !(assign() || make_room() && assign()) {
            count(&self.counters.refused);
            return false;
        }
        self.mark_authenticated();
        self.slot.release_peer();
        self.client.has_holder.store(true, Ordering::Relaxed);
        true
    }

    /// Marks the connection as authenticated. It is then evicted last, and only while idle.
    pub fn mark_authenticated(&self) {
        self.slot.state().mark_authenticated();
    }

    /// Ends the connection once its requests have had a moment to finish. `version` is that of the request.
    pub fn dismiss<B>(&self, version: Version, last: &mut Response<B>) {
        // Otherwise the client would lose its next request. HTTP/2 has a frame for that.
        if version < Version::HTTP_2 {
            (last.headers_mut()).insert(CONNECTION, HeaderValue::from_static("close"));
        }
        self.client.dismissed.notify_one();
    }

    /// Counts a request without a valid token.
    pub fn count_unauthorized(&self) {
        count(&self.counters.unauthorized);
    }

    fn begin(&self) -> RequestGuard {
        self.slot.state().begin_request()
    }
}

/// The connections of one port. Clones share their state.
#[derive(Clone, Debug)]
pub struct Connections {
    limiter: Arc<Limiter<LongestIdle>>,
    limits: Arc<ConnectionLimits>,
    counters: Arc<Counters>,
}

impl Connections {
    /// Creates an empty set of connections.
    pub fn new(limits: ConnectionLimits) -> Self {
        Self {
            limiter: Limiter::new(limits.total, limits.per_peer, LongestIdle::new(&limits)),
            limits: Arc::new(limits),
            counters: Arc::default(),
        }
    }

    /// The limits.
    pub fn limits(&self) -> &ConnectionLimits {
        &self.limits
    }

    /// The current statistics.
    pub fn counts(&self) -> ConnectionCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ConnectionCounts {
            open: self.limiter.connections(),
            accepted: read(&self.counters.accepted),
            refused: read(&self.counters.refused),
            displaced: self.limiter.with_policy(|policy| policy.evictions),
            timed_out: read(&self.counters.timed_out),
            unauthorized: read(&self.counters.unauthorized),
        }
    }

    /// Serves HTTP until `stop`, then gives requests in flight a moment to finish.
    /// `service` creates the service for each connection.
    pub async fn serve<F, S, B>(
        self,
        listener: TcpListener,
        tls: Option<Arc<ServerConfig>>,
        stop: CancellationToken,
        service: F,
    ) where
        F: Fn(SocketAddr, Visitor) -> S + Send + 'static,
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>
            + Clone
            + Send
            + 'static,
        S::Future: Send,
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let route = Route {
            target: Target::Local(tls),
            until: stop.clone(),
        };
        let route = move |peer, visitor| (route.clone(), service(peer, visitor));
        self.serve_routed(listener, stop, route).await;
    }

    /// Like [`Self::serve`], but `route` also decides where each connection goes. `stop` must cancel
    /// the routes too.
    pub async fn serve_routed<F, S, B>(
        self,
        listener: TcpListener,
        stop: CancellationToken,
        route: F,
    ) where
        F: Fn(SocketAddr, Visitor) -> (Route, S) + Send + 'static,
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>
            + Clone
            + Send
            + 'static,
        S::Future: Send,
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let accept = AcceptLoop {
            listener,
            limiter: Arc::clone(&self.limiter),
            tls: None,
            handshake_timeout: self.limits.handshake,
            error_pause: ACCEPT_PAUSE,
            drain_timeout: DRAIN_TIMEOUT,
        };
        let (this, shutdown) = (self.clone(), stop.cancelled_owned());
        let serve = move |handshake: Handshake, slot| {
            let visitor = this.accepted(slot);
            let (route, service) = route(handshake.address(), visitor.clone());
            this.clone().connection(handshake, visitor, route, service)
        };
        let on_error = move |error| self.accept_failed(error);
        accept.run(shutdown, serve, on_error).await;
    }

    fn accepted(&self, slot: Slot<LongestIdle>) -> Visitor {
        count(&self.counters.accepted);
        Visitor {
            slot: Arc::new(slot),
            counters: Arc::clone(&self.counters),
            client: Arc::default(),
        }
    }

    fn accept_failed(&self, error: AcceptError) {
        match error {
            AcceptError::Io(error) => {
                warn!(%error, "failed to accept a connection");
                // Free a file descriptor for the next attempt.
                self.limiter.evict();
            }
            AcceptError::Refused(peer, why) => {
                // Less and less often, so that a flood does not fill the log.
                let refused = self.counters.refused.fetch_add(1, Ordering::Relaxed) + 1;
                if refused.is_power_of_two() || refused.is_multiple_of(10_000) {
                    let (total, per_peer) = (self.limits.total, self.limits.per_peer);
                    warn!(%peer, %why, refused, total, per_peer, "refused a connection");
                }
            }
        }
    }

    async fn connection<S, B>(
        self,
        handshake: Handshake,
        visitor: Visitor,
        Route {
            target,
            until: stop,
        }: Route,
        service: S,
    ) where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>
            + Clone
            + Send
            + 'static,
        S::Future: Send,
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let peer = handshake.address();
        let handshake = match target {
            Target::Local(tls) => handshake.with_tls(tls),
            Target::Relay(to) => {
                let relaying = Box::pin(relay(handshake.socket, to, self.limits.handshake));
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = visitor.slot.evicted() => {}
                    result = relaying => {
                        if let Err(error) = result {
                            debug!(%peer, %to, %error, "relayed connection ended");
                        }
                    }
                }
                return;
            }
        };
        let stream = tokio::select! {
                   () = stop.cancelled() => return,
                   // Boxed, so that an established connection does not keep the room for it.
        stream = Box::pin(handshake.complete(visitor.slot.as_ref())) => stream,
               };
        match stream {
            Ok(stream) => self.requests(stream, peer, visitor, stop, service).await,
            Err(HandshakeError::Io(error)) => debug!(%peer, %error, "TLS handshake failed"),
            Err(HandshakeError::TimedOut) => count(&self.counters.timed_out),
            Err(HandshakeError::Evicted) => {}
        }
    }

    async fn requests<S, B>(
        self,
        stream: Stream,
        peer: SocketAddr,
        visitor: Visitor,
        stop: CancellationToken,
        service: S,
    ) where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>
            + Clone
            + Send
            + 'static,
        S::Future: Send,
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        if let Some(certificate) = peer_certificate(&stream) {
            let known = &visitor.client.certificate;
            known.get_or_init(|| certificate[..].into());
        }
        let (slot, client) = (Arc::clone(&visitor.slot), Arc::clone(&visitor.client));
        let counted = service_fn(move |request: Request<Incoming>| {
            let (guard, mut service) = (visitor.begin(), service.clone());
            async move {
                let result = service.call(request).await;
                result.map(|response| response.map(|body| guard.attach(body)))
            }
        });
        let mut builder = auto::Builder::new(TokioExecutor::new());
        // `timed_out` covers slow headers in both protocols.
        builder
            .http1()
            .timer(TokioTimer::new())
            .max_buf_size(BUFFER_BYTES as usize)
            .header_read_timeout(None);
        builder
            .http2()
            .timer(TokioTimer::new())
            .initial_connection_window_size(BUFFER_BYTES)
            .max_header_list_size(BUFFER_BYTES)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        let serving = builder.serve_connection(TokioIo::new(stream), counted);
        let mut serving = std::pin::pin!(serving);
        tokio::select! {
            result = serving.as_mut() => {
                if let Err(error) = result {
                    debug!(%peer, %error, "connection ended");
                }
                return;
            }
            () = slot.evicted() => return,
            () = self.timed_out(slot.state()) => {
                count(&self.counters.timed_out);
                return;
            }
            () = stop.cancelled() => serving.as_mut().graceful_shutdown(),
            () = client.dismissed.notified() => serving.as_mut().graceful_shutdown(),
        }
        let _ = timeout(DRAIN_TIMEOUT, serving).await;
    }

    /// Completes once the connection has gone too long without a request.
    async fn timed_out(&self, activity: &Activity) {
        loop {
            match activity.deadline(&self.limits) {
                Some(deadline) if deadline <= Instant::now() => return,
                Some(deadline) => sleep_until(deadline).await,
                None => sleep(self.limits.idle).await,
            }
        }
    }
}

#[cfg(test)]
mod tests;
