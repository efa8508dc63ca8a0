//! Limits how much of something each user holds at a time.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tonic::Status;

use super::reviews::Key;

/// The amounts in use, by user.
pub(super) struct Quota {
    used: Mutex<HashMap<Key, usize>>,
    limit: usize,
    /// What is counted, for errors.
    unit: &'static str,
}

/// An amount that counts for a user until it is dropped.
pub(super) struct Share {
    quota: Arc<Quota>,
    user: Key,
    amount: AtomicUsize,
}

impl Quota {
    pub(super) fn new(limit: usize, unit: &'static str) -> Arc<Self> {
        Arc::new(Self {
            used: Mutex::default(),
            limit,
            unit,
        })
    }

    /// Returns an empty share.
    pub(super) fn share(self: &Arc<Self>, user: Key) -> Share {
        Share {
            quota: Arc::clone(self),
            user,
            amount: AtomicUsize::new(0),
        }
    }

    fn used(&self) -> MutexGuard<'_, HashMap<Key, usize>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Share {
    /// Grows the share, unless that takes its user over the limit.
    pub(super) fn add(&self, amount: usize) -> Result<(), Status> {
        let (Quota { limit, unit, .. }, mut used) = (&*self.quota, self.quota.used());
        let total = used.get(&self.user).unwrap_or(&0) + amount;
        if total > *limit {
            return Err(Status::resource_exhausted(format!(
                "the user has more than {limit} {unit}"
            )));
        }
        used.insert(self.user, total);
        self.amount.fetch_add(amount, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let (amount, mut used) = (*self.amount.get_mut(), self.quota.used());
        match used.get_mut(&self.user) {
            Some(total) if *total > amount => *total -= amount,
            _ => drop(used.remove(&self.user)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_use_up_the_room_of_another() {
        let quota = Quota::new(10, "things");
        let [first, second, other] = [1, 1, 2].map(|user| quota.share([user; 32]));
        first.add(10).unwrap();
        assert_eq!(
            second.add(1).unwrap_err().message(),
            "the user has more than 10 things"
        );
        other.add(1).unwrap();
        drop(first);
        second.add(1).unwrap();
        drop((second, other));
        assert!(quota.used().is_empty());
    }
}
