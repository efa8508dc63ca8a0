//! Tells people what state sets, works and clusters are in, and why.
//!
//! Nothing here awaits, logs or reads a clock. Actors carry out the decisions.

pub mod events;
pub mod explain;
pub mod fleet;
pub mod images;
pub mod outline;
