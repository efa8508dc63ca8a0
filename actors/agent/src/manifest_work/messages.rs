//! Messages between a work and its cluster agent.

use actix::Message;

use crate::work::Work;

/// The work has changed. Stale versions are ignored.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct WorkChanged(pub Work);

/// A further work of this work's application has changed, or its record has.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct PartChanged {
    /// If not, the next poll is soon enough.
    pub needs_pass: bool,
}

/// The agent's settings have changed, so the next poll is rescheduled.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SettingsChanged;

/// The current version of the work's record, or `None` if it was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct RecordSeen(pub Option<u64>);

/// A work of the cluster has an executor.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ExecutorUsed;
