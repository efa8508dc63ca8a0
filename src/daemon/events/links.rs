//! Creates MQTT connections, to the embedded broker or to an external one.

use std::net::SocketAddr;
use std::sync::Arc;

use muster_cloudevents::Dialect;
use muster_cloudevents::access::Principal;
use muster_cloudevents::bus::tls::{Pem, Tls};
use muster_cloudevents::bus::{Bus, MqttOptions};
use muster_workclient::events::EventsError;

use super::bus_config::{BusConfig, CERTIFICATE_CHECK_INTERVAL};
use super::embedded_broker::EmbeddedBroker;
use super::grpc_client::grpc_bus;
use super::link_error::{LinkError, read};
use super::mqtt_client::mqtt_bus;
use super::source_id;
use crate::daemon::revocation::Revocations;
use muster_settings::{Driver, Settings};

/// The bus configuration, and the embedded broker if there is one.
#[derive(Debug)]
pub(in crate::daemon) struct Links {
    pub(in crate::daemon) config: BusConfig,
    broker: Option<EmbeddedBroker>,
    revocations: Revocations,
}

impl Links {
    /// Returns whether the settings need a bus or a broker.
    pub(in crate::daemon) fn needed(settings: &Settings) -> bool {
        has_clients(settings)
            || settings.transport.driver.uses_events()
            || settings.broker.listen.is_some()
    }

    /// Reads the configuration and starts the broker, if one is configured.
    pub(in crate::daemon) async fn start(settings: &Settings) -> Result<Self, LinkError> {
        let mut config = BusConfig::read(settings)?;
        config.choose_source()?;
        let revocations = Revocations::default();
        let broker = match settings.broker.listen {
            Some(listen) => Some(EmbeddedBroker::start(&config, listen, &revocations).await?),
            None => None,
        };
        Ok(Self {
            config,
            broker,
            revocations,
        })
    }

    /// Validates the configuration and its files without starting anything.
    pub(in crate::daemon) fn check(settings: &Settings) -> Result<(), LinkError> {
        let config = BusConfig::read(settings)?;
        if let Some(listen) = settings.broker.listen {
            EmbeddedBroker::check(&config, listen)?;
        }
        if settings.transport.driver == Driver::Grpc && settings.grpc.has_client() {
            grpc_bus(&config, "check", None)?;
        }
        if has_clients(settings) {
            let source = config.source();
            if let Dialect::SdkGo(topics) = config.dialect(Some(&source)) {
                topics.check().map_err(EventsError::from)?;
            }
            let links = Self {
                config,
                broker: None,
                revocations: Revocations::default(),
            };
            links.bus("check", &Principal::Source(source))?;
        }
        Ok(())
    }

    /// Fails if a hub would take its source ID from a login at a broker that other hubs may use.
    pub(in crate::daemon) fn check_source(settings: &Settings) -> Result<(), LinkError> {
        let is_chosen = BusConfig::read(settings).is_ok_and(|it| it.needs_source());
        let login = source_id::new_from_login(settings)
            .filter(|_| is_chosen && settings.broker.listen.is_none());
        login.map_or(Ok(()), |it| Err(LinkError::SharedSource(it.to_owned())))
    }

    /// Creates a bus for one client. `principal` selects its login on the embedded broker.
    pub(in crate::daemon) fn bus(
        &self,
        client_id: &str,
        principal: &Principal,
    ) -> Result<Arc<dyn Bus>, LinkError> {
        let mqtt = &self.config.settings.mqtt;
        let options = if let Some(config) = &self.config.driver_file {
            config.options(client_id)
        } else if let Some(broker) = &mqtt.broker {
            let password = match &mqtt.password_file {
                // Editors add a trailing newline.
                Some(path) => Some(read("mqtt.password_file", path)?.trim_end().to_owned()),
                None => None,
            };
            let identity = mqtt
                .client_cert_file
                .clone()
                .zip(mqtt.client_key_file.clone())
                .map(|(certificate, key)| (Pem::File(certificate), Pem::File(key)));
            let ca = mqtt.ca_file.clone().map(Pem::File);
            MqttOptions {
                username: mqtt.username.clone(),
                password,
                tls: mqtt.uses_tls().then_some(Tls {
                    ca,
                    identity,
                    check_interval: CERTIFICATE_CHECK_INTERVAL,
                }),
                ..MqttOptions::new(broker.clone(), client_id)
            }
        } else if let Some(broker) = &self.broker {
            broker.login(client_id, principal)
        } else {
            // Only in `check`, which starts no broker and never connects.
            MqttOptions::new("", client_id)
        };
        mqtt_bus(options, mqtt)
    }

    /// Creates the bus for one cluster's MQTT sink.
    pub(in crate::daemon) fn sink_bus(
        &self,
        cluster: &str,
        sink: &str,
    ) -> Result<Arc<dyn Bus>, LinkError> {
        let client_id = format!("{cluster}-rules-{sink}");
        self.bus(&client_id, &Principal::Everything)
    }

    /// Returns the revocations that the broker follows, for the hub to provide.
    #[cfg_attr(
        not(feature = "hub-core"),
        allow(dead_code, reason = "only the hub revokes")
    )]
    pub(in crate::daemon) fn revocations(&self) -> Revocations {
        self.revocations.clone()
    }

    /// Returns the address of the embedded broker, if there is one.
    pub(in crate::daemon) fn broker_address(&self) -> Option<SocketAddr> {
        self.broker.as_ref().map(EmbeddedBroker::address)
    }

    pub(in crate::daemon) async fn stop(self) {
        if let Some(broker) = self.broker {
            broker.stop().await;
        }
    }
}

fn has_clients(settings: &Settings) -> bool {
    settings.transport.driver == Driver::Mqtt || settings.has_mqtt_sinks()
}
