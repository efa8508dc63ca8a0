//! Counts memory against a limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::Notify;

use super::api_error::{ApiError, ApiResult};

/// Reserves the memory for JSON text that is about to be added to a request's object.
pub(crate) type Reserve<'a> = &'a dyn Fn(&str) -> ApiResult<()>;

/// A number of bytes that [`Lease`]s share.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
    freed: Notify,
}

/// Bytes that count against a [`Budget`] until this is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct Lease {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            freed: Notify::new(),
        })
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::SeqCst)
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.used() > self.limit
    }

    /// Counts memory that is already allocated, even if that exceeds the limit.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Lease {
        self.used.fetch_add(bytes, Ordering::SeqCst);
        Lease {
            budget: self.clone(),
            bytes,
        }
    }

    /// Counts memory that is about to be allocated. See [`Lease::grow`].
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> ApiResult<Lease> {
        let mut lease = self.charge(0);
        lease.grow(bytes)?;
        Ok(lease)
    }

    /// Waits until the limit is no longer exceeded.
    pub(crate) async fn available(&self) {
        loop {
            let freed = self.freed.notified();
            if !self.is_exceeded() {
                return;
            }
            freed.await;
        }
    }

    /// Counts `bytes` for as long as they exist, which includes the connection's send buffer.
    pub(crate) fn track(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        struct Tracked {
            _lease: Lease,
            bytes: Bytes,
        }
        impl AsRef<[u8]> for Tracked {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        Bytes::from_owner(Tracked {
            _lease: self.charge(bytes.len()),
            bytes,
        })
    }
}

impl Lease {
    /// Reserves more bytes. Fails with 413 if they can never fit, and with 429 if they do not now.
    pub(crate) fn grow(&mut self, bytes: usize) -> ApiResult<()> {
        let (needed, limit) = (self.bytes + bytes, self.budget.limit);
        if needed > limit {
            return Err(ApiError::too_large_because(&format!(
                "it needs {needed} bytes of memory, and the budget for all requests is {limit}"
            )));
        }
        let fits = |used: usize| Some(used + bytes).filter(|used| *used <= limit);
        self.budget
            .used
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, fits)
            .map_err(|_| {
                ApiError::too_many_requests("the memory budget for requests is used up")
            })?;
        self.bytes = needed;
        Ok(())
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.budget.used.fetch_sub(self.bytes, Ordering::SeqCst) > self.budget.limit {
            self.budget.freed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_reservation_is_too_large_or_has_to_wait() {
        let budget = Budget::new(10);
        let held = budget.reserve(6).unwrap();
        assert_eq!(budget.reserve(11).unwrap_err().code, 413);
        assert_eq!(budget.reserve(5).unwrap_err().code, 429);
        drop(held);
        assert!(budget.reserve(10).is_ok());
    }

    #[test]
    fn tracked_bytes_count_until_their_last_slice_is_dropped() {
        let budget = Budget::new(2);
        let slice = budget.track(Bytes::from("abc")).slice(..1);
        let mut available = Box::pin(budget.available());
        assert!((&mut available).now_or_never().is_none());
        drop(slice);
        assert!(available.now_or_never().is_some());
    }
}
