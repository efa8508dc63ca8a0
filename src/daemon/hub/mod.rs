//! The hub side of a process: its API and its controllers.

mod admission;
mod api;
mod audit_file;
mod auth;
mod ca_bundle;
mod certificate;
mod cluster_admission;
mod controllers;
#[cfg_attr(not(feature = "hub"), path = "no_grpc.rs")]
mod grpc;
mod kubeconfig_writer;
mod last_sets;
mod leader;
mod memory;
mod notifier;
mod own_server;
mod peers;
mod queries;
mod registration;
mod release_admission;
mod set_admission;
mod source_link;
pub mod staged_restore;
mod storage;
mod store_guard;
mod work_reader;

use std::time::Duration;

use kube::Client;
use kube::config::Kubeconfig;
use muster_runtime::lease::LeaseSettings;
use tokio::sync::mpsc;

pub use api::hub_config;
pub(super) use auth::read_auth_files;
#[cfg(feature = "hub")]
pub(super) use grpc::check_files as check_grpc_files;
pub use kubeconfig_writer::temporary_kubeconfig;
pub use last_sets::{Comparison, LastSets};
pub use memory::METRICS as MEMORY_METRICS;
pub(crate) use staged_restore::wait_for_restore;
pub(crate) use storage::wait_for_store;
pub use storage::{create_data_dir, storage};
pub use store_guard::{confirm_store, used_store};

use self::api::Api;
use self::controllers::{Controllers, Plan};
use self::grpc::GrpcPort;
use super::StartError;
use super::context::Context;
use super::events::Links;
use muster_settings::{HubApi, Settings};

/// A running hub.
#[derive(Debug)]
pub(super) struct Hub {
    api: Api,
    grpc: Option<Box<GrpcPort>>,
    /// Present until the controllers start.
    plan: Option<Box<Plan>>,
    controllers: Option<Controllers>,
    /// The settings at the start, which later controllers use, too.
    settings: Box<Settings>,
    notifications: Option<mpsc::Sender<muster_hub::Notification>>,
}

impl Hub {
    /// Starts the API and registers the configured clusters. The controllers start separately,
    /// because they may have to wait for the lease.
    pub(super) async fn start(
        settings: &Settings,
        links: Option<&Links>,
        context: &Context,
    ) -> Result<Self, StartError> {
        let revocations = links.map(Links::revocations).unwrap_or_default();
        let notifications = notifier::start(&settings.hub)?.map(|(sender, delivery)| {
            context.spawn(delivery);
            sender
        });
        let api = Api::start(settings, revocations.clone(), context).await?;
        context.hub.get_or_init(|| api.client.clone());
        if let Some(config) = api.config.clone() {
            context.hub_config.get_or_init(|| config);
        }
        if settings.hub.serves_queries()
            && settings.hub.api != HubApi::Embedded
            && settings.hub.install_crds
        {
            context.spawn(queries::install(api.client.clone()));
        }
        let mut hub = Self {
            api,
            grpc: None,
            plan: None,
            controllers: None,
            settings: Box::new(settings.clone()),
            notifications,
        };
        let started = async {
            hub.grpc = GrpcPort::start(settings, &hub.api, revocations, context)?.map(Box::new);
            hub.plan_controllers(links, context)
        };
        if let Err(error) = started.await {
            hub.stop().await;
            return Err(error);
        }
        let prepare = registration::prepare(hub.client(), settings, context);
        if settings.hub.api == HubApi::Embedded && !settings.has_shared_store() {
            prepare.await; // it is always reachable
        } else {
            context.tasks.spawn(prepare);
        }
        Ok(hub)
    }

    /// Prepares controllers that know nothing yet. Earlier ones must have stopped.
    pub(super) fn plan_controllers(
        &mut self,
        links: Option<&Links>,
        context: &Context,
    ) -> Result<(), StartError> {
        let notifications = self.notifications.clone();
        let agents = self.grpc.as_ref().and_then(|grpc| grpc.bus());
        let source = source_link::connect(links, agents, self.client(), self.api.trust.clone())?;
        let plan = Plan::new(
            self.client(),
            &self.settings,
            source,
            notifications,
            self.renewals(),
            (self.api.own.as_ref()).map(|own| muster_hub::Room::new(own.api.clone())),
            context,
        );
        (self.plan, self.controllers) = (Some(Box::new(plan)), None);
        Ok(())
    }

