//! Predicts a rollout, by running the set's own [controller](crate::controller) with a simulated clock.
//!
//! ```text
//! Scene ─► StandInHub: the controller, its writes, and agents that succeed at once ─► Rehearsal
//! ```
//!
//! No work is rendered, so a rehearsal costs the same for any size of application.

mod hub;
mod scene;
mod script;

pub use scene::{Deferral, Rehearsal, RehearsedStage, Scene, Step, Timeline};
pub use script::rehearse;
