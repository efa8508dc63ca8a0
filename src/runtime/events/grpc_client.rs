//! Connects an agent to a gRPC server.

use std::sync::Arc;

use muster_cloudevents::bus::Bus;
use muster_cloudevents::bus::tls::{Pem, Tls};
use muster_grpc::client::{Grpc, GrpcOptions, Token};

use super::bus_config::{BusConfig, CERTIFICATE_CHECK_INTERVAL};
use super::link_error::{LinkError, read};
use muster_settings as settings;

/// Returns the bus of a cluster's agent, and the server's address as the settings spell it.
pub(in crate::runtime) fn grpc_bus(
    config: &BusConfig,
    cluster: &str,
) -> Result<(Arc<dyn Bus>, String), LinkError> {
    let options = options(&config.settings.grpc)?;
    let url = options.url.clone();
    let bus = Grpc::new(options, cluster, &config.form().data_type())?;
    let bus = bus.with_driver_file(config.settings.grpc.config_file.clone());
    Ok((Arc::new(bus), url))
}

fn options(grpc: &settings::Grpc) -> Result<GrpcOptions, LinkError> {
    const KEY: &str = "grpc.config_file";
    if let Some(path) = &grpc.config_file {
        return GrpcOptions::read(&read(KEY, path)?).map_err(|source| LinkError::Config {
            key: KEY,
            path: path.clone(),
            source,
        });
    }
    let file = |path: &Option<_>| path.clone().map(Pem::File);
    Ok(GrpcOptions {
        tls: Some(Tls {
            ca: file(&grpc.ca_file),
            identity: file(&grpc.client_cert_file).zip(file(&grpc.client_key_file)),
            check_interval: CERTIFICATE_CHECK_INTERVAL,
        }),
        token: grpc.token_file.clone().map(Token::File),
        ..GrpcOptions::new(grpc.url.clone().unwrap_or_default())
    })
}
