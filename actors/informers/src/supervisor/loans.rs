//! Slots that are lent to metadata watches while no informer needs them.

use std::collections::BTreeMap;

use tokio_util::sync::{CancellationToken, DropGuard};

/// A borrowed slot. Drop it after the request that uses it.
#[derive(Debug)]
pub struct Loan {
    recalled: CancellationToken,
    _returned: DropGuard,
}

impl Loan {
    /// Resolves when the slot is needed elsewhere.
    pub async fn recalled(&self) {
        self.recalled.cancelled().await;
    }
}

#[derive(Debug)]
struct Lent {
    recalled: CancellationToken,
    returned: CancellationToken,
}

#[derive(Debug, Default)]
pub(super) struct Loans {
    lent: BTreeMap<u64, Lent>,
    last_id: u64,
}

impl Loans {
    /// Returns the number of lent slots, including those that are on their way back.
    pub(super) fn len(&self) -> usize {
        self.lent.len()
    }

    /// Returns a new loan and its ID.
    pub(super) fn lend(&mut self) -> (u64, Loan) {
        let lent = Lent {
            recalled: CancellationToken::new(),
            returned: CancellationToken::new(),
        };
        let loan = Loan {
            recalled: lent.recalled.clone(),
            _returned: lent.returned.clone().drop_guard(),
        };
        self.last_id += 1;
        self.lent.insert(self.last_id, lent);
        (self.last_id, loan)
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.lent.keys().copied().collect()
    }

    /// Resolves when a loan has been dropped.
    pub(super) fn returned(&self, id: u64) -> impl Future<Output = ()> + use<> {
        let returned = self.lent.get(&id).map(|lent| lent.returned.clone());
        async move {
            if let Some(returned) = returned {
                returned.cancelled().await;
            }
        }
    }

    pub(super) fn remove(&mut self, id: u64) {
        self.lent.remove(&id);
    }

    /// Recalls all but the oldest `kept` loans. Returns how many slots are on their way back.
    pub(super) fn recall_beyond(&self, kept: usize) -> usize {
        let in_use = |lent: &&Lent| !lent.recalled.is_cancelled() && !lent.returned.is_cancelled();
        for lent in self.lent.values().filter(in_use).skip(kept) {
            lent.recalled.cancel();
        }
        self.lent.len() - self.lent.values().filter(in_use).count()
    }
}
