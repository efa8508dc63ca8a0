//! MQTT for hub, agents and sinks: the embedded broker, and connections to it or to another.

mod bus_config;
#[cfg_attr(not(feature = "broker"), path = "no_broker.rs")]
mod embedded_broker;
mod link_error;
mod links;
pub(super) mod source_id;
#[cfg(test)]
pub(super) mod tests;
#[cfg(feature = "broker")]
mod users_file;

pub use link_error::LinkError;
#[cfg(feature = "git")]
pub(super) use link_error::read;
pub(super) use links::Links;
