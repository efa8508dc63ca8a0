//! Follows mirrored objects without a client, which would copy and parse each of them in full.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use bytes::Bytes;

use crate::store::{Stored, Subscription};

/// A step of a [`MirrorWatch`].
#[derive(Debug)]
pub enum MirrorEvent {
    /// The object existed when the watch began.
    Listed(MirroredObject),
    /// All such objects have been reported.
    ListFinished,
    /// The object was created or changed.
    Changed(MirroredObject),
    /// The object was removed in this state.
    Removed(MirroredObject),
}

/// A stored object, which is not decoded.
pub struct MirroredObject(Arc<Stored>);

// Its content never changes. Only the page file's channel for failures lacks these traits.
impl UnwindSafe for MirroredObject {}
impl RefUnwindSafe for MirroredObject {}

impl MirroredObject {
    /// Returns the UID.
    pub fn uid(&self) -> &str {
        self.0.uid()
    }

    /// Returns the object as JSON.
    pub fn json(&self) -> Bytes {
        self.0.bytes()
    }
}

/// Omits the content, which can contain Secrets.
impl fmt::Debug for MirroredObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MirroredObject").field(&self.0.key).finish()
    }
}

/// The objects of a namespace, and then their changes. See [`Mirror::watch`](crate::Mirror::watch).
pub struct MirrorWatch {
    subscription: Subscription,
    /// The position in the subscription's initial objects.
    position: usize,
}

impl fmt::Debug for MirrorWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorWatch").finish_non_exhaustive()
    }
}

impl MirrorWatch {
    pub(super) const fn new(subscription: Subscription) -> Self {
        Self {
            subscription,
            position: 0,
        }
    }

    /// Waits for the next event. Returns `None` if the watch has fallen too far behind, or the
    /// server has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<MirrorEvent> {
        tokio::task::consume_budget().await;
        let Subscription {
            initial, events, ..
        } = &mut self.subscription;
        if let Some(objects) = initial {
            if self.position == objects.len {
                *initial = None;
                return Some(MirrorEvent::ListFinished);
            }
            let object = objects.get(self.position)?;
            self.position += 1;
            return Some(MirrorEvent::Listed(MirroredObject(object)));
        }
        events.ready().await;
        let event = events.pop()?;
        let object = MirroredObject(event.object.clone());
        Some(if event.removed {
            MirrorEvent::Removed(object)
        } else {
            MirrorEvent::Changed(object)
        })
    }
}
