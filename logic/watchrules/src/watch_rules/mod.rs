//! Watch rules as pure state: rules and served types in, streams and routes out.
//!
//! ```text
//! WatchRule ─────────┐ compile_*()   ┌────────────────┐ snapshot()
//! ClusterWatchRule ──┴──────────────►│ RuleStoreState │─────────────┐
//!                                    └────────────────┘             ▼
//!                                    ┌────────────────┐       plan_rules() ─► RulePlan: streams,
//! discovery ──── observe(now, Scan) ►│    Catalog     │─────────────▲         and what each rule gets
//!                                    └────────────────┘             │
//!                                                       Exclusions ─┘
//!
//! RulePlan ─► routes(): sinks and their Audience      object ─► sanitize() ─► content_hash()
//! object ───► Audience::of() ─► Interest: which rules
//! ```
//!
//! `selector` defines what a rule matches. The planner applies it to types, and the router to
//! objects.
//!
//! # Scenarios

mod catalog;
mod exclusions;
mod plan;
mod ready_event;
mod resolve;
mod routing;
mod rule;
mod sanitize;
mod selector;
mod store;
#[cfg(test)]
mod tests;

pub use catalog::{
    Catalog, DiscoveredVersion, DiscoveryFailure, FoundResource, GroupVersion, REMOVAL_GRACE, Scan,
    ServedType,
};
pub use exclusions::Exclusions;
pub use plan::{RulePart, RulePlan, Stream, StreamKey, StreamRules, plan_rules};
pub use ready_event::rule_event;
pub use resolve::{Unresolved, UnresolvedReason};
pub use routing::{Audience, Interest, Routes, RuleNames};
pub use rule::{
    CompiledRule, RuleError, RuleKind, RuleName, compile_cluster_watch_rule, compile_watch_rule,
};
pub use sanitize::{Ordered, content_hash, sanitize};
pub use selector::{
    ItemScope, ItemSelector, NameFilter, Operation, Operations, ResourcePattern, TypeFacts,
};
pub use store::{RuleSnapshot, RuleStoreState};
