//! What a hub decides about a fleet: which clusters get which works, and when.
//!
//! Nothing here awaits, logs or reads a clock. Actors carry out the decisions.

pub mod application;
pub mod blueprint;
pub mod cluster_sets;
pub mod controller;
pub mod departures;
pub mod placement;
pub mod rehearsal;
pub mod release;
pub mod replicaset;
pub mod rollout;
pub mod room;
pub mod stable_text;
pub mod teams;
