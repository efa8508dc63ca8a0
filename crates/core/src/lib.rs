//! The decision logic of muster, free of I/O. Nothing here awaits, logs or reads a clock.
//!
//! Each module takes and returns plain values. Actors only carry out the resulting decisions.

pub mod adoption;
pub mod application;
pub mod applied_work;
pub mod apply;
pub mod availability;
pub mod blueprint;
pub mod cluster_sets;
pub mod condition_rules;
pub mod conditions;
pub mod debouncer;
pub mod departures;
pub mod diff;
pub mod documents;
pub mod dry_run;
pub mod events;
pub mod execute_as;
pub mod executor;
pub mod explain;
pub mod feedback;
pub mod finished_works;
pub mod fleet;
pub mod health;
pub mod interner;
pub mod inventory;
pub mod manifest;
pub mod manifest_config;
pub mod ownership;
pub mod placement;
pub mod preview;
mod recent;
pub mod removal;
pub mod replicaset;
pub mod rollout;
pub mod rule_events;
pub mod secrets;
pub mod watch_plan;
pub mod watch_rules;
pub mod yaml;
