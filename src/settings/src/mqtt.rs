//! The `[mqtt]` and `[broker]` sections.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use muster_cloudevents::bus::mqtt::BrokerAddress;
use serde::Deserialize;

use super::problem::Conflict;
use super::{Driver, duration, list};

/// Settings for sending works as CloudEvents over MQTT.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Mqtt {
    /// Host and port of the broker, or its URL. Defaults to the embedded broker.
    pub broker: Option<String>,
    /// User name for the broker.
    pub username: Option<String>,
    /// File that contains the password.
    pub password_file: Option<PathBuf>,
    /// Whether to use TLS. On by default with a CA file, a client certificate or port 8883.
    pub tls: Option<bool>,
    /// The protocols to offer in the TLS handshake.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub alpn: Vec<String>,
    /// The largest packet to send, if the broker accepts less than it announces.
    pub max_packet_bytes: Option<NonZeroU32>,
    /// A CA to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// Client certificate.
    pub client_cert_file: Option<PathBuf>,
    /// Private key of the client certificate.
    pub client_key_file: Option<PathBuf>,
    /// OCM's MQTT config file, used instead of the fields above.
    pub config_file: Option<PathBuf>,
    /// The scheme for topics and event types.
    pub dialect: EventDialect,
    /// Whether the hub sends a work with one manifest as a `manifest` event.
    pub single_manifests: bool,
    /// The hub's source ID.
    pub source: Option<String>,
    /// MQTT client ID.
    pub client_id: Option<String>,
    /// Interval between resync requests.
    #[serde(deserialize_with = "duration::deserialize")]
    pub resync_interval: Duration,
    /// How long an agent may be offline before its cluster counts as unknown.
    #[serde(deserialize_with = "duration::deserialize")]
    pub away_after: Duration,
    /// Whether agents and hubs announce their presence.
    pub presence: bool,
    /// Directory in which agents store their works.
    pub data_dir: Option<PathBuf>,
    /// Clusters to which no works are published.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub except_clusters: Vec<String>,
}

impl Mqtt {
    /// Returns the address of the external broker.
    pub fn address(&self) -> Option<BrokerAddress> {
        self.broker.as_ref()?.parse().ok()
    }

    /// Returns [`Mqtt::tls`] or its default.
    pub fn uses_tls(&self) -> bool {
        let has_tls_port = |broker: &String| broker.ends_with(":8883");
        self.address().is_some_and(|it| it.needs_tls)
            || self.tls.unwrap_or_else(|| {
                self.ca_file.is_some()
                    || self.client_cert_file.is_some()
                    || self.broker.as_ref().is_some_and(has_tls_port)
            })
    }
}

/// The scheme for topics and event types.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventDialect {
    /// The scheme of OCM's `sdk-go`.
    SdkGo,
    /// The scheme of OCM's enhancement proposal.
    Enhancement,
}

/// The MQTT broker of this process.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Broker {
    /// Listen address. `None` disables the broker.
    pub listen: Option<SocketAddr>,
    /// File that lists the accepted identities.
    pub users_file: Option<PathBuf>,
    /// Server certificate.
    pub cert_file: Option<PathBuf>,
    /// Private key of the server certificate.
    pub key_file: Option<PathBuf>,
    /// CA that verifies client certificates.
    pub client_ca_file: Option<PathBuf>,
    /// Whether the hub's CA signs the server certificate and verifies client certificates.
    pub use_hub_ca: bool,
    /// Whether anonymous clients may connect.
    pub allow_anonymous: bool,
    /// Maximum packet size in bytes.
    pub max_packet_bytes: NonZeroU32,
    /// Maximum number of connections.
    pub max_connections: NonZeroU32,
    /// Maximum number of connections per address.
    pub max_connections_of_address: NonZeroU32,
    /// Maximum number of sessions, including those of offline clients.
    pub max_sessions: NonZeroU32,
    /// Maximum number of sessions per user.
    pub max_sessions_of_user: NonZeroU32,
    /// Maximum number of queued messages per client.
    pub max_queued_messages: NonZeroU32,
}

fn path_text(path: Option<&PathBuf>) -> String {
    path.map_or_else(String::new, |path| path.display().to_string())
}

