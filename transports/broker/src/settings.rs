//! The settings of a broker, and their validation.

use std::io;
use std::net::SocketAddr;

use muster_cloudevents::access::{Access, Principal, Rights};

use crate::identity::Identities;
use crate::limits::Limits;
use crate::tls::{TlsError, TlsFiles};

/// Broker configuration.
#[derive(Debug)]
pub struct BrokerSettings {
    /// The listen address. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// TLS files. Without them, the broker uses plain TCP.
    pub tls: Option<TlsFiles>,
    /// Accepted identities.
    pub identities: Identities,
    /// Topic permissions.
    pub access: Access,
    /// Resource limits.
    pub limits: Limits,
}

/// Failure to start a broker.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    /// The named limit is zero.
    #[error("the MQTT broker's limit {0} is zero")]
    Limit(&'static str),
    /// The TLS files are unusable.
    #[error("TLS of the MQTT broker: {0}")]
    Tls(#[from] TlsError),
    /// Certificate identities are configured without a client CA.
    #[error("the MQTT broker knows clients by certificate, but has no CA for them (client_ca)")]
    NoClientCa,
    /// A principal matches no topic, because its name is invalid or the topics name another one.
    #[error("{who} of the MQTT broker has no permissions: no topic matches {principal:?}")]
    NoPermissions {
        /// The user or certificate.
        who: String,
        /// Its principal.
        principal: Principal,
    },
    /// The address is in use or not local.
    #[error("the MQTT broker cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        source: io::Error,
    },
}

impl BrokerSettings {
    /// Validates the settings and reads the TLS files, without binding the address.
    ///
    /// # Errors
    ///
    /// Fails if the settings or files are invalid.
    pub fn check(&self) -> Result<(), BrokerError> {
        self.tls.as_ref().map(TlsFiles::server_config).transpose()?;
        if let Some(limit) = self.limits.zero() {
            return Err(BrokerError::Limit(limit));
        }
        let client_ca = self.tls.as_ref().and_then(|tls| tls.client_ca.as_ref());
        if self.identities.has_certificates() && client_ca.is_none() {
            return Err(BrokerError::NoClientCa);
        }
        for (who, principal) in self.identities.principals() {
            if let Rights::Topics { publish, subscribe } = self.access.rights(principal)
                && publish.is_empty()
                && subscribe.is_empty()
            {
                let principal = principal.clone();
                return Err(BrokerError::NoPermissions { who, principal });
            }
        }
        Ok(())
    }
}
