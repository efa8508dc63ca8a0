//! Exclusive claims on keys, which keep the writes of one work in order.

use std::collections::HashSet;

use tokio::sync::watch;

/// The keys that are claimed.
#[derive(Debug, Default)]
pub(super) struct Claims(watch::Sender<HashSet<String>>);

/// Releases its key when dropped, even by a panic.
#[derive(Debug)]
pub(super) struct Claim {
    key: String,
    claims: watch::Sender<HashSet<String>>,
}

impl Claims {
    /// Waits until the key is free, and claims it.
    pub(super) async fn take(&self, key: &str) -> Claim {
        while !self.0.send_if_modified(|keys| keys.insert(key.to_owned())) {
            self.released(key).await;
        }
        Claim {
            key: key.to_owned(),
            claims: self.0.clone(),
        }
    }

    /// Waits until the key is free.
    pub(super) async fn released(&self, key: &str) {
        // The sender is alive, so this cannot fail.
        let _ = self
            .0
            .subscribe()
            .wait_for(|keys| !keys.contains(key))
            .await;
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.0.borrow().contains(key)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.claims.send_if_modified(|keys| keys.remove(&self.key));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_key_has_one_holder_at_a_time() {
        let claims = Claims::default();
        let first = claims.take("a").await;
        let mut second = pin!(claims.take("a"));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(claims.take("b").now_or_never().is_some());
        drop(first);
        let second = second.await;
        assert!(claims.contains("a"));
        drop(second);
        assert!(!claims.contains("a"));
    }
}