/// Finds MQTT and broker settings that contradict each other.
pub(super) fn conflicts(
    mqtt: &Mqtt,
    broker: &Broker,
    driver: Driver,
    has_mqtt_sinks: bool,
) -> Vec<Conflict> {
    let mut conflicts = Vec::new();
    let mut reject = |key: &'static str, found: String, rule: &str| {
        conflicts.push(Conflict {
            key,
            found,
            rule: rule.to_owned(),
            others: &[],
        });
    };
    if broker.listen.is_some() {
        let both = "needs both broker.cert_file and broker.key_file to be set";
        match (&broker.cert_file, &broker.key_file) {
            (Some(file), None) => reject("broker.cert_file", file.display().to_string(), both),
            (None, Some(file)) => reject("broker.key_file", file.display().to_string(), both),
            (None, None) if broker.client_ca_file.is_some() => reject(
                "broker.client_ca_file",
                path_text(broker.client_ca_file.as_ref()),
                "needs broker.cert_file and broker.key_file",
            ),
            _ => {}
        }
    }
    if driver != Driver::Mqtt && !has_mqtt_sinks {
        return conflicts;
    }
    let both = "needs both mqtt.client_cert_file and mqtt.client_key_file to be set";
    match (&mqtt.client_cert_file, &mqtt.client_key_file) {
        (Some(file), None) => reject("mqtt.client_cert_file", file.display().to_string(), both),
        (None, Some(file)) => reject("mqtt.client_key_file", file.display().to_string(), both),
        _ => {}
    }
    if let Some(Err(error)) = mqtt.broker.as_ref().map(|it| it.parse::<BrokerAddress>()) {
        reject(
            "mqtt.broker",
            "an address".to_owned(),
            &format!("is invalid: {error}"),
        );
    }
    let (has_address, has_config_file) = (mqtt.broker.is_some(), mqtt.config_file.is_some());
    if has_address && has_config_file {
        reject(
            "mqtt.config_file",
            path_text(mqtt.config_file.as_ref()),
            "conflicts with mqtt.broker: set only one of them",
        );
    }
    if !has_address && !has_config_file && broker.listen.is_none() {
        let key = if driver == Driver::Mqtt {
            "transport.driver"
        } else {
            "sinks"
        };
        let rule = "needs mqtt.broker, mqtt.config_file or broker.listen";
        reject(key, "\"mqtt\"".to_owned(), rule);
    }
    if !has_address && !has_config_file && broker.listen.is_some() && broker.cert_file.is_some() {
        reject(
            "broker.cert_file",
            path_text(broker.cert_file.as_ref()),
            "needs mqtt.broker set to the address in the certificate",
        );
    }
    conflicts
}

#[cfg(test)]
mod tests {
    use crate::{Settings, SettingsError, Sources};

    fn load(set: &[(&str, &str)]) -> Result<Settings, SettingsError> {
        let with = |sources: Sources, (key, value): &(&str, &str)| sources.with_flag(*key, *value);
        let sources = set.iter().fold(Sources::default(), with);
        Settings::load(&sources)
    }

    #[test]
    fn tls_is_inferred_unless_set_explicitly() {
        for (set, expected) in [
            (&[("mqtt.broker", "b:1883")][..], false),
            (&[("mqtt.broker", "b:8883")], true),
            (&[("mqtt.broker", "b:1883"), ("mqtt.ca_file", "/f")], true),
            (&[("mqtt.broker", "b:8883"), ("mqtt.tls", "false")], false),
            (&[("mqtt.broker", "b:1"), ("mqtt.tls", "true")], true),
        ] {
            assert_eq!(load(set).unwrap().mqtt.uses_tls(), expected, "{set:?}");
        }
    }

    #[test]
    fn conflicting_settings_are_reported() {
        const MQTT: (&str, &str) = ("transport.driver", "mqtt");
        const LISTEN: (&str, &str) = ("broker.listen", "127.0.0.1:0");
        for (set, rule) in [
            (
                &[MQTT][..],
                "needs mqtt.broker, mqtt.config_file or broker.listen",
            ),
            (
                &[MQTT, ("mqtt.broker", "b:1"), ("mqtt.config_file", "/f")],
                "conflicts with mqtt.broker",
            ),
            (
                &[MQTT, ("mqtt.broker", "b:1"), ("mqtt.client_key_file", "/f")],
                "mqtt.client_cert_file",
            ),
            (&[LISTEN, ("broker.cert_file", "/f")], "broker.key_file"),
            (
                &[LISTEN, ("broker.client_ca_file", "/f")],
                "needs broker.cert_file",
            ),
            (
                &[
                    MQTT,
                    LISTEN,
                    ("broker.cert_file", "/f"),
                    ("broker.key_file", "/f"),
                ],
                "needs mqtt.broker",
            ),
        ] {
            let error = load(set).unwrap_err().to_string();
            assert!(error.contains(rule), "{error}");
        }
        for set in [
            &[MQTT, ("mqtt.broker", "b:1")][..],
            &[MQTT, ("mqtt.config_file", "/f")],
            &[MQTT, LISTEN],
            &[LISTEN],
        ] {
            load(set).unwrap();
        }
    }
}
