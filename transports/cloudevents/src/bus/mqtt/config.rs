//! Parses the configuration file of OCM's MQTT driver.

use std::time::Duration;

use serde::Deserialize;

use super::options::MqttOptions;
use crate::Topics;
use crate::bus::driver_file::{self, ConfigError, GoDuration};
use crate::bus::tls::Tls;

/// The configuration of OCM's MQTT driver. Unknown keys are ignored, as in OCM.
///
/// ```
/// # use muster_cloudevents::bus::mqtt::DriverConfig;
/// let yaml = "
/// brokerHost: broker:1883
/// topics:
///   sourceEvents: sources/hub/clusters/+/sourceevents
///   agentEvents: sources/hub/clusters/+/agentevents
/// ";
/// assert_eq!(DriverConfig::read(yaml)?.options("hub").broker, "broker:1883");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DriverConfig {
    /// Host and port.
    pub broker: String,
    /// Username.
    pub username: Option<String>,
    password: Secret,
    /// See [`MqttOptions::keep_alive`].
    pub keep_alive: Duration,
    /// See [`MqttOptions::dial_timeout`].
    pub dial_timeout: Duration,
    /// Quality of service for publishing: 0, 1 or 2. 2 is treated as 1, since duplicates are
    /// harmless.
    pub publish_qos: u8,
    /// Like `publish_qos`, for subscriptions.
    pub subscribe_qos: u8,
    /// TLS settings, if any.
    pub tls: Option<Tls>,
    /// The topics.
    pub topics: Topics,
}

#[derive(Clone, PartialEq, Eq)]
struct Secret(Option<String>);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RawConfig {
    broker_host: String,
    username: String,
    password: String,
    keep_alive: u16,
    dial_timeout: GoDuration,
    #[serde(rename = "pubQoS")]
    publish_qos: u8,
    #[serde(rename = "subQoS")]
    subscribe_qos: u8,
    topics: Option<Topics>,
}

impl Default for RawConfig {
    fn default() -> Self {
        Self {
            broker_host: String::new(),
            username: String::new(),
            password: String::new(),
            keep_alive: 60,
            dial_timeout: GoDuration::Nanoseconds(60_000_000_000),
            publish_qos: 1,
            subscribe_qos: 1,
            topics: None,
        }
    }
}

impl DriverConfig {
    /// Parses a configuration file.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid. The message matches sdk-go's where it has one.
    pub fn read(yaml: &str) -> Result<Self, ConfigError> {
        let file: RawConfig = driver_file::parse(yaml)?;
        if file.broker_host.is_empty() {
            return Err(ConfigError::Required("brokerHost"));
        }
        let tls = driver_file::tls(yaml)?;
        for (key, qos) in [("pubQoS", file.publish_qos), ("subQoS", file.subscribe_qos)] {
            if qos > 2 {
                return Err(ConfigError::Value {
                    key,
                    value: qos.to_string(),
                    expected: "is not 0, 1 or 2",
                });
            }
        }
        let topics = file.topics.unwrap_or_default();
        topics.check()?;
        let optional = |text: String| (!text.is_empty()).then_some(text);
        Ok(Self {
            broker: file.broker_host,
            username: optional(file.username),
            password: Secret(optional(file.password)),
            keep_alive: Duration::from_secs(file.keep_alive.into()),
            dial_timeout: file.dial_timeout.read("dialTimeout")?,
            publish_qos: file.publish_qos,
            subscribe_qos: file.subscribe_qos,
            tls,
            topics,
        })
    }

