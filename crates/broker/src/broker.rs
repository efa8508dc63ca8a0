//! Starts and stops a broker.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use mqtt5::broker::MemoryBackend;
use mqtt5::broker::resource_monitor::{ResourceLimits, ResourceMonitor};
use mqtt5::broker::router::MessageRouter;
use mqtt5::broker::storage::{DynamicStorage, QueueLimits};
use mqtt5::broker::sys_topics::BrokerStats;
use muster_cloudevents::access::{Access, Principal, Rights};
use muster_watchdog::Task;
use tokio::net::TcpListener;
use tokio::sync::broadcast;
use tokio::task::JoinHandle;
use tracing::{error, info, warn};

use crate::accept_loop::{self, BrokerState, Counted};
use crate::client_auth::Rules;
use crate::identity::Identities;
use crate::limits::Limits;
use crate::refusals::Refusals;
use crate::retained::Retained;
use crate::revocation::SharedTls;
use crate::sessions::Sessions;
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

/// A running broker. It stops when this is dropped.
#[derive(Debug)]
pub struct Broker {
    address: SocketAddr,
    stop: broadcast::Sender<()>,
    accept_loop: Option<JoinHandle<()>>,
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

impl Broker {
    /// Starts a broker. It accepts connections once this returns.
    ///
    /// # Errors
    ///
    /// Fails if the settings are invalid or the address cannot be bound.
    pub async fn start(settings: BrokerSettings) -> Result<Self, BrokerError> {
        Self::start_with(settings, None).await
    }

    /// Like [`Self::start`], with `shared` instead of the TLS files if it is set.
    ///
    /// # Errors
    ///
    /// Fails if the settings are invalid or the address cannot be bound.
    pub async fn start_with(
        mut settings: BrokerSettings,
        shared: Option<SharedTls>,
    ) -> Result<Self, BrokerError> {
        settings.check()?;
        if shared.is_some()
            || settings
                .tls
                .as_ref()
                .is_some_and(|tls| tls.client_ca.is_some())
        {
            settings.identities.expect_unlisted();
        }
        let (tls, certificate_check) = match shared {
            Some(SharedTls { mut config, check }) => {
                config.alpn_protocols = vec![b"mqtt".to_vec()];
                (Some(Arc::new(config)), Some(check))
            }
            None => (
                settings
                    .tls
                    .as_ref()
                    .map(TlsFiles::server_config)
                    .transpose()?,
                None,
            ),
        };
        let listen = |source| BrokerError::Listen {
            address: settings.listen,
            source,
        };
        let listener = TcpListener::bind(settings.listen).await.map_err(listen)?;
        let address = listener.local_addr().map_err(listen)?;
        if tls.is_none() && !address.ip().is_loopback() {
            warn!(%address, "MQTT broker has no TLS, passwords are sent in plain text");
        }
        let limits = settings.limits;
        let broker_state = BrokerState {
            certificate_check,
            ..broker_state(&limits, settings.access, settings.identities)
        };
        let (stop, stopped) = broadcast::channel(1);
        let files = muster_net::open_file_limit();
        let connection_limits = limits.connection_limits(files);
        if connection_limits.total < limits.max_connections {
            let (wanted, most) = (limits.max_connections, connection_limits.total);
            info!(
                files,
                wanted, most, "lowered the MQTT connection limit to fit the open file limit"
            );
        }
        let accept_loop = accept_loop::serve(
            Arc::new(broker_state),
            listener,
            tls,
            connection_limits,
            stopped,
        );
        let accept_loop = tokio::spawn(Task::new("Broker", "listener").watch(accept_loop));
        info!(%address, "MQTT broker started");
        Ok(Self {
            address,
            stop,
            accept_loop: Some(accept_loop),
        })
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends DISCONNECT to every client and waits until the port is free.
    pub async fn stop(mut self) {
        self.signal_stop();
        if let Some(accept_loop) = self.accept_loop.take()
            && let Err(error) = accept_loop.await
        {
            error!(%error, "MQTT broker did not stop cleanly");
        }
    }

    fn signal_stop(&self) {
        // The receiver is gone if the broker has already stopped.
        let _ = self.stop.send(());
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.signal_stop();
    }
}

fn broker_state(limits: &Limits, access: Access, identities: Identities) -> BrokerState {
    let queues = QueueLimits {
        max_messages: limits.max_queued_messages,
        max_bytes: limits.max_queued_bytes,
    };
    let storage = MemoryBackend::with_queue_limits(queues);
    let storage = Arc::new(DynamicStorage::Memory(storage));
    let router = MessageRouter::with_storage(Arc::clone(&storage))
        .with_fallback_queue_limits(queues)
        .with_retained_limits(limits.max_retained_messages, limits.max_retained_size);
    // Our accept loop limits connections, and acknowledgements limit message rates.
    let monitor = ResourceMonitor::new(ResourceLimits {
        max_message_rate_per_client: 0,
        max_bandwidth_per_client: 0,
        ..ResourceLimits::default()
    });
    BrokerState {
        rules: Arc::new(Rules {
            access,
            identities,
            sessions: Sessions::new(
                Arc::clone(&storage),
                limits.max_sessions,
                limits.max_sessions_of_user,
            ),
            retained: Retained::new(limits.max_retained_of_user),
            refusals: Refusals::default(),
        }),
        certificate_check: None,
        config: Arc::new(limits.config()),
        router: Arc::new(router),
        storage,
        stats: Arc::new(BrokerStats::new()),
        monitor: Arc::new(monitor),
        counted: Counted::default(),
        shares: [limits.max_sessions_of_user, limits.max_retained_of_user],
    }
}

#[cfg(test)]
mod tests {
    use muster_cloudevents::Dialect;

    use super::*;

    fn settings(identities: Identities) -> BrokerSettings {
        BrokerSettings {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            tls: None,
            identities,
            access: Access {
                dialect: Dialect::Enhancement,
            },
            limits: Limits::default(),
        }
    }

    #[tokio::test]
    async fn settings_that_cannot_work_are_named() {
        let named = Identities::default().certificate("hub", Principal::Everything);
        let wrong_name = Identities::default().allow_anonymous(Principal::Agent("C+".to_owned()));
        let no_places = Limits {
            max_connections: 0,
            ..Limits::default()
        };
        let taken = Broker::start(settings(Identities::default()))
            .await
            .unwrap();
        for (settings, text) in [
            (settings(named.unwrap()), "no CA for them (client_ca)"),
            (
                settings(wrong_name),
                "anonymous clients of the MQTT broker has no permissions",
            ),
            (
                BrokerSettings {
                    limits: no_places,
                    ..settings(Identities::default())
                },
                "limit max_connections is zero",
            ),
            (
                BrokerSettings {
                    listen: taken.address(),
                    ..settings(Identities::default())
                },
                "cannot listen on 127.0.0.1:",
            ),
        ] {
            let error = Broker::start(settings).await.unwrap_err().to_string();
            assert!(error.contains(text), "{error}");
        }
    }

    #[tokio::test]
    async fn the_port_is_free_after_a_stop() {
        let broker = Broker::start(settings(Identities::default()))
            .await
            .unwrap();
        let address = broker.address();
        broker.stop().await;
        TcpListener::bind(address).await.unwrap();
    }
}
