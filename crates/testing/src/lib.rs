//! Test support shared by the crates of the workspace.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::missing_panics_doc,
    reason = "a failed check fails the test"
)]

mod gate;
mod warnings;

pub use gate::{Fault, Gate, WatchFault};
pub use warnings::Warnings;
