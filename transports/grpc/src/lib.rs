//! The `CloudEventService` of Open Cluster Management, over gRPC.
//!
//! | Module | Contents |
//! |---|---|
//! | [`proto`] | the protobuf messages and the names of methods and headers |
//! | [`codec`] | their encoding for tonic, with limits |
//! | [`binding`] | the mapping between events and those messages |
//! | [`client`] | the driver of an agent, a [`Bus`](muster_cloudevents::bus::Bus) |
//! | `server` | the hub's side, behind the feature of that name |
//!
//! See `docs/grpc.md`.

pub mod binding;
pub mod client;
pub mod codec;
mod packing;
pub mod proto;
#[cfg(feature = "server")]
pub mod server;
