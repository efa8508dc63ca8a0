//! Resources and their status as CloudEvents.
//!
//! A **source** owns the desired state and sends it to **agents**, one per cluster, which report
//! status. [`SourceClient`](client::SourceClient) and [`AgentClient`](client::AgentClient) do this
//! over a [`Bus`](bus::Bus) for any resource type: see `examples/greetings.rs`. The protocol and
//! encoding modules below them do no I/O.
//!
//! | Module | Contents |
//! |---|---|
//! | [`client`] | the clients of sources and agents |
//! | [`document`], [`memory`] | generic resources and an in-memory store |
//! | [`bus`] | transports: MQTT 5 and in-process |
//! | [`event`] | an event, its attributes and extensions |
//! | [`event_type`] | event types |
//! | [`binding`] | the MQTT 5 protocol binding |
//! | [`topics`] | topics of the two dialects |
//! | [`access`] | topic permissions |
//! | [`resync`] | recovery of missed events |
//! | [`protocol`] | messages between sources and agents |
//! | [`presence`] | online state of sources and agents |
//! | [`sequence`] | ordering of status updates |
//! | [`canonical`] | canonical JSON for status hashes |
//! | [`work`] | ManifestWorks as events |
//!
//! Two wire formats are supported: that of Open Cluster Management's `sdk-go`, checked against
//! captures (`tests/wire`), and that of the OCM enhancement proposal on which it is based.

#![warn(clippy::missing_errors_doc)]

pub mod access;
pub mod binding;
pub mod bus;
pub mod canonical;
pub mod client;
pub mod document;
pub mod event;
pub mod event_type;
mod extensions;
mod go_fields;
pub mod memory;
pub mod presence;
pub mod protocol;
pub mod resync;
pub mod sequence;
pub mod topics;
pub mod work;

pub use access::{Access, Principal, Rights};
pub use binding::{BindingError, Message};
pub use event::{Event, ExtensionError, Stamp, extension};
pub use event_type::{Action, DataType, EventType, SubResource, TypeError};
pub use extensions::Extensions;
pub use protocol::{Agent, Codec, Dropped, Outgoing, SendError, Source, ToAgent, ToSource};
pub use topics::{Dialect, TopicError, Topics};
