//! The jobs that a work runs on the workers: a full reconcile, or a report of observations.
//!
//! They read, ask a [plan](muster_work::plan) what to do, and hand its steps to the
//! [gate](crate::gate).

mod ancestry;
mod check;
mod confirmation;
mod contents;
pub(crate) mod deletion;
mod dependents;
pub(crate) mod evaluation;
mod evidence;
mod goal;
pub(crate) mod health;
mod hooks;
pub(crate) mod judge;
mod keys;
mod lineage;
mod live;
mod locked_data;
mod manifest;
pub(crate) mod memory;
mod missing_rights;
mod object;
mod observation;
pub(crate) mod occupants;
mod operated;
pub(crate) mod outcome;
mod part;
mod peers;
mod preview;
mod prune;
mod rechecks;
pub(crate) mod reconcile;
mod record;
mod refusals;
mod removal;
pub(crate) mod report;
mod state;
mod steps;
mod takeover;
mod volumes;
pub(crate) mod work_status;
