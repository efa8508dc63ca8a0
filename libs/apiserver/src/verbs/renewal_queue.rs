//! Passes on the renewals that are not written, and so cause no event.

use k8s_openapi::api::coordination::v1::Lease;
use tokio::sync::{mpsc, watch};

/// The renewals that the follower may have left unread. Further ones are written.
const CAPACITY: usize = 4096;

#[derive(Debug, Clone, Default)]
pub(crate) struct RenewalQueue(watch::Sender<Option<Follower>>);

#[derive(Debug)]
struct Follower {
    name: &'static str,
    leases: mpsc::Sender<Lease>,
}

impl RenewalQueue {
    /// Follows the Leases of this name, in place of any earlier follower.
    pub(crate) fn follow(&self, name: &'static str) -> mpsc::Receiver<Lease> {
        let (leases, receiver) = mpsc::channel(CAPACITY);
        self.0.send_replace(Some(Follower { name, leases }));
        receiver
    }

    /// Returns room for one renewal, if someone follows the Leases of this name and keeps up.
    pub(super) fn reserve(&self, name: &str) -> Option<mpsc::OwnedPermit<Lease>> {
        let follower = self.0.borrow();
        let follower = follower.as_ref().filter(|it| it.name == name)?;
        follower.leases.clone().try_reserve_owned().ok()
    }
}
