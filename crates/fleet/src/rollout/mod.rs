//! Schedules the rollout of a template to the clusters of a placement.
//!
//! ```text
//! RolloutStrategy ─► Strategy ─┐
//! decision groups ─► Groups ───┼─► Rollout ─► next(): the next cluster to start
//! work conditions ─► Report ───┘          ├─► wake_at(): the next timer
//!                    (cluster_state)      └─► tally(), stopped(): progress
//! ```
//!
//! The rules follow sdk-go's rollout handler as used by OCM's replica set controller, with its
//! known bugs fixed. That handler scans all clusters on every sync. A [`Rollout`] processes one
//! report at a time in O(log clusters) (contract C10).

mod cluster;
mod engine;
mod gates;
mod rollback;
mod stages;
mod strategy;
mod waves;
mod window;

pub use cluster::{
    ClusterState, ConditionFacts, Truth, WorkConditions, cluster_state, has_apply_failed,
};
pub(crate) use engine::saturating_add;
pub use engine::{Report, Rollout, RolloutPhase, Stopped, Tally};
pub use gates::{Closed, GateError, GateInputs, Gates, MAX_GATES, PlacedGates, UnknownGroup};
pub use rollback::rollback;
pub use stages::{Group, Groups};
pub use strategy::{Count, CountError, DurationError, Strategy, StrategyError};
pub use waves::MAX_WAVES;
