//! The API verbs and the state they share.
//!
//! A verb takes a [`call::Call`] and returns a [`call::Answer`]. The verbs are in [`read`],
//! [`watch`], [`mod@write`], [`patch`], [`apply`], [`scale`] and [`delete`].

mod access_review;
mod apply;
pub(crate) mod backup;
mod blocking_pool;
pub(crate) mod builtin_admission;
pub(crate) mod call;
pub(crate) mod certificates;
pub(crate) mod crd_lifecycle;
mod decode;
pub(crate) mod delete;
mod escalation;
mod excerpt;
pub(crate) mod field_manager;
mod graceful_deletion;
pub(crate) mod internal;
mod list_stream;
mod pages;
pub(crate) mod patch;
pub(crate) mod policies;
mod previous;
mod raw_data;
pub(crate) mod read;
pub(crate) mod renewal;
mod renewal_queue;
pub(crate) mod scale;
pub(crate) mod sent_spec;
pub(crate) mod state;
pub(crate) mod stats;
mod status_text;
pub(crate) mod table;
pub(crate) mod token_request;
pub(crate) mod watch;
pub(crate) mod write;
