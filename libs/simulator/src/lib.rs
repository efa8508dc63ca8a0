//! Makes the workloads on a bare API server progress, or fail on request.
//!
//! The simulator writes the status that Pods and ReplicaSets would lead to. It creates a Pod only
//! to show why a workload fails.
//!
//! Its whole interface to the server is a [`kube::Client`], so it works with `muster-apiserver` and
//! with a kube-apiserver that has no controllers.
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
mod failing_pod;
mod failure;
mod job;
mod options;
mod simulator;
mod stateful_set;
mod status_fields;

pub use failure::{Failure, FailureRule, InvalidFailure};
pub use options::SimulatorOptions;
pub use simulator::WorkloadSimulator;
