//! Outgoing connections: directly or through a proxy, with or without TLS.
//!
//! Kubernetes, MQTT, gRPC and plain HTTP all connect here, so that one proxy setting means the same for
//! each. `reqwest` would serve only the last. The matcher of `hyper-util` knows no ports in `NO_PROXY`, and
//! takes a malformed proxy URL for no proxy, which would bypass the proxy. Its tunnel drops the proxy's
//! status code, and any bytes of the server that arrive together with the proxy's answer.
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
