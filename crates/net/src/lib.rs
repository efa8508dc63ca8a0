//! Networking code shared by muster's servers and clients.
//!
//! - [`pem`] loads certificates, keys and trust roots.

pub mod pem;
