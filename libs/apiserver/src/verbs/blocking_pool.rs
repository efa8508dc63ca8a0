//! Runs expensive writes off the async workers.
//!
//! Each step of a write is bounded, but a large request or an object with CEL rules can still take
//! most of a second. That would stall every other request on the worker.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::model::api_error::{ApiError, ApiResult};
use crate::model::unreadable;

/// The request bytes per share of the memory budget. Parsing and copying can expand an object a
/// hundredfold.
const SHARE_BYTES: usize = 128 << 10;
/// The total budget: about one request of the maximum size, or this many small ones.
const SHARES: usize = 32;

/// Runs expensive writes on blocking threads, within a shared memory budget.
#[derive(Debug)]
pub(crate) struct BlockingPool {
    shares: Arc<Semaphore>,
}

impl Default for BlockingPool {
    fn default() -> Self {
        Self {
            shares: Arc::new(Semaphore::new(SHARES)),
        }
    }
}

impl BlockingPool {
    /// Runs a request on its own thread once there is room for its `bytes`. Dropping the future
    /// cancels patching and validation. A write that has passed validation is completed.
    pub(crate) async fn run<T, F>(
        &self,
        bytes: usize,
        request: impl FnOnce() -> F + Send + 'static,
    ) -> ApiResult<T>
    where
        T: Send + 'static,
        F: Future<Output = ApiResult<T>>,
    {
        let shares = u32::try_from((1 + bytes / SHARE_BYTES).min(SHARES)).unwrap_or(u32::MAX);
        let room = self.shares.clone().acquire_many_owned(shares);
        let room = room.await.map_err(ApiError::internal)?;
        let runtime = Handle::current();
        let (_cancel, request) = muster_watchdog::cancellable(move || {
            let _room = room;
            runtime.block_on(unreadable::guard(std::pin::pin!(request())))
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
        let pool = BlockingPool::default();
        let (start, started) = oneshot::channel();
        let (stop, cancelled) = oneshot::channel();
        let request = pool.run(1, move || async move {
            start.send(()).unwrap();
            // The deadline only keeps a failing test from hanging.
            let deadline = Instant::now() + Duration::from_secs(60);
            while !muster_watchdog::is_cancelled() && Instant::now() < deadline {
                std::thread::yield_now();
            }
            stop.send(muster_watchdog::is_cancelled()).unwrap();
            Err::<(), _>(ApiError::shutting_down())
        });
        tokio::select! {
            _ = request => panic!("the request ended by itself"),
            _ = started => {}
        }
        assert_eq!(cancelled.await, Ok(true));
    }
}
