//! Replaces `hub` in builds without the `hub-core` feature.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::time::Duration;

use kube::config::Kubeconfig;
use kube::{Client, Config};
use muster_runtime::lease::LeaseSettings;

use super::context::Context;
use super::events::Links;
use crate::features::{Feature, MissingFeature};
use muster_settings::Settings;

/// Cannot be constructed.
#[derive(Debug)]
pub(super) struct Hub(Infallible);

impl Hub {
    pub(super) fn start(
        _: &Settings,
        _: Option<&Links>,
        _: &Context,
    ) -> Ready<Result<Self, MissingFeature>> {
        ready(Err(Feature::Hub.missing("running a hub")))
    }

    pub(super) fn start_controllers(&mut self) {
        match self.0 {}
    }

    pub(super) fn plan_controllers(
        &mut self,
        _: Option<&Links>,
        _: &Context,
    ) -> Result<(), super::StartError> {
        match self.0 {}
    }

    pub(super) fn join_peers(&self, _: Option<&Links>, _: &Context) -> Ready<()> {
        match self.0 {}
    }

    pub(super) fn follow_lease(
        &self,
        _: &Settings,
        _: &Client,
        _: &mut LeaseSettings,
        _: &Context,
    ) {
        match self.0 {}
    }

    pub(super) fn reloaded(&self) -> Ready<()> {
        match self.0 {}
    }

    pub(super) fn lease_client(&self) -> Client {
        match self.0 {}
    }

    pub(super) fn client(&self) -> Client {
        match self.0 {}
    }

    pub(super) fn kubeconfig(&self) -> Option<Kubeconfig> {
        match self.0 {}
    }

    pub(super) fn stop_controllers(&self, _: Duration) -> Ready<()> {
        match self.0 {}
    }

    pub(super) fn stop(self) -> Ready<()> {
        match self.0 {}
    }
}

pub(super) fn hub_config(_: &Settings) -> Ready<Result<Config, MissingFeature>> {
    ready(Err(Feature::Hub.missing("running a hub")))
}

#[allow(clippy::unnecessary_wraps, reason = "the signature of the real module")]
pub(super) fn read_auth_files(_: &Settings) -> Result<(), super::HubError> {
    Ok(())
}

pub(crate) fn wait_for_store(_: &Settings) -> Ready<std::io::Result<()>> {
    ready(Ok(()))
}

pub(crate) fn wait_for_restore(_: &Settings) -> std::future::Pending<String> {
    std::future::pending()
}