    /// Waits until this hub may compete with the others that share its store.
    pub(super) async fn join_peers(&self, links: Option<&Links>, context: &Context) {
        let links = links.filter(|_| self.settings.transport.driver.uses_events());
        let source = links.map(|links| links.config.source());
        if let Some(own) = &self.api.own {
            own.join_peers(source.as_deref(), &context.health).await;
        }
    }

    /// Lets the hubs that compete for a lease find the ports of its holder.
    pub(super) fn follow_lease(
        &self,
        settings: &Settings,
        client: &Client,
        lease: &mut LeaseSettings,
        context: &Context,
    ) {
        if let Some(grpc) = &self.grpc {
            grpc.follow_lease(client.clone(), lease, context);
        }
        let telemetry = &settings.telemetry;
        if telemetry.https_listen.is_some() && settings.hub.data_dir.is_none() {
            let secrets = kube::Api::namespaced(client.clone(), &lease.namespace);
            let (hosts, port) = (telemetry.allowed_hosts.clone(), context.certificate.clone());
            context.spawn(certificate::share(secrets, hosts, port));
        }
        // Otherwise that port has the metrics and probes of each replica.
        if let Some(listen) = telemetry
            .https_listen
            .filter(|_| telemetry.https_requires_login)
        {
            leader::relay_dashboard(listen, client.clone(), lease, context);
        }
    }

    fn set_leading(&self, is_leading: bool) {
        if let Some(grpc) = &self.grpc {
            grpc.set_leading(is_leading);
        }
    }

    /// Completes when the store has loaded all objects again, after this call.
    pub(super) fn reloaded(&self) -> impl Future<Output = ()> + use<> {
        let reloads = self.api.own.as_ref().map(|own| own.api.reloads());
        async {
            match reloads {
                Some(mut reloads) => drop(reloads.changed().await),
                None => std::future::pending().await,
            }
        }
    }

    /// Starts the controllers, unless they are already running.
    pub(super) fn start_controllers(&mut self) {
        if let Some(plan) = self.plan.take() {
            self.controllers = Some(plan.start());
            self.set_leading(true);
        }
    }

    pub(super) fn client(&self) -> Client {
        self.api.client.clone()
    }

    /// Returns a client for the server that stores the lease. A hub that is cut off from a shared
    /// store must not keep it.
    pub(super) fn lease_client(&self) -> Client {
        let shared = self
            .api
            .own
            .as_ref()
            .filter(|_| self.settings.has_shared_store());
        shared.map_or_else(|| self.client(), |own| own.api.client())
    }

    /// Hubs that share a store learn only from there which heartbeats the others have had.
    fn renewals(&self) -> Option<muster_membership::Renewals> {
        let is_alone = self.settings.hub.api == muster_settings::HubApi::Embedded
            && !self.settings.has_shared_store();
        let own = self.api.own.as_ref().filter(|_| is_alone)?;
        let follow = own.api.renewals(muster_registration::names::LEASE);
        Some(std::sync::Arc::new(follow))
    }

    /// Returns a kubeconfig for the API server in this process, if there is one.
    pub(super) fn kubeconfig(&self) -> Option<Kubeconfig> {
        Some(self.api.own.as_ref()?.serving.kubeconfig())
    }

    /// Stops the controllers, giving each `limit`.
    pub(super) async fn stop_controllers(&self, limit: Duration) {
        self.set_leading(false);
        if let Some(controllers) = &self.controllers {
            controllers.stop(limit).await;
        }
    }

    /// Stops the gRPC port and the API.
    pub(super) async fn stop(self) {
        if let Some(grpc) = self.grpc {
            grpc.stop().await;
        }
        self.api.stop().await;
    }
}
