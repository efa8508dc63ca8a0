//! Decides which cluster gets which revision when, and plans the writes.

pub(super) mod absence;
pub(super) mod actions;
mod causes;
pub(super) mod ending;
pub(super) mod gate_wait;
pub(super) mod gating;
pub(super) mod returns;
pub(super) mod scheduling;
pub(super) mod stages;
mod standing;
mod takeover;
pub(super) mod targets;
pub(super) mod transit;
mod unplaced;
pub(super) mod work_progress;
