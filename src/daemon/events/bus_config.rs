//! The bus configuration that broker, hub and agents must agree on.

use std::net::SocketAddr;
use std::time::Duration;

use muster_cloudevents::bus::mqtt::{BrokerAddress, DriverConfig};
use muster_cloudevents::client::ClientOptions;
use muster_cloudevents::work::Form;
use muster_cloudevents::{Dialect, Topics};

use super::link_error::{LinkError, read};
use super::source_id;
use muster_settings::{Driver, EventDialect, Settings};

/// The default source ID of a hub on its embedded broker.
const SOURCE: &str = "hub";
/// The source ID of OCM's gRPC server. With the same one, either can take over the other's agents.
const GRPC_SOURCE: &str = "kube";

/// How often certificate files are checked for changes.
pub(super) const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The settings at startup, combined with OCM's driver file.
#[derive(Debug, Clone)]
pub(in crate::daemon) struct BusConfig {
    pub(in crate::daemon) settings: Settings,
    /// The contents of `mqtt.config_file`.
    pub(in crate::daemon) driver_file: Option<DriverConfig>,
    /// The source ID to use if neither settings nor topics name one.
    default_source: String,
}

/// Fails if a connection over MQTT could leave this machine without TLS, unless `mqtt.tls` is false.
fn check_tls(settings: &Settings, driver_file: Option<&DriverConfig>) -> Result<(), LinkError> {
    let Settings { mqtt, broker, .. } = settings;
    let has_clients = settings.transport.driver == Driver::Mqtt || settings.has_mqtt_sinks();
    let (key, client) = match driver_file.map(|it| it.options("")) {
        Some(options) => (
            "mqtt.config_file",
            options.tls.is_none().then_some(options.broker),
        ),
        None => (
            "mqtt.broker",
            mqtt.broker.clone().filter(|_| !mqtt.uses_tls()),
        ),
    };
    let client = client.and_then(|it| it.parse::<BrokerAddress>().ok());
    let client = client
        .filter(|it| has_clients && !it.needs_tls)
        .map(|it| (key, it.to_string()));
    let server = broker
        .listen
        .filter(|_| broker.cert_file.is_none() && !broker.use_hub_ca);
    let server = server.map(|it| ("broker.listen", it.to_string()));
    let is_local = |address: &str| {
        address.starts_with("localhost:")
            || address
                .parse()
                .is_ok_and(|it: SocketAddr| it.ip().is_loopback())
    };
    match client.into_iter().chain(server).find(|it| !is_local(&it.1)) {
        Some((key, address)) if mqtt.tls != Some(false) => Err(LinkError::NoTls { key, address }),
        _ => Ok(()),
    }
}

impl BusConfig {
    pub(super) fn read(settings: &Settings) -> Result<Self, LinkError> {
        let driver_file = match &settings.mqtt.config_file {
            None => None,
            Some(path) => {
                let yaml = read("mqtt.config_file", path)?;
                let config = DriverConfig::read(&yaml).map_err(|source| LinkError::Config {
                    key: "mqtt.config_file",
                    path: path.clone(),
                    source,
                })?;
                Some(config)
            }
        };
        check_tls(settings, driver_file.as_ref())?;
        Ok(Self {
            settings: settings.clone(),
            driver_file,
            default_source: match settings.transport.driver {
                Driver::Grpc => GRPC_SOURCE.to_owned(),
                _ => SOURCE.to_owned(),
            },
        })
    }

    /// Picks a unique default source ID on an external broker, which other hubs may share. May
    /// write to the hub's data directory.
    pub(super) fn choose_source(&mut self) -> Result<(), LinkError> {
        if self.needs_source() {
            self.default_source = source_id::resolve(&self.settings)?;
        }
        Ok(())
    }

    /// Returns whether a hub's source ID has to be chosen.
    pub(super) fn needs_source(&self) -> bool {
        self.settings.transport.driver == Driver::Mqtt
            && !self.uses_embedded_broker()
            && self.configured_source().is_none()
    }

    /// Returns whether this process's clients connect to its embedded broker.
    pub(in crate::daemon) fn uses_embedded_broker(&self) -> bool {
        self.driver_file.is_none() && self.settings.mqtt.broker.is_none()
    }

    /// Returns the hub's source ID.
    pub(in crate::daemon) fn source(&self) -> String {
        self.configured_source()
            .unwrap_or_else(|| self.default_source.clone())
    }

    /// Returns the source ID from `mqtt.source` or from the topics in `mqtt.config_file`.
    pub(in crate::daemon) fn configured_source(&self) -> Option<String> {
        let named = self.settings.mqtt.source.clone();
        let from_topics = || {
            let topics = self.driver_file.as_ref()?.topics.clone();
            let dialect = Dialect::SdkGo(topics);
            dialect.only_source().map(ToOwned::to_owned)
        };
        named.or_else(from_topics)
    }

    /// Returns the dialect with the topics of `source`, or of all sources if `None`.
    pub(in crate::daemon) fn dialect(&self, source: Option<&str>) -> Dialect {
        if self.settings.mqtt.dialect == EventDialect::Enhancement {
            return Dialect::Enhancement;
        }
        if let Some(config) = &self.driver_file {
            return Dialect::SdkGo(config.topics.clone());
        }
        Dialect::SdkGo(Topics::standard(source))
    }

    pub(in crate::daemon) const fn form(&self) -> Form {
        match self.settings.mqtt.dialect {
            EventDialect::SdkGo => Form::Bundles,
            EventDialect::Enhancement if self.settings.mqtt.single_manifests => Form::Manifest,
            EventDialect::Enhancement => Form::Bundle,
        }
    }

    pub(in crate::daemon) const fn client_options(&self) -> ClientOptions {
        ClientOptions {
            resync_interval: Some(self.settings.mqtt.resync_interval),
            max_in_flight: 64,
            presence: self.settings.mqtt.presence,
            is_direct: matches!(self.settings.transport.driver, Driver::Grpc),
        }
    }
}
