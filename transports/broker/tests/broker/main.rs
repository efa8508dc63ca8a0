//! Tests the embedded broker and the MQTT driver through real sockets.

#![allow(clippy::panic, clippy::unwrap_used, reason = "tests fail by panicking")]

mod abuse;
mod driver;
mod embedded;
mod rules;
mod support;
