//! An embeddable MQTT 5 broker.
//!
//! It wraps the broker of the `mqtt5` crate with authentication, topic permissions
//! ([`muster_cloudevents::access`]) and resource limits.
//!
//! | Module | Contents |
//! |---|---|
//! | [`broker`] | startup and shutdown |
//! | [`identity`] | users, certificates and anonymous clients |
//! | [`password`] | password hashes |
//! | [`tls`] | certificates and keys in files |
//! | [`limits`] | resource limits |
//! | `credentials` | replacing users and certificates without a restart |
//! | `client_ids` | ownership of client ids |
//! | `verifier` | a bounded queue for password verification |
//! | `sessions`, `retained` | quotas of sessions and retained topics |
//! | `peers` | eviction of connections that have not logged in |
//! | `client_auth` | one client's checks, from CONNECT on |
//! | `frames`, `stream` | inspection of packets and rewriting of responses |
//! | `refusals` | log lines about refused clients |
//! | `accept_loop` | accepts connections, cleans up after them |
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use muster_broker::{Broker, BrokerSettings, Identities, Limits, hash_password};
//! use muster_cloudevents::Dialect;
//! use muster_cloudevents::access::{Access, Principal};
//!
//! let agent = Principal::Agent("c1".to_owned());
//! let broker = Broker::start(BrokerSettings {
//!     listen: "127.0.0.1:0".parse()?,
//!     tls: None,
//!     identities: Identities::default().user("c1", &hash_password("secret"), agent)?,
//!     access: Access { dialect: Dialect::Enhancement },
//!     limits: Limits::default(),
//! })
//! .await?;
//! println!("{}", broker.address());
//! broker.stop().await;
//! # Ok(())
//! # }
//! ```

#![warn(clippy::missing_errors_doc)]

mod accept_loop;
pub mod broker;
mod client_auth;
mod client_ids;
mod credentials;
mod deadlock;
mod frames;
pub mod identity;
pub mod limits;
mod metrics;
pub mod password;
mod peers;
mod refusals;
mod retained;
mod revocation;
mod sessions;
mod settings;
mod stream;
pub mod tls;
mod verifier;

pub use broker::Broker;
pub use credentials::Reloader;
pub use identity::{Identities, IdentityError};
pub use limits::Limits;
pub use metrics::METRICS;
pub use password::hash_password;
pub use revocation::{CertificateCheck, Revoked, SharedTls};
pub use settings::{BrokerError, BrokerSettings};
pub use tls::{TlsError, TlsFiles};
