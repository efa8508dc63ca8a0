//! Networking code shared by muster's servers and clients.
//!
//! - [`pem`] loads certificates, keys and trust roots.
//! - [`AcceptLoop`] accepts connections, runs a task for each and drains them on shutdown.
//! - [`Limiter`] limits connections in total and per peer. Each server has its own
//!   [`EvictionPolicy`].
//! - `http` (behind the feature of that name) serves HTTP on top of these two.
//! - `client` (behind the feature of that name) opens connections, through a proxy if there is one.

mod accept;
#[cfg(feature = "client")]
pub mod client;
mod handshake;
#[cfg(feature = "http")]
pub mod http;
mod limiter;
mod open_files;
#[cfg(feature = "packing")]
#[doc(hidden)]
pub mod packing;
mod peer;
pub mod pem;

pub use accept::{AcceptError, AcceptLoop, listen};
pub use handshake::{Handshake, HandshakeError, Stream, peer_certificate};
pub use limiter::{ConnectionId, EvictionPolicy, LimitError, Limiter, Slot};
pub use open_files::open_file_limit;
pub use peer::network;
