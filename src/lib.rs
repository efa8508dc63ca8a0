//! The muster program as a library, so that tests can reach all of it.
//!
//! | Module | Contents |
//! |---|---|
//! | [`cli`], [`exit`] | the command line and its exit codes |
//! | [`settings`] | the configuration file, environment and flags |
//! | [`daemon`] | what runs in a process, and in which order it starts and stops |
//! | `demo` | `muster demo` |
//! | [`features`] | the optional components of this build |
//! | [`http`], [`telemetry`] | metrics, probes, logs |
//! | [`provider`] | requests to an identity provider |
//! | [`reference`](mod@reference) | generated reference pages |

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))] // see `muster_ctl::print`

pub mod cli;
pub mod daemon;
#[cfg(feature = "demo")]
pub mod demo;
pub mod features;
pub mod http;
pub mod provider;
pub mod reference;
pub mod telemetry;

pub use muster_ctl::exit;
pub use muster_settings as settings;
