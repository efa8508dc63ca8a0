//! The `[grpc]` section.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::problem::Conflict;
use super::{Driver, HubApi, duration};

/// OCM's server has the same minimum.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The gRPC client of agents, and the gRPC server of a hub.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Grpc {
    /// Host and port of the server that agents connect to.
    pub url: Option<String>,
    /// A CA to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// Client certificate.
    pub client_cert_file: Option<PathBuf>,
    /// Private key of the client certificate.
    pub client_key_file: Option<PathBuf>,
    /// File that contains a bearer token.
    pub token_file: Option<PathBuf>,
    /// OCM's gRPC config file, used instead of the fields above.
    pub config_file: Option<PathBuf>,
    /// Listen address. `None` disables the server.
    pub listen: Option<SocketAddr>,
    /// The address at which other hubs reach this one.
    pub advertise: Option<SocketAddr>,
    /// Server certificate.
    pub cert_file: Option<PathBuf>,
    /// Private key of the server certificate.
    pub key_file: Option<PathBuf>,
    /// CA that verifies client certificates.
    pub client_ca_file: Option<PathBuf>,
    /// Interval between heartbeats on each subscription. Zero disables them.
    #[serde(deserialize_with = "duration::deserialize")]
    pub heartbeat_interval: Duration,
    /// Maximum size of a received message, in bytes.
    pub max_message_bytes: NonZeroU32,
    /// Maximum number of connections.
    pub max_connections: NonZeroUsize,
    /// Maximum number of connections per address.
    pub max_connections_of_address: NonZeroUsize,
}

impl Grpc {
    /// Returns whether a server is configured for agents to connect to.
    pub const fn has_client(&self) -> bool {
        self.url.is_some() || self.config_file.is_some()
    }

    /// Finds settings that contradict each other.
    pub(super) fn conflicts(&self, driver: Driver, api: HubApi) -> Vec<Conflict> {
        let mut conflicts = Vec::new();
        let mut reject = |key, found: Option<String>, is_wrong: bool, rule: &str| {
            let (found, rule, others) = (found.filter(|_| is_wrong), rule.to_owned(), &[]);
            conflicts.extend(found.map(|found| Conflict {
                key,
                found,
                rule,
                others,
            }));
        };
        let path = |path: &Option<PathBuf>| path.as_ref().map(|it| it.display().to_string());
        for (key, file, needed, other) in [
            (
                "grpc.client_cert_file",
                &self.client_cert_file,
                "client_key",
                &self.client_key_file,
            ),
            (
                "grpc.client_key_file",
                &self.client_key_file,
                "client_cert",
                &self.client_cert_file,
            ),
            ("grpc.cert_file", &self.cert_file, "key", &self.key_file),
            ("grpc.key_file", &self.key_file, "cert", &self.cert_file),
            (
                "grpc.client_ca_file",
                &self.client_ca_file,
                "cert",
                &self.cert_file,
            ),
        ] {
            reject(
                key,
                path(file),
                other.is_none(),
                &format!("needs grpc.{needed}_file"),
            );
        }
        reject(
            "grpc.config_file",
            path(&self.config_file),
            self.url.is_some(),
            "conflicts with grpc.url: set only one of them",
        );
        reject(
            "transport.driver",
            (driver == Driver::Grpc).then(|| "\"grpc\"".to_owned()),
            !self.has_client() && self.listen.is_none(),
            "needs grpc.url, grpc.config_file or grpc.listen",
        );
        reject(
            "grpc.listen",
            self.listen.map(|address| address.to_string()),
            api == HubApi::Kubeconfig && self.cert_file.is_none(),
            "needs grpc.cert_file and grpc.key_file, because only an embedded hub has a CA",
        );
        let interval = self.heartbeat_interval;
        reject(
            "grpc.heartbeat_interval",
            Some(format!("{interval:?}")),
            !interval.is_zero() && interval < MIN_HEARTBEAT_INTERVAL,
            "must be 0s or at least 10s",
        );
        conflicts
    }
}

#[cfg(test)]
mod tests {
    use crate::{Settings, Sources};

    /// The first case is conformance row 11.
    #[test]
    fn contradictions_name_their_key() {
        let cases: [(&[(&str, &str)], &str); 6] = [
            (
                &[("grpc.heartbeat_interval", "5s")],
                "must be 0s or at least 10s",
            ),
            (
                &[("transport.driver", "grpc")],
                "needs grpc.url, grpc.config_file or",
            ),
            (
                &[("grpc.client_cert_file", "/c")],
                "needs grpc.client_key_file",
            ),
            (&[("grpc.client_ca_file", "/c")], "needs grpc.cert_file"),
            (
                &[("grpc.config_file", "/c"), ("grpc.url", "a:1")],
                "conflicts with grpc.url",
            ),
            (
                &[("grpc.listen", "[::]:1"), ("hub.api", "kubeconfig")],
                "only an embedded hub",
            ),
        ];
        for (flags, rule) in cases {
            let with =
                |sources: Sources, (key, value): &(&str, &str)| sources.with_flag(*key, *value);
            let error = Settings::load(&flags.iter().fold(Sources::default(), with));
            let error = error.unwrap_err().to_string();
            assert!(
                error.contains(flags[0].0) && error.contains(rule),
                "{error}"
            );
        }
    }
}
