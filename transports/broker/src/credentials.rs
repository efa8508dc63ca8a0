//! The users and certificates of a running broker, which can be replaced.

use std::sync::Arc;

use rustls::ServerConfig;
use tokio::sync::watch;

use crate::identity::Identities;
use crate::settings::{BrokerError, BrokerSettings};
use crate::tls::TlsFiles;

/// What a new connection is checked against.
#[derive(Debug)]
pub(crate) struct Credentials {
    pub(crate) identities: Identities,
    pub(crate) tls: Option<Arc<ServerConfig>>,
}

impl Credentials {
    /// Validates the settings, and reads their TLS files unless `shared` replaces them.
    pub(crate) fn load(
        settings: BrokerSettings,
        shared: Option<Arc<ServerConfig>>,
    ) -> Result<Self, BrokerError> {
        settings.check()?;
        let BrokerSettings {
            tls: files,
            mut identities,
            ..
        } = settings;
        if shared.is_some() || files.as_ref().is_some_and(|it| it.client_ca.is_some()) {
            identities.expect_unlisted();
        }
        let tls = match shared {
            None => files.as_ref().map(TlsFiles::server_config).transpose()?,
            shared => shared,
        };
        Ok(Self { identities, tls })
    }
}

/// Replaces the users and certificates of a running broker.
#[derive(Debug, Clone)]
pub struct Reloader {
    pub(crate) credentials: watch::Sender<Arc<Credentials>>,
    /// The TLS configuration of [`SharedTls`](crate::SharedTls), which has no files.
    pub(crate) shared: Option<Arc<ServerConfig>>,
}

impl Reloader {
    /// Applies the identities and TLS files of `settings`, and ignores the rest.
    ///
    /// Closes the connections of clients whose entry was removed or has changed. New TLS files only
    /// apply to new connections.
    ///
    /// # Errors
    ///
    /// Fails if the settings or files are invalid. The broker then keeps the previous ones.
    pub fn reload(&self, settings: BrokerSettings) -> Result<(), BrokerError> {
        let credentials = Credentials::load(settings, self.shared.clone())?;
        self.credentials.send_replace(Arc::new(credentials));
        Ok(())
    }
}
