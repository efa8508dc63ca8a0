//! Makes Kubernetes clients, and lists and watches objects with a deadline for every wait.
//!
//! [`client()`] and [`watcher`] take the place of kube's. ADRs 0035 and 0036 say why.

pub mod api_text;
mod apply_patch;
mod buffering;
mod client;
mod collection;
mod credentials;
mod deadline;
mod delivered;
mod event_reader;
mod go_escapes;
mod kubeconfig;
mod kuberc;
mod list_watch;
#[cfg(test)]
mod list_watch_tests;
mod listing;
mod login;
mod login_error;
mod multiplexer;
mod object;
mod outlines;
mod own_writes;
mod plugin;
mod pool;
pub mod probe;
mod sparing;
mod throttling;

pub use apply_patch::apply_patch;
pub use client::{client, multiplexed_client, unchecked_client};
pub use collection::{Collection, read_compressed};
pub use deadline::ListTooLarge;
pub use go_escapes::with_go_escapes;
pub use kubeconfig::{InferError, config, infer_config, read_config, read_kubeconfig};
pub use list_watch::{Events, Step, Steps, answer_of, list_watch, watcher};
pub use listing::{PAGE_SIZE, bounded_page, list_each};
pub use object::{AnyObject, Versioned};
pub use outlines::{ask_for_outlines, with_outlines};
pub use own_writes::{OwnWrites, Writing};
pub use plugin::keep_plugins_out_of_log;
pub use pool::route;
pub use throttling::patient;
