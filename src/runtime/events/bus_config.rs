//! The bus configuration that broker, hub and agents must agree on.

use muster_cloudevents::bus::mqtt::DriverConfig;
use muster_cloudevents::client::ClientOptions;
use muster_cloudevents::work::Form;
use muster_cloudevents::{Dialect, Topics};

use super::link_error::{LinkError, read};
use super::source_id;
use crate::settings::{Driver, EventDialect, Settings};

/// The default source ID of a hub on its embedded broker.
const SOURCE: &str = "hub";

/// The settings at startup, combined with OCM's driver file.
#[derive(Debug)]
pub(in crate::runtime) struct BusConfig {
    pub(in crate::runtime) settings: Settings,
    /// The contents of `mqtt.config_file`.
    pub(in crate::runtime) driver_file: Option<DriverConfig>,
    /// The source ID to use if neither settings nor topics name one.
    own_source: String,
}

impl BusConfig {
    pub(super) fn read(settings: &Settings) -> Result<Self, LinkError> {
        let driver_file = match &settings.mqtt.config_file {
            None => None,
            Some(path) => {
                let yaml = read("mqtt.config_file", path)?;
                let config = DriverConfig::read(&yaml).map_err(|source| LinkError::Config {
                    path: path.clone(),
                    source,
                })?;
                Some(config)
            }
        };
        Ok(Self {
            settings: settings.clone(),
            driver_file,
            own_source: SOURCE.to_owned(),
        })
    }

    /// Picks a unique default source ID on an external broker, which other hubs may share. May
    /// write to the hub's data directory.
    pub(super) fn choose_source(&mut self) -> Result<(), LinkError> {
        if self.settings.transport.driver == Driver::Mqtt
            && !self.is_own_broker()
            && self.configured_source().is_none()
        {
            self.own_source = source_id::of(&self.settings)?;
        }
        Ok(())
    }

    /// Whether the clients of this process are at the broker of this process.
    pub(in crate::runtime) fn is_own_broker(&self) -> bool {
        self.driver_file.is_none() && self.settings.mqtt.broker.is_none()
    }

    /// The id of the hub among sources.
    pub(in crate::runtime) fn source(&self) -> String {
        self.configured_source()
            .unwrap_or_else(|| self.own_source.clone())
    }

    /// The source id from `mqtt.source` or from the topics in `mqtt.config_file`.
    pub(in crate::runtime) fn configured_source(&self) -> Option<String> {
        let named = self.settings.mqtt.source.clone();
        let of_topics = || {
            let topics = self.driver_file.as_ref()?.topics.clone();
            let dialect = Dialect::SdkGo(topics);
            dialect.only_source().map(ToOwned::to_owned)
        };
        named.or_else(of_topics)
    }

    /// Topics of this source, or of any.
    pub(in crate::runtime) fn dialect(&self, source: Option<&str>) -> Dialect {
        if self.settings.mqtt.dialect == EventDialect::Enhancement {
            return Dialect::Enhancement;
        }
        if let Some(config) = &self.driver_file {
            return Dialect::SdkGo(config.topics.clone());
        }
        let source = source.unwrap_or("+");
        Dialect::SdkGo(Topics {
            source_events: format!("sources/{source}/clusters/+/sourceevents"),
            agent_events: format!("sources/{source}/clusters/+/agentevents"),
            source_broadcast: Some(format!("sources/{source}/sourcebroadcast")),
            agent_broadcast: Some("clusters/+/agentbroadcast".to_owned()),
        })
    }

    pub(in crate::runtime) const fn form(&self) -> Form {
        match self.settings.mqtt.dialect {
            EventDialect::SdkGo => Form::Bundles,
            EventDialect::Enhancement => Form::Bundle,
        }
    }

    pub(in crate::runtime) const fn client_options(&self) -> ClientOptions {
        ClientOptions {
            resync_interval: Some(self.settings.mqtt.resync_interval),
            max_in_flight: 64,
            presence: self.settings.mqtt.presence,
        }
    }
}
