//! One informer: an actor, and the worker task that watches, filters and routes.

mod actor;
mod area_forwarder;
mod messages;
mod object_router;
mod slot;
mod worker;

pub(crate) use actor::{CLOSE_DELAY, InformerDeps};
pub use actor::{WatchedResource, WatchedResourceState};
pub(crate) use messages::{GetScope, ScopeDelta, ScopeSnapshot, Status, StatusChanged};
pub use object_router::ObjectRouter;
pub(crate) use slot::{Slot, SlotHandle};
