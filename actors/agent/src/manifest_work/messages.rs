//! Messages between a work and its cluster agent.

use actix::Message;

use crate::work::Work;

/// The work has a new state. Older states than the one known are ignored.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct WorkChanged(pub Work);

/// The agent's settings have changed, so the next poll is rescheduled.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SettingsChanged;

/// The record of the work is at this version now, or gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct RecordSeen(pub Option<u64>);

/// A work of the cluster has an executor.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ExecutorUsed;
