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
mod deferral;
mod engine;
mod failures;
mod gate_checks;
mod gate_rule;
mod gates;
mod maintenance;
mod member;
mod phase;
mod sized_stages;
mod stages;
mod strategy;
mod waves;
mod window;

pub use cluster::{
    ClusterState, ConditionFacts, Truth, WorkConditions, cluster_state, has_apply_failed,
};
pub use engine::Losses;
pub use engine::Rollout;
pub use failures::Stopped;
pub use gate_checks::{Closed, GateInputs, PlacedGates};
pub use gates::{GateError, Gates, MAX_GATES, MisplacedGate, Surroundings};
pub use maintenance::{Maintenance, MaintenanceError, WindowState};
pub use member::{Absence, Judgement, Timing};
pub(crate) use member::{deadline_end, saturating_add};
pub use phase::{Report, RolloutPhase, Tally};
pub use sized_stages::{MAX_STAGES, SizedStageError, SizedStages};
pub use stages::{CANARY, Group, Groups};
pub use strategy::{Count, CountError, DurationError, Strategy, StrategyError};
pub use waves::MAX_WAVES;
