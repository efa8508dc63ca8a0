//! Tests against the real `git`, which serves the repositories, competes with pushes and verifies
//! the results.
//!
//! Needs the `git` program with `git daemon` and `git http-backend` on the PATH.

#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    reason = "helpers of tests are tests"
)]

mod commits;
mod conflicts;
mod http_server;
mod isolation;
mod lab;
mod large;
mod local;
mod refusals;
mod servers;
