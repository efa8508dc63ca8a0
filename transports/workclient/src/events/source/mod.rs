//! The source side: publishes the hub's works and writes received statuses back.

mod delivery;
mod finalizer;
mod in_transit;
mod index;
mod message;
mod session;
mod shared_specs;
mod status_patch;
mod store;
mod summary;
mod trust;
mod write_queue;

pub use message::SourceMessage;
pub use session::{AgentPresence, SourceEvents, SourceSession};
pub use store::{HubWorks, METRICS};
pub use trust::Trust;
