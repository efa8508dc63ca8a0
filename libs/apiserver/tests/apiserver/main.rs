//! Tests the embedded API server through its clients.

#![allow(
    clippy::needless_pass_by_value,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod apply;
mod content;
mod crud;
mod custom;
mod durable;
mod encryption;
mod garbage;
mod https;
mod rbac;
mod shared_specs;
mod support;
mod unchanged_fields;
mod watch;
