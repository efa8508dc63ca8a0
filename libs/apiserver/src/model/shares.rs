//! Keeps one user from taking the memory that the requests of all users share.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::budget::Budget;

/// A budget, of which each user may take half.
#[derive(Debug)]
pub(crate) struct Shares {
    pub(crate) whole: Arc<Budget>,
    /// By user name. A share exists for as long as a request or a response uses it.
    users: Mutex<HashMap<String, Weak<Budget>>>,
}

impl Shares {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            whole: Budget::new(limit),
            users: Mutex::default(),
        }
    }

    /// Returns the share of a user.
    pub(crate) fn of(&self, user: &str) -> Arc<Budget> {
        let mut users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(share) = users.get(user).and_then(Weak::upgrade) {
            return share;
        }
        if users.len() == users.capacity() {
            users.retain(|_, share| share.strong_count() > 0);
            // Leave room, so that sweeps stay rare.
            let active = users.len();
            users.reserve(active);
        }
        let share = self.whole.share(self.whole.limit() / 2);
        users.insert(user.to_owned(), Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_lasts_as_long_as_it_is_used() {
        let shares = Shares::new(10);
        let _held = shares.of("greedy").reserve(5).unwrap();
        for user in 0..1_000 {
            assert!(shares.of(&user.to_string()).reserve(5).is_ok());
        }
        assert_eq!(shares.of("greedy").reserve(1).unwrap_err().code, 429);
        assert!(shares.users.lock().unwrap().len() < 10);
    }
}
