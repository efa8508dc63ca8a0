//! Watch rules: deliver the changes on a cluster to sinks.
//!
//! ```text
//!  RuleStore ──RulesChanged──► RuleSupervisor ──SetAreas, RestartInformers──► WatchSupervisor
//!                                 │    ▲   ◄───────AreaCoverageChanged─────────     │
//!                       SetRoutes │    │ SinkStatusChanged                          │ informers
//!                                 ▼    │                                            ▼
//!           sink ◄──batches── EventQueue (1 per sink) ◄──Observed── AreaRouter (1 per area)
//! ```
//!
//! | Component | Files |
//! |---|---|
//! | compiles rules | `rule_store`, `rule_slot` |
//! | plans watches | `rule_supervisor`, `supervisor_state`, `discovery`, `planner` |
//! | applies plans | `area_subscriptions`, `informer_commands`, `running_sinks` |
//! | routes objects | `area_router`, `observation` |
//! | buffers events | `event_queue`, `sink_buffer`, `sink_routes` |
//! | recovers missed events | `catch_up`, `cluster_reader` |
//! | delivers events | `sink_task`, `state_file`, [`sinks`] |
//! | reports | `rule_status`, `status_writer`, `metrics` |
//!
//! The pure logic of matching, planning and sanitizing is in `muster_watchrules::watch_rules` and
//! `muster_watchrules::rule_events`.

mod area_router;
mod area_subscriptions;
mod catch_up;
mod cluster_reader;
mod config;
mod discovery;
mod event_queue;
mod gone_types;
mod informer_commands;
mod metrics;
mod observation;
mod planner;
mod request;
mod rule_actors;
mod rule_slot;
mod rule_status;
mod rule_store;
mod rule_supervisor;
mod running_sinks;
mod sink_buffer;
mod sink_routes;
mod sink_task;
pub mod sinks;
mod state_file;
mod status_writer;
mod supervisor_state;
#[cfg(test)]
mod tests;
mod unselected;

pub use config::{ClusterDeps, RuleSettings, RulesDeps};
pub use event_queue::EventQueueState;
pub use metrics::METRICS;
pub use rule_actors::RuleActors;
#[doc(hidden)]
pub use rule_slot::{ObservedRule, RulePublisher, RuleReceiver, Rules, RulesChanged, rule_slot};
pub use rule_store::RuleStoreReport;
pub use rule_supervisor::RuleSupervisorState;
pub use sinks::SinkFactory;
