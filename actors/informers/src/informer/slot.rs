//! An informer's place under the watch limit.

use tokio_util::sync::{CancellationToken, DropGuard};

/// The informer's side. It may list at any time, but watch only once the slot is granted. Dropping
/// this releases the slot.
#[derive(Debug)]
pub(crate) struct Slot {
    granted: CancellationToken,
    _release: DropGuard,
}

/// The supervisor's side.
#[derive(Debug, Default)]
pub(crate) struct SlotHandle {
    granted: CancellationToken,
    released: CancellationToken,
}

impl Slot {
    /// Creates a slot that has not been granted yet.
    pub(crate) fn new() -> (Self, SlotHandle) {
        let handle = SlotHandle::default();
        let slot = Self {
            granted: handle.granted.clone(),
            _release: handle.released.clone().drop_guard(),
        };
        (slot, handle)
    }

    pub(super) async fn granted(&self) {
        self.granted.cancelled().await;
    }
}

impl SlotHandle {
    pub(crate) fn grant(&self) {
        self.granted.cancel();
    }

    pub(crate) fn is_granted(&self) -> bool {
        self.granted.is_cancelled()
    }

    /// Waits until the informer has dropped its last request.
    pub(crate) fn released(&self) -> impl Future<Output = ()> + use<> {
        self.released.clone().cancelled_owned()
    }
}
