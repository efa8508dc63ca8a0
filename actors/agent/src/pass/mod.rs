//! The jobs that a work runs on the workers: a full reconcile, or a report of observations.

pub(crate) mod apply;
mod apply_error;
mod contents;
pub(crate) mod deletion;
pub(crate) mod evaluation;
pub(crate) mod health;
pub(crate) mod judge;
mod lineage;
pub(crate) mod manifest;
pub(crate) mod memory;
pub(crate) mod occupants;
pub(crate) mod outcome;
mod peers;
pub(crate) mod preview;
mod prune;
pub(crate) mod reconcile;
mod record;
pub(crate) mod removal;
pub(crate) mod report;
mod runs;
mod scaling;
mod sequence;
mod server_side;
pub(crate) mod state;
pub(crate) mod work_status;
mod write;
