//! The address of a broker.

use std::fmt;
use std::str::FromStr;

/// The address of a broker is malformed. The message does not quote it, because it may have a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected HOST:PORT, or a URL without a login whose scheme is mqtt, mqtts, ws or wss")]
#[non_exhaustive]
pub struct AddressError;

/// Where a broker is. It is displayed as `HOST:PORT`.
///
/// ```
/// # use muster_cloudevents::bus::mqtt::BrokerAddress;
/// let address: BrokerAddress = "wss://broker.example.org/mqtt".parse()?;
/// assert_eq!(address.to_string(), "broker.example.org:443");
/// assert!(address.needs_tls);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerAddress {
    /// The host. An IPv6 address is in brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Whether the scheme asks for TLS.
    pub needs_tls: bool,
    /// The path and query of a WebSocket, or `None` for MQTT by itself.
    pub websocket: Option<String>,
}

impl FromStr for BrokerAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or(("", text.trim()));
        let (default_port, needs_tls, is_websocket) = match &*scheme.to_ascii_lowercase() {
            "" => (None, false, false),
            "mqtt" | "tcp" => (Some(1883), false, false),
            "mqtts" | "ssl" | "tls" => (Some(8883), true, false),
            "ws" => (Some(80), false, true),
            "wss" => (Some(443), true, true),
            _ => return Err(AddressError),
        };
        let (server, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()),
            None => (server, default_port),
        };
        if host.is_empty() || host.contains(['@', ' ', '?']) || !is_websocket && path.len() > 1 {
            return Err(AddressError);
        }
        // Most brokers that care about the path expect this one.
        let path = if path.is_empty() { "/mqtt" } else { path };
        Ok(Self {
            host: host.to_owned(),
            port: port.ok_or(AddressError)?,
            needs_tls,
            websocket: is_websocket.then(|| path.to_owned()),
        })
    }
}

impl fmt::Display for BrokerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_providers_write_them() {
        for (text, expected) in [
            ("b:1", Some(("b:1", false, None))),
            ("[::1]:1", Some(("[::1]:1", false, None))),
            ("mqtt://b", Some(("b:1883", false, None))),
            ("ssl://[::1]/", Some(("[::1]:8883", true, None))),
            ("MQTTS://b:443", Some(("b:443", true, None))),
            ("ws://b", Some(("b:80", false, Some("/mqtt")))),
            ("wss://b:8/x?y=z", Some(("b:8", true, Some("/x?y=z")))),
            ("b", None),
            ("b:65536", None),
            ("http://b", None),
            ("mqtt://u:p@b:1", None),
            ("mqtt://b/topic", None),
        ] {
            let parsed = text.parse::<BrokerAddress>().ok();
            let found = parsed.map(|it| (it.to_string(), it.needs_tls, it.websocket));
            let expected = expected.map(|(a, tls, path)| (a.into(), tls, path.map(Into::into)));
            assert_eq!(found, expected, "{text}");
        }
    }
}