    /// Returns the options for a client.
    pub fn options(&self, client_id: impl Into<String>) -> MqttOptions {
        MqttOptions {
            username: self.username.clone(),
            password: self.password.0.clone(),
            keep_alive: self.keep_alive,
            dial_timeout: self.dial_timeout,
            publish_acks: self.publish_qos > 0,
            subscribe_acks: self.subscribe_qos > 0,
            tls: self.tls.clone(),
            ..MqttOptions::new(self.broker.clone(), client_id)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::tls::Pem;

    const TOPICS: &str = "
topics:
  sourceEvents: sources/hub1/clusters/+/sourceevents
  agentEvents: sources/hub1/clusters/+/agentevents
";

    fn read(yaml: &str) -> Result<DriverConfig, ConfigError> {
        DriverConfig::read(&format!("{yaml}{TOPICS}"))
    }

    #[test]
    fn defaults_match_sdk_go() {
        let config = read("brokerHost: broker:1883\nunknown: 1").unwrap();
        assert_eq!(config.keep_alive, Duration::from_secs(60));
        assert_eq!(config.dial_timeout, Duration::from_secs(60));
        assert_eq!((config.publish_qos, config.subscribe_qos), (1, 1));
        assert_eq!((&config.tls, &config.username), (&None, &None));
        assert_eq!(config.topics.source_broadcast, None);
        let options = config.options("me");
        assert!(options.publish_acks && options.subscribe_acks);
    }

    #[test]
    fn all_keys_are_parsed() {
        let config = read(
            "brokerHost: broker:8883
username: user
password: s3cret
keepAlive: 30
dialTimeout: 1m30s
pubQoS: 0
subQoS: 2
caFile: /ca
clientCertFile: /crt
clientKeyData: aGVs
  bG8=
clientKeyFile: /ignored",
        )
        .unwrap();
        let tls = config.tls.clone().unwrap();
        assert_eq!(tls.ca, Some(Pem::File("/ca".into())));
        let identity = (Pem::File("/crt".into()), Pem::Data(b"hello".to_vec()));
        assert_eq!(tls.identity, Some(identity));
        let options = config.options("me");
        assert_eq!(options.keep_alive, Duration::from_secs(30));
        assert_eq!(options.dial_timeout, Duration::from_secs(90));
        assert!(!options.publish_acks && options.subscribe_acks);
        assert_eq!(options.password.as_deref(), Some("s3cret"));
        let shown = format!("{config:?} {options:?}");
        assert!(
            !shown.contains("s3cret") && !shown.contains("hello"),
            "{shown}"
        );
        let json = r#"{"brokerHost": "b:1", "dialTimeout": 5000000000, "topics": {
            "sourceEvents": "sources/+/clusters/+/sourceevents",
            "agentEvents": "sources/+/clusters/+/agentevents"}}"#;
        let config = DriverConfig::read(json).unwrap();
        assert_eq!(config.dial_timeout, Duration::from_secs(5));
    }

    #[test]
    fn errors_name_the_invalid_field() {
        for (yaml, error) in [
            ("username: x", "brokerHost is required"),
            (
                "brokerHost: b:1\nclientCertFile: x",
                "either both or none of clientCertFile and clientKeyFile must be set",
            ),
            (
                "brokerHost: b:1\npubQoS: 3",
                "pubQoS \"3\" is not 0, 1 or 2",
            ),
            (
                "brokerHost: b:1\ndialTimeout: soon",
                "dialTimeout \"soon\" is not a valid duration (example: 1m30s)",
            ),
            (
                "brokerHost: b:1\ncaData: '?'",
                "caData \"(data)\" is not valid base64",
            ),
        ] {
            assert_eq!(read(yaml).unwrap_err().to_string(), error);
        }
        let error = DriverConfig::read("brokerHost: b:1").unwrap_err();
        assert_eq!(error.to_string(), "the topics must be set");
        assert!(
            read("brokerHost: [b]")
                .unwrap_err()
                .to_string()
                .contains("line 1")
        );
    }

    #[test]
    fn durations_use_go_syntax() {
        let read = |text: &str| GoDuration::Text(text.to_owned()).read("dialTimeout").ok();
        for (text, millis) in [
            ("1h", 3_600_000),
            ("1m30s", 90_000),
            ("1.5s", 1_500),
            ("0", 0),
        ] {
            assert_eq!(read(text), Some(Duration::from_millis(millis)));
        }
        for text in ["", "5", "s", "1d", "-1s", "1s5"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
