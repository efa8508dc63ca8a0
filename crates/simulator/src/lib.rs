//! Makes a bare API server behave like a cluster: workloads progress, namespaces finish their
//! deletion, and orphans are collected.
//!
//! The simulator creates no Pods or ReplicaSets. It only writes the status they would lead to.
//!
//! Its whole interface to the server is a [`kube::Client`], so it works with `muster-apiserver` and
//! with a kube-apiserver that has no controllers. Besides the standard verbs it needs aggregated
//! discovery, metadata-only watches, and the `status` and `finalize` subresources.
//!
//! ```no_run
//! use muster_apiserver::ApiServer;
//! use muster_simulator::{SimulatorOptions, WorkloadSimulator};
//! use tokio_util::sync::CancellationToken;
//!
//! # async fn example() -> Result<(), muster_apiserver::BuildError> {
//! let server = ApiServer::builder().build().await?;
//! let simulator = WorkloadSimulator::new(server.uncounted_client(), SimulatorOptions::default());
//! let stop = CancellationToken::new();
//! tokio::spawn(simulator.run(stop.clone()));
//! # Ok(())
//! # }
//! ```

mod daemon_set;
mod deployment;
mod driver;
mod failure;
mod garbage_collector;
mod job;
mod namespace;
mod options;
mod simulator;
mod stateful_set;
mod status_fields;

pub use failure::{Failure, FailureRule};
pub use options::SimulatorOptions;
pub use simulator::WorkloadSimulator;
