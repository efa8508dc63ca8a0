//! Starts and stops a broker.

use std::net::SocketAddr;
use std::sync::Arc;

use mqtt5::broker::MemoryBackend;
use mqtt5::broker::resource_monitor::{ResourceLimits, ResourceMonitor};
use mqtt5::broker::router::MessageRouter;
use mqtt5::broker::storage::{DynamicStorage, QueueLimits};
use mqtt5::broker::sys_topics::BrokerStats;
use muster_cloudevents::access::Access;
use muster_watchdog::Task;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinHandle;
use tracing::{error, info};

use crate::accept_loop::{self, BrokerState, Counted};
use crate::client_auth::Rules;
use crate::credentials::{Credentials, Reloader};
use crate::limits::Limits;
use crate::refusals::Refusals;
use crate::retained::Retained;
use crate::revocation::SharedTls;
use crate::sessions::Sessions;
use crate::settings::{BrokerError, BrokerSettings};

/// A running broker. It stops when this is dropped.
#[derive(Debug)]
pub struct Broker {
    address: SocketAddr,
    reloader: Reloader,
    stop: broadcast::Sender<()>,
    accept_loop: Option<JoinHandle<()>>,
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
    #[expect(
        clippy::unused_async,
        reason = "released as async, and it needs a runtime"
    )]
    pub async fn start_with(
        settings: BrokerSettings,
        shared: Option<SharedTls>,
    ) -> Result<Self, BrokerError> {
        let (address, limits, access) = (
            settings.listen,
            settings.limits.clone(),
            settings.access.clone(),
        );
        let (shared, certificate_check) = shared
            .map(|SharedTls { mut config, check }| {
                config.alpn_protocols = vec![b"mqtt".to_vec()];
                (Arc::new(config), check)
            })
            .unzip();
        let credentials = Credentials::load(settings, shared.clone())?;
        let listen = |source| BrokerError::Listen { address, source };
        let listener = muster_net::listen(address).map_err(listen)?;
        let address = listener.local_addr().map_err(listen)?;
        let credentials = watch::Sender::new(Arc::new(credentials));
        let broker_state = BrokerState {
            certificate_check,
            ..broker_state(&limits, access, credentials.clone())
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
        crate::metrics::connection_limit(connection_limits.total);
        let accept_loop =
            accept_loop::serve(Arc::new(broker_state), listener, connection_limits, stopped);
        let accept_loop = tokio::spawn(Task::new("Broker", "listener").watch(accept_loop));
        info!(%address, "MQTT broker started");
        Ok(Self {
            address,
            reloader: Reloader {
                credentials,
                shared,
            },
            stop,
            accept_loop: Some(accept_loop),
        })
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns a handle that replaces its users and certificates.
    pub fn reloader(&self) -> Reloader {
        self.reloader.clone()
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

fn broker_state(
    limits: &Limits,
    access: Access,
    credentials: watch::Sender<Arc<Credentials>>,
) -> BrokerState {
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
            credentials,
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
    use muster_cloudevents::access::Principal;

    use super::*;
    use crate::Identities;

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
        tokio::net::TcpListener::bind(address).await.unwrap();
    }
}
