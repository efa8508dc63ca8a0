//! The public handle to a server, its HTTPS listener and its mirrors.

pub(crate) mod api_server;
pub(crate) mod credentials;
pub(crate) mod https;
pub(crate) mod memory;
pub(crate) mod mirror;
pub(crate) mod mirror_watch;
pub(crate) mod setup;
pub(crate) mod storage;
mod trusted_crd;
