//! The jobs that a work runs on the workers: a full reconcile, or a report of observations.

pub(crate) mod apply;
pub(crate) mod deletion;
pub(crate) mod evaluation;
pub(crate) mod health;
pub(crate) mod manifest;
pub(crate) mod memory;
pub(crate) mod outcome;
pub(crate) mod preview;
pub(crate) mod reconcile;
mod record;
pub(crate) mod report;
pub(crate) mod state;
pub(crate) mod work_status;
