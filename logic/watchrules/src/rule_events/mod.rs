//! Turns object states into sink events, in order and without duplicates or losses.
//!
//! ```text
//!  states, deletions, ┌────────┐ create, update, delete ┌─────────┐ batches
//!  complete lists ───►│ Mirror ├───────────────────────►│ Pending ├────────► sink
//!  (one or two        │ what   │◄─ no room: not known, ─│ what    │◄─ taken, or
//!   watches at a time)│ it has │   found again later    │ waits   │   once more
//!                     └────────┘                        └─────────┘
//! ```
//!
//! Watch events cannot be forwarded as they are. A list repeats what the sink already has,
//! overlapping watches deliver everything twice, and deletions between two watches have no event.
//! So [`Mirror`] derives the operation from what the sink has.
//!
//! Events wait in the bounded [`Pending`] queue. One that does not fit is not recorded in the
//! mirror, so a relist finds it again. Watches are shared and never wait for a sink.

mod mirror;
mod pending;

use std::fmt;
use std::sync::Arc;

pub use mirror::{Absent, FIRST_RELIST, Gone, Mirror, SinkEffect, State};
pub use pending::{Event, Pending, QueueCapacity, Record};

use crate::watch_plan::Resource;
pub use crate::watch_rules::{Operation, RuleNames};

/// Identifies an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey {
    /// Its type.
    pub resource: Resource,
    /// Its namespace; empty for an object without one.
    pub namespace: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
}

/// Formats as `apps/v1/deployments default/web`.
impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource = &self.resource;
        if !resource.group().is_empty() {
            write!(f, "{}/", resource.group())?;
        }
        write!(f, "{}/{} ", resource.version(), resource.resource())?;
        if !self.namespace.is_empty() {
            write!(f, "{}/", self.namespace)?;
        }
        f.write_str(&self.name)
    }
}

#[cfg(test)]
mod tests;
