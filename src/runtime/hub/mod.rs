//! The hub side of a process: its API and its controllers.

mod admission;
mod api;
mod audit_file;
mod auth;
mod ca_bundle;
mod cluster_admission;
mod controllers;
mod kubeconfig_writer;
mod memory;
mod notifier;
mod oidc_keys;
mod registration;
mod set_admission;
mod source_link;

use std::time::Duration;

use kube::Client;
use kube::config::Kubeconfig;

pub(super) use api::hub_config;
pub use api::restore;
pub(super) use auth::read_auth_files;
pub use kubeconfig_writer::temporary_kubeconfig;
pub use memory::METRICS as MEMORY_METRICS;

use self::api::Api;
use self::controllers::{Controllers, Plan};
use super::StartError;
use super::context::Context;
use super::events::Links;
use crate::settings::{HubApi, Settings};

/// A running hub.
#[derive(Debug)]
pub(super) struct Hub {
    api: Api,
    /// Present until the controllers start.
    plan: Option<Box<Plan>>,
    controllers: Option<Controllers>,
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
        let api = Api::start(settings, revocations, context).await?;
        context.hub.get_or_init(|| api.client());
        context.report_storage("hub".to_owned(), api.storage_failure());
        if let Api::Embedded { api, serving, .. } = &api {
            context.spawn(memory::report(api.clone(), memory::limits(&settings.hub)));
            context.ports.register("hub", serving.connections());
        }
        let plan = match Plan::new(api.client(), settings, links, notifications, context) {
            Ok(plan) => Box::new(plan),
            Err(error) => {
                api.stop().await;
                return Err(error.into());
            }
        };
        let prepare = registration::prepare(api.client(), settings, context);
        if settings.hub.api == HubApi::Embedded {
            prepare.await; // the embedded API is always reachable
        } else {
            context.tasks.spawn(prepare);
        }
        Ok(Self {
            api,
            plan: Some(plan),
            controllers: None,
        })
    }

    /// Starts the controllers, unless they are already running.
    pub(super) fn start_controllers(&mut self) {
        if let Some(plan) = self.plan.take() {
            self.controllers = Some(plan.start());
        }
    }

    pub(super) fn client(&self) -> Client {
        self.api.client()
    }

    /// Returns a kubeconfig for the API, if it is embedded.
    pub(super) fn kubeconfig(&self) -> Option<Kubeconfig> {
        self.api.kubeconfig()
    }

    /// Stops the controllers, giving each `limit`.
    pub(super) async fn stop_controllers(&self, limit: Duration) {
        if let Some(controllers) = &self.controllers {
            controllers.stop(limit).await;
        }
    }

    /// Stops the API.
    pub(super) async fn stop(self) {
        self.api.stop().await;
    }
}
