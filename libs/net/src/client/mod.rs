//! Outgoing connections: directly or through a proxy, with or without TLS.
//!
//! ```no_run
//! # async fn example() -> std::io::Result<()> {
//! let socket = muster_net::client::Connector::default().connect("broker.example.org", 1883).await?;
//! # Ok(())
//! # }
//! ```

mod connector;
mod no_proxy;
mod proxies;
mod proxy;
mod socket;

pub use connector::{Connector, fetch, fetch_trusting, tls_config};
pub use proxies::Proxies;
pub use proxy::{Proxy, ProxyError, basic_login};
pub use socket::Socket;
