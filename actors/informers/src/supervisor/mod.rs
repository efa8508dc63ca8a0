//! The watch supervisor and the structures it owns.

mod actor;
mod informer_state;
mod loans;
mod messages;
mod notifier;
mod pool;
mod refusals;
mod registry;
mod state;
#[cfg(test)]
pub(crate) mod tests;

pub use actor::{WatchSupervisor, WatchSupervisorState};
pub use loans::Loan;
pub use messages::Borrow;
pub use messages::{ChangeLimits, RestartInformers, RestartScope};
pub(crate) use messages::{ChangeMissed, Subscribe, Unsubscribe};
