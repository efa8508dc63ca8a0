//! The path from an informer's event to a status patch.
//!
//! | File | Runs on | Purpose |
//! |---|---|---|
//! | `subscriptions` | a pass | subscribes to objects and tracks what is known of each |
//! | `filter` | the informer's worker | defines which changes are relevant |
//! | `pending`, `pace` | the work's actor | queue observations and limit the report rate |

mod filter;
mod pace;
mod pending;
mod subscriptions;
#[cfg(test)]
mod tests;

pub(crate) use pace::{Pace, Rest};
pub(crate) use pending::PendingObservations;
pub(crate) use subscriptions::{Reading, Subscriptions};
