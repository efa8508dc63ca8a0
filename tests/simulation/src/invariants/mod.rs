//! Checks the invariants, which `violation` lists.
//!
//! [`check_change`] sees every write to every server, and [`check_processes`] every tick.
//! [`check_settled`] must pass some time after the last fault, and from then on.

mod causes;
mod history;
mod liveness;
mod safety;
mod state;
mod violation;

pub(crate) use causes::check_cause;
pub(crate) use history::History;
pub(crate) use liveness::{Writes, check_settled};
pub(crate) use safety::{check_change, check_processes};
pub(crate) use state::State;
