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
    /// The budget that this is a share of. Leases count against both.
    whole: Option<Arc<Self>>,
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
            whole: None,
        })
    }

    /// Creates a budget for a part of this one.
    pub(crate) fn share(self: &Arc<Self>, limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            freed: Notify::new(),
            whole: Some(self.clone()),
        })
    }

    /// This budget, and those that it is a share of.
    fn levels(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |budget| budget.whole.as_deref())
    }

    /// Counts bytes at all levels, or at none if they do not fit.
    fn take(&self, bytes: usize) -> ApiResult<()> {
        let fits = |used: usize| Some(used + bytes).filter(|used| *used <= self.limit);
        let taken = self
            .used
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, fits);
        match (taken, &self.whole) {
            (Ok(_), None) => Ok(()),
            (Ok(_), Some(whole)) => whole.take(bytes).inspect_err(|_| self.free(bytes)),
            (Err(_), _) => Err(ApiError::too_many_requests(&format!(
                "the memory budget for {} is used up",
                self.purpose()
            ))),
        }
    }

    /// Returns bytes to this level only.
    fn free(&self, bytes: usize) {
        if self.used.fetch_sub(bytes, Ordering::SeqCst) > self.limit {
            self.freed.notify_waiters();
        }
    }

    fn purpose(&self) -> &'static str {
        match self.whole {
            Some(_) => "the requests of one user",
            None => "all requests",
        }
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

    /// Returns whether there is memory to spare for a cache.
    pub(crate) fn is_mostly_free(&self) -> bool {
        self.levels().all(|level| level.used() < level.limit / 4)
    }

    /// Counts memory that is already allocated, even if that exceeds the limit.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Lease {
        for level in self.levels() {
            level.used.fetch_add(bytes, Ordering::SeqCst);
        }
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

    /// Waits until no limit is exceeded.
    pub(crate) async fn available(&self) {
        let exceeded = || self.levels().find(|level| level.is_exceeded());
        while let Some(level) = exceeded() {
            let freed = level.freed.notified();
            if level.is_exceeded() {
                freed.await;
            }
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
                "it needs {needed} bytes of memory, and the budget for {} is {limit}",
                self.budget.purpose()
            )));
        }
        self.budget.take(bytes)?;
        self.bytes = needed;
        Ok(())
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        for level in self.budget.levels() {
            level.free(self.bytes);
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
    fn a_share_is_limited_by_itself_and_by_the_whole() {
        let whole = Budget::new(10);
        let (one, other) = (whole.share(6), whole.share(6));
        assert_eq!(one.reserve(7).unwrap_err().code, 413);
        let held = one.reserve(6).unwrap();
        assert!(one.reserve(1).unwrap_err().message.contains("one user"));
        assert!(
            other
                .reserve(5)
                .unwrap_err()
                .message
                .contains("all requests")
        );
        assert_eq!([whole.used(), one.used(), other.used()], [6, 6, 0]);
        drop(held);
        assert_eq!([whole.used(), one.used()], [0, 0]);
    }

    #[test]
    fn a_slow_reader_pauses_others_only_when_the_whole_is_exceeded() {
        let whole = Budget::new(10);
        let (slow, other) = (whole.share(5), whole.share(5));
        let unread = slow.charge(6);
        let mut paused = Box::pin(slow.available());
        assert!((&mut paused).now_or_never().is_none());
        assert!(other.available().now_or_never().is_some());
        let rest = whole.charge(11);
        drop(unread);
        assert!((&mut paused).now_or_never().is_none());
        drop(rest);
        assert!(paused.now_or_never().is_some());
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
