//! The small languages and text formats of the Kubernetes API, shared by clients and servers.
//!
//! This crate does no I/O and depends on no other crate of the workspace.

pub mod age;
pub mod fieldpath;
pub mod go_duration;
pub mod go_format;
pub mod interner;
pub mod jsonpath;
pub mod labels;
pub mod quantity;
pub mod validation;
