//! The agent side: keeps received works in a local API and sends their statuses.

mod claims;
mod incoming;
mod index;
mod local_api;
mod message;
mod naming;
mod sequence_file;
mod session;
mod store;
#[cfg(test)]
mod tests;

pub use local_api::{AgentEvents, AgentWorks};
pub use message::AgentMessage;
pub use naming::RECEIVED_LABEL;
pub use session::AgentSession;
