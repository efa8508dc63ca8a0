//! A spoke that is simulated in this process.

use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Client;
use muster_apiserver::{ApiServer, Storage};
use muster_simulator::{SimulatorOptions, WorkloadSimulator};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// An in-process cluster: an API server and a workload simulator.
#[derive(Debug)]
pub struct SimulatedCluster {
    api: ApiServer,
    workloads: JoinHandle<()>,
    stop: CancellationToken,
}

impl SimulatedCluster {
    /// Starts an empty cluster. Each step of a replica takes `pace`.
    ///
    /// # Errors
    ///
    /// Fails if the API server cannot start.
    pub async fn start(pace: Duration) -> Result<Self, muster_apiserver::BuildError> {
        Self::with_crds(pace, muster_api::crds::spoke()).await
    }

    pub(super) async fn with_crds(
        pace: Duration,
        crds: Vec<CustomResourceDefinition>,
    ) -> Result<Self, muster_apiserver::BuildError> {
        let mut builder = ApiServer::builder().storage(Storage::Memory);
        for crd in crds {
            builder = builder.crd(crd);
        }
        let api = builder.build().await?;
        let stop = CancellationToken::new();
        let options = SimulatorOptions {
            pace,
            ..SimulatorOptions::default()
        };
        let simulator = WorkloadSimulator::new(api.uncounted_client(), options);
        let workloads = tokio::spawn(simulator.run(stop.clone()));
        Ok(Self {
            api,
            workloads,
            stop,
        })
    }

    /// Returns a client for the cluster.
    pub fn client(&self) -> Client {
        self.api.client()
    }

    /// Stops the simulator and the API server.
    pub async fn stop(self) {
        self.stop.cancel();
        let _ = self.workloads.await; // a panic was logged where it happened
        self.api.shutdown().await;
    }
}
