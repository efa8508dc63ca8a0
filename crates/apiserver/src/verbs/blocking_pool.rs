//! Writes that can compute for a while: on threads where they hold up nothing else.
//!
//! Every step of a write has a bound, but those of a request that is as large as it may be, or of
//! a type with rules, add up to a good part of a second. On a worker thread of the runtime this
//! would be time in which nothing else is answered.

use std::sync::Arc;

use http::Response;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::call::Call;
use crate::model::api_error::{ApiError, ApiResult};
use crate::resources::builtin::CRDS;
use crate::wire::body::ApiBody;

/// Body and stored object together that are worth another thread, in bytes.
const HEAVY_BYTES: usize = 32 << 10;
/// What counts as one share of the memory that such requests may take at one time. Parsed and
/// copied, an object takes up to a hundred times its size.
const SHARE_BYTES: usize = 128 << 10;
/// Shares of all of them: about one request of the largest size, or this many small ones.
const SHARES: usize = 32;

/// The places for heavy writes.
#[derive(Debug)]
pub(crate) struct Heavy {
    shares: Arc<Semaphore>,
}

impl Default for Heavy {
    fn default() -> Self {
        Self {
            shares: Arc::new(Semaphore::new(SHARES)),
        }
    }
}

/// How many shares a write takes; none if it can be done in passing.
pub(crate) fn shares(call: &Call) -> Option<u32> {
    let key = crate::store::ObjectKey::new(call.namespace(), call.name());
    let stored = call.server.store.get(&call.def.key, &key);
    let stored = stored.map_or(0, |stored| stored.bytes().len());
    let bytes = call.body.len() + stored;
    let has_rules = || {
        let schema = call.version().schema.get();
        schema.is_some_and(|schema| schema.rules.is_some())
    };
    let is_heavy = bytes > HEAVY_BYTES || &*call.def.key == CRDS || has_rules();
    let shares = (1 + bytes / SHARE_BYTES).min(SHARES);
    is_heavy.then(|| u32::try_from(shares).unwrap_or(u32::MAX))
}

impl Heavy {
    /// Runs a request on a thread of its own once there is room. Dropping the future cancels
    /// patching and validation. A write that has passed validation is completed.
    pub(crate) async fn run<F>(
        &self,
        shares: u32,
        request: impl FnOnce() -> F + Send + 'static,
    ) -> ApiResult<Response<ApiBody>>
    where
        F: Future<Output = ApiResult<Response<ApiBody>>>,
    {
        let room = self.shares.clone().acquire_many_owned(shares);
        let room = room.await.map_err(ApiError::internal)?;
        let runtime = Handle::current();
        let (_cancel, request) = muster_watchdog::cancellable(move || {
            let _room = room;
            runtime.block_on(request())
        });
        match tokio::task::spawn_blocking(request).await {
            Ok(answer) => answer,
            Err(e) => Err(ApiError::internal(format!("the request was aborted: {e}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn a_request_stops_computing_when_its_client_leaves() {
        let heavy = Heavy::default();
        let (start, started) = oneshot::channel();
        let (stop, cancelled) = oneshot::channel();
        let request = heavy.run(1, move || async move {
            start.send(()).unwrap();
            // The deadline only keeps a failing test from hanging.
            let deadline = Instant::now() + Duration::from_secs(60);
            while !muster_watchdog::is_cancelled() && Instant::now() < deadline {
                std::thread::yield_now();
            }
            stop.send(muster_watchdog::is_cancelled()).unwrap();
            Err(ApiError::shutting_down())
        });
        tokio::select! {
            _ = request => panic!("the request ended by itself"),
            _ = started => {}
        }
        assert_eq!(cancelled.await, Ok(true));
    }
}
