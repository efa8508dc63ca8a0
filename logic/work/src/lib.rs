//! What an agent decides about a work: how to apply it, what to report, and what to delete.
//!
//! Nothing here awaits, logs or reads a clock. Actors carry out the decisions.

pub mod adoption;
pub mod apply;
pub mod autoscalers;
pub mod availability;
pub mod condition_rules;
pub mod conditions;
pub mod data_kinds;
pub mod execute_as;
pub mod executor;
mod expressions;
pub mod feedback;
pub mod finished_works;
pub mod health;
pub mod keys;
pub mod kind_rules;
pub mod lineage;
pub mod manifest_config;
pub mod operators;
pub mod ownership;
pub mod plan;
pub mod preview;
pub mod protection;
mod recent;
pub mod removal;
pub mod removed_works;
pub mod scaling;
pub mod schema_loss;
pub mod stand_ins;
pub mod survey;
