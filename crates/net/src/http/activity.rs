//! Tracks the requests of one connection, for timeouts and eviction.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::time::Instant;

use super::limits::ConnectionLimits;

/// The activity of one connection. It has its own lock, so requests never wait for the limiter.
#[derive(Clone, Debug)]
pub(super) struct Activity(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// Requests whose response has not ended.
    requests: usize,
    /// Whether there has been a request.
    served: bool,
    authenticated: bool,
    /// When the last response ended, or else when the connection was accepted.
    since: Instant,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            requests: 0,
            served: false,
            authenticated: false,
            since: Instant::now(),
        })))
    }

    pub(super) fn mark_authenticated(&self) {
        self.lock().authenticated = true;
    }

    pub(super) fn begin_request(&self) -> RequestGuard {
        let mut state = self.lock();
        state.requests += 1;
        state.served = true;
        RequestGuard(self.clone())
    }

    /// When the connection times out; `None` while a request is in flight.
    pub(super) fn deadline(&self, limits: &ConnectionLimits) -> Option<Instant> {
        let state = self.lock();
        match (state.requests, state.served) {
            (0, false) => Some(state.since + limits.first_request),
            (0, true) => Some(state.since + limits.idle),
            _ => None,
        }
    }

    /// The lowest rank is evicted first; `None` protects the connection.
    ///
    /// Only an authenticated request protects it: anyone can keep a request open indefinitely by
    /// never reading the response.
    pub(super) fn eviction_rank(&self) -> Option<(bool, Instant)> {
        let state = self.lock();
        (state.requests == 0 || !state.authenticated).then_some((state.authenticated, state.since))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts a request as in flight until dropped.
pub(super) struct RequestGuard(Activity);

impl RequestGuard {
    pub(super) fn attach<B>(self, body: B) -> GuardedBody<B> {
        GuardedBody { body, _guard: self }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.requests -= 1;
        state.since = Instant::now();
    }
}

/// A response body that keeps its request in flight.
pub(super) struct GuardedBody<B> {
    body: B,
    _guard: RequestGuard,
}

impl<B: Body<Data = Bytes> + Unpin> Body for GuardedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
