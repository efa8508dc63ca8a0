//! What `deploy/` offers, installed on real parts.

pub(crate) mod chart;
pub(crate) mod crds;
pub(crate) mod deploy;
pub(crate) mod image;
pub(crate) mod mosquitto;
pub(crate) mod rights;
pub(crate) mod systemd;
