//! The environment of an actor test.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::PostParams;
use kube::{Api, Client};
use muster_apiserver::{ApiServer, ApiServerBuilder};
use muster_runtime::supervision::{Health, Io, Registry};

use crate::gate::Gate;

/// An embedded API server, and everything that actors need to run against it.
///
/// It does not pause the clock. The unit tests of `muster-runtime` cannot use it, because they are
/// compiled with their own copy of that crate's types.
#[derive(Debug)]
pub struct World {
    /// The API server. Its own clients bypass the gate.
    pub server: ApiServer,
    /// The proxy behind [`World::gated_client`].
    pub gate: Gate,
    /// Runs I/O on the test's runtime.
    pub io: Io,
    /// The actors under test.
    pub registry: Registry,
    /// The health of their streams.
    pub health: Health,
    expected_panics: AtomicU64,
}

impl World {
    /// Starts an in-memory server with these CRDs, usually a set from `muster_api::crds`.
    pub async fn start(crds: Vec<CustomResourceDefinition>) -> Self {
        Self::start_with(ApiServer::builder(), crds).await
    }

    /// Starts a customized server with these CRDs.
    pub async fn start_with(
        builder: ApiServerBuilder,
        crds: Vec<CustomResourceDefinition>,
    ) -> Self {
        let builder = crds.into_iter().fold(builder, ApiServerBuilder::crd);
        Self::attach(builder.build().await.unwrap())
    }

    /// Uses a running server, as a restarted process would.
    pub fn attach(server: ApiServer) -> Self {
        Self {
            server,
            gate: Gate::default(),
            io: Io::current(),
            registry: Registry::new(),
            health: Health::new(),
            expected_panics: AtomicU64::new(0),
        }
    }

    /// Returns a client for the code under test.
    pub fn gated_client(&self) -> Client {
        self.gate.client(self.server.client())
    }

    /// Creates namespaces, bypassing the gate.
    pub async fn create_namespaces(&self, names: &[&str]) {
        let api: Api<Namespace> = Api::all(self.server.client());
        for name in names {
            let mut namespace = Namespace::default();
            namespace.metadata.name = Some((*name).to_owned());
            api.create(&PostParams::default(), &namespace)
                .await
                .unwrap();
        }
    }

    /// Declares that the test causes one more actor panic.
    pub fn expect_panic(&self) {
        self.expected_panics.fetch_add(1, Ordering::Relaxed);
    }

    /// Checks that all actors stop within `limit`, and that exactly the expected panics occurred.
    pub async fn assert_quiet(&self, limit: Duration) {
        if self.registry.ended(limit).await.is_err() {
            let report = self.registry.report(limit).await;
            panic!("leaked actors: {report:#?}");
        }
        let expected = self.expected_panics.load(Ordering::Relaxed);
        assert_eq!(self.registry.panics(), expected, "actor panics");
    }
}
