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
    /// For each response that waits for the client to read, since when.
    unread: Vec<Instant>,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            requests: 0,
            served: false,
            authenticated: false,
            since: Instant::now(),
            unread: Vec::new(),
        })))
    }

    pub(super) fn mark_authenticated(&self) {
        self.lock().authenticated = true;
    }

    pub(super) fn begin_request(&self) -> RequestGuard {
        let mut state = self.lock();
        state.requests += 1;
        state.served = true;
        RequestGuard {
            activity: self.clone(),
            unread: None,
        }
    }

    /// When the connection times out; `None` while a request is in flight and its client reads.
    pub(super) fn deadline(&self, limits: &ConnectionLimits) -> Option<Instant> {
        let state = self.lock();
        match (state.requests, state.served) {
            (0, false) => Some(state.since + limits.first_request),
            (0, true) => Some(state.since + limits.idle),
            _ => state.unread.iter().min().map(|since| *since + limits.idle),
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
pub(super) struct RequestGuard {
    activity: Activity,
    unread: Option<Instant>,
}

impl RequestGuard {
    fn set_unread(&mut self, since: Option<Instant>) {
        let unread = &mut self.activity.lock().unread;
        if let Some(at) = unread.iter().position(|known| Some(*known) == self.unread) {
            unread.swap_remove(at);
        }
        unread.extend(since);
        self.unread = since;
    }

    pub(super) fn attach<B>(self, body: B) -> GuardedBody<B> {
        GuardedBody { body, guard: self }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.set_unread(None);
        let mut state = self.activity.lock();
        state.requests -= 1;
        state.since = Instant::now();
    }
}

/// A response body that keeps its request in flight.
pub(super) struct GuardedBody<B> {
    body: B,
    guard: RequestGuard,
}

impl<B: Body<Data = Bytes> + Unpin> Body for GuardedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        // hyper asks for the next frame as soon as the client has made room for this one.
        self.guard.set_unread(frame.is_ready().then(Instant::now));
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
