//! Runs all simulated controllers of one cluster.

use kube::Client;
use tokio_util::sync::CancellationToken;

use crate::driver::{Driver, Kind};
use crate::options::SimulatorOptions;
use crate::{daemon_set, deployment, job, stateful_set};

/// Controllers for a cluster that has none.
#[derive(Clone)]
pub struct WorkloadSimulator {
    client: Client,
    options: SimulatorOptions,
}

impl std::fmt::Debug for WorkloadSimulator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WorkloadSimulator")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl WorkloadSimulator {
    /// Prepares a simulator for the client's cluster.
    pub fn new(client: Client, options: SimulatorOptions) -> Self {
        Self { client, options }
    }

    /// Runs until the token is cancelled. Errors are retried, never returned: a cluster's
    /// controllers do not give up either.
    pub async fn run(self, stop: CancellationToken) {
        let kinds = [
            Kind {
                group: "apps",
                name: "Deployment",
                plural: "deployments",
                step: deployment::step,
                lose_replica: deployment::lose_replica,
            },
            Kind {
                group: "apps",
                name: "StatefulSet",
                plural: "statefulsets",
                step: stateful_set::step,
                lose_replica: stateful_set::lose_replica,
            },
            Kind {
                group: "apps",
                name: "DaemonSet",
                plural: "daemonsets",
                step: daemon_set::step,
                lose_replica: daemon_set::lose_replica,
            },
            Kind {
                group: "batch",
                name: "Job",
                plural: "jobs",
                step: job::step,
                lose_replica: |_| None,
            },
        ];
        let drivers = kinds.map(|kind| {
            Driver {
                client: self.client.clone(),
                options: self.options.clone(),
                kind,
            }
            .run()
        });
        tokio::select! {
            () = stop.cancelled() => {}
            _ = futures::future::join_all(drivers) => {}
        }
    }
}
