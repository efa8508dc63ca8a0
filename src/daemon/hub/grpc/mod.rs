//! The hub's gRPC port.

mod join_api;
mod tls;

use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use kube::Client;
use muster_apiserver::Serving;
use muster_cloudevents::bus::Bus;
use muster_cloudevents::work::Form;
use muster_grpc::server::{Agents, IsAllowed, IsCutOff, IsRevoked, Server, ServerOptions};
use muster_net::http::{ConnectionLimits, Connections};
use muster_runtime::lease::LeaseSettings;
use tokio::task::JoinHandle;
use tracing::info;

pub(in crate::daemon) use self::tls::check_files;
use super::api::Api;
use super::leader;
use crate::daemon::HubError;
use crate::daemon::context::Context;
use crate::daemon::limits::to_usize;
use crate::daemon::revocation::Revocations;
use muster_settings::{Driver, EventDialect, HubApi, Settings};

/// A running gRPC server.
#[derive(Debug)]
pub(super) struct GrpcPort {
    server: Server,
    agents: Option<Agents>,
    /// Where other hubs reach this one.
    advertised: SocketAddr,
    serving: JoinHandle<()>,
}

impl GrpcPort {
    /// Starts the server on standby, if `grpc.listen` is set.
    pub(super) fn start(
        settings: &Settings,
        api: &Api,
        revocations: Revocations,
        context: &Context,
    ) -> Result<Option<Self>, HubError> {
        let (grpc, sends_works) = (&settings.grpc, settings.transport.driver == Driver::Grpc);
        let Some(listen) = grpc.listen else {
            return if sends_works {
                Err(HubError::NoGrpcPort)
            } else {
                Ok(None)
            };
        };
        let embedded = api
            .own
            .as_ref()
            .filter(|_| settings.hub.api == HubApi::Embedded);
        let is_allowed = embedded.map(|own| {
            let api = own.api.clone();
            Arc::new(move |review: &_| api.review(review).allowed) as IsAllowed
        });
        let is_cut_off = api.own.as_ref().map(|own| {
            let api = own.api.clone();
            Arc::new(move || {
                let api = api.clone();
                async move { api.is_cut_off().await }.boxed()
            }) as IsCutOff
        });
        let embedded = embedded.map(|own| &*own.serving);
        let tls = tls::follow(settings, embedded.map(Serving::identity), context)?;
        let failed = |source| HubError::GrpcListen { listen, source };
        let listener = muster_net::listen(listen).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let forms: &[Form] = match settings.mqtt.dialect {
            EventDialect::SdkGo => &[Form::Bundles],
            EventDialect::Enhancement => &[Form::Bundle, Form::Manifest],
        };
        let agents =
            sends_works.then(|| Agents::new(forms.iter().map(|it| it.data_type()).collect()));
        let is_revoked: IsRevoked = Arc::new(move |it| revocations.is_revoked(it));
        let options = ServerOptions {
            heartbeat: Some(grpc.heartbeat_interval).filter(|it| !it.is_zero()),
            max_bytes: to_usize(grpc.max_message_bytes.get()),
            agents: agents.clone(),
            is_revoked: embedded.map(|_| is_revoked),
            is_allowed,
            is_cut_off,
            fallback: embedded.map(|it| join_api::fallback(it.handler())),
            ..ServerOptions::default()
        };
        let server = Server::new(api.client.clone(), options);
        let connections = Connections::new(ConnectionLimits {
            total: grpc.max_connections.get(),
            per_peer: grpc.max_connections_of_address.get(),
            ..ConnectionLimits::default()
        });
        context.ports.register("grpc", &connections);
        info!(%address, "serving gRPC");
        Ok(Some(Self {
            serving: tokio::spawn(server.clone().serve(listener, connections, tls)),
            advertised: grpc.advertise.unwrap_or_else(|| leader::reachable(address)),
            server,
            agents,
        }))
    }

    /// Returns the bus of the hub's source, if works go over gRPC.
    pub(super) fn bus(&self) -> Option<Arc<dyn Bus>> {
        Some(Arc::new(self.agents.clone()?))
    }

    pub(super) fn set_leading(&self, is_leading: bool) {
        self.server.set_leading(is_leading);
    }

    /// Adds this hub's address to its identity, and relays to the lease's holder while on standby.
    pub(super) fn follow_lease(
        &self,
        client: Client,
        lease: &mut LeaseSettings,
        context: &Context,
    ) {
        lease.identity = leader::identity(&lease.identity, self.advertised);
        let (follower, server) = (self.server.clone(), self.server.clone());
        let found = move |leader| follower.follow(leader);
        context.spawn(leader::follow(client, lease.clone(), found, move || {
            server.is_leading()
        }));
    }

    pub(super) async fn stop(self) {
        self.server.stop();
        // Do not propagate a panic of the listener task.
        let _ = self.serving.await;
    }
}
