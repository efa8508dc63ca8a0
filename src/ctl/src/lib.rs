//! What muster's commands and its dashboard share: access to a hub, the actions on a set, input, output
//! and errors.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))] // see `print`
#![allow(missing_docs, reason = "clap would print a type's comment as its help")]

pub mod access;
pub mod clock;
pub mod config_args;
pub mod error;
pub mod events;
pub mod exit;
pub mod fetch;
pub mod input;
pub mod names;
pub mod output;
pub mod parts;
pub mod print;
pub mod process;
pub mod progress;
pub mod query;
pub mod relay;
pub mod revisions;
pub mod steering;
pub mod table;
pub mod target;
pub mod terminal;
pub mod value_parsers;
pub mod works;
