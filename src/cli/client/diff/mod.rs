//! What a change of a set would do in each of its clusters, and whether it would be refused.

mod alike;
mod blind;
mod command;
mod dry_runs;
mod existing;
pub(super) mod moves;
mod other_agents;
mod plan;
pub(super) mod refusals;
mod rehearsal;
mod report;
mod review;
mod selection;
mod sides;
mod spec;
mod successors;
mod survey;
mod tree;

pub use self::command::DiffCommand;
pub(super) use self::other_agents::OtherAgents;
pub(super) use self::plan::{Plan, decided, protects_data};
pub(super) use self::report::Report;
pub(super) use self::review::{Consent, Review, Scrutiny, removals};
pub(super) use self::sides::parse;
pub(super) use self::successors::Planned;
pub(super) use self::tree::TreeReview;
