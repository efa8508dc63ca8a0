//! Watch rules, their events, and the plan of an agent's watches.
//!
//! Nothing here awaits, logs or reads a clock. Actors carry out the decisions.

pub mod debouncer;
pub mod rule_events;
pub mod watch_plan;
pub mod watch_rules;
