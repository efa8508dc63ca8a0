//! The runtime that all of muster's actors share.
//!
//! | Module | Provides |
//! |---|---|
//! | [`supervision`] | restart after a panic, bounded mail, ordered stop, worker threads, readiness |
//! | [`watching`] | a Kubernetes watch as a bounded stream of messages |
//! | [`spans`] | log context by cluster, work, set and rule |
//! | [`lease`] | leader election |
//! | [`events`] | a rate-limited recorder of Kubernetes Events |
//! | [`event_link`] | the state of the bus connection in readiness |
//!
//! The actors themselves are in the crates next to this one: `muster-hub`, `muster-agent`,
//! `muster-informers` and `muster-rules`. `docs/architecture.md` lists them and their messages.

mod erased;
pub mod event_link;
pub mod events;
pub mod lease;
pub use muster_kubeclient::probe;
pub mod spans;
pub mod supervision;
pub mod watching;
