//! A hub's gRPC port, with an embedded API that reviews its clients.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use muster_apiserver::{ApiServer, Serving};
use muster_cloudevents::bus::tls::{Pem, Tls};
use muster_grpc::client::{Grpc, GrpcOptions, Token};
use muster_grpc::server::{Agents, Server, ServerOptions};
use muster_net::http::{ConnectionLimits, Connections};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::support::events::CODEC;
use crate::support::servers;

/// More than any bench opens.
const MAX_CONNECTIONS: usize = 15_000;

pub(super) fn connections() -> Connections {
    Connections::new(ConnectionLimits {
        total: MAX_CONNECTIONS,
        per_peer: MAX_CONNECTIONS,
        ..ConnectionLimits::default()
    })
}

/// What a client needs to connect.
#[derive(Serialize, Deserialize)]
pub(super) struct Access {
    pub(super) url: String,
    token: String,
    ca: Option<String>,
}

impl Access {
    pub(super) fn options(&self) -> GrpcOptions {
        let options = GrpcOptions::new(&self.url);
        GrpcOptions {
            token: Some(Token::Inline(self.token.clone())),
            tls: self.ca.clone().map(|ca| Tls {
                ca: Some(Pem::Data(ca.into_bytes())),
                identity: None,
                check_interval: Duration::MAX,
            }),
            max_backoff: options.initial_backoff,
            ..options
        }
    }

    pub(super) fn bus(&self, cluster: &str) -> Result<Grpc> {
        Ok(Grpc::new(self.options(), cluster, &CODEC.0.data_type())?)
    }
}

pub(super) struct Port {
    pub(super) server: Server,
    pub(super) agents: Agents,
    pub(super) access: Access,
    _api: (ApiServer, Serving),
}

impl Port {
    /// MQTT is measured without TLS, so only `connections` asks for it.
    pub(super) async fn start(has_tls: bool) -> Result<Self> {
        let api = servers::hub_api().await?;
        let serving = servers::serve(&api).await?;
        let agents = Agents::new(vec![CODEC.0.data_type()]);
        let options = ServerOptions {
            agents: Some(agents.clone()),
            ..ServerOptions::default()
        };
        let server = Server::new(api.client(), options);
        server.set_leading(true);
        let mut tls = serving.identity().server_config(&[])?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let tls = has_tls.then(|| Arc::new(tls));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let access = Access {
            url: listener.local_addr()?.to_string(),
            token: serving.token().to_owned(),
            ca: has_tls.then(|| serving.ca_bundle()),
        };
        tokio::spawn(
            server
                .clone()
                .serve(listener, connections(), watch::channel(tls).1),
        );
        Ok(Self {
            server,
            agents,
            access,
            _api: (api, serving),
        })
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.server.stop();
    }
}
