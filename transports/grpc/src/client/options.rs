//! Connection options, and the configuration file of OCM's gRPC driver.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use muster_cloudevents::bus::driver_file::{self, ConfigError, GoDuration};
use muster_cloudevents::bus::tls::Tls;
use serde::Deserialize;

/// grpc-go raises shorter intervals to this, and its servers close connections that ping faster.
const MIN_PING_INTERVAL: Duration = Duration::from_secs(10);

/// Options for connecting to a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrpcOptions {
    /// Host and port, without a scheme.
    pub url: String,
    /// TLS settings, or `None` for plain HTTP/2.
    pub tls: Option<Tls>,
    /// The bearer token.
    pub token: Option<Token>,
    /// HTTP/2 pings, if any.
    pub keep_alive: Option<KeepAlive>,
    /// How long to wait for a heartbeat. Defaults to three of the intervals that a muster hub
    /// announces. With other servers, `None` waits forever.
    pub heartbeat_timeout: Option<Duration>,
    /// Time limit for connecting and subscribing.
    pub dial_timeout: Duration,
    /// Time limit for each publish.
    pub publish_timeout: Duration,
    /// Maximum size of a received message, in bytes.
    pub max_bytes: usize,
    /// Initial reconnect delay. Doubles with each failure, with up to 100% jitter added.
    pub initial_backoff: Duration,
    /// Maximum reconnect delay, before jitter.
    pub max_backoff: Duration,
}

/// The source of a bearer token.
#[derive(Clone, PartialEq, Eq)]
pub enum Token {
    /// The token itself.
    Inline(String),
    /// A file, which is checked for changes together with the certificates.
    File(PathBuf),
}

/// Omits the token.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inline(_) => f.write_str("Inline"),
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}

/// HTTP/2 pings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeepAlive {
    /// The silence after which a ping is sent.
    pub interval: Duration,
    /// How long to wait for its answer.
    pub timeout: Duration,
}

impl Default for KeepAlive {
    /// sdk-go's defaults.
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(30),
            timeout: Duration::from_secs(10),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RawConfig {
    url: String,
    token: String,
    token_file: String,
    keep_alive_config: KeepAliveKeys,
    server_healthiness_timeout: Option<GoDuration>,
}

/// `permitWithoutStream` is ignored, because a connection never lacks a stream.
#[derive(Default, Deserialize)]
#[serde(default)]
struct KeepAliveKeys {
    enable: bool,
    time: Option<GoDuration>,
    timeout: Option<GoDuration>,
}

impl GrpcOptions {
    /// Creates options without TLS or credentials, and with pings.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            tls: None,
            token: None,
            keep_alive: Some(KeepAlive::default()),
            heartbeat_timeout: None,
            dial_timeout: Duration::from_secs(30),
            publish_timeout: Duration::from_secs(30),
            // OCM's server sends events of any size. One above this limit ends the stream.
            max_bytes: 16 << 20,
            initial_backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(30),
        }
    }

    /// Parses the configuration file of OCM's gRPC driver. Unknown keys are ignored, as in OCM.
    ///
    /// ```
    /// # use muster_grpc::client::GrpcOptions;
    /// let options = GrpcOptions::read("url: hub:8090\ncaFile: ca.crt\ntokenFile: token")?;
    /// assert!(options.tls.is_some() && options.token.is_some());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the file is invalid. The message matches sdk-go's where it has one.
    pub fn read(yaml: &str) -> Result<Self, ConfigError> {
        let file: RawConfig = driver_file::parse(yaml)?;
        if file.url.is_empty() {
            return Err(ConfigError::Required("url"));
        }
        let tls = driver_file::tls(yaml)?;
        let token = match (file.token, file.token_file) {
            (token, _) if !token.is_empty() => Some(Token::Inline(token)),
            (_, path) if !path.is_empty() => Some(Token::File(path.into())),
            _ => None,
        };
        if token.is_some() && tls.as_ref().is_none_or(|tls| tls.ca.is_none()) {
            return Err(ConfigError::TokenWithoutCa);
        }
        let duration = |key, value: Option<GoDuration>| {
            let value = value.map(|value| value.read(key)).transpose();
            value.map(|value| value.filter(|value| !value.is_zero()))
        };
        let (keys, defaults) = (file.keep_alive_config, KeepAlive::default());
        let interval = duration("keepAliveConfig.time", keys.time)?;
        let timeout = duration("keepAliveConfig.timeout", keys.timeout)?;
        Ok(Self {
            tls,
            token,
            keep_alive: keys.enable.then_some(KeepAlive {
                interval: interval.unwrap_or(defaults.interval).max(MIN_PING_INTERVAL),
                timeout: timeout.unwrap_or(defaults.timeout),
            }),
            heartbeat_timeout: duration(
                "serverHealthinessTimeout",
                file.server_healthiness_timeout,
            )?,
            ..Self::new(file.url)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_files_get_the_messages_of_sdk_go() {
        for (yaml, message) in [
            ("token: t", "url is required"),
            (
                "url: a:1\nclientKeyFile: k",
                "either both or none of clientCertFile",
            ),
            (
                "url: a:1\ntoken: t",
                "setting token requires authority certificates",
            ),
            (
                "url: a:1\nserverHealthinessTimeout: soon",
                "serverHealthinessTimeout \"soon\"",
            ),
        ] {
            let error = GrpcOptions::read(yaml).unwrap_err().to_string();
            assert!(error.starts_with(message), "{yaml}: {error}");
        }
    }

    /// Conformance row 33.
    #[test]
    fn a_ca_alone_turns_tls_on() {
        let options = GrpcOptions::read("url: a:1\ncaFile: ca\ntoken: \"\"\nother: 1").unwrap();
        assert!(options.tls.is_some());
        assert_eq!((options.token, options.keep_alive), (None, None));
    }

    #[test]
    fn pings_are_not_sent_faster_than_servers_allow() {
        let yaml = "url: a:1\nkeepAliveConfig: {enable: true, time: 1s, timeout: 5s}";
        let (interval, timeout) = (MIN_PING_INTERVAL, Duration::from_secs(5));
        let options = GrpcOptions::read(yaml).unwrap();
        assert_eq!(options.keep_alive, Some(KeepAlive { interval, timeout }));
    }

    #[test]
    fn a_token_is_not_printed() {
        let options = GrpcOptions::read("url: a:1\ncaFile: ca\ntoken: s3cret").unwrap();
        assert!(!format!("{options:?}").contains("s3cret"));
    }
}
